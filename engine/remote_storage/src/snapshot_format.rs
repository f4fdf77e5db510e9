//! The format of a state snapshot: a header line, one line of JSON for each entry, and a checksum.
//!
//! The last line is the CRC-32C of all bytes before it, as eight hexadecimal digits.

use metadata::effective_config::SettingValues;
use model::{Topic, TopicId, TopicName, crc32c};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A release refuses to read or overwrite a snapshot with a higher version.
const VERSION: u32 = 1;
const CHECKSUM_BYTES: usize = 9;

/// How recent the state in a snapshot is. Stamps compare field by field, and a snapshot never
/// replaces one with a higher stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// The generation of the cluster, which each restore raises.
    pub generation: u32,
    /// A standalone broker can form a cluster, whose epochs then start again.
    pub is_cluster: bool,
    /// The epoch of the log from which the state follows.
    pub epoch: i32,
    /// The position in that log.
    pub offset: i64,
}

/// The first line of a state snapshot in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// How recent the state is.
    pub stamp: Stamp,
    /// Each write raises it, because equal bytes would have equal versions in the store.
    pub sequence: u64,
    /// When the state was copied, in milliseconds since the Unix epoch.
    pub taken_ms: i64,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    header: T,
}

/// Reads the version of a header whose other fields may be unknown.
#[derive(Deserialize)]
struct AnyHeader {}

/// One line of the metadata snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MetadataEntry {
    /// The state of the whole cluster.
    Cluster(ClusterEntry),
    /// One topic.
    Topic(TopicEntry),
    /// The settings of one group.
    Group {
        /// The group id.
        id: String,
        /// The settings that override the defaults.
        settings: SettingValues,
    },
    /// An ACL, a quota or a SCRAM credential, as a metadata record in base64.
    Record(String),
}

/// The line of the metadata snapshot that has the cluster-wide state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterEntry {
    /// The highest leader epoch of any partition outside the internal topics.
    pub leader_epoch: i32,
    /// All producer ids that were issued are below this one.
    pub producer_id_mark: i64,
    /// The dynamic settings of all brokers.
    pub dynamic_defaults: SettingValues,
    /// The topic defaults in the configuration of the broker that took the snapshot.
    pub static_defaults: SettingValues,
    /// The SCRAM users whose credentials the snapshot omits.
    pub omitted_users: Vec<String>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEntry {
    /// The topic id.
    pub id: String,
    /// The topic name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// Whether the topic has records in the bucket.
    pub is_tiered: bool,
    /// The settings that override the defaults.
    pub settings: SettingValues,
}

impl TopicEntry {
    /// Describes a topic of the metadata.
    pub fn of(topic: &metadata::image::TopicImage) -> Self {
        Self {
            id: topic.id.to_string(),
            name: topic.name.to_string(),
            partitions: topic.count(),
            is_tiered: topic.tiering.is_enabled,
            settings: topic.settings.clone(),
        }
    }

    /// The entries of the object that describes the topic in its directory: the topic, and the
    /// cluster's defaults of its settings.
    pub fn description(self, cluster: &ClusterEntry) -> [MetadataEntry; 2] {
        let defaults = ClusterEntry {
            dynamic_defaults: cluster.dynamic_defaults.clone(),
            static_defaults: cluster.static_defaults.clone(),
            ..ClusterEntry::default()
        };
        [MetadataEntry::Topic(self), MetadataEntry::Cluster(defaults)]
    }

    /// Returns `None` if the id or the name is invalid.
    pub fn topic(&self) -> Option<Topic> {
        let (id, name) = (TopicId::parse(&self.id)?, TopicName::new(&self.name)?);
        Some(Topic { id, name, partitions: self.partitions, settings: self.settings.clone() })
    }
}

/// One line of the snapshot of a partition of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OffsetsEntry {
    /// The committed offsets of one group in one topic.
    Committed {
        /// The group id.
        group: String,
        /// The topic id.
        topic_id: String,
        /// The offset of each partition. A share group has only a history.
        partitions: Vec<CommittedOffset>,
        /// The offsets to which a restore may return, the current ones included, by partition and
        /// then by age. Snapshots of 0.4.0 have none.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        history: Vec<TimedOffset>,
    },
    /// The name of a share group. It precedes the entries with the group's start offsets.
    ShareGroup(String),
}

/// A committed offset. It has no timestamp, so an idle consumer does not change the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The partition index.
    pub partition: i32,
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch that the consumer committed with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<i32>,
    /// The consumer's metadata.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

/// An offset, and a time by which its group had written the output of all earlier records.
pub type TimedOffset = (i64, CommittedOffset);

/// Why bytes are not a snapshot that this release can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The checksum or the syntax is wrong.
    Corrupt,
    /// A later release wrote the snapshot, with this version.
    Newer(u32),
}

impl std::fmt::Display for Unreadable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Corrupt => f.write_str("the snapshot is corrupt"),
            Self::Newer(version) => write!(
                f,
                "the snapshot has format version {version}, and this release reads version \
                 {VERSION}; use the release that wrote it"
            ),
        }
    }
}

/// Appends one line to the content of a snapshot.
pub fn put_entry(content: &mut Vec<u8>, entry: &impl Serialize) {
    serde_json::to_writer(&mut *content, entry).expect("every key of an entry is a string");
    content.push(b'\n');
}

/// The content of a snapshot with these entries.
pub fn content_of<T: Serialize>(entries: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut content = Vec::new();
    entries.into_iter().for_each(|entry| put_entry(&mut content, &entry));
    content
}

/// Parses the content of a snapshot.
pub fn entries<T: DeserializeOwned>(content: &[u8]) -> Result<Vec<T>, Unreadable> {
    let parsed = serde_json::Deserializer::from_slice(content).into_iter();
    parsed.collect::<Result<_, _>>().map_err(|_| Unreadable::Corrupt)
}

/// The bytes of a whole snapshot.
pub fn encode(header: Header, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(content.len() + 256);
    put_entry(&mut out, &Versioned { version: VERSION, header });
    out.extend_from_slice(content);
    let checksum = checksum_line(&out);
    out.extend_from_slice(checksum.as_bytes());
    out
}

fn checksum_line(bytes: &[u8]) -> String {
    format!("{:08x}\n", crc32c::checksum(bytes))
}

/// Splits a snapshot into its header and its content. Arbitrary bytes cause an error, never a
/// panic.
pub fn decode(bytes: &[u8]) -> Result<(Header, &[u8]), Unreadable> {
    let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Unreadable::Corrupt)?;
    if checksum_line(body).as_bytes() != checksum {
        return Err(Unreadable::Corrupt);
    }
    let line_end = body.iter().position(|byte| *byte == b'\n').ok_or(Unreadable::Corrupt)?;
    let (line, content) = body.split_at(line_end + 1);
    let any: Versioned<AnyHeader> =
        serde_json::from_slice(line).map_err(|_| Unreadable::Corrupt)?;
    if any.version > VERSION {
        return Err(Unreadable::Newer(any.version));
    }
    let known: Versioned<Header> = serde_json::from_slice(line).map_err(|_| Unreadable::Corrupt)?;
    Ok((known.header, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_round_trips_and_every_flipped_bit_is_detected() {
        let stamp = Stamp { generation: 2, is_cluster: true, epoch: 7, offset: 90 };
        let header = Header { stamp, sequence: 3, taken_ms: 1_000 };
        let offset =
            CommittedOffset { partition: 1, offset: 5, leader_epoch: None, metadata: "\n".into() };
        let (group, topic_id) = ("line\nbreak".to_owned(), "id".to_owned());
        let written = [
            OffsetsEntry::Committed {
                history: Vec::new(),
                group,
                topic_id,
                partitions: vec![offset],
            },
            OffsetsEntry::ShareGroup("workers".to_owned()),
        ];
        let mut content = Vec::new();
        written.iter().for_each(|entry| put_entry(&mut content, entry));
        let bytes = encode(header, &content);
        assert_eq!(decode(&bytes), Ok((header, &content[..])));
        assert_eq!(entries::<OffsetsEntry>(&content).unwrap(), written);
        for bit in 0..bytes.len() * 8 {
            let mut corrupt = bytes.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&corrupt), Err(Unreadable::Corrupt), "bit {bit}");
            assert_eq!(decode(&bytes[..bit / 8]), Err(Unreadable::Corrupt));
        }
    }

    #[test]
    fn snapshot_with_a_newer_format_version_is_reported_as_newer_and_not_as_corrupt() {
        let body = "{\"version\":2,\"other\":[]}\n";
        let bytes = body.to_owned() + &checksum_line(body.as_bytes());
        assert_eq!(decode(bytes.as_bytes()), Err(Unreadable::Newer(2)));
    }
}
