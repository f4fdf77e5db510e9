//! Connects the shards to the one write policy of a log directory.
#![expect(clippy::disallowed_types, reason = "a shard only tries the lock, and never waits for it")]

use super::disk::{DiskMonitor, DiskState, Limit, Pacing, RECENT_NS};
use super::threshold::{Costs, SAMPLED_FLUSHES, ThresholdControl};
use super::window::{PROMPT_NS, SETTLING, Window, Write, WriteKind};
use crate::directory::sync_behind::UnsyncedTotal;
use model::write_rule::{
    Flush, JOURNALED_BYTES_MAX, SMALL_FLUSH_BYTES, Threshold, journaled_share,
};
use runtime::clock::{self, Nanos};
use runtime::pacer::Pacer;
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A shard reports fast writes in batches of at most this number.
const REPORTED_WRITES: usize = 32;
/// After this time without a write, the next load starts from the defaults.
const IDLE_NS: u64 = 1_000_000_000;

/// The state of a log directory's write policy, for its metrics.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    /// The part of the recently flushed bytes that went through a journal.
    pub journaled_share: f64,
    /// The current threshold. Unless it is pinned, the small flushes are always below it.
    pub threshold: Threshold,
    /// The estimates, which are 0 until writes have queued.
    pub costs: Costs,
    /// What has limited the writes during the last seconds, if anything has.
    pub limit: Option<Limit>,
}

/// Sums the writes into windows, from which the disk's state and the threshold follow.
#[derive(Debug, Default)]
struct WritePolicy {
    pinned: Option<Threshold>,
    disk: DiskMonitor,
    control: ThresholdControl,
    last_write: Nanos,
    window: Window,
    is_settling: bool,
    /// The bytes that went through a journal, and all flushed bytes. Both fade with time.
    flushed: [f64; 2],
}

impl WritePolicy {
    fn threshold(&self) -> Threshold {
        self.pinned.unwrap_or_else(|| self.control.threshold(&self.disk.state))
    }

    fn on_write(&mut self, write: &Write) {
        if write.started.since(self.last_write) >= IDLE_NS {
            *self = Self { pinned: self.pinned, last_write: write.started, ..Self::default() };
        }
        let before = self.threshold();
        self.disk.on_write(write);
        self.is_settling |= self.threshold() != before;
        self.window.add(write, self.last_write);
        self.last_write = self.last_write.max(write.ended);
        if !self.window.has_reached(if self.is_settling { SETTLING } else { 1.0 }) {
            return;
        }
        let window = std::mem::take(&mut self.window);
        let [journaled, all] = self.flushed.map(|sum| sum * (-window.elapsed_ns / RECENT_NS).exp());
        self.flushed = [
            journaled + window.journaled_bytes,
            all + window.journaled_bytes + window.direct_bytes,
        ];
        if !std::mem::take(&mut self.is_settling) {
            self.disk.on_window(&window, self.control.lacks_bandwidth());
            self.is_settling =
                self.pinned.is_none() && self.control.on_window(&window, &self.disk.state);
        }
    }
}

/// The write policy of a log directory, which all shards share.
#[derive(Debug, Default)]
pub struct SharedPolicy {
    writes: Mutex<WritePolicy>,
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) unsynced: Arc<UnsyncedTotal>,
}

impl SharedPolicy {
    fn lock(&self) -> MutexGuard<'_, WritePolicy> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the policy's threshold by a fixed one.
    pub fn pin(&self, threshold: Threshold) {
        self.lock().pinned = Some(threshold);
    }

    /// The current choice and its reasons.
    #[must_use]
    pub fn report(&self) -> Report {
        let policy = self.lock();
        // The next write after an idle time starts from the defaults.
        let idle = WritePolicy { pinned: policy.pinned, ..WritePolicy::default() };
        let is_idle = clock::now().since(policy.last_write) >= 2 * IDLE_NS;
        let current = if is_idle { &idle } else { &*policy };
        let is_lowest = current.threshold().bytes() < SMALL_FLUSH_BYTES.into();
        let lowest = current.pinned.unwrap_or(Threshold::exactly(SMALL_FLUSH_BYTES));
        let (window, [journaled, all]) = (policy.window, policy.flushed);
        let all = all + window.journaled_bytes + window.direct_bytes;
        Report {
            journaled_share: (journaled + window.journaled_bytes) / all.max(1.0),
            threshold: if is_lowest { lowest } else { current.threshold() },
            costs: current.control.costs,
            limit: current.disk.limit(),
        }
    }
}

/// One shard's observations that the policy has not seen yet, and its copy of the policy's choice.
#[derive(Default)]
pub(crate) struct PolicyLink {
    shared: RefCell<(Arc<SharedPolicy>, usize)>,
    threshold: Cell<Threshold>,
    disk: Cell<DiskState>,
    /// The fraction of a flush that the journal is owed.
    owed: Cell<f64>,
    writes: RefCell<Vec<Write>>,
    sizes: RefCell<Vec<u32>>,
    reported_at: Cell<Nanos>,
}

impl PolicyLink {
    pub(crate) fn join(&self, shared: &Arc<SharedPolicy>, shard: usize) {
        self.threshold.set(shared.lock().threshold());
        self.shared.replace((Arc::clone(shared), shard));
    }

    /// The part of such flushes that goes through the journal.
    pub(crate) fn share_of(&self, flush: Flush) -> f64 {
        journaled_share(flush, self.threshold.get())
    }

    /// Whether this flush goes through the journal.
    pub(crate) fn journals(&self, flush: Flush) -> bool {
        let owed = self.owed.get() + self.share_of(flush);
        self.owed.set(owed.fract());
        owed >= 1.0
    }

    /// Samples the size of a flush that a request waits for.
    pub(crate) fn on_awaited_flush(&self, bytes: u32) {
        let mut sizes = self.sizes.borrow_mut();
        let has_choice = bytes > SMALL_FLUSH_BYTES && bytes <= JOURNALED_BYTES_MAX;
        if has_choice && sizes.len() < SAMPLED_FLUSHES {
            sizes.reserve(SAMPLED_FLUSHES);
            sizes.push(bytes);
        }
    }

    /// The time of a cache flush, if it dominates a durable write.
    pub(crate) fn slow_flush_ns(&self) -> Option<u64> {
        self.disk.get().slow_flush_ns
    }

    pub(crate) fn pacing(&self) -> Option<Pacing> {
        self.disk.get().pacing
    }

    /// Reports a write that has just completed, with `record_bytes` that were not on the disk before.
    pub(crate) fn on_write(&self, kind: WriteKind, started: Nanos, bytes: u64, record_bytes: u64) {
        let ((shared, shard), ended) = (&*self.shared.borrow(), clock::now());
        let mut writes = self.writes.borrow_mut();
        writes.reserve(REPORTED_WRITES);
        writes.push(Write { kind, shard: *shard, bytes, record_bytes, started, ended });
        let is_due = ended.since(started.min(self.reported_at.get())) >= PROMPT_NS;
        if (is_due || writes.len() >= REPORTED_WRITES)
            && let Ok(mut policy) = shared.writes.try_lock()
        {
            self.sizes.borrow_mut().drain(..).for_each(|bytes| policy.control.on_flush(bytes));
            writes.drain(..).for_each(|write| policy.on_write(&write));
            self.threshold.set(policy.threshold());
            self.disk.set(policy.disk.state);
            self.reported_at.set(ended);
        }
    }
}
