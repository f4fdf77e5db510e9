//! The OffsetCommit and GroupMetadata records of `__consumer_offsets`, in Kafka's format. Groups
//! are written at value version 3, and offsets with a topic id at version 4, as Kafka 4.4 does. All
//! versions up to 4 are read.

use crate::consumer::records::{ConsumerRecord, read_key, read_value};
use crate::log_record::LogRecord;
use crate::share::records::{self as share, ShareGroupRecord};
use crate::streams::records::{self as streams, StreamsGroupRecord};
use model::{LeaderEpoch, TopicId};
use wire::WireError;
use wire::primitives::{Reader, put_count, put_string};

const OFFSET_KEY_VERSION: i16 = 1;
const GROUP_KEY_VERSION: i16 = 2;
const VALUE_VERSION: i16 = 3;
/// Version 3 in the flexible encoding, with an offset's topic id in a tagged field.
const FLEXIBLE_VERSION: i16 = 4;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommitValue {
    /// The offset of the next record to consume.
    pub offset: i64,
    /// The leader epoch of the last consumed record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The metadata string that the client supplied.
    pub metadata: String,
    /// The time of the commit, in milliseconds since the Unix epoch.
    pub commit_timestamp: i64,
    /// The expiration time, if the client requested its own retention (before KIP-211).
    pub expire_timestamp: Option<i64>,
    /// Whether a transaction has committed it. The batch shows that, and not the record.
    pub is_transactional: bool,
    /// The topic id, if known. It distinguishes a recreated topic from an earlier one with the same
    /// name.
    pub topic_id: Option<TopicId>,
}

/// A member in a GroupMetadata record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub(crate) struct StoredMember {
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) subscription: Vec<u8>,
    pub(crate) assignment: Vec<u8>,
}

/// The value of a GroupMetadata record, which describes a stable or empty classic group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct StoredGroup {
    pub(crate) protocol_type: String,
    pub(crate) generation: i32,
    pub(crate) protocol: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) state_timestamp: i64,
    pub(crate) members: Vec<StoredMember>,
}

/// A decoded record of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum StoredRecord {
    Offset {
        group: String,
        topic: String,
        partition: i32,
        value: Option<OffsetCommitValue>,
    },
    Group {
        group: String,
        value: Option<StoredGroup>,
    },
    /// A record of a consumer group.
    Consumer(ConsumerRecord),
    /// A record of a share group.
    Share(ShareGroupRecord),
    /// A record of a streams group.
    Streams(StreamsGroupRecord),
    /// A record with an unknown key type, which newer software wrote.
    Unknown {
        key_version: i16,
    },
}

fn offset_key(group: &str, topic: &str, partition: i32) -> Vec<u8> {
    let mut key = OFFSET_KEY_VERSION.to_be_bytes().to_vec();
    put_string(&mut key, Some(group), false);
    put_string(&mut key, Some(topic), false);
    key.extend_from_slice(&partition.to_be_bytes());
    key
}

fn group_key(group: &str) -> Vec<u8> {
    let mut key = GROUP_KEY_VERSION.to_be_bytes().to_vec();
    put_string(&mut key, Some(group), false);
    key
}

/// Builds the record of a committed offset, or its tombstone if `value` is `None`.
#[must_use]
pub fn offset_record(
    group: &str,
    topic: &str,
    partition: i32,
    value: Option<&OffsetCommitValue>,
) -> LogRecord {
    let value = value.map(|value| {
        // Only version 1 has a field for the expiration time.
        let version = match (value.expire_timestamp, value.topic_id) {
            (Some(_), _) => 1,
            (None, None) => VALUE_VERSION,
            (None, Some(_)) => FLEXIBLE_VERSION,
        };
        let mut out = version.to_be_bytes().to_vec();
        out.extend_from_slice(&value.offset.to_be_bytes());
        if version >= VALUE_VERSION {
            out.extend_from_slice(&value.leader_epoch.map_or(-1, |epoch| epoch.0).to_be_bytes());
        }
        put_string(&mut out, Some(&value.metadata), version == FLEXIBLE_VERSION);
        out.extend_from_slice(&value.commit_timestamp.to_be_bytes());
        if let Some(at) = value.expire_timestamp {
            out.extend_from_slice(&at.to_be_bytes());
        } else if let Some(id) = value.topic_id {
            // One tagged field: tag 0, with a length of 16 bytes.
            out.extend([1, 0, 16]);
            out.extend(id.0);
        }
        out
    });
    LogRecord { key: offset_key(group, topic, partition), value }
}

/// Builds a GroupMetadata record, or its tombstone if `value` is `None`.
pub(crate) fn group_record(group: &str, value: Option<Vec<u8>>) -> LogRecord {
    LogRecord { key: group_key(group), value }
}

/// Serializes the value of a GroupMetadata record.
pub(crate) fn group_value(group: &StoredGroup) -> Vec<u8> {
    let mut out = VALUE_VERSION.to_be_bytes().to_vec();
    put_string(&mut out, Some(&group.protocol_type), false);
    out.extend_from_slice(&group.generation.to_be_bytes());
    put_string(&mut out, group.protocol.as_deref(), false);
    put_string(&mut out, group.leader.as_deref(), false);
    out.extend_from_slice(&group.state_timestamp.to_be_bytes());
    put_count(&mut out, Some(group.members.len()), false);
    for member in &group.members {
        put_string(&mut out, Some(&member.member_id), false);
        put_string(&mut out, member.instance_id.as_deref(), false);
        put_string(&mut out, Some(&member.client_id), false);
        put_string(&mut out, Some(&member.client_host), false);
        out.extend_from_slice(&member.rebalance_timeout_ms.to_be_bytes());
        out.extend_from_slice(&member.session_timeout_ms.to_be_bytes());
        for bytes in [&member.subscription, &member.assignment] {
            put_count(&mut out, Some(bytes.len()), false);
            out.extend_from_slice(bytes);
        }
    }
    out
}

/// Decodes a record of `__consumer_offsets`.
///
/// # Errors
/// The key or value is malformed, or the value has an unsupported version.
pub fn read_record(whole_key: &[u8], value: Option<&[u8]>) -> Result<StoredRecord, WireError> {
    let mut key = Reader::new(whole_key);
    let text = |reader: &mut Reader<'_>| -> Result<String, WireError> {
        Ok(reader.string(false)?.ok_or(WireError::Null)?.to_owned())
    };
    match key.i16()? {
        0 | OFFSET_KEY_VERSION => Ok(StoredRecord::Offset {
            group: text(&mut key)?,
            topic: text(&mut key)?,
            partition: key.i32()?,
            value: value.map(read_offset).transpose()?,
        }),
        GROUP_KEY_VERSION => {
            let group = text(&mut key)?;
            Ok(StoredRecord::Group { group, value: value.map(read_group).transpose()? })
        }
        key_version => match read_key(key_version, whole_key)? {
            Some(key) => {
                let value = value.map(|value| read_value(&key, value)).transpose()?;
                Ok(StoredRecord::Consumer(ConsumerRecord { key, value }))
            }
            None => {
                if let Some(record) = share::read(key_version, whole_key, value)? {
                    return Ok(StoredRecord::Share(record));
                }
                Ok(streams::read(key_version, whole_key, value)?
                    .map_or(StoredRecord::Unknown { key_version }, StoredRecord::Streams))
            }
        },
    }
}

fn read_offset(value: &[u8]) -> Result<OffsetCommitValue, WireError> {
    let mut reader = Reader::new(value);
    let version = reader.i16()?;
    if !(0..=FLEXIBLE_VERSION).contains(&version) {
        return Err(WireError::Count);
    }
    let stated = |number: i64| (number >= 0).then_some(number);
    let mut value = OffsetCommitValue {
        offset: reader.i64()?,
        leader_epoch: match version {
            3.. => Some(reader.i32()?).filter(|epoch| *epoch != -1).map(LeaderEpoch),
            _ => None,
        },
        metadata: reader.string(version == FLEXIBLE_VERSION)?.unwrap_or_default().to_owned(),
        commit_timestamp: reader.i64()?,
        expire_timestamp: if version == 1 { stated(reader.i64()?) } else { None },
        is_transactional: false,
        topic_id: None,
    };
    reader.tags(version == FLEXIBLE_VERSION, |tag, field| {
        if tag == 0 {
            value.topic_id = Some(field.topic_id()?).filter(|id| *id != TopicId::ZERO);
        }
        Ok(())
    })?;
    Ok(value)
}

pub(crate) fn read_group(value: &[u8]) -> Result<StoredGroup, WireError> {
    let mut reader = Reader::new(value);
    let version = reader.i16()?;
    if !(0..=FLEXIBLE_VERSION).contains(&version) {
        return Err(WireError::Count);
    }
    let flexible = version == FLEXIBLE_VERSION;
    let mut group = StoredGroup {
        protocol_type: reader.string(flexible)?.unwrap_or_default().to_owned(),
        generation: reader.i32()?,
        protocol: reader.string(flexible)?.map(str::to_owned),
        leader: reader.string(flexible)?.map(str::to_owned),
        state_timestamp: if version >= 2 { reader.i64()? } else { -1 },
        members: Vec::new(),
    };
    for _ in 0..reader.count(flexible)?.unwrap_or(0) {
        let member_id = reader.string(flexible)?.ok_or(WireError::Null)?.to_owned();
        let instance_id =
            if version >= 3 { reader.string(flexible)?.map(str::to_owned) } else { None };
        let client_id = reader.string(flexible)?.unwrap_or_default().to_owned();
        let client_host = reader.string(flexible)?.unwrap_or_default().to_owned();
        let rebalance_timeout = if version >= 1 { Some(reader.i32()?) } else { None };
        let session_timeout_ms = reader.i32()?;
        group.members.push(StoredMember {
            member_id,
            instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms: rebalance_timeout.unwrap_or(session_timeout_ms),
            session_timeout_ms,
            subscription: reader.byte_string(flexible)?.unwrap_or_default().to_vec(),
            assignment: reader.byte_string(flexible)?.unwrap_or_default().to_vec(),
        });
        reader.skip_tags(flexible)?;
    }
    Ok(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> StoredGroup {
        let member = StoredMember {
            member_id: "m-1".to_owned(),
            instance_id: Some("i".to_owned()),
            client_id: "c".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            rebalance_timeout_ms: 300_000,
            session_timeout_ms: 45_000,
            subscription: vec![0, 1, 2],
            assignment: vec![3, 4],
        };
        StoredGroup {
            protocol_type: "consumer".to_owned(),
            generation: 7,
            protocol: Some("range".to_owned()),
            leader: Some("m-1".to_owned()),
            state_timestamp: 1_700_000_000_000,
            members: vec![member, StoredMember::default()],
        }
    }

    #[test]
    fn records_read_back_as_written() {
        let mut value = OffsetCommitValue {
            offset: 42,
            leader_epoch: Some(LeaderEpoch(3)),
            metadata: "näh".to_owned(),
            commit_timestamp: 1_700_000_000_000,
            expire_timestamp: None,
            is_transactional: false,
            topic_id: None,
        };
        let record = offset_record("g", "t", 5, Some(&value));
        // The bytes are identical to Kafka's, so consumer lag tools can read them.
        assert_eq!(record.key, b"\0\x01\0\x01g\0\x01t\0\0\0\x05");
        let expected =
            b"\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\x03\0\x04n\xc3\xa4h\0\0\x01\x8b\xcf\xe5\x68\0";
        assert_eq!(record.value.as_deref().unwrap(), expected);
        let offset = |value| StoredRecord::Offset {
            group: "g".to_owned(),
            topic: "t".to_owned(),
            partition: 5,
            value,
        };
        let read = read_record(&record.key, record.value.as_deref()).unwrap();
        assert_eq!(read, offset(Some(value.clone())));
        assert_eq!(read_record(&record.key, None).unwrap(), offset(None));
        let of_id = OffsetCommitValue { topic_id: Some(TopicId([7; 16])), ..value.clone() };
        let written = offset_record("g", "t", 5, Some(&of_id)).value.unwrap();
        assert_eq!(
            written,
            [&[0, 4], &expected[2..14], &[5], &expected[16..], &[1, 0, 16], &[7; 16]].concat()
        );
        assert_eq!(read_offset(&written).unwrap(), of_id);
        (value.expire_timestamp, value.leader_epoch) = (Some(9), None);
        let record = offset_record("g", "t", 5, Some(&value));
        let read = read_record(&record.key, record.value.as_deref()).unwrap();
        assert_eq!(read, offset(Some(value)));

        let record = group_record("g", Some(group_value(&group())));
        let stored = |value| StoredRecord::Group { group: "g".to_owned(), value };
        let read = read_record(&record.key, record.value.as_deref()).unwrap();
        assert_eq!(read, stored(Some(group())));
        assert_eq!(read_record(&record.key, None).unwrap(), stored(None));
        let newer = StoredRecord::Unknown { key_version: 9 };
        assert_eq!(read_record(b"\0\x09xyz", None).unwrap(), newer);
    }

    #[test]
    fn records_written_by_kafka_4_4_are_decoded() {
        let offset = b"\0\x04\0\0\0\0\0\0\0\x2a\0\0\0\x03\x02n\0\0\x01\x8b\xcf\xe5\x68\0\x01\0\x10\
            0123456789abcdef";
        let read = read_record(b"\0\x01\0\x01g\0\x01t\0\0\0\x05", Some(offset)).unwrap();
        let StoredRecord::Offset { value: Some(value), .. } = read else { panic!("{read:?}") };
        assert_eq!((value.offset, value.leader_epoch), (42, Some(LeaderEpoch(3))));
        assert_eq!((&*value.metadata, value.commit_timestamp), ("n", 1_700_000_000_000));
        let group =
            b"\0\x04\x09consumer\0\0\0\x07\x06range\x02m\0\0\0\0\0\0\0\x09\x03\x02m\0\x02c\x02h\
            \0\0\0\x01\0\0\0\x02\x03ab\x02c\0\x02n\x02i\x02c\x02h\0\0\0\x03\0\0\0\x04\x02d\x02e\0\0";
        let read = read_record(&group_key("g"), Some(group)).unwrap();
        let StoredRecord::Group { value: Some(value), .. } = read else { panic!("{read:?}") };
        assert_eq!((value.generation, value.leader.as_deref()), (7, Some("m")));
        let member = &value.members[0];
        assert_eq!((member.rebalance_timeout_ms, member.session_timeout_ms), (1, 2));
        assert_eq!((&member.subscription[..], &member.assignment[..]), (&b"ab"[..], &b"c"[..]));
        let second = &value.members[1];
        assert_eq!((&*second.member_id, second.instance_id.as_deref()), ("n", Some("i")));
        assert_eq!((second.session_timeout_ms, &second.assignment[..]), (4, &b"e"[..]));
    }

    #[test]
    fn corrupt_records_are_rejected_without_panic() {
        let record = group_record("g", Some(group_value(&group())));
        let value = record.value.unwrap();
        for cut in 0..value.len() {
            assert!(read_record(&record.key, Some(&value[..cut])).is_err(), "truncated at {cut}");
            let mut corrupt = value.clone();
            corrupt[cut] ^= 0x80;
            let _ = read_record(&record.key, Some(&corrupt));
        }
        assert!(read_record(b"", None).is_err());
    }
}
