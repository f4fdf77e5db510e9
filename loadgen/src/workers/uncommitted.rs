//! The records that a consumer holds between its fetches and its commits.

use crate::workers::events::Stream;
use crate::workers::verifier::Span;
use runtime::clock::Nanos;
use std::collections::{BTreeMap, VecDeque};

/// Spans of processed records, as their ends by stream and start.
pub(super) type Uncommitted = BTreeMap<(Stream, u64), u64>;

/// A fetched record of the run, or offsets without such a record.
pub(super) struct Fetched {
    pub(super) stream: Stream,
    /// The numbers in the stream that the group has passed after this.
    pub(super) span: Span,
    /// The group's position in the partition after this.
    pub(super) position: i64,
    /// The record's scheduled send time on this machine's clock.
    pub(super) planned: Option<Nanos>,
}

/// Consecutive processed records that the accounting does not know yet.
pub(super) struct Unreported {
    pub(super) at: Nanos,
    pub(super) passed: Fetched,
    pub(super) records: u64,
}

/// The records between a consumer's fetches and its commits.
#[derive(Default)]
pub(crate) struct Application {
    /// The fetched records that wait, each with the time at which it will have been processed.
    pub(super) queue: VecDeque<(Nanos, Fetched)>,
    pub(super) busy_until: Nanos,
    pub(super) unreported: Option<Unreported>,
    pub(super) uncommitted: Uncommitted,
}
