//! Whether tiering is paused because the store or a broker has gone back in time.
//!
//! Uploads, eviction, deletions and snapshots wait for the first verdict after a start, and stop
//! while it is an error. `remote_storage::rollback` reaches the verdict.
// Only maintenance tasks take the lock, briefly and never across an await.
#![allow(clippy::disallowed_types)]

use model::{Offset, TopicPartition};
use remote_storage::failure::Failure;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A contradiction between a leader's log and its partition's head.
#[derive(Clone)]
pub(crate) struct Conflict {
    /// The cause and its remedy.
    pub(crate) message: String,
    /// The offsets that the leader has evicted, if the head lacks some of them.
    pub(crate) evicted: Option<Range<Offset>>,
}

#[derive(Default)]
pub(crate) struct Findings {
    /// The result of the comparison with the checkpoint, or `None` before the first one.
    pub(crate) verdict: Option<Result<(), Failure>>,
    /// Why this process may not write to the store at all, if a restore or a clone has fenced it.
    pub(crate) fenced: Option<Failure>,
    pub(crate) conflicts: BTreeMap<TopicPartition, Conflict>,
    /// The log start offset of each leader whose head had a lower one in the last comparison.
    pub(crate) starts: BTreeMap<TopicPartition, Offset>,
}

/// The state that all shards of a broker share.
#[derive(Default)]
pub(crate) struct TieringPause {
    findings: Mutex<Findings>,
    /// Whenever this number rises, replicas read their heads again. It is zero until the broker's
    /// log directories are known to be current.
    pub(crate) comparison: AtomicU64,
    /// Whether the broker has uploaded records or metadata since it last read the checkpoint.
    pub(crate) has_uploaded: AtomicBool,
}

impl TieringPause {
    pub(crate) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails while tiering is paused, and with `Failure::Ended` before the first verdict.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.findings().verdict.clone().unwrap_or(Err(Failure::Ended))
    }
}
