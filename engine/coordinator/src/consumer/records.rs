//! The records of consumer groups in `__consumer_offsets`, in Kafka's format: key types 3 to 8 and
//! 16. The reader skips tagged fields that newer versions add, and the writer emits those that Weir
//! supports.

use super::member::{ClassicMember, CurrentAssignment, MemberMetadata, MemberState};
use super::partitions::{Held, Partitions};
use crate::log_record::LogRecord;
use crate::typed_records::{
    key_of, put_partitions, put_tag, read_names, read_partitions, record, tag, text,
};
use std::collections::{BTreeMap, BTreeSet};
use wire::WireError;
use wire::primitives::{Reader, put_count, put_no_tags, put_string};

/// The key of a consumer group record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// ConsumerGroupMetadata: the group epoch.
    Epoch { group: String },
    /// ConsumerGroupMemberMetadata: a member's identity and subscription.
    Member { group: String, member_id: String },
    /// ConsumerGroupTargetAssignmentMetadata: the assignment epoch.
    AssignmentEpoch { group: String },
    /// ConsumerGroupTargetAssignmentMember: a member's target assignment.
    Target { group: String, member_id: String },
    /// ConsumerGroupCurrentMemberAssignment: a member's current assignment.
    Current { group: String, member_id: String },
    /// A record of the group whose value Weir does not read: partition metadata (key type 4) or a
    /// resolved regular expression (16).
    Foreign { group: String, key: Vec<u8> },
}

/// The decoded value of a consumer group record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Epoch { epoch: i32, topics_hash: i64 },
    Member(MemberMetadata),
    AssignmentEpoch(i32),
    Target(Partitions),
    Current(CurrentAssignment),
    Foreign,
}

/// A decoded consumer group record. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    pub(crate) key: Key,
    pub(crate) value: Option<Value>,
}

impl Key {
    /// The group id in the key.
    pub(crate) fn group(&self) -> &str {
        match self {
            Self::Epoch { group }
            | Self::Member { group, .. }
            | Self::AssignmentEpoch { group }
            | Self::Target { group, .. }
            | Self::Current { group, .. }
            | Self::Foreign { group, .. } => group,
        }
    }
}

const EPOCH: i16 = 3;
const PARTITION_METADATA: i16 = 4;
const MEMBER: i16 = 5;
const ASSIGNMENT_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const PATTERN: i16 = 16;

/// The record of a resolved regular expression. Its version and timestamp are zero, so Apache
/// Kafka's coordinator uses these topics and resolves the pattern again immediately.
pub(crate) fn pattern(group: &str, pattern: &str, topics: &[&String]) -> LogRecord {
    record(key_of(PATTERN, group, Some(pattern)), |out| {
        put_count(out, Some(topics.len()), true);
        topics.iter().for_each(|topic| put_string(out, Some(topic), true));
        out.extend_from_slice(&[0; 16]);
        put_no_tags(out, true);
    })
}

/// Whether this is the key of a resolved regular expression.
pub(crate) fn is_of_pattern(key: &[u8]) -> bool {
    key.starts_with(&PATTERN.to_be_bytes())
}

fn key_bytes(key: &Key) -> Vec<u8> {
    let (number, group, member_id) = match key {
        Key::Epoch { group } => (EPOCH, group, None),
        Key::Member { group, member_id } => (MEMBER, group, Some(member_id)),
        Key::AssignmentEpoch { group } => (ASSIGNMENT_EPOCH, group, None),
        Key::Target { group, member_id } => (TARGET, group, Some(member_id)),
        Key::Current { group, member_id } => (CURRENT, group, Some(member_id)),
        Key::Foreign { key, .. } => return key.clone(),
    };
    key_of(number, group, member_id.map(String::as_str))
}

/// Decodes the whole key, whose type is `number`. Returns `None` if the type does not belong to
/// consumer groups.
pub(crate) fn read_key(number: i16, whole: &[u8]) -> Result<Option<Key>, WireError> {
    let mut reader = Reader::new(whole);
    reader.i16()?;
    let mut text = || text(&mut reader, false);
    Ok(Some(match number {
        EPOCH => Key::Epoch { group: text()? },
        MEMBER => Key::Member { group: text()?, member_id: text()? },
        ASSIGNMENT_EPOCH => Key::AssignmentEpoch { group: text()? },
        TARGET => Key::Target { group: text()?, member_id: text()? },
        CURRENT => Key::Current { group: text()?, member_id: text()? },
        PARTITION_METADATA | PATTERN => Key::Foreign { group: text()?, key: whole.to_vec() },
        _ => return Ok(None),
    }))
}

/// The tombstone for a key.
pub(crate) fn tombstone(key: &Key) -> LogRecord {
    LogRecord { key: key_bytes(key), value: None }
}

/// The tombstones of a member in Kafka's order: current assignment, target assignment, metadata.
pub(crate) fn member_tombstones(group: &str, member_id: &str) -> [LogRecord; 3] {
    let (group, member_id) = (group.to_owned(), member_id.to_owned());
    let all = [
        Key::Current { group: group.clone(), member_id: member_id.clone() },
        Key::Target { group: group.clone(), member_id: member_id.clone() },
        Key::Member { group, member_id },
    ];
    all.map(|key| tombstone(&key))
}

fn value(key: &Key, write: impl FnOnce(&mut Vec<u8>)) -> LogRecord {
    record(key_bytes(key), write)
}

pub(crate) fn epoch(group: &str, epoch: i32, topics_hash: i64) -> LogRecord {
    value(&Key::Epoch { group: group.to_owned() }, |out| {
        out.extend_from_slice(&epoch.to_be_bytes());
        put_tag(out, &topics_hash.to_be_bytes());
    })
}

pub(crate) fn assignment_epoch(group: &str, epoch: i32) -> LogRecord {
    value(&Key::AssignmentEpoch { group: group.to_owned() }, |out| {
        out.extend_from_slice(&epoch.to_be_bytes());
        put_no_tags(out, true);
    })
}

pub(crate) fn member(group: &str, member_id: &str, metadata: &MemberMetadata) -> LogRecord {
    let key = Key::Member { group: group.to_owned(), member_id: member_id.to_owned() };
    value(&key, |out| {
        put_string(out, metadata.instance_id.as_deref(), true);
        put_string(out, metadata.rack_id.as_deref(), true);
        put_string(out, Some(&metadata.client_id), true);
        put_string(out, Some(&metadata.client_host), true);
        put_count(out, Some(metadata.topics.len()), true);
        metadata.topics.iter().for_each(|topic| put_string(out, Some(topic), true));
        put_string(out, Some(&metadata.pattern), true);
        out.extend_from_slice(&metadata.rebalance_timeout_ms.to_be_bytes());
        put_string(out, metadata.assignor.as_deref(), true);
        // Without this tag, Apache Kafka would treat the member as a classic-protocol member.
        let Some(classic) = &metadata.classic else { return put_tag(out, &[0]) };
        // The struct is nullable, and 1 marks it as present.
        let mut inside = vec![1];
        inside.extend_from_slice(&classic.session_timeout_ms.to_be_bytes());
        put_count(&mut inside, Some(classic.protocols.len()), true);
        for (name, bytes) in &classic.protocols {
            put_string(&mut inside, Some(name), true);
            put_count(&mut inside, Some(bytes.len()), true);
            inside.extend_from_slice(bytes);
            put_no_tags(&mut inside, true);
        }
        put_no_tags(&mut inside, true);
        put_tag(out, &inside);
    })
}

pub(crate) fn target(group: &str, member_id: &str, target: &Partitions) -> LogRecord {
    let key = Key::Target { group: group.to_owned(), member_id: member_id.to_owned() };
    value(&key, |out| {
        put_count(out, Some(target.len()), true);
        for (topic, partitions) in target {
            put_partitions(out, *topic, partitions.iter());
            put_no_tags(out, true);
        }
        put_no_tags(out, true);
    })
}

pub(crate) fn current(group: &str, member_id: &str, current: &CurrentAssignment) -> LogRecord {
    let key = Key::Current { group: group.to_owned(), member_id: member_id.to_owned() };
    value(&key, |out| {
        out.extend_from_slice(&current.epoch.to_be_bytes());
        out.extend_from_slice(&current.previous_epoch.to_be_bytes());
        out.push(current.state as u8);
        for held in [&current.assigned, &current.revoking] {
            put_count(out, Some(held.len()), true);
            for (topic, partitions) in held {
                put_partitions(out, *topic, partitions.keys());
                let mut since = Vec::new();
                put_count(&mut since, Some(partitions.len()), true);
                partitions.values().for_each(|epoch| since.extend_from_slice(&epoch.to_be_bytes()));
                put_tag(out, &since);
            }
        }
        put_no_tags(out, true);
    })
}

/// Decodes the value that belongs to `key`.
pub(crate) fn read_value(key: &Key, value: &[u8]) -> Result<Value, WireError> {
    let mut reader = Reader::new(value);
    if reader.i16()? != 0 && !matches!(key, Key::Foreign { .. }) {
        return Err(WireError::Count);
    }
    Ok(match key {
        Key::Epoch { .. } => {
            let epoch = reader.i32()?;
            let hash = tag(&mut reader)?.map(|mut tag| tag.i64()).transpose()?;
            Value::Epoch { epoch, topics_hash: hash.unwrap_or(0) }
        }
        Key::Member { .. } => Value::Member(read_member(&mut reader)?),
        Key::AssignmentEpoch { .. } => Value::AssignmentEpoch(reader.i32()?),
        Key::Target { .. } => {
            let mut target = Partitions::new();
            for _ in 0..reader.count(true)?.unwrap_or(0) {
                let (topic, partitions) = read_partitions(&mut reader)?;
                reader.skip_tags(true)?;
                target.insert(topic, partitions.into_iter().collect::<BTreeSet<_>>());
            }
            Value::Target(target)
        }
        Key::Current { .. } => Value::Current(read_current(&mut reader)?),
        Key::Foreign { .. } => Value::Foreign,
    })
}

fn read_member(reader: &mut Reader<'_>) -> Result<MemberMetadata, WireError> {
    let mut text = || Ok::<_, WireError>(reader.string(true)?.map(str::to_owned));
    let (instance_id, rack_id) = (text()?, text()?);
    let (client_id, client_host) = (text()?.unwrap_or_default(), text()?.unwrap_or_default());
    let topics = read_names(reader)?;
    let pattern = reader.string(true)?.unwrap_or_default().to_owned();
    let rebalance_timeout_ms = reader.i32()?;
    let assignor = reader.string(true)?.map(str::to_owned);
    let mut tagged = tag(reader)?;
    let is_there = tagged.as_mut().map(Reader::i8).transpose()?.is_some_and(|mark| mark > 0);
    let classic = match tagged {
        Some(mut inside) if is_there => {
            let session_timeout_ms = inside.i32()?;
            let mut protocols = Vec::new();
            for _ in 0..inside.count(true)?.unwrap_or(0) {
                let name = inside.string(true)?.ok_or(WireError::Null)?.to_owned();
                protocols.push((name, inside.byte_string(true)?.unwrap_or_default().to_vec()));
                inside.skip_tags(true)?;
            }
            Some(ClassicMember { session_timeout_ms, protocols })
        }
        _ => None,
    };
    Ok(MemberMetadata {
        instance_id,
        rack_id,
        client_id,
        client_host,
        topics,
        pattern,
        rebalance_timeout_ms,
        assignor,
        classic,
    })
}

fn read_current(reader: &mut Reader<'_>) -> Result<CurrentAssignment, WireError> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let state = MemberState::of_code(reader.i8()?);
    let mut held = || -> Result<Held, WireError> {
        let mut held = Held::new();
        for _ in 0..reader.count(true)?.unwrap_or(0) {
            let (topic, partitions) = read_partitions(reader)?;
            let mut since = tag(reader)?;
            if let Some(since) = &mut since {
                since.count(true)?;
            }
            let mut of_topic = BTreeMap::new();
            for partition in partitions {
                // Older versions do not record when a partition was assigned, so use the member
                // epoch.
                let since = since.as_mut().map(Reader::i32).transpose()?;
                of_topic.insert(partition, since.unwrap_or(epoch));
            }
            held.insert(topic, of_topic);
        }
        Ok(held)
    };
    let (assigned, revoking) = (held()?, held()?);
    Ok(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::group::held_since;
    use model::TopicId;

    fn partitions(topic: u8, indexes: &[i32]) -> Partitions {
        Partitions::from([(TopicId([topic; 16]), indexes.iter().copied().collect())])
    }

    fn all() -> Vec<(LogRecord, Value)> {
        let consumer = MemberMetadata {
            instance_id: Some("i".to_owned()),
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            topics: BTreeSet::from(["a".to_owned(), "b".to_owned()]),
            pattern: "x.*".to_owned(),
            rebalance_timeout_ms: 7,
            assignor: Some("range".to_owned()),
            ..Default::default()
        };
        let classic = ClassicMember {
            session_timeout_ms: 9,
            protocols: vec![("range".to_owned(), vec![0, 1]), ("sticky".to_owned(), Vec::new())],
        };
        let also_classic = MemberMetadata { classic: Some(classic), ..consumer.clone() };
        let has = CurrentAssignment {
            epoch: 5,
            previous_epoch: 4,
            state: MemberState::Unrevoked,
            assigned: held_since(&partitions(1, &[0, 3]), 4),
            revoking: held_since(&partitions(2, &[1]), 2),
        };
        vec![
            (epoch("g", 5, -7), Value::Epoch { epoch: 5, topics_hash: -7 }),
            (assignment_epoch("g", 5), Value::AssignmentEpoch(5)),
            (member("g", "m", &consumer), Value::Member(consumer)),
            (member("g", "m", &also_classic), Value::Member(also_classic)),
            (target("g", "m", &partitions(3, &[2])), Value::Target(partitions(3, &[2]))),
            (current("g", "m", &has), Value::Current(has)),
        ]
    }

    #[test]
    fn records_round_trip_and_corrupt_values_never_panic() {
        for (record, expected) in all() {
            let number = i16::from_be_bytes([record.key[0], record.key[1]]);
            let key = read_key(number, &record.key).unwrap().unwrap();
            assert_eq!(key_bytes(&key), record.key);
            let value = record.value.unwrap();
            assert_eq!(read_value(&key, &value).unwrap(), expected);
            for cut in 0..value.len() {
                let _ = read_value(&key, &value[..cut]);
                let mut corrupt = value.clone();
                corrupt[cut] ^= 0x81;
                let _ = read_value(&key, &corrupt);
            }
        }
    }

    #[test]
    fn current_assignment_record_matches_kafka_bytes() {
        let (record, _) = all().swap_remove(5);
        assert_eq!(record.key, b"\0\x08\0\x01g\0\x01m");
        let mut expected = b"\0\0\0\0\0\x05\0\0\0\x04\x01\x02".to_vec();
        expected.extend_from_slice(&[1; 16]);
        // Partitions 0 and 3, followed by a tagged field with their assignment epochs, 4 and 4.
        expected.extend_from_slice(b"\x03\0\0\0\0\0\0\0\x03\x01\0\x09\x03\0\0\0\x04\0\0\0\x04\x02");
        expected.extend_from_slice(&[2; 16]);
        expected.extend_from_slice(b"\x02\0\0\0\x01\x01\0\x05\x02\0\0\0\x02\0");
        assert_eq!(record.value.unwrap(), expected);
        // Kafka 4.0 does not write per-partition assignment epochs.
        let old = b"\0\0\0\0\0\x05\0\0\0\x04\0\x02AAAAAAAAAAAAAAAA\x02\0\0\0\x01\0\x01\0";
        let key = Key::Current { group: "g".to_owned(), member_id: "m".to_owned() };
        let Value::Current(read) = read_value(&key, old).unwrap() else { panic!() };
        assert_eq!(read.assigned, held_since(&partitions(b'A', &[1]), 5));
    }

    #[test]
    fn consumer_protocol_member_record_matches_kafka_bytes() {
        // From a log of Apache Kafka 4.4.
        let theirs =
            b"\0\0\0\0\x08rdkafka\x0b/127.0.0.1\x02\x06mixed\x01\0\x04\x93\xe0\0\x01\0\x01\0";
        let read = read_member(&mut Reader::new(&theirs[2..])).unwrap();
        assert_eq!(read.classic, None);
        assert_eq!(member("g", "m", &read).value.unwrap(), theirs);
    }
}
