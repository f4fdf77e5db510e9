//! The metadata that every shard reads. Successive images share what has not changed.

pub use crate::assignment::{BrokerImage, NOBODY, PartitionImage};
use crate::cluster::Cluster;
use crate::effective_config::{
    CompactionRules, EffectiveConfig, Flushing, SettingValues, TieringRules, WriteRules,
};
use crate::partition_list::PartitionList;
use crate::security::SecurityMetadata;
use crate::shared_map::SharedMap;
use crate::throttled::ThrottledReplicas;
use crate::topic_settings::is_internal;
use model::{
    BrokerId, ErrorCode, LeaderEpoch, LogSettings, PartitionIndex, Retention, Topic, TopicId,
    TopicName, TopicPartition, TopicRef,
};
use partition::Replication;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::metadata_records::LOST;

/// Where partitions are put: on one node all of them on itself, led by it in the epoch of its start.
#[derive(Clone, Copy, Debug)]
pub struct OneNode {
    /// The node.
    pub id: BrokerId,
    /// The epoch of its start.
    pub epoch: LeaderEpoch,
}

impl OneNode {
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

/// A topic as all shards see it.
#[derive(Debug)]
pub struct TopicImage {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// By index.
    pub partitions: PartitionList,
    /// What is set on it.
    pub settings: SettingValues,
    /// What is asked of batches.
    pub rules: WriteRules,
    /// How its logs are cut into files.
    pub log: LogSettings,
    /// How much of them is kept.
    pub retention: Retention,
    /// How they are compacted, if they are.
    pub compaction: Option<CompactionRules>,
    /// Nothing of them is deleted but what a newer record of its key replaces.
    pub only_compacts: bool,
    /// Whether and when its records move to the object store. An internal topic's never do.
    pub tiering: TieringRules,
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
    /// `weir.durability`, `flush.messages` and `flush.ms` in force.
    pub flushing: Flushing,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
}

/// What controllers have set on a broker while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicValue {
    /// The value.
    pub value: String,
    /// It holds for this broker alone, not for all.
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

    /// How many partitions it has.
    pub fn count(&self) -> i32 {
        self.partitions.len() as i32
    }

    /// Who has a partition, if there is such a one.
    pub fn placed(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(index)
    }

    /// Who has a partition, for what its producers ask.
    pub fn replication(&self, placed: &PartitionImage) -> Replication {
        Replication {
            replicas: placed.replicas.len(),
            in_sync: placed.in_sync.len().min(placed.replicas.len()),
            in_sync_min: self.in_sync_min,
        }
    }

    /// Whether it holds the broker's own records.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }

    /// The partition of this index, if there is one.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<TopicPartition> {
        self.placed(index)?;
        Some(TopicPartition { topic_id: self.id, partition: PartitionIndex(index) })
    }
}

/// All topics. Shared by reference between shards; never changed, only replaced.
#[derive(Clone, Debug, Default)]
pub struct MetadataImage {
    /// By name.
    pub by_name: SharedMap<TopicName, Arc<TopicImage>>,
    /// By id.
    pub by_id: SharedMap<TopicId, Arc<TopicImage>>,
    /// What is set on groups, by their ids.
    pub groups: SharedMap<String, SettingValues>,
    /// The brokers of the cluster; none: this node is alone.
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// Levels of features that hold for the cluster, and since which offset of its metadata.
    pub features: (BTreeMap<String, i16>, i64),
    /// What is set on this broker while it runs, by name, whether it means something here or not.
    pub dynamic: BTreeMap<String, DynamicValue>,
    /// What is set on all brokers while they run.
    pub on_all_brokers: SettingValues,
    /// Who may log in, and do what.
    pub secured: Arc<SecurityMetadata>,
    /// What is set on this broker, by the cluster, too.
    pub(crate) on_broker: SettingValues,
    /// In a cluster: the replayed metadata that this image shows.
    pub(crate) source: Option<Arc<Cluster>>,
}

/// A topic before and after a change. One of the two is missing if it was created or deleted.
pub type ChangedTopic<'a> = (Option<&'a TopicImage>, Option<&'a TopicImage>);

impl MetadataImage {
    /// Whether a feature is on. Outside of a cluster all are.
    ///
    /// # Errors
    /// What Kafka answers to its requests while it is off.
    pub fn check_feature(&self, name: &str) -> Result<(), ErrorCode> {
        let (levels, _) = &self.features;
        let is_on = levels.is_empty() || levels.get(name).is_some_and(|level| *level > 0);
        if is_on { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
    }

    /// Whether there are other brokers, which may have copies of what this one has.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.brokers.len() > 1
    }

    /// What holds for topics that do not say otherwise, where this broker's own settings are `set`.
    #[must_use]
    pub fn on_broker<'a>(&'a self, set: &'a SettingValues) -> &'a SettingValues {
        if self.dynamic.is_empty() { set } else { &self.on_broker }
    }

    /// The replicas that cannot be reached: their broker is away, or has lost them.
    pub fn offline(&self, placed: &PartitionImage) -> Vec<i32> {
        let is_away = |id: &BrokerId| self.brokers.get(id).is_none_or(|one| one.is_fenced);
        let is_offline = |id: &&BrokerId| is_away(id) || placed.directory_on(**id) == Some(LOST);
        let replicas = placed.replicas.iter().filter(|_| !self.brokers.is_empty());
        replicas.filter(is_offline).map(|id| id.0).collect()
    }

    /// The topic of this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// What is set on a group.
    #[must_use]
    pub fn on_group(&self, id: &str) -> &SettingValues {
        static NONE: SettingValues = SettingValues::new();
        self.groups.get(id).unwrap_or(&NONE)
    }

    /// Whether there is such a partition.
    pub fn has(&self, topic: &str, partition: i32) -> bool {
        self.by_name.get(topic).is_some_and(|topic| topic.partition(partition).is_some())
    }

    /// The topic that a request names.
    #[must_use]
    pub fn named(&self, topic: TopicRef<'_>) -> Option<&Arc<TopicImage>> {
        match topic {
            TopicRef::Name(name) => self.by_name.get(name),
            TopicRef::Id(id) => self.by_id.get(&id),
        }
    }

    /// The same without these topics.
    #[must_use]
    pub fn without(&self, topics: &BTreeSet<TopicId>) -> Self {
        let mut rest = self.clone();
        topics.iter().for_each(|id| rest.remove(*id));
        rest
    }

    /// The partition that a request names.
    ///
    /// # Errors
    /// There is no such topic or partition; the code depends on how the topic was named.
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

    /// The topics of the cluster, and which partitions a broker has of each.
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
