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
pub(crate) struct Stamp {
    /// The generation of the cluster, which each restore raises.
    pub(crate) generation: u32,
    /// A standalone broker can form a cluster, whose epochs then start again.
    pub(crate) is_cluster: bool,
    /// The epoch of the log from which the state follows.
    pub(crate) epoch: i32,
    /// The position in that log.
    pub(crate) offset: i64,
}

/// The first line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) stamp: Stamp,
    /// Each write raises it, because equal bytes would have equal versions in the store.
    pub(crate) sequence: u64,
    /// When the state was copied, in milliseconds since the Unix epoch.
    pub(crate) taken_ms: i64,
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
pub(crate) enum MetadataEntry {
    Cluster(ClusterEntry),
    Topic(TopicEntry),
    Group {
        id: String,
        settings: SettingValues,
    },
    /// An ACL, a quota or a SCRAM credential, as a metadata record in base64.
    Record(String),
}

/// What belongs to the cluster as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterEntry {
    /// The highest leader epoch of any partition outside the internal topics.
    pub(crate) leader_epoch: i32,
    /// All producer ids that were issued are below this one.
    pub(crate) producer_id_mark: i64,
    /// The dynamic settings of all brokers.
    pub(crate) dynamic_defaults: SettingValues,
    /// The topic defaults in the configuration of the broker that took the snapshot.
    pub(crate) static_defaults: SettingValues,
    /// The SCRAM users whose credentials the snapshot omits.
    pub(crate) omitted_users: Vec<String>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicEntry {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) is_tiered: bool,
    pub(crate) settings: SettingValues,
}

impl TopicEntry {
    /// Returns `None` if the id or the name is invalid.
    pub(crate) fn topic(&self) -> Option<Topic> {
        let (id, name) = (TopicId::parse(&self.id)?, TopicName::new(&self.name)?);
        Some(Topic { id, name, partitions: self.partitions, settings: self.settings.clone() })
    }
}

/// One line of the snapshot of a partition of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OffsetsEntry {
    /// The committed offsets of one group in one topic.
    Committed { group: String, topic_id: String, partitions: Vec<CommittedOffset> },
    /// The name of a share group, whose state no snapshot holds.
    ShareGroup(String),
}

/// A committed offset. It has no timestamp, so an idle consumer does not change the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommittedOffset {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_epoch: Option<i32>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) metadata: String,
}

/// Why bytes are not a snapshot that this release can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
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
pub(crate) fn put_entry(content: &mut Vec<u8>, entry: &impl Serialize) {
    serde_json::to_writer(&mut *content, entry).expect("every key of an entry is a string");
    content.push(b'\n');
}

/// Parses the content of a snapshot.
pub(crate) fn entries<T: DeserializeOwned>(content: &[u8]) -> Result<Vec<T>, Unreadable> {
    let parsed = serde_json::Deserializer::from_slice(content).into_iter();
    parsed.collect::<Result<_, _>>().map_err(|_| Unreadable::Corrupt)
}

/// The bytes of a whole snapshot.
pub(crate) fn encode(header: Header, content: &[u8]) -> Vec<u8> {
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

/// Splits a snapshot into its header and its content. Any bytes are allowed.
pub(crate) fn decode(bytes: &[u8]) -> Result<(Header, &[u8]), Unreadable> {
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
            OffsetsEntry::Committed { group, topic_id, partitions: vec![offset] },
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
    fn a_later_version_is_not_mistaken_for_corruption() {
        let body = "{\"version\":2,\"other\":[]}\n";
        let bytes = body.to_owned() + &checksum_line(body.as_bytes());
        assert_eq!(decode(bytes.as_bytes()), Err(Unreadable::Newer(2)));
    }
}
