//! Decides whether a record matches a search and a filter, without stalling the console's thread.

use super::filter::Filter;
use super::json_tokens::Tokens;
use crate::records::decoding::DecodedRecord;
use client::ConsumedRecord;
use runtime::blocking;
use runtime::clock::{self, Nanos};
use std::sync::Arc;
use std::time::Duration;

/// A larger record is tested on a thread of its own.
const INLINE_BYTES_MAX: usize = 128 * 1024;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time for the conditions on one such record.
const FILTER_TIME_MAX: Duration = Duration::from_secs(1);

/// What the content of a record must satisfy.
pub(super) struct Selection {
    /// Text in lower case that the key, the value or a header must contain.
    pub(super) search: Option<String>,
    pub(super) filter: Filter,
}

impl Selection {
    /// Whether every record matches.
    pub(super) fn is_empty(&self) -> bool {
        self.search.is_none() && self.filter.is_empty()
    }

    /// Why a key or value that the selection reads could not be deserialized.
    pub(super) fn failure<'a>(&self, decoded: &'a DecodedRecord) -> Option<&'a String> {
        let parts = [&decoded.key, &decoded.value].into_iter().enumerate();
        let mut used = parts.filter(|(part, _)| self.search.is_some() || self.filter.reads(*part));
        used.find_map(|(_, outcome)| outcome.as_ref()?.as_ref().err())
    }

    /// Returns the record if it matches.
    pub(super) async fn apply(
        self: &Arc<Self>,
        record: ConsumedRecord,
        decoded: DecodedRecord,
    ) -> Result<Option<ConsumedRecord>, String> {
        let bytes: usize = fields(&record, &decoded).map(<[u8]>::len).sum();
        let (selection, offset) = (Arc::clone(self), record.offset);
        if bytes <= INLINE_BYTES_MAX {
            return Ok(self.matches(&record, &decoded, Nanos(u64::MAX)).then_some(record));
        }
        let test = move || {
            let deadline = clock::now() + FILTER_TIME_MAX;
            let matched = selection.matches(&record, &decoded, deadline).then_some(record);
            (selection.filter.is_empty() || clock::now() < deadline).then_some(matched)
        };
        let why = match blocking::on_thread("filter", TIMEOUT, test).await {
            Ok(Some(Some(matched))) => return Ok(matched),
            Ok(_) => format!("it exceeds the limit of {FILTER_TIME_MAX:?}"),
            Err(error) => error.to_string(),
        };
        Err(format!("the record at offset {offset} was not searched: {why}"))
    }

    fn matches(&self, record: &ConsumedRecord, decoded: &DecodedRecord, deadline: Nanos) -> bool {
        let has_text = self.search.as_ref().is_none_or(|lower_case| {
            fields(record, decoded).any(|field| contains(field, lower_case))
        });
        has_text && self.filter.matches(record, decoded, deadline)
    }
}

/// JSON can write any character as an escape, so it is searched in both forms.
fn contains(field: &[u8], lower_case: &str) -> bool {
    let is_in = |text: &str| text.to_lowercase().contains(lower_case);
    is_in(&String::from_utf8_lossy(field))
        || field.contains(&b'\\') && Tokens::of(field).is_some_and(|json| is_in(&json.unescaped()))
}

/// Everything that the page shows of a record's content.
fn fields<'a>(
    record: &'a ConsumedRecord,
    decoded: &'a DecodedRecord,
) -> impl Iterator<Item = &'a [u8]> {
    let branches = [&decoded.key, &decoded.value]
        .map(|outcome| outcome.as_ref()?.as_ref().ok()?.branches.as_deref().map(str::as_bytes));
    let headers =
        record.headers.iter().flat_map(|(key, value)| [Some(key.as_bytes()), value.as_deref()]);
    decoded.shown(record).into_iter().chain(branches).chain(headers).flatten()
}
