//! The metadata that every shard reads. Successive images share what has not changed.

pub use crate::assignment::{BrokerImage, NO_LEADER, PartitionImage};
use crate::cluster::Cluster;
use crate::effective_config::{
    CompactionRules, EffectiveConfig, Flushing, SettingValues, TieringRules, WriteRules,
};
use crate::partition_list::PartitionList;
use crate::security::SecurityMetadata;
use crate::shared_map::SharedMap;
use crate::throttled::ThrottledReplicas;
use crate::topic_settings::THROUGH_BUCKET;
use crate::topic_settings::is_internal;
use model::{
    BrokerId, ErrorCode, LeaderEpoch, LogSettings, PartitionIndex, Retention, Topic, TopicId,
    TopicName, TopicPartition, TopicRef,
};
use partition::Replication;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::metadata_records::LOST;

/// The assignment on a standalone broker: it is the only replica and the leader of every partition.
#[derive(Clone, Copy, Debug)]
pub struct StandaloneAssignment {
    /// The broker's id.
    pub id: BrokerId,
    /// The leader epoch, which is fixed when the broker starts.
    pub epoch: LeaderEpoch,
}

impl StandaloneAssignment {
    pub(crate) fn partitions(self, count: i32) -> PartitionList {
        let only: Arc<[BrokerId]> = Arc::new([self.id]);
        let one = PartitionImage {
            leader: self.id,
            leader_epoch: self.epoch,
            partition_epoch: 0,
            is_recovering: false,
            eligible: Arc::default(),
            last_eligible: Arc::default(),
            replicas: Arc::clone(&only),
            in_sync: only,
            directories: Arc::new([]),
        };
        PartitionList::repeat(&one, usize::try_from(count).unwrap_or(0))
    }
}

/// A topic in the metadata image, with its effective configuration.
#[derive(Debug)]
pub struct TopicImage {
    /// The topic id.
    pub id: TopicId,
    /// The topic name.
    pub name: TopicName,
    /// The partitions, by index.
    pub partitions: PartitionList,
    /// The topic's configuration overrides.
    pub settings: SettingValues,
    /// The validation rules for produced batches.
    pub rules: WriteRules,
    /// When segments roll.
    pub log: LogSettings,
    /// The retention limits.
    pub retention: Retention,
    /// The compaction settings, if the topic is compacted.
    pub compaction: Option<CompactionRules>,
    /// Whether records are removed only by compaction, never by retention.
    pub only_compacts: bool,
    /// Whether and when its records move to the object store. An internal topic's never do.
    pub tiering: TieringRules,
    /// `weir.remote.replication.enable`, which an internal topic never has.
    pub replicates_through_bucket: bool,
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
    /// The effective `weir.durability`, `flush.messages` and `flush.ms`.
    pub flushing: Flushing,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
}

/// A dynamic broker configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicValue {
    /// The value.
    pub value: String,
    /// Whether the value is set for this broker instead of cluster-wide.
    pub is_own: bool,
}

impl TopicImage {
    pub(crate) fn new(
        id: TopicId,
        name: &TopicName,
        settings: &SettingValues,
        on_broker: &SettingValues,
        partitions: PartitionList,
    ) -> Self {
        let in_force = EffectiveConfig { on_topic: settings, on_broker };
        let throttled = |name: &str| match settings.get(name) {
            Some(value) => ThrottledReplicas::read(value),
            None => ThrottledReplicas::None,
        };
        let in_sync_min = in_force.number("min.insync.replicas");
        let mut tiering = in_force.tiering();
        if is_internal(name) {
            (tiering.is_enabled, tiering.copies) = (false, false);
        }
        Self {
            id,
            name: name.clone(),
            partitions,
            settings: settings.clone(),
            rules: in_force.write_rules(),
            log: in_force.log_settings(),
            retention: in_force.retention(),
            compaction: in_force.compaction(),
            only_compacts: in_force.only_compacts(),
            tiering,
            replicates_through_bucket: in_force.flag(THROUGH_BUCKET) && !is_internal(name),
            in_sync_min: usize::try_from(in_sync_min).unwrap_or(1),
            flushing: in_force.flushing(),
            throttled_leaders: throttled("leader.replication.throttled.replicas"),
            throttled_followers: throttled("follower.replication.throttled.replicas"),
        }
    }

    /// The topic as the catalog stores it.
    #[must_use]
    pub fn stored(&self) -> Topic {
        let (name, settings) = (self.name.clone(), self.settings.clone());
        Topic { id: self.id, name, partitions: self.count(), settings }
    }

    /// The number of partitions.
    pub fn count(&self) -> i32 {
        self.partitions.len() as i32
    }

    /// A partition's replicas and leader, if the partition exists.
    pub fn placed(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(index)
    }

    /// A partition's replica counts, which decide how produce requests are acknowledged.
    pub fn replication(&self, placed: &PartitionImage) -> Replication {
        Replication {
            replicas: placed.replicas.len(),
            in_sync: placed.in_sync.len().min(placed.replicas.len()),
            in_sync_min: self.in_sync_min,
        }
    }

    /// Whether this is an internal topic.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }

    /// The id of the partition with this index, if it exists.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<TopicPartition> {
        self.placed(index)?;
        Some(TopicPartition { topic_id: self.id, partition: PartitionIndex(index) })
    }
}

/// An immutable snapshot of the metadata. Shards share it by reference, and a change replaces it.
#[derive(Clone, Debug, Default)]
pub struct MetadataImage {
    /// The topics, by name.
    pub by_name: SharedMap<TopicName, Arc<TopicImage>>,
    /// The topics, by id.
    pub by_id: SharedMap<TopicId, Arc<TopicImage>>,
    /// The dynamic configuration of each group, by group id.
    pub groups: SharedMap<String, SettingValues>,
    /// The client metrics subscriptions, by name.
    pub subscriptions: SharedMap<String, SettingValues>,
    /// The registered brokers. It is empty on a standalone broker.
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// The finalized feature levels, and the metadata offset at which they apply.
    pub features: (BTreeMap<String, i16>, i64),
    /// This broker's dynamic configuration by name, including settings that Weir ignores.
    pub dynamic: BTreeMap<String, DynamicValue>,
    /// The cluster-wide dynamic broker configuration.
    pub on_all_brokers: SettingValues,
    /// The ACLs, SCRAM credentials and client quotas.
    pub secured: Arc<SecurityMetadata>,
    /// This broker's static settings with the dynamic ones applied.
    pub(crate) on_broker: SettingValues,
    /// In a cluster: the replayed metadata that this image shows.
    pub(crate) source: Option<Arc<Cluster>>,
}

/// A topic before and after a change. One of the two is missing if it was created or deleted.
pub type ChangedTopic<'a> = (Option<&'a TopicImage>, Option<&'a TopicImage>);

impl MetadataImage {
    /// This broker's dynamic value of a setting. Kafka's controllers also store invalid values,
    /// which do not count.
    #[must_use]
    pub fn dynamic_value<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        crate::broker_settings::read(name, &self.dynamic.get(name)?.value).ok()?.parse().ok()
    }

    /// Checks that a feature is enabled. On a standalone broker all features are.
    ///
    /// # Errors
    /// `UnsupportedVersion`, which Kafka returns for the requests of a disabled feature.
    pub fn check_feature(&self, name: &str) -> Result<(), ErrorCode> {
        let (levels, _) = &self.features;
        let is_on = levels.is_empty() || levels.get(name).is_some_and(|level| *level > 0);
        if is_on { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
    }

    /// Whether other brokers are registered, which may have replicas of this broker's partitions.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.brokers.len() > 1
    }

    /// The effective broker settings, given the static settings in `set`.
    #[must_use]
    pub fn on_broker<'a>(&'a self, set: &'a SettingValues) -> &'a SettingValues {
        if self.dynamic.is_empty() { set } else { &self.on_broker }
    }

    /// The offline replicas: those on a fenced or unregistered broker, or in a lost directory.
    pub fn offline(&self, placed: &PartitionImage) -> Vec<i32> {
        let is_away = |id: &BrokerId| self.brokers.get(id).is_none_or(|one| one.is_fenced);
        let is_offline = |id: &&BrokerId| is_away(id) || placed.directory_on(**id) == Some(LOST);
        let replicas = placed.replicas.iter().filter(|_| !self.brokers.is_empty());
        replicas.filter(is_offline).map(|id| id.0).collect()
    }

    /// Looks up a topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// A group's dynamic configuration.
    #[must_use]
    pub fn on_group(&self, id: &str) -> &SettingValues {
        static NONE: SettingValues = SettingValues::new();
        self.groups.get(id).unwrap_or(&NONE)
    }

    /// Whether the partition exists.
    pub fn has(&self, topic: &str, partition: i32) -> bool {
        self.by_name.get(topic).is_some_and(|topic| topic.partition(partition).is_some())
    }

    /// Looks up a topic by the name or id in a request.
    #[must_use]
    pub fn named(&self, topic: TopicRef<'_>) -> Option<&Arc<TopicImage>> {
        match topic {
            TopicRef::Name(name) => self.by_name.get(name),
            TopicRef::Id(id) => self.by_id.get(&id),
        }
    }

    /// A clone of this image without the given topics.
    #[must_use]
    pub fn without(&self, topics: &BTreeSet<TopicId>) -> Self {
        let mut rest = self.clone();
        topics.iter().for_each(|id| rest.remove(*id));
        rest
    }

    /// Looks up the partition that a request names.
    ///
    /// # Errors
    /// `UnknownTopicId` for an unknown topic id, and otherwise `UnknownTopicOrPartition`.
    pub fn resolve(
        &self,
        topic: TopicRef<'_>,
        partition: i32,
    ) -> Result<(&TopicImage, TopicPartition), ErrorCode> {
        let (topic, missing) = match topic {
            TopicRef::Name(name) => (self.by_name.get(name), ErrorCode::UnknownTopicOrPartition),
            TopicRef::Id(id) => (self.by_id.get(&id), ErrorCode::UnknownTopicId),
        };
        let topic = topic.ok_or(missing)?;
        let id = topic.partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((topic, id))
    }

    /// Adds or replaces a topic.
    pub(crate) fn insert(&mut self, topic: TopicImage) {
        self.remove(topic.id);
        let topic = Arc::new(topic);
        self.by_name.insert(topic.name.clone(), Arc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    /// Removes a topic. A new topic may have taken its name already.
    pub(crate) fn remove(&mut self, id: TopicId) {
        if let Some(topic) = self.by_id.remove(&id)
            && self.topic(&topic.name).is_some_and(|named| named.id == id)
        {
            self.by_name.remove(&topic.name);
        }
    }

    /// The topics that differ from those in `before`, at a cost that follows their number.
    #[must_use]
    pub fn changed_topics<'a>(&'a self, before: &'a Self) -> Vec<ChangedTopic<'a>> {
        let changed = self.by_id.differences(&before.by_id, Arc::ptr_eq).into_iter();
        changed.map(|(_, old, new)| (old.map(|old| &**old), new.map(|new| &**new))).collect()
    }

    /// The partitions that came or went, or whose replicas must reconsider their role. If `brokers`
    /// differs too, that holds for all partitions.
    #[must_use]
    pub fn changed_partitions(&self, before: &Self) -> Vec<TopicPartition> {
        let (mut all, none) = (Vec::new(), PartitionList::default());
        let rules = |topic: &TopicImage| (topic.in_sync_min, topic.tiering.is_enabled);
        for (old, new) in self.changed_topics(before) {
            let Some(topic_id) = new.or(old).map(|topic| topic.id) else { continue };
            let id = |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
            let old = old.filter(|old| new.is_none_or(|new| rules(old) == rules(new)));
            let [old, new] = [old, new].map(|topic| topic.map_or(&none, |topic| &topic.partitions));
            all.extend(new.differences(old).map(id));
        }
        all
    }

    /// A partition's replicas and leader.
    #[must_use]
    pub fn placed(&self, id: TopicPartition) -> Option<&PartitionImage> {
        self.by_id.get(&id.topic_id)?.placed(id.partition.0)
    }

    /// All topics, and the partitions of each that are assigned to broker `me`.
    #[must_use]
    pub fn placed_on(&self, me: BrokerId) -> (Vec<Topic>, BTreeMap<TopicId, BTreeSet<i32>>) {
        let (mut topics, mut here) = (Vec::new(), BTreeMap::new());
        for topic in self.by_id.values() {
            let placed = topic.partitions.iter().enumerate();
            let own = placed.filter(|(_, placed)| placed.replicas.contains(&me));
            here.insert(topic.id, own.map(|(index, _)| index as i32).collect());
            topics.push(topic.stored());
        }
        (topics, here)
    }
}
