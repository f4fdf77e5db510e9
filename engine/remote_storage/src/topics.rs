//! Reads the snapshots of a cluster's directory, and its lists of stored and deleted topics.

use crate::failure::Failure;
use crate::objects::Archive;
use crate::snapshot_format::{self as format, Header, TopicEntry};
use model::TopicId;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// The result of reading a snapshot from the bucket: intact, missing or unreadable.
pub enum Snapshot<T> {
    /// The header and the entries.
    Intact(Header, Vec<T>),
    /// The object does not exist.
    Missing,
    /// The object is corrupt, or has a newer format.
    Unreadable(format::Unreadable),
}

impl Archive {
    /// Reads an object in the format of a snapshot.
    pub async fn snapshot<T: DeserializeOwned>(&self, key: &str) -> Result<Snapshot<T>, Failure> {
        let Some((bytes, _)) = self.bucket.get(key).await? else {
            return Ok(Snapshot::Missing);
        };
        let read = format::decode(&bytes)
            .and_then(|(header, content)| Ok(Snapshot::Intact(header, format::entries(content)?)));
        Ok(read.unwrap_or_else(Snapshot::Unreadable))
    }

    /// The deleted topics whose objects are still kept, with their last state if that is known. The
    /// most recent deletion comes last.
    pub async fn trash(&self) -> Result<Vec<(TopicId, Option<TopicEntry>)>, Failure> {
        let (prefix, mut all) = (self.layout.trash_prefix(), Vec::new());
        for object in self.bucket.list(&prefix).await? {
            let Some(id) = object.key.strip_prefix(&prefix).and_then(TopicId::parse) else {
                continue;
            };
            all.push(match self.snapshot(&object.key).await? {
                Snapshot::Intact(header, mut entries) => (header.taken_ms, id, entries.pop()),
                _ => (0, id, None),
            });
        }
        all.sort_by_key(|(deleted_ms, ..)| *deleted_ms);
        Ok(all.into_iter().map(|(_, id, entry)| (id, entry)).collect())
    }

    /// The deleted topics whose objects have been removed.
    pub async fn deleted_topics(&self) -> Result<BTreeSet<TopicId>, Failure> {
        let Self { bucket, layout, .. } = self;
        let markers = bucket.list(&layout.deleted_prefix()).await?;
        Ok(markers.iter().filter_map(|one| Some(layout.parse_deleted(&one.key)?.0)).collect())
    }

    /// Whether any partition of a topic has a data object.
    pub async fn has_records(&self, topic: TopicId) -> Result<bool, Failure> {
        let listed = self.bucket.list(&self.layout.topic_prefix(topic)).await?;
        Ok(listed.iter().any(|object| object.key.ends_with(".data")))
    }

    /// The topics that have a directory.
    pub async fn topics(&self) -> Result<BTreeSet<TopicId>, Failure> {
        let names = self.bucket.list_directories(&self.layout.prefix()).await?;
        Ok(names.iter().filter_map(|name| TopicId::parse(name)).collect())
    }
}
