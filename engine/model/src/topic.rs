//! A topic's stored definition, and its segment and retention settings.

use crate::limits::SEGMENT_BYTES_MAX;
use crate::{PartitionIndex, TopicId, TopicName, TopicPartition};
use std::collections::BTreeMap;

/// The stored definition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic id, which is never reused.
    pub id: TopicId,
    /// The topic name.
    pub name: TopicName,
    /// The number of partitions.
    pub partitions: i32,
    /// The configuration overrides, by Kafka's setting names.
    pub settings: BTreeMap<String, String>,
}

impl Topic {
    /// The replacement name for this topic when another topic has taken its name.
    #[must_use]
    pub fn name_aside(&self) -> TopicName {
        let name = format!("{:.200}.{}", self.name, &self.id.to_string()[..8]);
        let Some(name) = TopicName::new(&name) else {
            unreachable!("a suffixed name is valid: {name}")
        };
        name
    }

    /// The ids of the topic's partitions.
    pub fn ids(&self) -> impl Iterator<Item = TopicPartition> + use<> {
        let topic_id = self.id;
        let of = move |index| TopicPartition { topic_id, partition: PartitionIndex(index) };
        (0..self.partitions).map(of)
    }
}

/// How a request names a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef<'a> {
    /// By name.
    Name(&'a str),
    /// By id (KIP-516).
    Id(TopicId),
}

/// The settings that determine when segments roll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// A segment is closed before it grows beyond this (`segment.bytes`).
    pub segment_bytes: u32,
    /// A segment is closed after this time, by the clock or by its timestamps (`segment.ms`).
    pub segment_ms: i64,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES_MAX, segment_ms: i64::MAX }
    }
}

/// The retention limits of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// A segment is deleted once its newest record is older (`retention.ms`). `None` is no limit.
    pub age_ms: Option<i64>,
    /// The oldest segment is deleted while the log would still have this size without it
    /// (`retention.bytes`). `None` is no limit.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Whether records whose largest timestamp is `max_timestamp` are older than `retention.ms`. If
    /// none of them has a timestamp, the time at which they were written is used instead.
    pub fn is_expired(self, max_timestamp: i64, written_ms: impl Fn() -> i64, now_ms: i64) -> bool {
        let newest_ms = if max_timestamp >= 0 { max_timestamp } else { written_ms() };
        self.age_ms.is_some_and(|age| now_ms.saturating_sub(newest_ms) > age)
    }
}
