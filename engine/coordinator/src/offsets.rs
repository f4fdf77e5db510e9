//! The committed offsets of a group.

use crate::records::OffsetCommitValue;
use std::collections::BTreeMap;

/// A group's offsets by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    pub(crate) by_topic: BTreeMap<String, BTreeMap<i32, OffsetCommitValue>>,
    /// The lost records that the group had read, by topic and partition.
    pub(crate) lost: BTreeMap<(String, i32), LostRecords>,
}

/// The records of a leader epoch beyond `end`, which a log has lost.
#[derive(Debug)]
pub(crate) struct LostRecords {
    pub(crate) leader_epoch: model::LeaderEpoch,
    pub(crate) end: i64,
    /// The monotonic time at which this is forgotten, because some clients send a constant epoch.
    pub(crate) until_ms: u64,
}

impl Offsets {
    pub(crate) fn set(&mut self, topic: &str, partition: i32, value: OffsetCommitValue) {
        match self.by_topic.get_mut(topic) {
            Some(partitions) => drop(partitions.insert(partition, value)),
            None => {
                self.by_topic.insert(topic.to_owned(), BTreeMap::from([(partition, value)]));
            }
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let Some(partitions) = self.by_topic.get_mut(topic) else { return false };
        let was_there = partitions.remove(&partition).is_some();
        if partitions.is_empty() {
            self.by_topic.remove(topic);
        }
        was_there
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, i32, &OffsetCommitValue)> {
        self.by_topic.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, value)| (topic.as_str(), *partition, value))
        })
    }
}

/// Which committed offsets of a group may expire, and from when their retention counts (KIP-211).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OffsetExpiry {
    /// No offset expires, because any of them may be in use.
    None,
    /// The retention of each offset counts from its commit.
    SinceCommit,
    /// The retention of all offsets counts from this time, in milliseconds since the Unix epoch.
    Since(i64),
    /// The offsets of these subscribed topics do not expire. The retention of any other offset
    /// counts from its commit.
    ExceptTopics(Vec<String>),
}

impl OffsetExpiry {
    /// The time from which this offset's retention counts, or `None` if the offset is in use.
    pub(crate) fn since(&self, topic: &str, value: &OffsetCommitValue) -> Option<i64> {
        match self {
            Self::None => None,
            Self::SinceCommit => Some(value.commit_timestamp),
            Self::Since(unix_ms) => Some(*unix_ms),
            Self::ExceptTopics(topics) => {
                (!topics.iter().any(|other| other == topic)).then_some(value.commit_timestamp)
            }
        }
    }
}
