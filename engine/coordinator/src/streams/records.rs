//! The records of streams groups in `__consumer_offsets`, in Kafka's format: key types 17 and 19 to
//! 23.

use super::member::StreamsMemberMetadata;
use super::tasks::{HeldTasks, Role, TaskKey, Tasks};
use crate::consumer::member::{CurrentAssignment, MemberState};
use crate::log_record::LogRecord;
use crate::typed_records::{
    key_of, put_indexes, put_tag, put_tags, read_indexes, record, tag, tags, text,
};
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{KeyValue, Topology, UserEndpoint};
use wire::primitives::{Field, Reader, Version, put_count, put_no_tags, put_string};

/// The key of a streams group record, without the group id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// StreamsGroupMetadata: the group epoch.
    Epoch,
    /// StreamsGroupMemberMetadata: a member's identity and settings.
    Member(String),
    /// StreamsGroupTargetAssignmentMetadata: the assignment epoch.
    AssignmentEpoch,
    /// StreamsGroupTargetAssignmentMember: a member's target assignment.
    Target(String),
    /// StreamsGroupCurrentMemberAssignment: a member's current assignment.
    Current(String),
    /// StreamsGroupTopology: the group's topology.
    Topology,
}

/// The decoded value of a streams group record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Epoch {
        epoch: i32,
        topics_hash: i64,
        ready_epoch: Option<i32>,
        assignment_configs: BTreeMap<String, String>,
    },
    Member(StreamsMemberMetadata),
    AssignmentEpoch(i32),
    Target(Tasks),
    Current(CurrentAssignment<TaskKey>),
    Topology(Topology),
}

/// A decoded streams group record. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupRecord {
    pub(crate) group: String,
    pub(crate) key: Key,
    pub(crate) value: Option<Value>,
}

const EPOCH: i16 = 17;
const MEMBER: i16 = 19;
const ASSIGNMENT_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// The topology and its related types have the same encoding in the log as in this wire version.
const VERSION: Version = Version { number: 0, flexible: true };

fn key_bytes(group: &str, key: &Key) -> Vec<u8> {
    match key {
        Key::Epoch => key_of(EPOCH, group, None),
        Key::Member(id) => key_of(MEMBER, group, Some(id)),
        Key::AssignmentEpoch => key_of(ASSIGNMENT_EPOCH, group, None),
        Key::Target(id) => key_of(TARGET, group, Some(id)),
        Key::Current(id) => key_of(CURRENT, group, Some(id)),
        Key::Topology => key_of(TOPOLOGY, group, None),
    }
}

/// Decodes a record whose key type is `number`. Returns `None` if the type does not belong to
/// streams groups.
pub(crate) fn read(
    number: i16,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<StreamsGroupRecord>, WireError> {
    let mut reader = Reader::new(key);
    reader.i16()?;
    let mut text = || text(&mut reader, false);
    let (group, key) = match number {
        EPOCH => (text()?, Key::Epoch),
        MEMBER => (text()?, Key::Member(text()?)),
        ASSIGNMENT_EPOCH => (text()?, Key::AssignmentEpoch),
        TARGET => (text()?, Key::Target(text()?)),
        CURRENT => (text()?, Key::Current(text()?)),
        TOPOLOGY => (text()?, Key::Topology),
        _ => return Ok(None),
    };
    let value = value.map(|value| read_value(&key, value)).transpose()?;
    Ok(Some(StreamsGroupRecord { group, key, value }))
}

fn read_value(key: &Key, value: &[u8]) -> Result<Value, WireError> {
    let mut reader = Reader::new(value);
    if reader.i16()? != 0 {
        return Err(WireError::Count);
    }
    Ok(match key {
        Key::Epoch => {
            let (epoch, topics_hash) = (reader.i32()?, reader.i64()?);
            let mut tags = tags(&mut reader)?;
            let ready_epoch = tags.remove(&0).map(|mut tag| tag.i32()).transpose()?;
            let copies = match tags.remove(&1) {
                Some(mut tag) => Option::<Vec<KeyValue>>::read(&mut tag, VERSION)?,
                None => None,
            };
            let copies = copies.into_iter().flatten().map(|one| (one.key, one.value)).collect();
            let ready_epoch = ready_epoch.filter(|epoch| *epoch >= 0);
            Value::Epoch { epoch, topics_hash, ready_epoch, assignment_configs: copies }
        }
        Key::Member(_) => Value::Member(read_member(&mut reader)?),
        Key::AssignmentEpoch => Value::AssignmentEpoch(reader.i32()?),
        Key::Target(_) => {
            let mut target = Tasks::new();
            for role in Role::ALL {
                for _ in 0..reader.count(true)?.unwrap_or(0) {
                    let subtopology = text(&mut reader, true)?;
                    let partitions = read_indexes(&mut reader)?.into_iter().collect();
                    reader.skip_tags(true)?;
                    target.insert((role, subtopology), partitions);
                }
            }
            Value::Target(target)
        }
        Key::Current(_) => Value::Current(read_current(&mut reader)?),
        Key::Topology => Value::Topology(Topology::read(&mut reader, VERSION)?),
    })
}

fn read_member(reader: &mut Reader<'_>) -> Result<StreamsMemberMetadata, WireError> {
    let mut optional = || Ok::<_, WireError>(reader.string(true)?.map(str::to_owned));
    let (instance_id, rack_id) = (optional()?, optional()?);
    let (client_id, client_host) =
        (optional()?.unwrap_or_default(), optional()?.unwrap_or_default());
    let (rebalance_timeout_ms, topology_epoch) = (reader.i32()?, reader.i32()?);
    let process_id = text(reader, true)?;
    let user_endpoint = Option::<UserEndpoint>::read(reader, VERSION)?;
    let tags = Vec::<KeyValue>::read(reader, VERSION)?;
    Ok(StreamsMemberMetadata {
        instance_id,
        rack_id,
        client_id,
        client_host,
        rebalance_timeout_ms,
        topology_epoch,
        process_id,
        user_endpoint,
        client_tags: tags.into_iter().map(|tag| (tag.key, tag.value)).collect(),
    })
}

fn read_current(reader: &mut Reader<'_>) -> Result<CurrentAssignment<TaskKey>, WireError> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let code = reader.i8()?;
    let mut held = || -> Result<HeldTasks, WireError> {
        let mut held = HeldTasks::new();
        for role in Role::ALL {
            for _ in 0..reader.count(true)?.unwrap_or(0) {
                let subtopology = text(reader, true)?;
                let partitions = read_indexes(reader)?;
                let mut since = tag(reader)?;
                if let Some(since) = &mut since {
                    since.count(true)?;
                }
                let mut tasks = BTreeMap::new();
                for partition in partitions {
                    // Only newer versions write assignment epochs, and only for active tasks.
                    let since = since.as_mut().map(Reader::i32).transpose()?;
                    tasks.insert(partition, since.unwrap_or(epoch));
                }
                held.insert((role, subtopology), tasks);
            }
        }
        Ok(held)
    };
    let (assigned, revoking) = (held()?, held()?);
    // Older Weir versions numbered the states from 0, as in consumer groups, so the code alone is
    // ambiguous.
    let state = match code {
        _ if !revoking.is_empty() => MemberState::Unrevoked,
        0 | 1 => MemberState::Stable,
        _ => MemberState::Unreleased,
    };
    Ok(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking })
}

/// The tombstone for a key.
pub(crate) fn tombstone(group: &str, key: &Key) -> LogRecord {
    LogRecord { key: key_bytes(group, key), value: None }
}

/// The tombstones of a member in Kafka's order: current assignment, target assignment, metadata.
pub(crate) fn member_tombstones(group: &str, member_id: &str) -> [LogRecord; 3] {
    [Key::Current, Key::Target, Key::Member].map(|key| tombstone(group, &key(member_id.to_owned())))
}

fn key_values(values: &BTreeMap<String, String>) -> Vec<KeyValue> {
    let one =
        |(key, value): (&String, &String)| KeyValue { key: key.clone(), value: value.clone() };
    values.iter().map(one).collect()
}

pub(crate) fn epoch(
    group: &str,
    (epoch, topics_hash): (i32, i64),
    ready_epoch: Option<i32>,
    assignment_configs: &BTreeMap<String, String>,
) -> LogRecord {
    record(key_bytes(group, &Key::Epoch), |out| {
        out.extend_from_slice(&epoch.to_be_bytes());
        out.extend_from_slice(&topics_hash.to_be_bytes());
        let ready = ready_epoch.map(i32::to_be_bytes);
        let mut set = Vec::new();
        Some(key_values(assignment_configs)).write(&mut set, VERSION);
        let ready = ready.iter().map(|bytes| (0, &bytes[..]));
        put_tags(out, &ready.chain([(1, &set[..])]).collect::<Vec<_>>());
    })
}

pub(crate) fn assignment_epoch(group: &str, epoch: i32) -> LogRecord {
    record(key_bytes(group, &Key::AssignmentEpoch), |out| {
        out.extend_from_slice(&epoch.to_be_bytes());
        put_no_tags(out, true);
    })
}

pub(crate) fn topology(group: &str, topology: &Topology) -> LogRecord {
    record(key_bytes(group, &Key::Topology), |out| topology.write(out, VERSION))
}

pub(crate) fn member(group: &str, member_id: &str, metadata: &StreamsMemberMetadata) -> LogRecord {
    record(key_bytes(group, &Key::Member(member_id.to_owned())), |out| {
        put_string(out, metadata.instance_id.as_deref(), true);
        put_string(out, metadata.rack_id.as_deref(), true);
        put_string(out, Some(&metadata.client_id), true);
        put_string(out, Some(&metadata.client_host), true);
        out.extend_from_slice(&metadata.rebalance_timeout_ms.to_be_bytes());
        out.extend_from_slice(&metadata.topology_epoch.to_be_bytes());
        put_string(out, Some(&metadata.process_id), true);
        metadata.user_endpoint.write(out, VERSION);
        key_values(&metadata.client_tags).write(out, VERSION);
        put_no_tags(out, true);
    })
}

pub(crate) fn target(group: &str, member_id: &str, target: &Tasks) -> LogRecord {
    record(key_bytes(group, &Key::Target(member_id.to_owned())), |out| {
        for role in Role::ALL {
            let of_role = || target.iter().filter(|((of, _), _)| *of == role);
            put_count(out, Some(of_role().count()), true);
            for ((_, subtopology), partitions) in of_role() {
                put_string(out, Some(subtopology), true);
                put_indexes(out, partitions.iter());
                put_no_tags(out, true);
            }
        }
        put_no_tags(out, true);
    })
}

pub(crate) fn current(
    group: &str,
    member_id: &str,
    current: &CurrentAssignment<TaskKey>,
) -> LogRecord {
    record(key_bytes(group, &Key::Current(member_id.to_owned())), |out| {
        out.extend_from_slice(&current.epoch.to_be_bytes());
        out.extend_from_slice(&current.previous_epoch.to_be_bytes());
        // Kafka numbers the states of streams group members from 1.
        out.push(current.state as u8 + 1);
        let parts = [&current.assigned, &current.revoking];
        for (held, role) in parts.into_iter().flat_map(|held| Role::ALL.map(|role| (held, role))) {
            let of_role = || held.iter().filter(|((of, _), _)| *of == role);
            put_count(out, Some(of_role().count()), true);
            for ((_, subtopology), tasks) in of_role() {
                put_string(out, Some(subtopology), true);
                put_indexes(out, tasks.keys());
                if role == Role::Active {
                    let mut since = Vec::new();
                    put_count(&mut since, Some(tasks.len()), true);
                    tasks.values().for_each(|epoch| since.extend_from_slice(&epoch.to_be_bytes()));
                    put_tag(out, &since);
                } else {
                    put_no_tags(out, true);
                }
            }
        }
        put_no_tags(out, true);
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::messages::{InternalTopic, Subtopology};

    fn hex(text: &str) -> Vec<u8> {
        let text = text.replace(' ', "");
        let digits = (0..text.len()).step_by(2);
        digits.map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    }

    /// One record of each type, with its decoded value and the bytes that Kafka 4.4 writes.
    fn all() -> Vec<(LogRecord, Value, &'static str)> {
        let work = |role, id: &str| (role, id.to_owned());
        let copies = BTreeMap::from([("num.standby.replicas".to_owned(), "1".to_owned())]);
        let of_member = StreamsMemberMetadata {
            instance_id: Some("i".to_owned()),
            rack_id: None,
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            rebalance_timeout_ms: 300,
            topology_epoch: 5,
            process_id: "p".to_owned(),
            user_endpoint: Some(UserEndpoint { host: "h".to_owned(), port: 65_000 }),
            client_tags: BTreeMap::from([("k".to_owned(), "v".to_owned())]),
        };
        let is_to_have = Tasks::from([
            (work(Role::Active, "0"), [1, 2].into()),
            (work(Role::Standby, "1"), [0].into()),
        ]);
        let has = CurrentAssignment {
            epoch: 7,
            previous_epoch: 6,
            state: MemberState::Unrevoked,
            assigned: HeldTasks::from([(work(Role::Active, "0"), [(1, 4), (2, 5)].into())]),
            revoking: HeldTasks::from([(work(Role::Standby, "1"), [(0, 7)].into())]),
        };
        let changelog = InternalTopic {
            name: "log".to_owned(),
            replication_factor: -1,
            topic_configs: vec![KeyValue { key: "k".to_owned(), value: "v".to_owned() }],
            ..Default::default()
        };
        let subtopology = Subtopology {
            subtopology_id: "0".to_owned(),
            source_topics: vec!["in".to_owned()],
            state_changelog_topics: vec![changelog],
            ..Default::default()
        };
        let application = Topology { epoch: 5, subtopologies: vec![subtopology] };
        let of_group = epoch("g", (8, -7), Some(5), &copies);
        vec![
            (
                of_group,
                Value::Epoch {
                    epoch: 8,
                    topics_hash: -7,
                    ready_epoch: Some(5),
                    assignment_configs: copies,
                },
                "00000008 fffffffffffffff9 02 00 04 00000005 01 19 02 \
                 156e756d2e7374616e6462792e7265706c69636173 0231 00",
            ),
            (
                member("g", "m", &of_member),
                Value::Member(of_member),
                "0269 00 0263 032f68 0000012c 00000005 0270 01 0268 fde8 00 02 026b 0276 00 00",
            ),
            (assignment_epoch("g", 7), Value::AssignmentEpoch(7), "00000007 00"),
            (
                target("g", "m", &is_to_have),
                Value::Target(is_to_have),
                "02 0230 03 00000001 00000002 00 02 0231 02 00000000 00 01 00",
            ),
            (
                current("g", "m", &has),
                Value::Current(has),
                "00000007 00000006 02 02 0230 03 00000001 00000002 01 00 09 03 00000004 00000005 \
                 01 01 01 02 0231 02 00000000 00 01 00",
            ),
            (
                topology("g", &application),
                Value::Topology(application),
                "00000005 02 0230 02 03696e 01 02 046c6f67 00000000 ffff 02 026b 0276 00 00 01 01 01 00 00",
            ),
        ]
    }

    #[test]
    fn records_match_kafka_bytes_and_corrupt_values_never_panic() {
        for (record, expected, bytes) in all() {
            let number = i16::from_be_bytes([record.key[0], record.key[1]]);
            let value = record.value.unwrap();
            assert_eq!(value, [&[0, 0][..], &hex(bytes)].concat(), "{expected:?}");
            let found = read(number, &record.key, Some(&value)).unwrap().unwrap();
            assert_eq!((found.group.as_str(), found.value), ("g", Some(expected)));
            assert_eq!(tombstone("g", &found.key).key, record.key);
            for cut in 0..value.len() {
                let _ = read(number, &record.key, Some(&value[..cut]));
                let mut corrupt = value.clone();
                corrupt[cut] ^= 0x81;
                let _ = read(number, &record.key, Some(&corrupt));
            }
        }
    }
}
