//! The keys of one cluster's objects, relative to the prefix of the store's URL.

use crate::encoding::{Decoder, Encoder};
use model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use std::fmt::{self, Write as _};

const HEAD: &str = "head";
/// The upper 40 bits of the random number in a filler's name. Every release accepts such a name.
const FILLER_MARK: u64 = 0xf111_e400_0000_0000;

/// The directory of a cluster. A restored cluster continues in the directory of its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    directory: String,
}

/// The name of a data object, which is never used twice. It shows which writer created the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The number of restores from the bucket that preceded the cluster that wrote the object.
    pub generation: u32,
    /// The writer's leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset.
    pub base: Offset,
    /// A random number, which distinguishes the upload attempts of one writer.
    pub random: u64,
}

/// What a key in a partition's directory names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionKey {
    /// The head object (the partition's manifest).
    Head,
    /// A data object.
    Object(ObjectName),
}

impl fmt::Display for ObjectName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { generation, epoch, base, random } = self;
        write!(out, "{generation}-{}-{:020}-{random:016x}.data", epoch.0, base.0)
    }
}

impl ObjectName {
    /// Whether the object is a filler: a repair has written it with empty batches in place of lost
    /// records. A filler does not supersede an object that has those records.
    #[must_use]
    pub fn is_filler(self) -> bool {
        self.random >> 24 == FILLER_MARK >> 24
    }

    pub(crate) fn into_filler(self) -> Self {
        Self { random: FILLER_MARK | self.random >> 40, ..self }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_suffix(".data")?.split('-');
        let name = Self {
            generation: parts.next()?.parse().ok()?,
            epoch: LeaderEpoch(parts.next()?.parse().ok()?),
            base: Offset(parts.next()?.parse().ok()?),
            random: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.u32(self.generation).u32(self.epoch.0 as u32).i64(self.base.0).i64(self.random as i64);
    }

    pub(crate) fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        let (generation, epoch) = (from.u32()?, LeaderEpoch(from.u32()? as i32));
        Some(Self { generation, epoch, base: from.offset()?, random: from.i64()? as u64 })
    }
}

impl Layout {
    /// The directory of a cluster id. Bytes that not every store allows in a key are escaped.
    #[must_use]
    pub fn of(cluster_id: &str) -> Self {
        let mut directory = String::new();
        for byte in cluster_id.bytes() {
            match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
                true => directory.push(char::from(byte)),
                false => _ = write!(directory, ".{byte:02x}"),
            }
        }
        Self { directory }
    }

    /// The prefix of all keys of the cluster.
    #[must_use]
    pub fn prefix(&self) -> String {
        format!("{}/", self.directory)
    }

    /// The key of the `Owner`.
    #[must_use]
    pub fn owner(&self) -> String {
        format!("{}/owner", self.directory)
    }

    /// The key of the `Identity`.
    #[must_use]
    pub fn identity(&self) -> String {
        format!("{}/identity", self.directory)
    }

    /// The key prefix of the objects from which the restore point (the time up to which a restore
    /// keeps transactions) is computed.
    #[must_use]
    pub fn cut_prefix(&self) -> String {
        format!("{}/cut/", self.directory)
    }

    /// The prefix of the descriptions of deleted topics whose objects are still kept.
    #[must_use]
    pub fn trash_prefix(&self) -> String {
        format!("{}/trash/", self.directory)
    }

    /// The key of the description of a deleted topic whose objects are still kept.
    #[must_use]
    pub fn trash(&self, topic: TopicId) -> String {
        format!("{}{topic}", self.trash_prefix())
    }

    /// The prefix of the snapshots of topics, ACLs and group offsets.
    #[must_use]
    pub fn state_prefix(&self) -> String {
        format!("{}/state/", self.directory)
    }

    /// The prefix of the markers of purged topics.
    #[must_use]
    pub fn deleted_prefix(&self) -> String {
        format!("{}/deleted/", self.directory)
    }

    /// The key of the marker object which says that a deleted topic's objects were purged on `day`,
    /// counted from the Unix epoch.
    #[must_use]
    pub fn deleted(&self, topic: TopicId, day: i64) -> String {
        format!("{}{topic}.{day}", self.deleted_prefix())
    }

    /// Parses the key of a purged topic's marker object into the topic id and the day of the purge.
    #[must_use]
    pub fn parse_deleted(&self, key: &str) -> Option<(TopicId, i64)> {
        let (topic, day) = key.strip_prefix(&self.deleted_prefix())?.split_once('.')?;
        Some((TopicId::parse(topic)?, day.parse().ok()?))
    }

    /// The prefix of the objects that carry fetch responses from this broker, or from all.
    #[must_use]
    pub fn transit_prefix(&self, broker: Option<i32>) -> String {
        let broker = broker.map_or(String::new(), |id| format!("{id}/"));
        format!("{}/transit/{broker}", self.directory)
    }

    /// The key of an object that carries fetch responses. The process's random token and its count
    /// of objects make it unique.
    #[must_use]
    pub fn transit(&self, broker: i32, unix_ms: i64, (token, number): (u64, u64)) -> String {
        format!("{}{unix_ms}_{token:016x}_{number}", self.transit_prefix(Some(broker)))
    }

    /// Parses the key of an object that carries fetch responses into its broker and its time.
    #[must_use]
    pub fn parse_transit(&self, key: &str) -> Option<(i32, i64)> {
        let (broker, name) = key.strip_prefix(&self.transit_prefix(None))?.split_once('/')?;
        Some((broker.parse().ok()?, name.split_once('_')?.0.parse().ok()?))
    }

    /// The prefix of all partitions of a topic.
    #[must_use]
    pub fn topic_prefix(&self, topic: TopicId) -> String {
        format!("{}/{topic}/", self.directory)
    }

    /// The key of the object that describes a topic in its own directory.
    #[must_use]
    pub fn description(&self, topic: TopicId) -> String {
        self.topic_prefix(topic) + "topic"
    }

    /// The key prefix of a partition's manifest and data objects.
    #[must_use]
    pub fn partition_prefix(&self, id: TopicPartition) -> String {
        format!("{}{}/", self.topic_prefix(id.topic_id), id.partition.0)
    }

    /// The key of a partition's head object (its manifest, `Head`).
    #[must_use]
    pub fn head(&self, id: TopicPartition) -> String {
        self.partition_prefix(id) + HEAD
    }

    /// The key of a data object.
    #[must_use]
    pub fn object(&self, id: TopicPartition, name: ObjectName) -> String {
        format!("{}{name}", self.partition_prefix(id))
    }

    /// Parses the key of a partition's manifest or data object. Returns `None` for any other key,
    /// which is not part of a partition and is never deleted with it.
    #[must_use]
    pub fn parse(&self, key: &str) -> Option<(TopicPartition, PartitionKey)> {
        let mut parts = key.strip_prefix(&self.prefix())?.splitn(3, '/');
        let topic_id = TopicId::parse(parts.next()?)?;
        let id = TopicPartition {
            topic_id,
            partition: model::PartitionIndex(parts.next()?.parse().ok()?),
        };
        match key.strip_prefix(&self.partition_prefix(id))? {
            HEAD => Some((id, PartitionKey::Head)),
            name => Some((id, PartitionKey::Object(ObjectName::parse(name)?))),
        }
    }
}
