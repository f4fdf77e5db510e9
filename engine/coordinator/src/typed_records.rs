//! Encoding helpers for the records of consumer, share and streams groups in `__consumer_offsets`.
//! A key holds the record type, the group id and an optional member id. A value uses the flexible
//! encoding and ends with tagged fields.

use crate::log_record::LogRecord;
use model::TopicId;
use model::varint::put_unsigned;
use std::collections::BTreeMap;
use wire::WireError;
use wire::primitives::{Reader, put_count, put_string};

/// Serializes a key from its record type, group id and optional member id.
pub(crate) fn key_of(number: i16, group: &str, member_id: Option<&str>) -> Vec<u8> {
    let mut out = number.to_be_bytes().to_vec();
    put_string(&mut out, Some(group), false);
    member_id.into_iter().for_each(|member_id| put_string(&mut out, Some(member_id), false));
    out
}

/// Builds a record with value version 0, which all these record types use.
pub(crate) fn record(key: Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> LogRecord {
    let mut out = 0i16.to_be_bytes().to_vec();
    write(&mut out);
    LogRecord { key, value: Some(out) }
}

/// Ends a struct with a single tagged field, tag 0.
pub(crate) fn put_tag(out: &mut Vec<u8>, bytes: &[u8]) {
    put_tags(out, &[(0, bytes)]);
}

/// Ends a struct with these tagged fields, which must be in ascending tag order.
pub(crate) fn put_tags(out: &mut Vec<u8>, tags: &[(u64, &[u8])]) {
    put_unsigned(out, tags.len() as u64);
    for (number, bytes) in tags {
        put_unsigned(out, *number);
        put_unsigned(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

/// Reads the tagged fields at the end of a struct, and returns the one with tag 0.
pub(crate) fn tag<'a>(reader: &mut Reader<'a>) -> Result<Option<Reader<'a>>, WireError> {
    Ok(tags(reader)?.remove(&0))
}

/// Reads the tagged fields at the end of a struct into a map by tag.
pub(crate) fn tags<'a>(reader: &mut Reader<'a>) -> Result<BTreeMap<u64, Reader<'a>>, WireError> {
    let mut found = BTreeMap::new();
    for _ in 0..reader.unsigned()? {
        let number = reader.unsigned()?;
        let length = reader.unsigned()? as usize;
        found.insert(u64::from(number), Reader::new(reader.take(length)?));
    }
    Ok(found)
}

/// Writes a topic id and its partition indexes. The caller writes the tagged fields that follow.
pub(crate) fn put_partitions<'a>(
    out: &mut Vec<u8>,
    topic: TopicId,
    partitions: impl ExactSizeIterator<Item = &'a i32>,
) {
    out.extend_from_slice(&topic.0);
    put_indexes(out, partitions);
}

/// Writes a compact array of partition indexes.
pub(crate) fn put_indexes<'a>(
    out: &mut Vec<u8>,
    partitions: impl ExactSizeIterator<Item = &'a i32>,
) {
    put_count(out, Some(partitions.len()), true);
    partitions.for_each(|partition| out.extend_from_slice(&partition.to_be_bytes()));
}

pub(crate) fn read_partitions(reader: &mut Reader<'_>) -> Result<(TopicId, Vec<i32>), WireError> {
    let topic = reader.topic_id()?;
    Ok((topic, read_indexes(reader)?))
}

pub(crate) fn read_indexes(reader: &mut Reader<'_>) -> Result<Vec<i32>, WireError> {
    let count = reader.count(true)?.unwrap_or(0);
    (0..count).map(|_| reader.i32()).collect()
}

/// Reads a non-null string.
pub(crate) fn text(reader: &mut Reader<'_>, flexible: bool) -> Result<String, WireError> {
    Ok(reader.string(flexible)?.ok_or(WireError::Null)?.to_owned())
}

/// Reads a compact array of non-null strings, such as topic names.
pub(crate) fn read_names<T: FromIterator<String>>(reader: &mut Reader<'_>) -> Result<T, WireError> {
    let count = reader.count(true)?.unwrap_or(0);
    (0..count).map(|_| text(reader, true)).collect()
}
