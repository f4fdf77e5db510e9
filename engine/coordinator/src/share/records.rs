//! The records of share groups in `__consumer_offsets`, in Kafka's format: key types 10 to 15.

use super::member::{ShareMember, ShareMemberMetadata, StatePartitions};
use crate::consumer::partitions::Partitions;
use crate::log_record::LogRecord;
use crate::typed_records::{
    key_of, put_indexes, put_partitions, read_indexes, read_names, read_partitions, record, text,
};
use model::TopicId;
use std::collections::BTreeSet;
use wire::WireError;
use wire::primitives::{Reader, put_count, put_no_tags, put_string};

/// The key of a share group record, without the group id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// ShareGroupMemberMetadata: a member's identity and subscription.
    Member(String),
    /// ShareGroupMetadata: the group epoch.
    Epoch,
    /// ShareGroupTargetAssignmentMetadata: the assignment epoch.
    AssignmentEpoch,
    /// ShareGroupTargetAssignmentMember: a member's target assignment.
    Target(String),
    /// ShareGroupCurrentMemberAssignment: a member's current assignment.
    Current(String),
    /// ShareGroupStatePartitionMetadata: the partitions for which the group has share-partition
    /// state.
    StatePartitions,
}

/// The decoded value of a share group record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Member(ShareMemberMetadata),
    Epoch { epoch: i32, topics_hash: i64 },
    AssignmentEpoch(i32),
    Target(Partitions),
    Current { epoch: i32, previous_epoch: i32, assigned: Partitions },
    StatePartitions(StatePartitions),
}

/// A decoded share group record. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupRecord {
    pub(crate) group: String,
    pub(crate) key: Key,
    pub(crate) value: Option<Value>,
}

const MEMBER: i16 = 10;
const EPOCH: i16 = 11;
const ASSIGNMENT_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const STATE_PARTITIONS: i16 = 15;

fn key_bytes(group: &str, key: &Key) -> Vec<u8> {
    match key {
        Key::Member(id) => key_of(MEMBER, group, Some(id)),
        Key::Epoch => key_of(EPOCH, group, None),
        Key::AssignmentEpoch => key_of(ASSIGNMENT_EPOCH, group, None),
        Key::Target(id) => key_of(TARGET, group, Some(id)),
        Key::Current(id) => key_of(CURRENT, group, Some(id)),
        Key::StatePartitions => key_of(STATE_PARTITIONS, group, None),
    }
}

/// Decodes a record whose key type is `number`. Returns `None` if the type does not belong to share
/// groups.
pub(crate) fn read(
    number: i16,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<ShareGroupRecord>, WireError> {
    let mut reader = Reader::new(key);
    reader.i16()?;
    if !(MEMBER..=STATE_PARTITIONS).contains(&number) {
        return Ok(None);
    }
    let group = text(&mut reader, false)?;
    let key = match number {
        MEMBER => Key::Member(text(&mut reader, false)?),
        EPOCH => Key::Epoch,
        ASSIGNMENT_EPOCH => Key::AssignmentEpoch,
        TARGET => Key::Target(text(&mut reader, false)?),
        CURRENT => Key::Current(text(&mut reader, false)?),
        _ => Key::StatePartitions,
    };
    let value = value.map(|value| read_value(&key, value)).transpose()?;
    Ok(Some(ShareGroupRecord { group, key, value }))
}

fn read_value(key: &Key, value: &[u8]) -> Result<Value, WireError> {
    let mut reader = Reader::new(value);
    if reader.i16()? != 0 {
        return Err(WireError::Count);
    }
    Ok(match key {
        Key::Member(_) => {
            let mut text = || Ok::<_, WireError>(reader.string(true)?.map(str::to_owned));
            let (rack_id, client_id, client_host) = (text()?, text()?, text()?);
            Value::Member(ShareMemberMetadata {
                rack_id,
                client_id: client_id.unwrap_or_default(),
                client_host: client_host.unwrap_or_default(),
                topics: read_names(&mut reader)?,
            })
        }
        Key::Epoch => Value::Epoch { epoch: reader.i32()?, topics_hash: reader.i64()? },
        Key::AssignmentEpoch => Value::AssignmentEpoch(reader.i32()?),
        Key::Target(_) => Value::Target(read_all(&mut reader)?),
        Key::Current(_) => {
            let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
            reader.i8()?;
            Value::Current { epoch, previous_epoch, assigned: read_all(&mut reader)? }
        }
        Key::StatePartitions => {
            let mut with_state = StatePartitions::default();
            // The record lists initializing topics, initialized topics and deleting topics. The
            // third list has no partitions and is ignored.
            for is_added in [true, false] {
                for _ in 0..reader.count(true)?.unwrap_or(0) {
                    let (topic, name) = (reader.topic_id()?, text(&mut reader, true)?);
                    for index in read_indexes(&mut reader)? {
                        with_state.note(topic, &name, index, is_added);
                    }
                    reader.skip_tags(true)?;
                }
            }
            Value::StatePartitions(with_state)
        }
    })
}

fn read_all(reader: &mut Reader<'_>) -> Result<Partitions, WireError> {
    let mut all = Partitions::new();
    for _ in 0..reader.count(true)?.unwrap_or(0) {
        let (topic, partitions) = read_partitions(reader)?;
        reader.skip_tags(true)?;
        all.insert(topic, partitions.into_iter().collect());
    }
    Ok(all)
}

fn put_all(out: &mut Vec<u8>, all: &Partitions) {
    put_count(out, Some(all.len()), true);
    for (topic, partitions) in all {
        put_partitions(out, *topic, partitions.iter());
        put_no_tags(out, true);
    }
}

/// The tombstone for a key.
pub(crate) fn tombstone(group: &str, key: &Key) -> LogRecord {
    LogRecord { key: key_bytes(group, key), value: None }
}

/// The tombstones of a member in Kafka's order: current assignment, target assignment, metadata.
pub(crate) fn member_tombstones(group: &str, member_id: &str) -> [LogRecord; 3] {
    let all = [Key::Current, Key::Target, Key::Member];
    all.map(|key| tombstone(group, &key(member_id.to_owned())))
}

/// Builds a record whose value ends with an empty section of tagged fields.
fn value(group: &str, key: &Key, write: impl FnOnce(&mut Vec<u8>)) -> LogRecord {
    record(key_bytes(group, key), |out| {
        write(out);
        put_no_tags(out, true);
    })
}

pub(crate) fn member(group: &str, member_id: &str, metadata: &ShareMemberMetadata) -> LogRecord {
    value(group, &Key::Member(member_id.to_owned()), |out| {
        put_string(out, metadata.rack_id.as_deref(), true);
        put_string(out, Some(&metadata.client_id), true);
        put_string(out, Some(&metadata.client_host), true);
        put_count(out, Some(metadata.topics.len()), true);
        metadata.topics.iter().for_each(|topic| put_string(out, Some(topic), true));
    })
}

pub(crate) fn epoch(group: &str, epoch: i32, topics_hash: i64) -> LogRecord {
    value(group, &Key::Epoch, |out| {
        out.extend_from_slice(&epoch.to_be_bytes());
        out.extend_from_slice(&topics_hash.to_be_bytes());
    })
}

pub(crate) fn assignment_epoch(group: &str, epoch: i32) -> LogRecord {
    value(group, &Key::AssignmentEpoch, |out| out.extend_from_slice(&epoch.to_be_bytes()))
}

pub(crate) fn target(group: &str, member_id: &str, target: &Partitions) -> LogRecord {
    value(group, &Key::Target(member_id.to_owned()), |out| put_all(out, target))
}

pub(crate) fn current(group: &str, member_id: &str, member: &ShareMember) -> LogRecord {
    value(group, &Key::Current(member_id.to_owned()), |out| {
        out.extend_from_slice(&member.epoch.to_be_bytes());
        out.extend_from_slice(&member.previous_epoch.to_be_bytes());
        // The member state is always stable, because share group members never revoke partitions.
        out.push(0);
        put_all(out, &member.assigned);
    })
}

pub(crate) fn state_partitions(group: &str, all: &StatePartitions) -> LogRecord {
    value(group, &Key::StatePartitions, |out| {
        let is_added = |topic: &TopicId, index: &i32| {
            all.added.get(topic).is_some_and(|(_, added)| added.contains(index))
        };
        for added in [true, false] {
            let of_topic = |(topic, (name, partitions)): (&TopicId, &(String, BTreeSet<i32>))| {
                let some = partitions.iter().filter(|index| is_added(topic, index) == added);
                (*topic, name.clone(), some.copied().collect::<Vec<i32>>())
            };
            let topics = all.all.iter().map(of_topic).filter(|(_, _, some)| !some.is_empty());
            let topics: Vec<_> = topics.collect();
            put_count(out, Some(topics.len()), true);
            for (topic, name, partitions) in &topics {
                out.extend_from_slice(&topic.0);
                put_string(out, Some(name), true);
                put_indexes(out, partitions.iter());
                put_no_tags(out, true);
            }
        }
        put_count(out, Some(0), true);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<(LogRecord, Value)> {
        let metadata = ShareMemberMetadata {
            rack_id: None,
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            topics: BTreeSet::from(["a".to_owned(), "b".to_owned()]),
        };
        let assigned = Partitions::from([(TopicId([1; 16]), BTreeSet::from([0, 3]))]);
        let has = ShareMember {
            epoch: 5,
            previous_epoch: 4,
            assigned: assigned.clone(),
            ..Default::default()
        };
        let mut states = StatePartitions::default();
        states.note(TopicId([1; 16]), "t", 0, false);
        states.note(TopicId([1; 16]), "t", 2, true);
        vec![
            (member("g", "m", &metadata), Value::Member(metadata)),
            (epoch("g", 5, -7), Value::Epoch { epoch: 5, topics_hash: -7 }),
            (assignment_epoch("g", 5), Value::AssignmentEpoch(5)),
            (target("g", "m", &assigned), Value::Target(assigned.clone())),
            (current("g", "m", &has), Value::Current { epoch: 5, previous_epoch: 4, assigned }),
            (state_partitions("g", &states), Value::StatePartitions(states)),
        ]
    }

    #[test]
    fn records_round_trip_and_corrupt_values_never_panic() {
        for (record, expected) in all() {
            let number = i16::from_be_bytes([record.key[0], record.key[1]]);
            let value = record.value.unwrap();
            let found = read(number, &record.key, Some(&value)).unwrap().unwrap();
            assert_eq!(key_bytes(&found.group, &found.key), record.key);
            assert_eq!(found.value, Some(expected));
            for cut in 0..value.len() {
                let _ = read(number, &record.key, Some(&value[..cut]));
                let mut corrupt = value.clone();
                corrupt[cut] ^= 0x81;
                let _ = read(number, &record.key, Some(&corrupt));
            }
        }
    }

    #[test]
    fn state_partition_record_matches_kafka_bytes() {
        let (record, _) = all().swap_remove(5);
        assert_eq!(record.key, b"\0\x0f\0\x01g");
        // Partition 2 was added later and is initializing, partition 0 is initialized, and no topic
        // is being deleted.
        let mut expected = b"\0\0\x02".to_vec();
        expected.extend_from_slice(&[1; 16]);
        expected.extend_from_slice(b"\x02t\x02\0\0\0\x02\0\x02");
        expected.extend_from_slice(&[1; 16]);
        expected.extend_from_slice(b"\x02t\x02\0\0\0\0\0\x01\0");
        assert_eq!(record.value.unwrap(), expected);
    }
}
