//! What every shard knows of the cluster: topics by name and id. Replaced as a whole.

pub use crate::assignment::{BrokerImage, NOBODY, PartitionImage};
use crate::cluster::Cluster;
use crate::standalone::StoredRecords;

use crate::effective_config::{
    CompactionRules, EffectiveConfig, Flushing, SettingValues, TieringRules, WriteRules,
};
use crate::security::SecurityMetadata;
use crate::throttled::ThrottledReplicas;
use crate::topic_settings::{self, TOPIC_SETTINGS, is_internal};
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
    fn partitions(self, count: i32) -> Box<[PartitionImage]> {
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
        vec![one; usize::try_from(count).unwrap_or(0)].into()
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
    pub partitions: Box<[PartitionImage]>,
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
    fn new(
        id: TopicId,
        name: &TopicName,
        settings: &SettingValues,
        on_broker: &SettingValues,
        partitions: Box<[PartitionImage]>,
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

    /// How many partitions it has.
    pub fn count(&self) -> i32 {
        self.partitions.len() as i32
    }

    /// Who has a partition, if there is such a one.
    pub fn placed(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(index).ok()?)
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
    pub by_name: BTreeMap<TopicName, Arc<TopicImage>>,
    /// By id.
    pub by_id: BTreeMap<TopicId, Arc<TopicImage>>,
    /// What is set on groups, by their ids.
    pub groups: BTreeMap<String, SettingValues>,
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
    on_broker: SettingValues,
}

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
        rest.by_name.retain(|_, topic| !topics.contains(&topic.id));
        rest.by_id.retain(|id, _| !topics.contains(id));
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

    /// What these topics are; `on_broker` are the settings that were set on the broker. A topic that is as it was in the
    /// image before is that very one: a change costs what it changes, however many partitions there are.
    pub fn new(
        topics: &[Topic],
        groups: &BTreeMap<String, SettingValues>,
        stored: &StoredRecords,
        on_broker: &SettingValues,
        node: OneNode,
        before: &Self,
    ) -> Arc<Self> {
        let on_all_brokers = stored.on_brokers.get("").cloned().unwrap_or_default();
        let own = stored.on_brokers.get(&node.id.to_string());
        let (dynamic, on_broker) = broker_config(on_broker, &on_all_brokers, own);
        let (groups, secured) = (groups.clone(), Arc::clone(&stored.security));
        let mut image = Self { groups, dynamic, on_all_brokers, secured, ..Self::default() };
        let has_same_defaults = before.on_broker == on_broker;
        for Topic { id, name, partitions, settings } in topics {
            let is_same = |known: &TopicImage| has_same_defaults && known.count() == *partitions;
            image.put(*id, name, settings, &on_broker, before, is_same, || {
                node.partitions(*partitions)
            });
        }
        image.on_broker = on_broker;
        Arc::new(image)
    }

    /// Builds the image of a new topic of a standalone broker.
    #[must_use]
    pub fn new_topic(&self, topic: &Topic, node: OneNode) -> Arc<TopicImage> {
        let partitions = node.partitions(topic.partitions);
        Arc::new(TopicImage::new(
            topic.id,
            &topic.name,
            &topic.settings,
            &self.on_broker,
            partitions,
        ))
    }

    /// Adds a topic to an image that is not shared yet.
    pub fn insert(&mut self, topic: Arc<TopicImage>) {
        self.by_name.insert(topic.name.clone(), Arc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    /// What a member of a cluster has, as long as its controllers have said nothing: nobody leads.
    #[must_use]
    pub fn before_controllers(
        topics: &[Topic],
        here: &BTreeMap<TopicId, BTreeSet<i32>>,
        on_broker: &SettingValues,
        me: BrokerId,
    ) -> Arc<Self> {
        let (mut image, before) = (Self::default(), Self::default());
        for Topic { id, name, partitions, settings } in topics {
            let placed = |index: i32| {
                let is_here = here.get(id).is_none_or(|here| here.contains(&index));
                PartitionImage {
                    leader: NOBODY,
                    leader_epoch: LeaderEpoch(0),
                    partition_epoch: -1,
                    is_recovering: false,
                    eligible: Arc::default(),
                    last_eligible: Arc::default(),
                    replicas: if is_here { Arc::new([me]) } else { Arc::new([]) },
                    in_sync: Arc::new([]),
                    directories: Arc::new([]),
                }
            };
            let all = || (0..*partitions).map(placed).collect();
            image.put(*id, name, settings, on_broker, &before, |_| false, all);
        }
        Arc::new(image)
    }

    /// The topics of the cluster, and which partitions a broker has of each.
    #[must_use]
    pub fn placed_on(&self, me: BrokerId) -> (Vec<Topic>, BTreeMap<TopicId, BTreeSet<i32>>) {
        let (mut topics, mut here) = (Vec::new(), BTreeMap::new());
        for topic in self.by_id.values() {
            let placed = topic.partitions.iter().enumerate();
            let own = placed.filter(|(_, placed)| placed.replicas.contains(&me));
            here.insert(topic.id, own.map(|(index, _)| index as i32).collect());
            topics.push(Topic {
                id: topic.id,
                name: topic.name.clone(),
                partitions: topic.count(),
                settings: topic.settings.clone(),
            });
        }
        (topics, here)
    }

    /// What the cluster's metadata says up to an offset, as the broker `me` sees it; beside it what is set on topics and
    /// means nothing here. As `new` it costs what has changed.
    #[must_use]
    pub fn of_cluster(
        cluster: &Cluster,
        offset: i64,
        me: BrokerId,
        on_broker: &SettingValues,
        before: &Self,
    ) -> (Arc<Self>, Vec<String>) {
        let mut unknown = Vec::new();
        let own = cluster.on_brokers.get(&me.to_string());
        let (dynamic, on_broker) = broker_config(on_broker, &cluster.on_cluster, own);
        let has_same_defaults = before.on_broker == on_broker;
        // Other controllers keep a value as it was written.
        let mut groups = cluster.on_groups.clone();
        for (group, set) in &mut groups {
            set.retain(|name, value| {
                let read = crate::group_settings::read(name, value).map(|read| *value = read);
                read.map_err(|why| unknown.push(format!("group {group}: {why}"))).is_ok()
            });
        }
        let mut image = Self {
            groups,
            brokers: cluster.brokers.clone(),
            features: (cluster.features.clone(), offset),
            dynamic,
            on_all_brokers: cluster.on_cluster.clone(),
            secured: Arc::clone(&cluster.secured),
            ..Self::default()
        };
        for (id, topic) in &cluster.topics {
            let mut settings = SettingValues::new();
            for (name, value) in cluster.on_topics.get(&*topic.name).into_iter().flatten() {
                let (value, why) = topic_settings::nearest(name, value);
                settings.extend(value.map(|value| (name.clone(), value)));
                unknown.extend(why.map(|why| format!("topic {}: {why}", topic.name)));
            }
            let is_same = |known: &TopicImage| {
                has_same_defaults && known.partitions.iter().eq(topic.partitions.values())
            };
            let partitions = || topic.partitions.values().cloned().collect();
            image.put(*id, &topic.name, &settings, &on_broker, before, is_same, partitions);
        }
        image.on_broker = on_broker;
        (Arc::new(image), unknown)
    }

    /// Puts a topic in, as it was in the image before if nothing of it has changed.
    fn put(
        &mut self,
        id: TopicId,
        name: &TopicName,
        settings: &SettingValues,
        on_broker: &SettingValues,
        before: &Self,
        is_same: impl Fn(&TopicImage) -> bool,
        partitions: impl FnOnce() -> Box<[PartitionImage]>,
    ) {
        let known = before
            .by_id
            .get(&id)
            .filter(|known| known.name == *name && known.settings == *settings && is_same(known));
        let topic = match known {
            Some(same) => Arc::clone(same),
            None => Arc::new(TopicImage::new(id, name, settings, on_broker, partitions())),
        };
        self.insert(topic);
    }
}

/// The dynamic values of one broker, and its configuration with the dynamic topic defaults applied.
fn broker_config(
    configured: &SettingValues,
    on_all: &SettingValues,
    own: Option<&SettingValues>,
) -> (BTreeMap<String, DynamicValue>, SettingValues) {
    let mut on_broker = configured.clone();
    let of = |is_own| {
        move |(name, value): (&String, &String)| {
            (name.clone(), DynamicValue { value: value.clone(), is_own })
        }
    };
    // What is set on one counts more than what is set on all.
    let dynamic: BTreeMap<String, DynamicValue> =
        on_all.iter().map(of(false)).chain(own.into_iter().flatten().map(of(true))).collect();
    // Of what is set on brokers only that counts which means something for topics.
    let checked = |(name, set): (&String, &DynamicValue)| {
        let of_topics = TOPIC_SETTINGS.iter().find(|set| set.from_broker == Some(name))?;
        Some((name.clone(), topic_settings::nearest(of_topics.name, &set.value).0?))
    };
    on_broker.extend(dynamic.iter().filter_map(checked));
    (dynamic, on_broker)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(number: u8, partitions: i32, settings: &[(&str, &str)]) -> Topic {
        let settings = settings.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        Topic {
            id: TopicId([number; 16]),
            name: TopicName::new(&format!("t-{number}")).unwrap(),
            partitions,
            settings: settings.collect(),
        }
    }

    #[test]
    fn only_topics_that_changed_are_made_anew() {
        let node = OneNode { id: BrokerId(7), epoch: LeaderEpoch(3) };
        let mut topics: Vec<Topic> = (0..4).map(|number| topic(number, 2, &[])).collect();
        let new = |topics: &[Topic], before: &MetadataImage| {
            let (groups, unset) = (BTreeMap::new(), BTreeMap::new());
            MetadataImage::new(topics, &groups, &StoredRecords::default(), &unset, node, before)
        };
        let before = new(&topics, &MetadataImage::default());
        topics[1] = topic(1, 5, &[]);
        topics[2] = topic(2, 2, &[("retention.ms", "1")]);
        topics[3].name = TopicName::new("renamed").unwrap();
        let after = new(&topics, &before);
        let is_same = |number: u8| {
            let id = TopicId([number; 16]);
            Arc::ptr_eq(&before.by_id[&id], &after.by_id[&id])
        };
        assert_eq!([0, 1, 2, 3].map(is_same), [true, false, false, false]);
        let [_, grown, set, renamed] = [0u8, 1, 2, 3].map(|n| &after.by_id[&TopicId([n; 16])]);
        assert_eq!((grown.count(), set.retention.age_ms), (5, Some(1)));
        assert!(Arc::ptr_eq(renamed, &after.by_name["renamed"]) && after.by_name.len() == 4);
        let placed = grown.placed(4).expect("it has five");
        assert_eq!((placed.leader, placed.leader_epoch), (BrokerId(7), LeaderEpoch(3)));
        assert_eq!((&*placed.replicas, &*placed.in_sync), (&[BrokerId(7)][..], &[BrokerId(7)][..]));
        assert!(grown.placed(5).is_none() && grown.placed(-1).is_none());
    }

    #[test]
    fn what_other_controllers_set_on_groups_is_checked() {
        let (mut cluster, none) = (Cluster::default(), SettingValues::new());
        let set = [("share.record.lock.duration.ms".to_owned(), "20000 ".to_owned())];
        cluster.on_groups.insert("g".into(), set.into());
        let (image, _) =
            MetadataImage::of_cluster(&cluster, 0, BrokerId(1), &none, &MetadataImage::default());
        assert_eq!(crate::group_settings::share_rules(image.on_group("g"), &none).lock_ms, 20_000);
    }
}
