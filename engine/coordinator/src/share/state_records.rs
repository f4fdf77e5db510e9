//! The records of `__share_group_state`, in Kafka's format: key type 0 is a ShareSnapshot, and key
//! type 1 is a ShareUpdate.

use super::state::{DeliveryBatch, SharePartitionKey, ShareState};
use crate::log_record::LogRecord;
use crate::typed_records::{put_tag, record, tag, text};
use wire::WireError;
use wire::primitives::{Reader, put_count, put_no_tags, put_string};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// A decoded record of `__share_group_state`. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ShareStateRecord {
    Snapshot {
        key: SharePartitionKey,
        value: Option<ShareState>,
    },
    /// The changes since the snapshot whose epoch the value names.
    Update {
        key: SharePartitionKey,
        value: Option<ShareState>,
    },
    /// A record with an unknown key type, which newer software wrote.
    Unknown,
}

fn key_bytes(key: &SharePartitionKey) -> Vec<u8> {
    let mut out = SNAPSHOT.to_be_bytes().to_vec();
    put_string(&mut out, Some(&key.group), false);
    out.extend_from_slice(&key.topic.0);
    out.extend_from_slice(&key.partition.to_be_bytes());
    out
}

/// The tombstone for a share-partition.
pub(super) fn tombstone(key: &SharePartitionKey) -> LogRecord {
    LogRecord { key: key_bytes(key), value: None }
}

/// Builds a ShareSnapshot record, which holds the whole state of a share-partition.
pub(super) fn snapshot(key: &SharePartitionKey, state: &ShareState, unix_ms: i64) -> LogRecord {
    record(key_bytes(key), |out| {
        for epoch in [state.snapshot_epoch, state.state_epoch, state.leader_epoch] {
            out.extend_from_slice(&epoch.to_be_bytes());
        }
        for number in [state.start_offset, state.created_ms, unix_ms] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        put_count(out, Some(state.batches.len()), true);
        for batch in &state.batches {
            out.extend_from_slice(&batch.first_offset.to_be_bytes());
            out.extend_from_slice(&batch.last_offset.to_be_bytes());
            out.push(batch.delivery_state as u8);
            out.extend_from_slice(&batch.delivery_count.to_be_bytes());
            put_no_tags(out, true);
        }
        put_tag(out, &state.completed.to_be_bytes());
    })
}

/// Decodes a record of `__share_group_state`.
///
/// # Errors
/// The key or value is malformed, or the value has an unsupported version.
pub fn read(whole_key: &[u8], value: Option<&[u8]>) -> Result<ShareStateRecord, WireError> {
    let mut reader = Reader::new(whole_key);
    let number = reader.i16()?;
    if !(SNAPSHOT..=UPDATE).contains(&number) {
        return Ok(ShareStateRecord::Unknown);
    }
    let (group, topic) = (text(&mut reader, false)?, reader.topic_id()?);
    let key = SharePartitionKey { group: group.into(), topic, partition: reader.i32()? };
    let value = value.map(|value| read_value(number, value)).transpose()?;
    Ok(match number {
        SNAPSHOT => ShareStateRecord::Snapshot { key, value },
        _ => ShareStateRecord::Update { key, value },
    })
}

fn read_value(number: i16, value: &[u8]) -> Result<ShareState, WireError> {
    let mut reader = Reader::new(value);
    if reader.i16()? != 0 {
        return Err(WireError::Count);
    }
    let mut state = ShareState { snapshot_epoch: reader.i32()?, ..Default::default() };
    if number == SNAPSHOT {
        state.state_epoch = reader.i32()?;
    }
    (state.leader_epoch, state.start_offset) = (reader.i32()?, reader.i64()?);
    if number == SNAPSHOT {
        state.created_ms = reader.i64()?;
        reader.i64()?;
    }
    for _ in 0..reader.count(true)?.unwrap_or(0) {
        state.batches.push(DeliveryBatch {
            first_offset: reader.i64()?,
            last_offset: reader.i64()?,
            delivery_state: reader.i8()?,
            delivery_count: reader.i16()?,
        });
        reader.skip_tags(true)?;
    }
    state.completed = tag(&mut reader)?.map(|mut tag| tag.i32()).transpose()?.unwrap_or(-1);
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TopicId;

    #[test]
    fn snapshot_matches_kafka_bytes_and_corrupt_values_never_panic() {
        let key = SharePartitionKey { group: "g".into(), topic: TopicId([1; 16]), partition: 2 };
        let batch =
            DeliveryBatch { first_offset: 5, last_offset: 6, delivery_state: 2, delivery_count: 3 };
        let state = ShareState {
            snapshot_epoch: 1,
            state_epoch: 2,
            leader_epoch: 3,
            start_offset: 4,
            completed: 2,
            created_ms: 7,
            batches: vec![batch],
        };
        let written = snapshot(&key, &state, 8);
        assert_eq!(written.key[..5], *b"\0\0\0\x01g");
        let value = written.value.unwrap();
        let mut expected = b"\0\0\0\0\0\x01\0\0\0\x02\0\0\0\x03".to_vec();
        for number in [4i64, 7, 8] {
            expected.extend_from_slice(&number.to_be_bytes());
        }
        expected.push(2);
        expected.extend_from_slice(&5i64.to_be_bytes());
        expected.extend_from_slice(&6i64.to_be_bytes());
        expected.extend_from_slice(b"\x02\0\x03\0\x01\0\x04\0\0\0\x02");
        assert_eq!(value, expected);
        let found = read(&written.key, Some(&value)).unwrap();
        assert_eq!(found, ShareStateRecord::Snapshot { key: key.clone(), value: Some(state) });
        for cut in 0..value.len() {
            let _ = read(&written.key, Some(&value[..cut]));
            let mut corrupt = value.clone();
            corrupt[cut] ^= 0x81;
            let _ = read(&written.key, Some(&corrupt));
        }
        // A ShareUpdate has no state epoch and no timestamps.
        let mut update = written.key.clone();
        update[1] = 1;
        let changed = b"\0\0\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x09\x01\0";
        let ShareStateRecord::Update { value: Some(changed), .. } =
            read(&update, Some(changed)).unwrap()
        else {
            panic!("an update");
        };
        assert_eq!((changed.start_offset, changed.leader_epoch, changed.completed), (9, 3, -1));
    }
}
