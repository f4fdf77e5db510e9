//! A broker's replay of the metadata log: brokers, topics, partition assignments, configuration and
//! features.
//!
//! Records are applied in order, and only after they are committed. The records of a metadata
//! transaction take effect when it ends, or never if it is aborted (KIP-868).

use crate::assignment::{BrokerImage, PartitionImage};
use crate::effective_config::SettingValues;
use crate::partition_list::PartitionList;
use crate::security::SecurityMetadata;
use crate::shared_map::SharedMap;
use crate::transactions::TransactionBuffer;
use model::{BrokerId, LeaderEpoch, TopicId, TopicName};
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, ConfigRecord, MetadataRecord, PartitionChangeRecord,
    PartitionRecord, RegisterBrokerRecord,
};

/// The configuration resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// A topic in the cluster metadata.
#[derive(Clone, Debug)]
pub struct ClusterTopic {
    /// The topic name.
    pub name: TopicName,
    /// The partitions, by index. All of them are present before the topic is published.
    pub partitions: PartitionList,
}

/// A broker's view of the cluster, built by replaying committed metadata records in order.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The registered brokers, including fenced ones.
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// The topics, by id.
    pub topics: SharedMap<TopicId, ClusterTopic>,
    /// The dynamic configuration of each topic, by name.
    pub on_topics: SharedMap<String, SettingValues>,
    /// The dynamic configuration of each group.
    pub on_groups: SharedMap<String, SettingValues>,
    /// The client metrics subscriptions, by name.
    pub subscriptions: SharedMap<String, SettingValues>,
    /// The cluster-wide dynamic broker configuration.
    pub on_cluster: SettingValues,
    /// The dynamic configuration of individual brokers.
    pub on_brokers: SharedMap<String, SettingValues>,
    /// The finalized feature levels.
    pub features: BTreeMap<String, i16>,
    /// The ACLs, SCRAM credentials and client quotas.
    pub secured: Arc<SecurityMetadata>,
    /// The topics that records have deleted, if the reader of the log collects them.
    pub(crate) removed_topics: Option<Vec<TopicId>>,
    transaction: TransactionBuffer,
}

impl Cluster {
    /// Applies the next record.
    ///
    /// # Errors
    /// The record is inconsistent with the current state, because of a faulty log or a bug. No
    /// later record may be applied.
    pub fn apply(&mut self, record: MetadataRecord) -> Result<(), String> {
        self.transaction.push(record)?.into_iter().try_for_each(|record| self.change(record))
    }

    fn change(&mut self, record: MetadataRecord) -> Result<(), String> {
        use MetadataRecord as R;
        match record {
            R::RegisterBrokerRecord(record) => self.register(record),
            R::BrokerRegistrationChangeRecord(record) => return self.change_broker(&record),
            R::FenceBrokerRecord(record) => return self.fence(record.id, true),
            R::UnfenceBrokerRecord(record) => return self.fence(record.id, false),
            R::UnregisterBrokerRecord(record) => {
                self.brokers.remove(&BrokerId(record.broker_id));
            }
            R::TopicRecord(record) => {
                let name = TopicName::new(&record.name)
                    .ok_or_else(|| format!("{:?} is not a valid topic name", record.name))?;
                let topic = ClusterTopic { name, partitions: PartitionList::default() };
                self.topics.insert(record.topic_id, topic);
            }
            R::RemoveTopicRecord(record) => {
                let gone = self.topics.remove(&record.topic_id);
                let gone = gone.ok_or_else(|| unknown(record.topic_id))?;
                self.on_topics.remove(&*gone.name);
                self.removed_topics.iter_mut().for_each(|removed| removed.push(record.topic_id));
            }
            R::PartitionRecord(record) => {
                let topic = self.topics.get_mut(&record.topic_id);
                let topic = topic.ok_or_else(|| unknown(record.topic_id))?;
                put_partition(&mut topic.partitions, &record)?;
            }
            R::PartitionChangeRecord(record) => {
                let topic = self.topics.get_mut(&record.topic_id);
                let partition =
                    topic.and_then(|topic| topic.partitions.get_mut(record.partition_id));
                change_partition(partition.ok_or_else(|| unknown(record.topic_id))?, &record);
            }
            R::ConfigRecord(record) => self.configure(record),
            R::FeatureLevelRecord(record) => {
                if record.feature_level == 0 {
                    self.features.remove(&record.name);
                } else {
                    self.features.insert(record.name, record.feature_level);
                }
            }
            R::AccessControlEntryRecord(_)
            | R::RemoveAccessControlEntryRecord(_)
            | R::ClientQuotaRecord(_)
            | R::UserScramCredentialRecord(_)
            | R::RemoveUserScramCredentialRecord(_) => {
                return Arc::make_mut(&mut self.secured).apply(&record);
            }
            // These records matter only to controllers.
            R::Other(..)
            | R::NoOpRecord(_)
            | R::ProducerIdsRecord(_)
            | R::RegisterControllerRecord(_)
            | R::UnregisterControllerRecord(_) => {}
            R::ClearElrRecord(record) => self.clear_eligible(&record.topic_name),
            R::BeginTransactionRecord(_)
            | R::EndTransactionRecord(_)
            | R::AbortTransactionRecord(_) => {
                unreachable!("`apply` handles transaction records")
            }
        }
        Ok(())
    }

    /// Clears the ELR of a topic's partitions, or of all topics if `name` is empty.
    fn clear_eligible(&mut self, name: &str) {
        let named = self.topics.iter().filter(|(_, one)| name.is_empty() || *one.name == *name);
        let has_any =
            |one: &PartitionImage| !one.eligible.is_empty() || !one.last_eligible.is_empty();
        let mut found = Vec::new();
        for (id, topic) in named {
            found.extend(
                (0..)
                    .zip(topic.partitions.iter())
                    .filter(|(_, one)| has_any(one))
                    .map(|(index, _)| (*id, index)),
            );
        }
        for (id, index) in found {
            if let Some(one) =
                self.topics.get_mut(&id).and_then(|topic| topic.partitions.get_mut(index))
            {
                (one.eligible, one.last_eligible) = Default::default();
            }
        }
    }

    fn register(&mut self, record: RegisterBrokerRecord) {
        let endpoint = |at: wire::metadata_records::Endpoint| (at.name, (at.host, at.port));
        let broker = BrokerImage {
            epoch: record.broker_epoch,
            endpoints: record.end_points.into_iter().map(endpoint).collect(),
            rack: record.rack,
            is_fenced: record.fenced,
            is_stopping: record.in_controlled_shutdown,
            reports_durable_offsets: record
                .features
                .iter()
                .any(|feature| feature.name == DURABLE_OFFSETS),
        };
        self.brokers.insert(BrokerId(record.broker_id), Arc::new(broker));
    }

    fn broker(&mut self, id: i32) -> Result<&mut BrokerImage, String> {
        let broker = self.brokers.get_mut(&BrokerId(id));
        broker.map(Arc::make_mut).ok_or_else(|| {
            format!("a metadata record changes broker {id}, which is not registered")
        })
    }

    fn fence(&mut self, id: i32, is_fenced: bool) -> Result<(), String> {
        self.broker(id)?.is_fenced = is_fenced;
        Ok(())
    }

    fn change_broker(&mut self, record: &BrokerRegistrationChangeRecord) -> Result<(), String> {
        let broker = self.broker(record.broker_id)?;
        if broker.epoch != record.broker_epoch {
            let (id, epoch) = (record.broker_id, record.broker_epoch);
            return Err(format!(
                "a metadata record changes broker {id} in epoch {epoch}, but its epoch is {}",
                broker.epoch
            ));
        }
        if record.fenced != 0 {
            broker.is_fenced = record.fenced > 0;
        }
        broker.is_stopping |= record.in_controlled_shutdown > 0;
        Ok(())
    }

    fn configure(
        &mut self,
        ConfigRecord { resource_type, resource_name, name, value }: ConfigRecord,
    ) {
        let of = match (resource_type, resource_name.as_str()) {
            (TOPIC, _) => &mut self.on_topics,
            (BROKER, "") => return set(&mut self.on_cluster, name, value),
            (BROKER, _) => &mut self.on_brokers,
            (GROUP, _) => &mut self.on_groups,
            (CLIENT_METRICS, _) => &mut self.subscriptions,
            _ => return,
        };
        let mut values = of.get(&resource_name).cloned().unwrap_or_default();
        set(&mut values, name, value);
        match values.is_empty() {
            true => _ = of.remove(&resource_name),
            false => of.insert(resource_name, values),
        }
    }
}

/// The feature by which a broker advertises that its fetch offsets cover only durable records.
pub const DURABLE_OFFSETS: &str = "weir.durable.version";

fn set(values: &mut SettingValues, name: String, value: Option<String>) {
    match value {
        Some(value) => drop(values.insert(name, value)),
        None => drop(values.remove(&name)),
    }
}

fn unknown(topic: TopicId) -> String {
    format!("a metadata record refers to an unknown partition of topic id {topic}")
}

fn ids(ids: &[i32]) -> Arc<[BrokerId]> {
    ids.iter().copied().map(BrokerId).collect()
}

/// A snapshot of Apache Kafka may list the partitions of a topic in any order.
fn put_partition(list: &mut PartitionList, record: &PartitionRecord) -> Result<(), String> {
    const INDEX_MAX: i32 = 10_000_000;
    let index = record.partition_id;
    if !(0..=INDEX_MAX).contains(&index) {
        return Err(unknown(record.topic_id));
    }
    while list.len() < index as usize {
        list.push(PartitionImage::unassigned());
    }
    match list.get_mut(index) {
        Some(known) => *known = partition_of(record),
        None => list.push(partition_of(record)),
    }
    Ok(())
}

fn partition_of(record: &PartitionRecord) -> PartitionImage {
    PartitionImage {
        leader: BrokerId(record.leader),
        leader_epoch: LeaderEpoch(record.leader_epoch),
        partition_epoch: record.partition_epoch,
        is_recovering: record.leader_recovery_state > 0,
        replicas: ids(&record.replicas),
        in_sync: ids(&record.isr),
        eligible: record.eligible_leader_replicas.as_deref().map(ids).unwrap_or_default(),
        last_eligible: record.last_known_elr.as_deref().map(ids).unwrap_or_default(),
        directories: record.directories.as_slice().into(),
    }
}

fn change_partition(partition: &mut PartitionImage, record: &PartitionChangeRecord) {
    const NO_LEADER_CHANGE: i32 = -2;
    partition.partition_epoch += 1;
    if record.leader != NO_LEADER_CHANGE {
        // The leader epoch increases even if the leader stays the same.
        partition.leader = BrokerId(record.leader);
        partition.leader_epoch.0 += 1;
    }
    if let Some(replicas) = &record.replicas {
        partition.replicas = ids(replicas);
        // The old directories do not match the new replicas.
        partition.directories = Arc::new([]);
    }
    if let Some(in_sync) = &record.isr {
        partition.in_sync = ids(in_sync);
    }
    if let Some(eligible) = &record.eligible_leader_replicas {
        partition.eligible = ids(eligible);
    }
    if let Some(last) = &record.last_known_elr {
        partition.last_eligible = ids(last);
    }
    if let Some(directories) = &record.directories {
        partition.directories = directories.as_slice().into();
    }
    if record.leader_recovery_state >= 0 {
        partition.is_recovering = record.leader_recovery_state > 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::metadata_records::{
        AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, RemoveTopicRecord,
        TopicRecord,
    };

    const TOPIC_ID: TopicId = TopicId([7; 16]);

    fn topic(name: &str) -> MetadataRecord {
        MetadataRecord::TopicRecord(TopicRecord { name: name.to_owned(), topic_id: TOPIC_ID })
    }

    fn partition() -> MetadataRecord {
        MetadataRecord::PartitionRecord(PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC_ID,
            replicas: vec![1, 2],
            isr: vec![1, 2],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        })
    }

    fn change(change: PartitionChangeRecord) -> MetadataRecord {
        let (partition_id, topic_id) = (0, TOPIC_ID);
        MetadataRecord::PartitionChangeRecord(PartitionChangeRecord {
            partition_id,
            topic_id,
            ..change
        })
    }

    #[test]
    fn partition_changes_bump_epochs_as_on_the_controller() {
        let mut cluster = Cluster::default();
        let shrunk = PartitionChangeRecord { isr: Some(vec![1]), ..Default::default() };
        let same_leader = PartitionChangeRecord { leader: 1, ..Default::default() };
        let none = PartitionChangeRecord { leader: -1, isr: Some(vec![]), ..Default::default() };
        let mut seen = Vec::new();
        for record in [topic("t"), partition(), change(shrunk), change(same_leader), change(none)] {
            cluster.apply(record).unwrap();
            let one = cluster.topics[&TOPIC_ID].partitions.get(0);
            seen.extend(
                one.map(|p| (p.leader.0, p.leader_epoch.0, p.partition_epoch, p.in_sync.len())),
            );
        }
        assert_eq!(seen, [(1, 0, 0, 2), (1, 0, 1, 1), (1, 1, 2, 1), (-1, 2, 3, 0)]);
    }

    #[test]
    fn metadata_transaction_applies_atomically() {
        let begin = || MetadataRecord::BeginTransactionRecord(BeginTransactionRecord::default());
        let end = || MetadataRecord::EndTransactionRecord(EndTransactionRecord {});
        let abort = || MetadataRecord::AbortTransactionRecord(AbortTransactionRecord::default());
        let mut cluster = Cluster::default();
        for record in [begin(), topic("never"), abort(), begin(), topic("t"), partition()] {
            cluster.apply(record).unwrap();
            assert!(cluster.topics.is_empty());
        }
        assert!(cluster.clone().apply(begin()).is_err(), "transactions do not nest");
        cluster.apply(end()).unwrap();
        assert_eq!(cluster.topics[&TOPIC_ID].partitions.len(), 1);
        assert!(cluster.apply(end()).is_err() && cluster.apply(abort()).is_err());
    }

    #[test]
    fn inconsistent_record_is_an_error() {
        let mut cluster = Cluster::default();
        assert!(cluster.apply(partition()).is_err());
        assert!(cluster.apply(change(PartitionChangeRecord::default())).is_err());
        let gone = RemoveTopicRecord { topic_id: TOPIC_ID };
        assert!(cluster.apply(MetadataRecord::RemoveTopicRecord(gone)).is_err());
        let fenced = BrokerRegistrationChangeRecord { broker_id: 3, ..Default::default() };
        assert!(cluster.apply(MetadataRecord::BrokerRegistrationChangeRecord(fenced)).is_err());
        assert!(cluster.apply(topic("no name")).is_err());
    }

    #[test]
    fn deleting_a_topic_removes_its_settings() {
        let set = |value: Option<&str>| {
            MetadataRecord::ConfigRecord(ConfigRecord {
                resource_type: TOPIC,
                resource_name: "t".to_owned(),
                name: "retention.ms".to_owned(),
                value: value.map(str::to_owned),
            })
        };
        let mut cluster = Cluster::default();
        cluster.apply(topic("t")).unwrap();
        cluster.apply(set(Some("5"))).unwrap();
        assert_eq!(cluster.on_topics["t"]["retention.ms"], "5");
        cluster.apply(set(None)).unwrap();
        assert!(cluster.on_topics.is_empty());
        cluster.apply(set(Some("6"))).unwrap();
        let gone = RemoveTopicRecord { topic_id: TOPIC_ID };
        cluster.apply(MetadataRecord::RemoveTopicRecord(gone)).unwrap();
        assert!(cluster.on_topics.is_empty() && cluster.topics.is_empty());
    }
}
