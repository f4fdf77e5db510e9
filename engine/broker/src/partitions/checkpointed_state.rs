//! A partition's entry in the producer checkpoint of its log directory.
//!
//! An entry must not describe records that a power loss could take back. It is therefore taken at
//! the log end, and is pending until the log is durable up to there.

use model::Offset;
use storage::directory::producer_checkpoint::Entry;

/// The newest entries of one partition, and how far they lag behind its log.
#[derive(Default)]
pub(crate) struct CheckpointedState {
    durable: Option<Entry>,
    /// An entry whose records may not be durable yet, and the bytes between `durable` and it.
    pending: Option<(Entry, u64)>,
    /// The bytes that recovery would replay after the durable entry.
    pub(super) lag_bytes: u64,
}

impl CheckpointedState {
    /// The state after a recovery. The next one would read up to `lag_bytes`.
    pub(super) fn recovered(durable: Option<Entry>, lag_bytes: u64) -> Self {
        Self { durable, pending: None, lag_bytes }
    }

    pub(crate) fn lag_bytes(&self) -> u64 {
        self.lag_bytes
    }

    /// The entry that the checkpoint may have.
    pub(crate) fn durable(&self) -> Option<&Entry> {
        self.durable.as_ref()
    }

    /// Whether an entry waits for its records to become durable.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Takes a new entry at the log end, unless an earlier one is pending. Replacing that would
    /// never let an entry of a log without fsyncs become durable.
    pub(super) fn begin(&mut self, take: impl FnOnce() -> Option<Entry>) {
        if self.pending.is_none() {
            self.pending = take().map(|entry| (entry, self.lag_bytes));
        }
    }

    /// Adopts the pending entry if the log is durable up to it. Returns by how many bytes that
    /// shortens the replay.
    pub(super) fn on_durable(&mut self, durable: Offset) -> u64 {
        let adopted = self.pending.take_if(|(entry, _)| entry.bookmark.at.offset <= durable);
        let Some((entry, bytes)) = adopted else { return 0 };
        (self.durable, self.lag_bytes) = (Some(entry), self.lag_bytes - bytes);
        bytes
    }

    /// Discards a pending entry after a failed flush has dropped the records from `end` on.
    pub(super) fn on_dropped(&mut self, end: Offset) {
        self.pending.take_if(|(entry, _)| entry.bookmark.at.offset > end);
    }
}
