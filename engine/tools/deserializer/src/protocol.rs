//! The messages between a process and its deserializer worker, which is the same program.
//!
//! A request is a list of jobs. Its response has the results of the first jobs, and at least one.
//! Each message and each of its fields starts with its length.

use crate::json::Document;
use std::time::Duration;

/// The heap of a worker. With its code and the parent's buffers, a record stays below 256 MiB.
pub(crate) const HEAP_BYTES_MAX: usize = 160 << 20;
/// The CPU time of a key and of a value, including the parsing of a new schema. Their sum keeps a
/// record below 1 s.
pub(crate) const CPU_MAX: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(700)];
/// The progress that a worker records before it parses a schema.
pub(crate) const STEP_SCHEMA: u8 = b's';
/// The progress that a worker records before it decodes the data of a job.
pub(crate) const STEP_DATA: u8 = b'd';

/// The bytes that hold a length.
pub(crate) type Length = [u8; size_of::<usize>()];

/// One key or value to decode.
pub(crate) struct Job<'a> {
    /// 0 for a key, and 1 for a value.
    pub(crate) part: usize,
    /// The number by which the worker caches the schema.
    pub(crate) schema: u64,
    /// The `Sources` as JSON, or nothing if the worker has the schema.
    pub(crate) sources: &'a [u8],
    pub(crate) payload: &'a [u8],
}

fn put(message: &mut Vec<u8>, fields: &[&[u8]]) {
    for field in fields {
        message.extend_from_slice(&field.len().to_ne_bytes());
        message.extend_from_slice(field);
    }
}

fn take<'a>(message: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = message.split_first_chunk()?;
    *message = rest;
    message.split_off(..usize::from_ne_bytes(*length))
}

impl<'a> Job<'a> {
    pub(crate) fn put(&self, request: &mut Vec<u8>) {
        put(request, &[&[self.part as u8], &self.schema.to_ne_bytes(), self.sources, self.payload]);
    }

    pub(crate) fn take(request: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            part: usize::from(*take(request)?.first()?),
            schema: u64::from_ne_bytes(take(request)?.try_into().ok()?),
            sources: take(request)?,
            payload: take(request)?,
        })
    }
}

/// Appends the JSON and the branches, or an empty field and the reason of a failure.
pub(crate) fn put_result(response: &mut Vec<u8>, result: &Result<Document, String>) {
    let fields = match result {
        Ok(document) => [&document.json, document.branches.as_deref().unwrap_or_default()],
        Err(why) => ["", &why[..why.floor_char_boundary(1024)]],
    };
    put(response, &fields.map(str::as_bytes));
}

pub(crate) fn take_result(response: &mut &[u8]) -> Option<Result<Document, String>> {
    let mut text = || str::from_utf8(take(response)?).ok().map(str::to_owned);
    let (json, second) = (text()?, text()?);
    Some(match json.is_empty() {
        true => Err(second),
        false => Ok(Document { json, branches: Some(second).filter(|text| !text.is_empty()) }),
    })
}
