//! Completes the metadata snapshot from the descriptions in the topics' directories.
//!
//! A snapshot that lacks a topic is no record of its deletion: the snapshot may be older than the
//! topic, or a restore may have skipped the topic. Only `trash/` and `deleted/` record deletions.

use crate::pinning::{defaults_of, pin};
use metadata::topic_settings::is_internal;
use model::TopicId;
use remote_storage::concurrent::for_each;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::snapshot_format::{
    ClusterEntry, Header, MetadataEntry, TopicEntry, Unreadable,
};
use remote_storage::snapshot_slot::metadata_key;
use remote_storage::topics::Snapshot;
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENCY: usize = 16;

/// The cluster's metadata, as far as the bucket has it.
#[derive(Default)]
pub(super) struct Metadata {
    /// The snapshot's header, if the snapshot is intact.
    pub(super) header: Option<Header>,
    /// Why the snapshot cannot be read, although it exists.
    pub(super) unreadable: Option<Unreadable>,
    /// The entries of the snapshot and of the descriptions, except `cluster`.
    pub(super) entries: Vec<MetadataEntry>,
    pub(super) cluster: ClusterEntry,
    /// The topics that the snapshot lacks, with the names that they have in `entries`.
    pub(super) attached: BTreeMap<TopicId, String>,
    /// The topics whose deletion is recorded.
    pub(super) deleted: BTreeSet<TopicId>,
    /// The keys of the corrupt descriptions.
    pub(super) corrupt: Vec<String>,
}

/// Adds a topic, and returns its name. If the name is in use, the topic's id is appended to it.
pub(super) fn add_topic(entries: &mut Vec<MetadataEntry>, mut topic: TopicEntry) -> String {
    entries.retain(|one| !matches!(one, MetadataEntry::Topic(one) if one.id == topic.id));
    if entries.iter().any(|one| matches!(one, MetadataEntry::Topic(one) if one.name == topic.name))
    {
        topic.name = format!("{:.200}-{}", topic.name, topic.id);
    }
    let name = topic.name.clone();
    entries.push(MetadataEntry::Topic(topic));
    name
}

impl Metadata {
    pub(super) async fn read(archive: &Archive) -> Result<Self, Failure> {
        // The snapshot is read last, so that it has the topics that a running cluster has created.
        let (layout, mut all) = (&archive.layout, Self::default());
        let mut ids = archive.topics().await?;
        all.deleted = archive.deleted_topics().await?;
        all.deleted.extend(archive.trash().await?.into_iter().map(|(id, _)| id));
        ids.retain(|id| !all.deleted.contains(id));
        let read = async |id: TopicId| Ok((id, archive.snapshot(&layout.description(id)).await?));
        let mut described = Vec::new();
        for (id, read) in for_each(ids, CONCURRENCY, read).await? {
            match read {
                Snapshot::Intact(header, entries) => described.push((header, id, entries)),
                Snapshot::Unreadable(_) => all.corrupt.push(layout.description(id)),
                Snapshot::Missing => {}
            }
        }
        match archive.snapshot(&metadata_key(layout)).await? {
            Snapshot::Intact(header, entries) => all.set_snapshot(header, entries),
            Snapshot::Unreadable(why) => all.unreadable = Some(why),
            Snapshot::Missing => {}
        }
        let recency = |header: &Header| (header.stamp, header.taken_ms);
        let known = BTreeMap::from_iter(all.topics().map(|(id, topic)| (id, topic.clone())));
        // Of two topics with one name, the later one keeps it.
        described.sort_by_key(|(header, ..)| std::cmp::Reverse(recency(header)));
        for (header, id, entries) in described {
            let [MetadataEntry::Topic(topic), MetadataEntry::Cluster(defaults)] = &entries[..]
            else {
                continue;
            };
            let is_newer = Some(recency(&header)) > all.header.as_ref().map(recency);
            let is_usable = match known.get(&id) {
                _ if topic.topic().is_none_or(|topic| topic.id != id) => false,
                Some(known) => is_newer && known != topic,
                None if is_internal(&topic.name) => {
                    is_newer && all.topics().all(|(_, other)| other.name != topic.name)
                }
                None => is_newer && topic.is_tiered || archive.has_records(id).await?,
            };
            if is_usable {
                let name = all.add(topic.clone(), defaults);
                all.attached.extend((!known.contains_key(&id)).then_some((id, name)));
            }
        }
        Ok(all)
    }

    fn set_snapshot(&mut self, header: Header, entries: Vec<MetadataEntry>) {
        self.header = Some(header);
        for entry in entries {
            match entry {
                MetadataEntry::Cluster(cluster) => self.cluster = cluster,
                other => self.entries.push(other),
            }
        }
    }

    /// Adds a described topic, which keeps the retention that the `defaults` of its time gave it.
    fn add(&mut self, mut topic: TopicEntry, defaults: &ClusterEntry) -> String {
        let [before, after] =
            [defaults, &self.cluster].map(|one| defaults_of(&one.static_defaults, one));
        if topic.is_tiered && before != after {
            pin(&mut topic.settings, &before, &after);
        }
        let is_predecessor = |other: &TopicEntry| {
            other.name == topic.name
                && TopicId::parse(&other.id).is_some_and(|id| self.deleted.contains(&id))
        };
        self.entries.retain(|one| !matches!(one, MetadataEntry::Topic(one) if is_predecessor(one)));
        add_topic(&mut self.entries, topic)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (TopicId, &TopicEntry)> {
        self.entries.iter().filter_map(|entry| match entry {
            MetadataEntry::Topic(topic) => Some((TopicId::parse(&topic.id)?, topic)),
            _ => None,
        })
    }
}
