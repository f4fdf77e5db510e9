//! A model of the controller quorum. It decides broker liveness, leaders and the ISR as Apache
//! Kafka's controller does.

use metadata::cluster::Cluster;
use metadata::features::{METADATA_VERSION, SHARE_GROUPS};
use metadata::image::{NO_LEADER, PartitionImage};
use model::record_batch::stored_prefix;
use model::{
    BatchBuilder, BrokerId, Compression, DirectoryId, ErrorCode, LeaderEpoch, Offset,
    PartitionIndex, RecordBatch, TopicId, TopicPartition,
};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{
    AlterPartitionData, AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopic,
    AlteredPartition, AlteredTopic, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    AssignedPartition, BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, RegisteredListener,
};
use wire::metadata_records::{
    BrokerRegistrationChangeRecord, ConfigRecord, Endpoint, FeatureLevelRecord, LOST,
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, SupportedFeature,
    TopicRecord, UNASSIGNED,
};

/// A broker is fenced after this time without a heartbeat.
pub(crate) const SESSION_MS: u64 = 400;

/// The broker ID of the modelled Apache Kafka follower (see `kafka_follower`), which is never
/// elected leader.
pub(crate) const FOLLOWER: BrokerId = BrokerId(9);

const IN_SYNC_MIN: &str = "min.insync.replicas";

/// A topic ID and a partition index.
type Key = (TopicId, i32);

/// A model of Apache Kafka's controller: broker liveness, leader election and ISR changes.
#[derive(Default)]
pub(crate) struct Controller {
    /// The metadata log: the end offset and the bytes of each batch.
    pub(crate) log: Vec<(i64, Vec<u8>)>,
    pub(crate) cluster: Cluster,
    /// The time of each broker's last heartbeat or registration, and its incarnation ID.
    last_contact: BTreeMap<BrokerId, (u64, TopicId)>,
    /// The log directory IDs of each broker.
    directories: BTreeMap<BrokerId, Vec<DirectoryId>>,
    /// The target replicas of the reassignments in progress.
    moves: BTreeMap<Key, Vec<BrokerId>>,
    /// The eligible leader replicas (KIP-966). They left the ISR when it fell below
    /// `min.insync.replicas`, so they have all committed records.
    eligible: BTreeMap<Key, BTreeSet<BrokerId>>,
    next_producer_id: i64,
    topics_made: u8,
    /// The `previous_broker_epoch` of the last registration request.
    pub(crate) previous_epoch: i64,
}

impl Controller {
    /// Creates a cluster without brokers or topics.
    pub(crate) fn new() -> Self {
        let mut controller = Self::default();
        controller.set_feature(METADATA_VERSION, 27);
        controller.set_feature(SHARE_GROUPS, 1);
        controller
    }

    pub(crate) fn set_feature(&mut self, name: &str, feature_level: i16) {
        let level = FeatureLevelRecord { name: name.to_owned(), feature_level };
        self.write(vec![MetadataRecord::FeatureLevelRecord(level)]);
    }

    pub(crate) fn end(&self) -> i64 {
        self.log.last().map_or(0, |(end, _)| *end)
    }

    fn write(&mut self, records: Vec<MetadataRecord>) {
        if records.is_empty() {
            return;
        }
        let (base, count) = (self.end(), records.len() as i64);
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        for record in records {
            builder.push(0, None, Some(&record.encode()), &[]);
            if let MetadataRecord::PartitionChangeRecord(change) = &record {
                self.note_eligible(change);
            }
            self.cluster.apply(record).expect("the model writes valid records");
        }
        let mut bytes = builder.finish(Compression::None).to_vec();
        let (batch, _) = RecordBatch::split_first(&bytes).expect("built just now");
        let prefix = stored_prefix(batch, Offset(base), LeaderEpoch(1));
        bytes[..16].copy_from_slice(&prefix);
        self.log.push((base + count, bytes));
    }

    /// Updates the eligible leader replicas. This must be called before the change is applied.
    fn note_eligible(&mut self, change: &PartitionChangeRecord) {
        let Some(in_sync) = &change.isr else { return };
        let topic = &self.cluster.topics[&change.topic_id];
        let in_sync_min =
            self.cluster.on_topics[&*topic.name].get(IN_SYNC_MIN).and_then(|min| min.parse().ok());
        let eligible = self.eligible.entry((change.topic_id, change.partition_id)).or_default();
        eligible.extend(
            topic.partitions.get(change.partition_id).expect("the partition exists").in_sync.iter(),
        );
        let is_short = in_sync.len() < in_sync_min.unwrap_or(1) && change.replicas.is_none();
        eligible.retain(|id| is_short && *id != FOLLOWER && !in_sync.contains(&id.0));
    }

    /// Handles an unclean restart, in which a broker may have lost records. Where it was the last
    /// ISR member, an eligible leader replica replaces it.
    fn on_unclean_restart(&mut self, id: BrokerId) {
        let mut records = Vec::new();
        for (key, eligible) in &self.eligible {
            let Some(partition) = self.partition(*key).filter(|one| *one.in_sync == [id]) else {
                continue;
            };
            let Some(next) = eligible.iter().max_by_key(|other| self.is_active(**other)) else {
                continue;
            };
            let leader = self.leader_among(partition, &[*next], id);
            records.extend(changed(*key, partition, &[*next], leader));
        }
        self.write(records);
        self.eligible.values_mut().for_each(|eligible| _ = eligible.remove(&id));
    }

    /// Whether a replica is in the ISR or is an eligible leader replica.
    fn is_isr_or_elr(&self, key: Key, partition: &PartitionImage, id: BrokerId) -> bool {
        partition.in_sync.contains(&id)
            || self.eligible.get(&key).is_some_and(|all| all.contains(&id))
    }

    fn is_active(&self, id: BrokerId) -> bool {
        self.cluster.brokers.get(&id).is_some_and(|broker| !broker.is_fenced && !broker.is_stopping)
    }

    /// Creates a topic with round-robin replica placement. Returns false if it already exists.
    pub(crate) fn create(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: usize,
        in_sync_min: i32,
    ) -> bool {
        let brokers = self.cluster.brokers.keys().filter(|id| **id != FOLLOWER);
        let brokers: Vec<i32> = brokers.map(|id| id.0).collect();
        self.create_on(&brokers, name, partitions, replication_factor, in_sync_min)
    }

    /// Like `create`, on these brokers.
    pub(crate) fn create_on(
        &mut self,
        brokers: &[i32],
        name: &str,
        partitions: i32,
        replication_factor: usize,
        in_sync_min: i32,
    ) -> bool {
        if self.cluster.topics.values().any(|topic| topic.name == name) {
            return false;
        }
        self.topics_made += 1;
        let topic_id = TopicId::from_random([self.topics_made; 16]);
        let mut records =
            vec![MetadataRecord::TopicRecord(TopicRecord { name: name.to_owned(), topic_id })];
        let only_directory = |id: &i32| self.directories[&BrokerId(*id)][0];
        for partition_id in 0..partitions {
            let place = |copy: usize| brokers[(partition_id as usize + copy) % brokers.len()];
            let replicas: Vec<i32> = (0..replication_factor).map(place).collect();
            records.push(MetadataRecord::PartitionRecord(PartitionRecord {
                partition_id,
                topic_id,
                isr: replicas.clone(),
                leader: replicas[0],
                directories: replicas.iter().map(only_directory).collect(),
                replicas,
                leader_epoch: 0,
                partition_epoch: 0,
                ..Default::default()
            }));
        }
        records.push(setting(name, IN_SYNC_MIN, &in_sync_min.to_string()));
        self.write(records);
        true
    }

    #[cfg(test)]
    pub(crate) fn delete(&mut self, topic_id: TopicId) {
        let record = wire::metadata_records::RemoveTopicRecord { topic_id };
        self.write(vec![MetadataRecord::RemoveTopicRecord(record)]);
    }

    pub(crate) fn set(&mut self, topic: &str, name: &str, value: &str) {
        self.write(vec![setting(topic, name, value)]);
    }

    /// Updates every partition for which `change` returns a new ISR and leader.
    fn change(
        &mut self,
        change: impl Fn(&Self, &PartitionImage) -> Option<(Vec<BrokerId>, BrokerId)>,
    ) {
        let mut records = Vec::new();
        for (id, topic) in self.cluster.topics.iter() {
            for (index, partition) in (0..).zip(topic.partitions.iter()) {
                let Some((in_sync, leader)) = change(self, partition) else { continue };
                records.extend(changed((*id, index), partition, &in_sync, leader));
            }
        }
        self.write(records);
    }

    /// Chooses a leader from `in_sync`, excluding `but`. The current leader is kept if it
    /// qualifies.
    fn leader_among(
        &self,
        partition: &PartitionImage,
        in_sync: &[BrokerId],
        but: BrokerId,
    ) -> BrokerId {
        let may = |id: &BrokerId| {
            in_sync.contains(id)
                && ![but, FOLLOWER].contains(id)
                && self.is_active(*id)
                && self.has_directory(partition, *id)
        };
        if may(&partition.leader) {
            return partition.leader;
        }
        partition.replicas.iter().copied().find(may).unwrap_or(NO_LEADER)
    }

    /// Whether a broker still has the log directory of its replica. Otherwise the replica is lost
    /// (KIP-858).
    fn has_directory(&self, partition: &PartitionImage, id: BrokerId) -> bool {
        let directory = partition.directory_on(id);
        let assigned = directory.filter(|directory| *directory != UNASSIGNED);
        assigned.is_none_or(|directory| self.directories[&id].contains(&directory))
    }

    /// Handles AssignReplicasToDirs.
    pub(crate) fn assign(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let id = BrokerId(request.broker_id);
        if self.cluster.brokers.get(&id).is_none_or(|known| known.epoch != request.broker_epoch) {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            return AssignReplicasToDirsResponse { error_code, ..Default::default() };
        }
        let mut records = Vec::new();
        for directory in &request.directories {
            let is_known = directory.id == LOST || self.directories[&id].contains(&directory.id);
            assert!(is_known, "the broker registered this directory");
            for topic in &directory.topics {
                for AssignedPartition { partition_index } in &topic.partitions {
                    let partition = self.partition((topic.topic_id, *partition_index));
                    let Some(partition) = partition.filter(|one| one.replicas.contains(&id)) else {
                        continue;
                    };
                    let of = |other: &BrokerId| match *other == id {
                        true => directory.id,
                        false => partition.directory_on(*other).unwrap_or(UNASSIGNED),
                    };
                    records.push(MetadataRecord::PartitionChangeRecord(PartitionChangeRecord {
                        partition_id: *partition_index,
                        topic_id: topic.topic_id,
                        directories: Some(partition.replicas.iter().map(of).collect()),
                        ..Default::default()
                    }));
                }
            }
        }
        self.write(records);
        self.remove_from_isrs_where(id, |partition| partition.directory_on(id) == Some(LOST));
        self.elect_missing_leaders();
        AssignReplicasToDirsResponse::default()
    }

    /// Removes a broker from all leaderships and ISRs, except where it is the last ISR member.
    fn remove_from_isrs(&mut self, gone: BrokerId) {
        self.remove_from_isrs_where(gone, |_| true);
    }

    fn elect_missing_leaders(&mut self) {
        self.change(|me, partition| {
            let leader = me.leader_among(partition, &partition.in_sync, NO_LEADER);
            (partition.leader == NO_LEADER && leader != NO_LEADER)
                .then(|| (partition.in_sync.to_vec(), leader))
        });
    }

    fn remove_from_isrs_where(
        &mut self,
        gone: BrokerId,
        is_meant: impl Fn(&PartitionImage) -> bool,
    ) {
        self.change(|me, partition| {
            if !partition.in_sync.contains(&gone) || !is_meant(partition) {
                return None;
            }
            let rest: Vec<_> = partition.in_sync.iter().copied().filter(|id| *id != gone).collect();
            let in_sync = if rest.is_empty() || rest == [FOLLOWER] { vec![gone] } else { rest };
            let leader = me.leader_among(partition, &in_sync, gone);
            Some((in_sync, leader))
        });
    }

    pub(crate) fn register(
        &mut self,
        request: &BrokerRegistrationRequest,
        now_ms: u64,
    ) -> BrokerRegistrationResponse {
        self.previous_epoch = request.previous_broker_epoch;
        let id = BrokerId(request.broker_id);
        if let Some((received, incarnation)) = self.last_contact.get(&id)
            && *incarnation != request.incarnation_id
            && now_ms < received + SESSION_MS
        {
            let error_code = ErrorCode::DuplicateBrokerRegistration.code();
            return BrokerRegistrationResponse { error_code, ..Default::default() };
        }
        self.remove_from_isrs(id);
        if self.cluster.brokers.get(&id).is_some_and(|known| known.epoch != self.previous_epoch) {
            self.on_unclean_restart(id);
        }
        self.last_contact.insert(id, (now_ms, request.incarnation_id));
        self.directories.insert(id, request.log_dirs.clone());
        let endpoint = |at: &RegisteredListener| Endpoint {
            name: at.name.clone(),
            host: at.host.clone(),
            port: at.port,
            security_protocol: at.security_protocol,
        };
        let features = request.features.iter().map(|one| SupportedFeature {
            name: one.name.clone(),
            min_supported_version: one.min_supported_version,
            max_supported_version: one.max_supported_version,
        });
        let broker_epoch = self.end();
        self.write(vec![MetadataRecord::RegisterBrokerRecord(RegisterBrokerRecord {
            broker_id: id.0,
            incarnation_id: request.incarnation_id,
            broker_epoch,
            end_points: request.listeners.iter().map(endpoint).collect(),
            features: features.collect(),
            rack: request.rack.clone(),
            log_dirs: request.log_dirs.clone(),
            ..Default::default()
        })]);
        BrokerRegistrationResponse { broker_epoch, ..Default::default() }
    }

    fn set_broker(&mut self, id: BrokerId, fenced: i8, in_controlled_shutdown: i8) {
        let broker_epoch = self.cluster.brokers[&id].epoch;
        let record = BrokerRegistrationChangeRecord {
            broker_id: id.0,
            broker_epoch,
            fenced,
            in_controlled_shutdown,
            ..Default::default()
        };
        self.write(vec![MetadataRecord::BrokerRegistrationChangeRecord(record)]);
    }

    pub(crate) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now_ms: u64,
    ) -> BrokerHeartbeatResponse {
        let id = BrokerId(request.broker_id);
        let known = self.cluster.brokers.get(&id).cloned();
        let Some(known) = known.filter(|known| known.epoch == request.broker_epoch) else {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            return BrokerHeartbeatResponse { error_code, ..Default::default() };
        };
        self.last_contact.entry(id).or_default().0 = now_ms;
        let is_caught_up = request.current_metadata_offset >= known.epoch;
        let mut should_shut_down = false;
        if request.want_shut_down {
            if !known.is_fenced && !known.is_stopping {
                self.set_broker(id, 0, 1);
                self.remove_from_isrs(id);
            }
            let leads = |partition: &PartitionImage| partition.leader == id;
            let mut all = self.cluster.topics.values().flat_map(|topic| topic.partitions.iter());
            should_shut_down = known.is_fenced || !all.any(leads);
        } else if known.is_fenced && !request.want_fence && is_caught_up {
            self.set_broker(id, -1, 0);
            self.elect_missing_leaders();
        }
        let is_fenced = self.cluster.brokers[&id].is_fenced;
        BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() }
    }

    /// Fences the brokers whose sessions have expired.
    pub(crate) fn fence_expired(&mut self, now_ms: u64) {
        let is_silent =
            |(_, (received, _)): &(&BrokerId, &(u64, TopicId))| now_ms >= received + SESSION_MS;
        let silent: Vec<BrokerId> =
            self.last_contact.iter().filter(is_silent).map(|(id, _)| *id).collect();
        for id in silent {
            if !self.cluster.brokers[&id].is_fenced {
                self.set_broker(id, 1, 0);
                self.remove_from_isrs(id);
            }
        }
    }

    pub(crate) fn alter(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        let known = self.cluster.brokers.get(&BrokerId(request.broker_id));
        if known.is_none_or(|known| known.epoch != request.broker_epoch) {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            return AlterPartitionResponse { error_code, ..Default::default() };
        }
        let mut topics = Vec::new();
        for AlterPartitionTopic { topic_id, partitions } in &request.topics {
            let partitions =
                partitions.iter().map(|one| self.alter_one(request.broker_id, *topic_id, one));
            topics.push(AlteredTopic { topic_id: *topic_id, partitions: partitions.collect() });
        }
        AlterPartitionResponse { topics, ..Default::default() }
    }

    fn partition(&self, (id, index): Key) -> Option<&PartitionImage> {
        self.cluster.topics.get(&id)?.partitions.get(index)
    }

    fn alter_one(
        &mut self,
        broker: i32,
        id: TopicId,
        requested: &AlterPartitionData,
    ) -> AlteredPartition {
        let partition_index = requested.partition_index;
        let refused = |error: ErrorCode| AlteredPartition {
            partition_index,
            error_code: error.code(),
            ..Default::default()
        };
        let key = (id, partition_index);
        let Some(partition) = self.partition(key).cloned() else {
            return refused(ErrorCode::UnknownTopicId);
        };
        let in_sync: Vec<BrokerId> =
            requested.new_isr_with_epochs.iter().map(|one| BrokerId(one.broker_id)).collect();
        if requested.leader_epoch < partition.leader_epoch.0 {
            return refused(ErrorCode::FencedLeaderEpoch);
        }
        if requested.leader_epoch > partition.leader_epoch.0
            || requested.partition_epoch > partition.partition_epoch
        {
            return refused(ErrorCode::NotController);
        }
        if partition.leader.0 != broker || in_sync.iter().any(|id| !partition.replicas.contains(id))
        {
            return refused(ErrorCode::InvalidRequest);
        }
        if requested.partition_epoch < partition.partition_epoch {
            return refused(ErrorCode::InvalidUpdateVersion);
        }
        for one in &requested.new_isr_with_epochs {
            let id = BrokerId(one.broker_id);
            let epoch = self.cluster.brokers.get(&id).map_or(-1, |known| known.epoch);
            if !self.is_active(id) || (one.broker_epoch >= 0 && one.broker_epoch != epoch) {
                return refused(ErrorCode::IneligibleReplica);
            }
        }
        self.write(changed(key, &partition, &in_sync, partition.leader).into_iter().collect());
        if partition.is_recovering {
            let (topic_id, partition_id) = key;
            self.write(vec![MetadataRecord::PartitionChangeRecord(PartitionChangeRecord {
                partition_id,
                topic_id,
                leader_recovery_state: requested.leader_recovery_state,
                ..Default::default()
            })]);
        }
        self.finish_move(key);
        let now = self.partition(key).expect("the partition exists");
        if now.leader.0 != broker {
            return refused(ErrorCode::NewLeaderElected);
        }
        AlteredPartition {
            partition_index,
            leader_id: now.leader.0,
            leader_epoch: now.leader_epoch.0,
            isr: now.in_sync.iter().map(|id| id.0).collect(),
            partition_epoch: now.partition_epoch,
            ..Default::default()
        }
    }

    /// The partitions that have a replica on this broker, each with whether the replica is in the
    /// ISR or is an eligible leader replica.
    fn replicas_of(&self, id: BrokerId) -> impl Iterator<Item = (Key, bool)> {
        self.cluster.topics.iter().flat_map(move |(topic_id, topic)| {
            let own = (0..)
                .zip(topic.partitions.iter())
                .filter(move |(_, one)| one.replicas.contains(&id));
            own.map(move |(index, one)| {
                ((*topic_id, index), self.is_isr_or_elr((*topic_id, index), one, id))
            })
        })
    }

    /// The partitions whose replica on this broker is neither in the ISR nor eligible to lead, and
    /// so may be lost safely.
    pub(crate) fn expendable_replicas(&self, id: BrokerId) -> Vec<TopicPartition> {
        let spared = self.replicas_of(id).filter(|(_, is_counted_on)| !is_counted_on);
        let place =
            |((topic_id, index), _)| TopicPartition { topic_id, partition: PartitionIndex(index) };
        spared.map(place).collect()
    }

    /// Whether any replica on the broker is in the ISR or eligible to lead.
    pub(crate) fn counts_on(&self, id: BrokerId) -> bool {
        self.replicas_of(id).any(|(_, is_counted_on)| is_counted_on)
    }

    /// The leader of a partition.
    pub(crate) fn leader_of(&self, topic: &str, index: i32) -> Option<BrokerId> {
        let topic = self.cluster.topics.values().find(|one| one.name == topic)?;
        topic.partitions.get(index).map(|partition| partition.leader)
    }

    /// Starts a reassignment by adding the target replicas.
    pub(crate) fn begin_move(&mut self, topic: &str, index: i32, to: &[BrokerId]) {
        let id = self.cluster.topics.iter().find(|(_, one)| one.name == topic).map(|(id, _)| *id);
        let Some(id) = id.filter(|id| !self.moves.contains_key(&(*id, index))) else { return };
        let partition = self.partition((id, index)).expect("the partition exists").clone();
        let mut replicas = to.to_vec();
        replicas.extend(partition.replicas.iter().filter(|old| !to.contains(old)));
        let record = PartitionChangeRecord {
            partition_id: index,
            topic_id: id,
            replicas: Some(replicas.iter().map(|id| id.0).collect()),
            ..Default::default()
        };
        self.moves.insert((id, index), to.to_vec());
        self.write(vec![MetadataRecord::PartitionChangeRecord(record)]);
        self.finish_move((id, index));
    }

    /// Completes a reassignment by removing the old replicas, once all target replicas are in the
    /// ISR.
    fn finish_move(&mut self, key: Key) {
        let Some(to) = self.moves.get(&key) else { return };
        let partition = self.partition(key).expect("the partition exists");
        if to.iter().any(|id| !partition.in_sync.contains(id)) {
            return;
        }
        let leader = self.leader_among(partition, to, NO_LEADER);
        let record = PartitionChangeRecord {
            partition_id: key.1,
            topic_id: key.0,
            isr: Some(to.iter().map(|id| id.0).collect()),
            replicas: Some(to.iter().map(|id| id.0).collect()),
            // Set even if the leader stays, so that the epoch changes and the removed replicas
            // notice.
            leader: leader.0,
            ..Default::default()
        };
        self.moves.remove(&key);
        self.write(vec![MetadataRecord::PartitionChangeRecord(record)]);
    }

    /// Moves the leadership of each partition to another ISR member, if there is one.
    pub(crate) fn elect_others(&mut self) {
        self.change(|me, partition| {
            let leader = me.leader_among(partition, &partition.in_sync, partition.leader);
            (leader != NO_LEADER).then(|| (partition.in_sync.to_vec(), leader))
        });
    }

    /// Makes a member of the ISR the leader of a topic's first partition.
    #[cfg(test)]
    pub(crate) fn elect(&mut self, topic_id: TopicId, leader: BrokerId) {
        let partition = self.partition((topic_id, 0)).expect("the topic exists");
        assert!(partition.in_sync.contains(&leader), "{leader:?} is not in the ISR");
        let record = changed((topic_id, 0), partition, &partition.in_sync, leader);
        self.write(record.into_iter().collect());
    }

    /// Makes any replica the leader and the whole ISR of a topic's first partition.
    #[cfg(test)]
    pub(crate) fn elect_uncleanly(&mut self, topic_id: TopicId, leader: BrokerId) {
        self.write(vec![MetadataRecord::PartitionChangeRecord(PartitionChangeRecord {
            partition_id: 0,
            topic_id,
            isr: Some(vec![leader.0]),
            leader: leader.0,
            leader_recovery_state: 1,
            ..Default::default()
        })]);
        self.eligible.remove(&(topic_id, 0));
    }

    /// Whether no reassignment is in progress, and every partition has a leader and a full ISR.
    pub(crate) fn is_fully_replicated(&self) -> bool {
        let mut all = self.cluster.topics.values().flat_map(|topic| topic.partitions.iter());
        self.moves.is_empty()
            && all.all(|partition| {
                let replicas: BTreeSet<_> = partition.replicas.iter().collect();
                partition.leader != NO_LEADER
                    && partition.in_sync.iter().collect::<BTreeSet<_>>() == replicas
            })
    }

    pub(crate) fn producer_ids(&mut self) -> i64 {
        self.next_producer_id += 1000;
        self.next_producer_id - 1000
    }
}

/// The record for a change of ISR or leader, or `None` if neither changes.
fn changed(
    (topic_id, partition_id): Key,
    partition: &PartitionImage,
    in_sync: &[BrokerId],
    leader: BrokerId,
) -> Option<MetadataRecord> {
    const AS_BEFORE: i32 = -2;
    if *partition.in_sync == *in_sync && partition.leader == leader {
        return None;
    }
    Some(MetadataRecord::PartitionChangeRecord(PartitionChangeRecord {
        partition_id,
        topic_id,
        isr: Some(in_sync.iter().map(|id| id.0).collect()),
        leader: if partition.leader == leader { AS_BEFORE } else { leader.0 },
        ..Default::default()
    }))
}

fn setting(topic: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::ConfigRecord(ConfigRecord {
        resource_type: 2,
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    })
}
