//! Derives the next metadata image from the last one, at a cost proportional to the change.
//!
//! Only a new default for topics visits all of them. The functions that may do so call `yield_now`
//! between topics.

use crate::cluster::{Cluster, ClusterTopic};
use crate::effective_config::SettingValues;
use crate::image::{DynamicValue, MetadataImage, PartitionImage, StandaloneAssignment, TopicImage};
use crate::standalone::StoredRecords;
use crate::topic_settings::{self, TOPIC_SETTINGS};
use model::{BrokerId, Topic, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The changes of a standalone broker's topics and groups.
#[derive(Default)]
pub struct Edits {
    /// The new state of each changed topic, or `None` if it was deleted.
    pub topics: BTreeMap<TopicId, Option<Topic>>,
    /// The new settings of each changed group.
    pub groups: BTreeMap<String, SettingValues>,
}

impl MetadataImage {
    /// The image of a standalone broker's catalog. `configured` are the broker's own settings. It
    /// shares the unchanged topics with `before`.
    pub fn new(
        topics: &[Topic],
        groups: &BTreeMap<String, SettingValues>,
        stored: &StoredRecords,
        configured: &SettingValues,
        node: StandaloneAssignment,
        before: &Self,
    ) -> Arc<Self> {
        let mut edits = Edits::default();
        edits.topics.extend(before.by_id.keys().map(|id| (*id, None)));
        edits.topics.extend(topics.iter().map(|topic| (topic.id, Some(topic.clone()))));
        edits.groups.extend(before.groups.keys().map(|id| (id.clone(), SettingValues::new())));
        edits.groups.extend(groups.clone());
        model::at_once(before.edited(edits, stored, (node, configured), &mut async || ()))
    }

    /// The next image of a standalone broker.
    pub async fn edited(
        &self,
        mut edits: Edits,
        stored: &StoredRecords,
        (node, configured): (StandaloneAssignment, &SettingValues),
        yield_now: &mut impl AsyncFnMut(),
    ) -> Arc<Self> {
        let mut image = self.clone();
        image.on_all_brokers = stored.on_brokers.get("").cloned().unwrap_or_default();
        let own = stored.on_brokers.get(&node.id.to_string());
        (image.dynamic, image.on_broker) = broker_config(configured, &image.on_all_brokers, own);
        image.secured = Arc::clone(&stored.security);
        image.subscriptions = stored.subscriptions.clone();
        let has_same_defaults = self.on_broker == image.on_broker;
        if !has_same_defaults {
            for topic in self.by_id.values() {
                edits.topics.entry(topic.id).or_insert_with(|| Some(topic.stored()));
                yield_now().await;
            }
        }
        for (id, topic) in edits.topics {
            yield_now().await;
            let Some(Topic { name, partitions, settings, .. }) = topic else {
                image.remove(id);
                continue;
            };
            let known = self.by_id.get(&id).filter(|known| known.count() == partitions);
            if has_same_defaults
                && known.is_some_and(|known| known.name == name && known.settings == settings)
            {
                continue;
            }
            let partitions =
                known.map_or_else(|| node.partitions(partitions), |known| known.partitions.clone());
            image.insert(TopicImage::new(id, &name, &settings, &image.on_broker, partitions));
        }
        edits.groups.into_iter().for_each(|(id, settings)| image.set_on_group(id, settings));
        Arc::new(image)
    }

    fn set_on_group(&mut self, id: String, settings: SettingValues) {
        match settings.is_empty() {
            true => _ = self.groups.remove(&id),
            false => self.groups.insert(id, settings),
        }
    }

    /// The image of a broker in a cluster before it receives metadata. No partition has a leader.
    #[must_use]
    pub fn before_controllers(
        topics: &[Topic],
        here: &BTreeMap<TopicId, BTreeSet<i32>>,
        on_broker: &SettingValues,
        me: BrokerId,
    ) -> Arc<Self> {
        let (mut image, elsewhere) = (Self::default(), PartitionImage::unassigned());
        let local = PartitionImage { replicas: Arc::new([me]), ..elsewhere.clone() };
        for Topic { id, name, partitions, settings } in topics {
            let is_here = |index: i32| here.get(id).is_none_or(|here| here.contains(&index));
            let placed = |index| if is_here(index) { &local } else { &elsewhere };
            let partitions = (0..*partitions).map(placed).cloned().collect();
            image.insert(TopicImage::new(*id, name, settings, on_broker, partitions));
        }
        Arc::new(image)
    }

    /// The image of a cluster's metadata up to an offset, as the broker `me` sees it. It also
    /// returns a message for each changed setting that is not applied as given.
    pub async fn following(
        &self,
        cluster: &Cluster,
        offset: i64,
        (me, configured): (BrokerId, &SettingValues),
        yield_now: &mut impl AsyncFnMut(),
    ) -> (Arc<Self>, Vec<String>) {
        let (empty, mut unknown) = (Cluster::default(), Vec::new());
        let (mut image, before) = match &self.source {
            Some(source) => (self.clone(), &**source),
            None => (Self::default(), &empty),
        };
        let own = cluster.on_brokers.get(&me.to_string());
        (image.dynamic, image.on_broker) = broker_config(configured, &cluster.on_cluster, own);
        (image.brokers, image.features) =
            (cluster.brokers.clone(), (cluster.features.clone(), offset));
        (image.on_all_brokers, image.secured) =
            (cluster.on_cluster.clone(), Arc::clone(&cluster.secured));
        image.subscriptions = cluster.subscriptions.clone();
        image.source = Some(Arc::new(cluster.clone()));
        for (group, _, set) in cluster.on_groups.differences(&before.on_groups, PartialEq::eq) {
            // Apache Kafka's controllers store values verbatim, so validate and normalize them.
            let mut set = set.cloned().unwrap_or_default();
            set.retain(|name, value| {
                let read = crate::group_settings::read(name, value).map(|read| *value = read);
                read.map_err(|why| unknown.push(format!("group {group}: {why}"))).is_ok()
            });
            image.set_on_group(group.clone(), set);
        }
        let is_same = |old: &ClusterTopic, new: &ClusterTopic| {
            old.name == new.name && new.partitions.differences(&old.partitions).next().is_none()
        };
        let changed = cluster.topics.differences(&before.topics, is_same);
        let mut ids: BTreeSet<TopicId> = changed.iter().map(|(id, ..)| **id).collect();
        let configured = cluster.on_topics.differences(&before.on_topics, PartialEq::eq);
        ids.extend(configured.iter().filter_map(|(name, ..)| Some(self.topic(name)?.id)));
        if self.on_broker != image.on_broker {
            ids.extend(cluster.topics.keys());
        }
        for id in ids {
            yield_now().await;
            let Some(ClusterTopic { name, partitions }) = cluster.topics.get(&id) else {
                image.remove(id);
                continue;
            };
            let mut settings = SettingValues::new();
            for (setting, value) in cluster.on_topics.get(&**name).into_iter().flatten() {
                let (value, why) = topic_settings::nearest(setting, value);
                settings.extend(value.map(|value| (setting.clone(), value)));
                unknown.extend(why.map(|why| format!("topic {name}: {why}")));
            }
            image.insert(TopicImage::new(
                id,
                name,
                &settings,
                &image.on_broker,
                partitions.clone(),
            ));
        }
        (Arc::new(image), unknown)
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
    // A per-broker value overrides the cluster-wide value.
    let dynamic: BTreeMap<String, DynamicValue> =
        on_all.iter().map(of(false)).chain(own.into_iter().flatten().map(of(true))).collect();
    // Only the dynamic values that are topic defaults are applied here.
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
    use model::{LeaderEpoch, TopicName, at_once};
    use wire::metadata_records::{
        ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
        TopicRecord,
    };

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
    fn only_changed_topics_are_rebuilt() {
        let node = StandaloneAssignment { id: BrokerId(7), epoch: LeaderEpoch(3) };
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
        let placed = grown.placed(4).expect("the topic has five partitions");
        assert_eq!((placed.leader, placed.leader_epoch), (BrokerId(7), LeaderEpoch(3)));
        assert_eq!((&*placed.replicas, &*placed.in_sync), (&[BrokerId(7)][..], &[BrokerId(7)][..]));
        assert!(grown.placed(5).is_none() && grown.placed(-1).is_none());
    }

    #[test]
    fn group_settings_from_kafka_controllers_are_normalized() {
        let (mut cluster, none) = (Cluster::default(), SettingValues::new());
        let set = [("share.record.lock.duration.ms".to_owned(), "20000 ".to_owned())];
        cluster.on_groups.insert("g".into(), set.into());
        let (image, _) = at_once(MetadataImage::default().following(
            &cluster,
            0,
            (BrokerId(1), &none),
            &mut async || (),
        ));
        assert_eq!(crate::group_settings::share_rules(image.on_group("g"), &none).lock_ms, 20_000);
    }

    #[test]
    fn an_image_that_follows_the_records_equals_one_built_from_scratch() {
        use MetadataRecord as R;
        let (none, id) = (SettingValues::new(), |number: u8| TopicId([number; 16]));
        let follow = |before: &MetadataImage, cluster: &Cluster| {
            at_once(before.following(cluster, 0, (BrokerId(1), &none), &mut async || ())).0
        };
        let create = |name: &str, number| {
            let partition = |partition_id| {
                R::PartitionRecord(PartitionRecord {
                    partition_id,
                    topic_id: id(number),
                    ..Default::default()
                })
            };
            vec![
                R::TopicRecord(TopicRecord { name: name.to_owned(), topic_id: id(number) }),
                partition(1),
                partition(0),
            ]
        };
        let set = |resource_type, resource: &str, name: &str, value: &str| {
            let (resource_name, name, value) =
                (resource.to_owned(), name.to_owned(), Some(value.to_owned()));
            vec![R::ConfigRecord(ConfigRecord { resource_type, resource_name, name, value })]
        };
        let elect = PartitionChangeRecord {
            topic_id: id(5),
            partition_id: 1,
            leader: 2,
            ..Default::default()
        };
        let delete = vec![R::RemoveTopicRecord(RemoveTopicRecord { topic_id: id(5) })];
        let (mut cluster, mut image) = (Cluster::default(), Arc::<MetadataImage>::default());
        for (records, changed) in [
            ([create("a", 5), create("b", 6)].concat(), (2, 4)),
            (set(2, "a", "retention.ms", "7"), (1, 0)),
            (vec![R::PartitionChangeRecord(elect)], (1, 1)),
            (set(2, "b", "min.insync.replicas", "2"), (1, 2)),
            (set(4, "", "log.retention.ms", "9"), (2, 0)),
            ([delete, create("a", 4)].concat(), (2, 4)),
            (set(32, "g", "share.record.lock.duration.ms", "20000"), (0, 0)),
        ] {
            records.into_iter().for_each(|record| cluster.apply(record).unwrap());
            let (next, whole) =
                (follow(&image, &cluster), follow(&MetadataImage::default(), &cluster));
            let shown =
                |one: &MetadataImage| format!("{:?}", (&one.by_id, &one.by_name, &one.groups));
            assert_eq!(shown(&next), shown(&whole));
            assert_eq!(
                (next.changed_topics(&image).len(), next.changed_partitions(&image).len()),
                changed
            );
            image = next;
        }
    }
}
