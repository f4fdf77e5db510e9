//! Tracks whether the journals of a log directory may still hold records of removed partitions.
//!
//! A partition may have used the journal of any shard, so each removal concerns all of them. An
//! empty file keeps that fact across a crash, until every journal has erased its old frames.

use runtime::clock::{self, Nanos};
use runtime::file::File;
use runtime::{fs, timer};
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// The name of the empty file in `journal` that exists while an erasure is due.
pub(crate) const MARKER: &str = "erasure-due";
/// The time from a removal to its erasure. All removals in this time share one erasure.
pub const ERASURE_DELAY: Duration = Duration::from_secs(60);

/// The states of the marker. It may exist without being durable while it counts as `ABSENT`.
const ABSENT: u8 = 0;
const DURABLE: u8 = 1;
/// A shard is creating or removing the marker.
const CHANGING: u8 = 2;
const CHANGING_BACKOFF: Duration = Duration::from_millis(1);

/// The removals in one log directory, and how far its journals have erased them. All shards share it.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// The directory of the journals.
    dir: PathBuf,
    count: AtomicU64,
    journals: AtomicU64,
    /// The sum of the removals that each journal has erased.
    erased: AtomicU64,
    marker: AtomicU8,
}

/// The right to change the marker. It leaves the marker in `state`, also if its task is dropped.
struct MarkerGuard<'a> {
    marker: &'a AtomicU8,
    state: u8,
}

impl Drop for MarkerGuard<'_> {
    fn drop(&mut self) {
        self.marker.store(self.state, SeqCst);
    }
}

impl Removals {
    /// `is_marked` says whether the previous process left the marker in `dir`.
    pub(crate) fn new(dir: &Path, is_marked: bool) -> Self {
        Self { dir: dir.to_owned(), count: AtomicU64::new(is_marked.into()), ..Self::default() }
    }

    /// Makes the marker wait for one more journal. All join before any of them erases.
    pub(crate) fn join(&self) {
        self.journals.fetch_add(1, SeqCst);
    }

    /// The number of removals so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(SeqCst)
    }

    fn is_erased(&self) -> bool {
        // The count is read last, so that a concurrent removal cannot pass for an erased one.
        self.erased.load(SeqCst) == self.journals.load(SeqCst) * self.count()
    }

    fn try_change_marker(&self) -> Option<MarkerGuard<'_>> {
        let state = self.marker.swap(CHANGING, SeqCst);
        (state != CHANGING).then(|| MarkerGuard { marker: &self.marker, state })
    }

    /// Counts a partition whose log has stopped writing. The caller removes the partition's
    /// directory afterwards, so that a crash leaves that directory or the marker.
    pub(crate) async fn add(&self) {
        self.count.fetch_add(1, SeqCst);
        self.mark().await;
    }

    /// Whether an erasure is due, and the marker may be missing.
    pub(crate) fn lacks_marker(&self) -> bool {
        self.marker.load(SeqCst) == ABSENT && !self.is_erased()
    }

    /// Durably creates the marker. A failure must not prevent a deletion on a full disk, so the
    /// journals retry it.
    pub(crate) async fn mark(&self) {
        let mut guard = loop {
            match self.try_change_marker() {
                Some(guard) => break guard,
                None => timer::sleep(CHANGING_BACKOFF).await,
            }
        };
        if guard.state == ABSENT
            && !self.dir.as_os_str().is_empty()
            && File::create(&self.dir.join(MARKER), false).await.is_ok()
            && fs::sync_dir(&self.dir).await.is_ok()
        {
            guard.state = DURABLE;
        }
    }

    /// Records that a journal durably holds nothing of `removals` further removals.
    pub(crate) fn on_erased(&self, removals: u64) {
        self.erased.fetch_add(removals, SeqCst);
        // A marker that stays or returns only causes another erasure.
        if self.is_erased()
            && let Some(mut guard) = self.try_change_marker()
            // A removal that was counted meanwhile may rely on the marker.
            && self.is_erased()
        {
            let _ = fs::remove_file(&self.dir.join(MARKER));
            guard.state = ABSENT;
        }
    }
}

/// Delays an erasure by `ERASURE_DELAY` from the first removal that it covers.
#[derive(Default)]
pub(crate) struct ErasureTimer {
    /// The number of removals that the erasures so far cover.
    covered: Cell<u64>,
    due_at: Cell<Option<Nanos>>,
}

impl ErasureTimer {
    /// Whether an erasure must start now, after `count` removals in total.
    pub(crate) fn is_due(&self, count: u64) -> bool {
        if self.is_behind(count) && self.due_at.get().is_none() {
            self.due_at.set(Some(clock::now() + ERASURE_DELAY));
        }
        self.due_at.get().is_some_and(|at| at <= clock::now())
    }

    pub(crate) fn is_behind(&self, count: u64) -> bool {
        self.covered.get() < count
    }

    pub(crate) fn on_started(&self, count: u64) {
        self.covered.set(count);
        self.due_at.set(None);
    }
}
