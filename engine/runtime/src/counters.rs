//! Counts the operations and system calls of the I/O back ends.

use crate::op::Op;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The work of an I/O back end since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Operations submitted.
    pub submissions: u64,
    /// Calls of `io_uring_enter` or `epoll_wait`.
    pub enters: u64,
    /// Write operations on files, each with one or more buffers.
    pub writes: u64,
    /// The bytes submitted in write operations on files.
    pub written_bytes: u64,
    /// Fsyncs, including writes with `RWF_DSYNC`.
    pub syncs: u64,
    /// Writes that the kernel completed only in part.
    pub short_writes: u64,
    /// Bytes that reads of files have asked to copy into memory.
    pub read_bytes: u64,
    /// Bytes that sockets have taken from the page cache without a copy.
    pub spliced_bytes: u64,
}

/// The counters of one event loop. Only its thread writes them; any thread may read them.
#[derive(Default)]
pub(crate) struct IoCounters {
    submissions: Counter,
    pub(crate) enters: Counter,
    writes: Counter,
    written_bytes: Counter,
    syncs: Counter,
    pub(crate) short_writes: Counter,
    read_bytes: Counter,
    pub(crate) spliced_bytes: Counter,
    /// The counters of the next event loop that this process created.
    next: OnceLock<Arc<Self>>,
}

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// Only the owning thread writes the counter, so a load and a store replace a locked
    /// instruction.
    pub(crate) fn add(&self, more: u64) {
        self.0.store(self.0.load(Ordering::Relaxed) + more, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The first node of the linked list that holds the I/O counters of every event loop of this
/// process. The counters of threads that have ended stay in the list.
static FIRST: OnceLock<Arc<IoCounters>> = OnceLock::new();

impl IoCounters {
    pub(crate) fn registered() -> Arc<Self> {
        let counters = Arc::new(Self::default());
        let mut place = &FIRST;
        while place.set(Arc::clone(&counters)).is_err() {
            place = &place.get().expect("set by another thread").next;
        }
        counters
    }

    pub(crate) fn read(&self) -> Counters {
        Counters {
            submissions: self.submissions.get(),
            enters: self.enters.get(),
            writes: self.writes.get(),
            written_bytes: self.written_bytes.get(),
            syncs: self.syncs.get(),
            short_writes: self.short_writes.get(),
            read_bytes: self.read_bytes.get(),
            spliced_bytes: self.spliced_bytes.get(),
        }
    }

    pub(crate) fn count(&self, op: &Op) {
        self.submissions.add(1);
        match op {
            Op::Write { pieces, dsync, .. } => {
                self.writes.add(1);
                self.written_bytes.add(pieces.iter().map(|piece| piece.len() as u64).sum());
                self.syncs.add(u64::from(*dsync));
            }
            Op::Read { into, len_max, .. } => {
                self.read_bytes.add(into.remaining().min(*len_max) as u64);
            }
            Op::Sync { .. } => self.syncs.add(1),
            _ => {}
        }
    }
}

/// The sum of the I/O counters of all event loops that this process has created.
#[must_use]
pub fn process_io_counters() -> Counters {
    let mut sum = Counters::default();
    let mut place = &FIRST;
    while let Some(counters) = place.get() {
        place = &counters.next;
        let one = counters.read();
        sum.submissions += one.submissions;
        sum.enters += one.enters;
        sum.writes += one.writes;
        sum.written_bytes += one.written_bytes;
        sum.syncs += one.syncs;
        sum.short_writes += one.short_writes;
        sum.read_bytes += one.read_bytes;
        sum.spliced_bytes += one.spliced_bytes;
    }
    sum
}
