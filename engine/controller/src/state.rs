//! The cluster metadata that results from replaying the metadata log.

use metadata::effective_config::SettingValues;
use metadata::security::SecurityMetadata;
use metadata::transactions::TransactionBuffer;
use model::TopicId;
use std::collections::BTreeMap;
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    RegisterControllerRecord, TopicRecord,
};

/// The id that stands for no broker, such as the leader of an offline partition.
pub const NO_BROKER: i32 = -1;
/// The leader value of a change record that keeps the leader and its epoch.
pub(crate) const NO_LEADER_CHANGE: i32 = -2;
/// The leader was elected from outside the ISR, and has not reported its recovery yet.
pub(crate) const RECOVERING: i8 = 1;

/// The controller's metadata of one topic and its partitions.
#[derive(Clone, Debug, Default)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// The partitions, by index.
    pub partitions: BTreeMap<i32, PartitionRecord>,
}

/// The type and name of a configuration resource.
pub type Resource = (i8, String);

/// The replayed metadata on which the controller bases its decisions. It is kept as records, so
/// that a snapshot only has to write them out.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The registered brokers, by id.
    pub brokers: BTreeMap<i32, RegisterBrokerRecord>,
    /// The topics, by id.
    pub topics: BTreeMap<TopicId, Topic>,
    /// The topic ids, by name.
    pub names: BTreeMap<String, TopicId>,
    /// The ids of the topics whose names have a '.' or a '_', by their `collision_key`.
    collision_keys: BTreeMap<String, TopicId>,
    /// The number of partitions of all topics.
    pub(crate) partition_count: usize,
    /// The number of partitions without a leader.
    offline_count: usize,
    /// The dynamic configuration of each resource.
    pub settings: BTreeMap<Resource, SettingValues>,
    /// The finalized feature levels.
    pub features: BTreeMap<String, i16>,
    /// The first producer id that has not been allocated.
    pub next_producer_id: i64,
    pub(crate) controllers: BTreeMap<i32, RegisterControllerRecord>,
    /// The ACLs, SCRAM credentials and client quotas.
    pub secured: SecurityMetadata,
    /// The records that Weir does not interpret, such as delegation tokens from Apache Kafka's
    /// controllers, in log order. Snapshots preserve them.
    opaque_records: Vec<(u32, Vec<u8>)>,
    transaction: TransactionBuffer,
}

/// The content of an optional tagged list, which is empty if absent.
pub(crate) fn listed(list: &Option<Vec<i32>>) -> &[i32] {
    list.as_deref().unwrap_or_default()
}

impl State {
    /// Applies the next record of the log.
    ///
    /// # Errors
    /// The record is inconsistent with the current state.
    pub fn apply(&mut self, record: MetadataRecord) -> Result<(), String> {
        self.transaction.push(record)?.into_iter().try_for_each(|record| self.change(record))
    }

    /// Whether the log ends inside a metadata transaction (KIP-868), whose records are not applied
    /// yet.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_open()
    }

    /// The number of partitions without a leader.
    #[must_use]
    pub fn offline_partition_count(&self) -> usize {
        self.offline_count
    }

    /// Long: one match of all record types.
    fn change(&mut self, record: MetadataRecord) -> Result<(), String> {
        use MetadataRecord as R;
        match record {
            R::RegisterBrokerRecord(record) => drop(self.brokers.insert(record.broker_id, record)),
            R::BrokerRegistrationChangeRecord(record) => return self.change_broker(record),
            R::FenceBrokerRecord(record) => self.broker(record.id)?.fenced = true,
            R::UnfenceBrokerRecord(record) => self.broker(record.id)?.fenced = false,
            R::UnregisterBrokerRecord(record) => drop(self.brokers.remove(&record.broker_id)),
            R::TopicRecord(TopicRecord { name, topic_id }) => {
                self.collision_keys.extend(collision_key(&name).map(|key| (key, topic_id)));
                self.names.insert(name.clone(), topic_id);
                self.topics.insert(topic_id, Topic { name, partitions: BTreeMap::new() });
            }
            R::RemoveTopicRecord(record) => {
                let topic =
                    self.topics.remove(&record.topic_id).ok_or_else(|| unknown(record.topic_id))?;
                if let Some(key) = collision_key(&topic.name) {
                    self.collision_keys.remove(&key);
                }
                self.partition_count -= topic.partitions.len();
                self.offline_count -= topic.partitions.values().map(offline).sum::<usize>();
                self.names.remove(&topic.name);
                self.settings.remove(&(metadata::alterations::RESOURCE_TOPIC, topic.name));
            }
            R::PartitionRecord(record) => {
                let topic = self.topics.get_mut(&record.topic_id);
                let topic = topic.ok_or_else(|| unknown(record.topic_id))?;
                self.offline_count += offline(&record);
                let previous = topic.partitions.insert(record.partition_id, record);
                self.offline_count -= previous.as_ref().map_or(0, offline);
                self.partition_count += usize::from(previous.is_none());
            }
            R::PartitionChangeRecord(record) => {
                let topic = self.topics.get_mut(&record.topic_id);
                let partition = topic.and_then(|one| one.partitions.get_mut(&record.partition_id));
                let partition = partition.ok_or_else(|| unknown(record.topic_id))?;
                self.offline_count -= offline(partition);
                change_partition(partition, record);
                self.offline_count += offline(partition);
            }
            R::ConfigRecord(ConfigRecord { resource_type, resource_name, name, value }) => {
                let resource = (resource_type, resource_name);
                let set = self.settings.entry(resource.clone()).or_default();
                match value {
                    Some(value) => drop(set.insert(name, value)),
                    None => drop(set.remove(&name)),
                }
                if set.is_empty() {
                    self.settings.remove(&resource);
                }
            }
            R::FeatureLevelRecord(FeatureLevelRecord { name, feature_level: 0 }) => {
                self.features.remove(&name);
            }
            R::FeatureLevelRecord(FeatureLevelRecord { name, feature_level }) => {
                self.features.insert(name, feature_level);
            }
            R::ProducerIdsRecord(record) => self.next_producer_id = record.next_producer_id,
            R::RegisterControllerRecord(record) => {
                self.controllers.insert(record.controller_id, record);
            }
            R::UnregisterControllerRecord(record) => {
                self.controllers.remove(&record.controller_id);
            }
            R::ClearElrRecord(record) => self.clear_eligible(&record.topic_name),
            R::NoOpRecord(_) => {}
            R::AccessControlEntryRecord(_)
            | R::RemoveAccessControlEntryRecord(_)
            | R::ClientQuotaRecord(_)
            | R::UserScramCredentialRecord(_)
            | R::RemoveUserScramCredentialRecord(_) => return self.secured.apply(&record),
            R::Other(kind, body) => self.opaque_records.push((kind, body)),
            R::BeginTransactionRecord(_)
            | R::EndTransactionRecord(_)
            | R::AbortTransactionRecord(_) => unreachable!("`apply` handles transaction records"),
        }
        Ok(())
    }

    /// The topic whose name differs from `name` only by '.' and '_'.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(self.collision_keys.get(&collision_key(name)?)?)
    }

    fn broker(&mut self, id: i32) -> Result<&mut RegisterBrokerRecord, String> {
        let broker = self.brokers.get_mut(&id);
        broker.ok_or_else(|| {
            format!("a metadata record changes broker {id}, which is not registered")
        })
    }

    fn change_broker(&mut self, record: BrokerRegistrationChangeRecord) -> Result<(), String> {
        let broker = self.broker(record.broker_id)?;
        if broker.broker_epoch != record.broker_epoch {
            let (id, epoch) = (record.broker_id, record.broker_epoch);
            return Err(format!(
                "a metadata record changes broker {id} in epoch {epoch}, but its epoch is {}",
                broker.broker_epoch
            ));
        }
        if record.fenced != 0 {
            broker.fenced = record.fenced > 0;
        }
        broker.in_controlled_shutdown |= record.in_controlled_shutdown > 0;
        if !record.log_dirs.is_empty() {
            broker.log_dirs = record.log_dirs;
        }
        Ok(())
    }

    fn clear_eligible(&mut self, topic: &str) {
        let named = self.topics.values_mut().filter(|one| topic.is_empty() || one.name == topic);
        for partition in named.flat_map(|topic| topic.partitions.values_mut()) {
            partition.eligible_leader_replicas = None;
            partition.last_known_elr = None;
        }
    }

    /// The dynamic configuration of a topic, broker or group. An empty broker name selects the
    /// cluster-wide defaults.
    #[must_use]
    pub fn set_on(&self, resource_type: i8, name: &str) -> SettingValues {
        self.settings.get(&(resource_type, name.to_owned())).cloned().unwrap_or_default()
    }

    /// The records that reproduce this state, for a snapshot.
    #[must_use]
    pub fn records(&self) -> Vec<MetadataRecord> {
        use MetadataRecord as R;
        let feature = |(name, level): (&String, &i16)| {
            R::FeatureLevelRecord(FeatureLevelRecord { name: name.clone(), feature_level: *level })
        };
        // `metadata.version` comes first, because it determines which records are valid.
        let is_first = |name: &str| name != metadata::features::METADATA_VERSION;
        let mut features: Vec<_> = self.features.iter().collect();
        features.sort_by_key(|(name, _)| is_first(name));
        let mut all: Vec<MetadataRecord> = features.into_iter().map(feature).collect();
        all.extend(self.controllers.values().cloned().map(R::RegisterControllerRecord));
        all.extend(self.brokers.values().cloned().map(R::RegisterBrokerRecord));
        for (id, topic) in &self.topics {
            all.push(R::TopicRecord(TopicRecord { name: topic.name.clone(), topic_id: *id }));
            all.extend(topic.partitions.values().cloned().map(R::PartitionRecord));
        }
        for ((resource_type, resource_name), set) in &self.settings {
            all.extend(set.iter().map(|(name, value)| {
                R::ConfigRecord(ConfigRecord {
                    resource_type: *resource_type,
                    resource_name: resource_name.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                })
            }));
        }
        all.extend(self.secured.records());
        all.extend(self.opaque_records.iter().map(|(kind, body)| R::Other(*kind, body.clone())));
        if self.next_producer_id > 0 {
            let next_producer_id = self.next_producer_id;
            let record =
                ProducerIdsRecord { broker_id: NO_BROKER, broker_epoch: -1, next_producer_id };
            all.push(R::ProducerIdsRecord(record));
        }
        all
    }
}

/// Kafka's metric names do not distinguish '.' from '_', so two topics must not differ only in
/// those.
fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

fn unknown(topic: TopicId) -> String {
    format!("a metadata record refers to an unknown partition of topic id {topic}")
}

fn offline(partition: &PartitionRecord) -> usize {
    usize::from(partition.leader == NO_BROKER)
}

pub(crate) fn change_partition(partition: &mut PartitionRecord, record: PartitionChangeRecord) {
    partition.partition_epoch += 1;
    if record.leader != NO_LEADER_CHANGE {
        partition.leader = record.leader;
        partition.leader_epoch += 1;
    }
    if record.replicas.is_some() && record.directories.is_none() {
        partition.directories = Vec::new();
    }
    let lists = [
        (&mut partition.replicas, record.replicas),
        (&mut partition.isr, record.isr),
        (&mut partition.removing_replicas, record.removing_replicas),
        (&mut partition.adding_replicas, record.adding_replicas),
    ];
    for (list, changed) in lists {
        if let Some(changed) = changed {
            *list = changed;
        }
    }
    if let Some(directories) = record.directories {
        partition.directories = directories;
    }
    if record.leader_recovery_state >= 0 {
        partition.leader_recovery_state = record.leader_recovery_state;
    }
    // Store an empty list as `None`, as a snapshot does.
    let some = |list: Vec<i32>| (!list.is_empty()).then_some(list);
    if let Some(eligible) = record.eligible_leader_replicas {
        partition.eligible_leader_replicas = some(eligible);
    }
    if let Some(last) = record.last_known_elr {
        partition.last_known_elr = some(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::DirectoryId;
    use wire::metadata_records::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};

    fn acl(id: [u8; 16]) -> MetadataRecord {
        MetadataRecord::AccessControlEntryRecord(AccessControlEntryRecord {
            id: TopicId(id),
            resource_type: 2,
            resource_name: "t".to_owned(),
            pattern_type: 3,
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
        })
    }

    #[test]
    fn snapshot_records_reproduce_the_replayed_state() {
        use MetadataRecord as R;
        let topic_id = TopicId([7; 16]);
        let records = [
            R::FeatureLevelRecord(FeatureLevelRecord { name: "a".to_owned(), feature_level: 3 }),
            R::FeatureLevelRecord(FeatureLevelRecord {
                name: metadata::features::METADATA_VERSION.to_owned(),
                feature_level: 29,
            }),
            R::RegisterBrokerRecord(RegisterBrokerRecord { broker_id: 1, ..Default::default() }),
            R::BrokerRegistrationChangeRecord(BrokerRegistrationChangeRecord {
                broker_id: 1,
                fenced: -1,
                log_dirs: vec![DirectoryId([1; 16])],
                ..Default::default()
            }),
            R::TopicRecord(TopicRecord { name: "t".to_owned(), topic_id }),
            R::PartitionRecord(PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas: vec![1, 2],
                isr: vec![1, 2],
                leader: 1,
                leader_epoch: 0,
                partition_epoch: 0,
                ..Default::default()
            }),
            R::PartitionChangeRecord(PartitionChangeRecord {
                partition_id: 0,
                topic_id,
                isr: Some(vec![1]),
                leader: 1,
                eligible_leader_replicas: Some(vec![2]),
                ..Default::default()
            }),
            R::ConfigRecord(ConfigRecord {
                resource_type: 2,
                resource_name: "t".to_owned(),
                name: "retention.ms".to_owned(),
                value: Some("5".to_owned()),
            }),
            R::ProducerIdsRecord(ProducerIdsRecord { next_producer_id: 9, ..Default::default() }),
            acl([1; 16]),
            acl([2; 16]),
            R::RemoveAccessControlEntryRecord(RemoveAccessControlEntryRecord {
                id: TopicId([1; 16]),
            }),
            R::Other(10, vec![2; 40]),
        ];
        let mut state = State::default();
        records.into_iter().for_each(|record| state.apply(record).unwrap());
        let partition = &state.topics[&topic_id].partitions[&0];
        assert_eq!((partition.leader_epoch, partition.partition_epoch), (1, 1));
        assert!(!state.brokers[&1].fenced);
        let snapshot = state.records();
        assert!(matches!(&snapshot[0], R::FeatureLevelRecord(one) if one.feature_level == 29));
        let mut again = State::default();
        snapshot.iter().cloned().for_each(|record| again.apply(record).unwrap());
        assert_eq!(again.records(), snapshot);
        assert_eq!(again.topics[&topic_id].partitions[&0], *partition);
        assert_eq!((again.opaque_records, again.secured.acls.len()), (vec![(10, vec![2; 40])], 1));
    }
}
