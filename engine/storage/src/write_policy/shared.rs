//! Connects the shards to the one write policy of a log directory.
#![expect(clippy::disallowed_types, reason = "a shard only tries the lock, and never waits for it")]

use super::disk_profile::Limit;
use super::policy::{Decision, Mode, WritePolicy};
use super::window::{FlushSize, PROMPT_NS, Write, WriteKind};
use runtime::clock::{self, Nanos};
use runtime::pacer::Pacer;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

/// A shard reports fast writes in batches of at most this number.
const REPORTED_WRITES: usize = 32;
/// A large group stays open for this fraction of a slow flush.
const LINGER_DIVISOR: u64 = 8;
const LARGE_FRAME_BYTES: u64 = 128 * 1024;
/// The most lingers for which a group waits to reach its usual size, and for the write-behind.
const SMALL_GROUP_LINGERS: u64 = 6;
const WRITE_BEHIND_LINGERS: u64 = 32;
const BACKLOG_FRAMES: u8 = 100;
/// New journal space is zeroed in steps of at least this size.
const ZEROED_BYTES: u64 = 1024 * 1024;
/// For a larger frame, zeroing takes longer than the commit that it saves.
const ZEROED_FRAME_BYTES_MAX: u64 = 256 * 1024;

/// The write policy of a log directory, which all shards share.
#[derive(Debug, Default)]
pub struct SharedPolicy {
    writes: Mutex<WritePolicy>,
    pub(crate) pacer: Arc<Pacer>,
}

impl SharedPolicy {
    /// What has limited the directory's writes during the last seconds, if anything has.
    #[must_use]
    pub fn limit(&self) -> Option<Limit> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner).limit(clock::now())
    }

    /// Makes the directory write in one mode, so that a simulation can cover or compare the modes.
    pub fn fix(&self, mode: Mode) {
        let mut policy = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        policy.decision = Decision { mode, tick_ns: PROMPT_NS, ..Decision::default() };
        policy.decision.lacks_bandwidth = mode == Mode::Segment;
        policy.is_fixed = true;
    }
}

/// One shard's writes that the policy has not seen yet, and its copy of the policy's decision.
#[derive(Default)]
pub(crate) struct PolicyLink {
    shared: RefCell<(Arc<SharedPolicy>, usize)>,
    decision: Cell<Decision>,
    unreported: RefCell<Vec<Write>>,
    reported_at: Cell<Nanos>,
    flushed: Cell<[u64; 4]>,
    flushes: Cell<u64>,
    last_frame: Cell<Option<Write>>,
    /// The number of consecutive slow frames up to the last.
    slow_frames: Cell<u8>,
    /// Set if the journal had unwritten space when it started its current file.
    pub(crate) is_cold: Cell<bool>,
    mean_frame_bytes: Cell<u64>,
    /// The size of the largest recent frame.
    peak_frame_bytes: Cell<u64>,
    /// The bytes that were appended since the last frame was built.
    group_bytes: Cell<u64>,
    /// Its reference count is the number of write-behinds in progress, plus one.
    pub(crate) writes_behind: Rc<()>,
    /// The number of consecutive frames that could not take all queued entries.
    full_frames: Cell<u8>,
}

impl PolicyLink {
    pub(crate) fn join(&self, shared: &Arc<SharedPolicy>, shard: usize) {
        self.shared.replace((Arc::clone(shared), shard));
    }

    /// The size class of a flush. Small batches that have only piled up behind slow frames count as
    /// small ones, because leaving the group commit would add flushes to a disk that is slow already.
    pub(crate) fn size_of(&self, bytes: u32, batch_bytes: impl FnOnce() -> u32) -> FlushSize {
        match FlushSize::of(bytes) {
            FlushSize::Large if self.slow_frames.get() >= 2 => {
                FlushSize::of(batch_bytes()).max(FlushSize::Medium)
            }
            size => size,
        }
    }

    /// Whether a flush of this size goes through the journal.
    pub(crate) fn journals(&self, size: FlushSize) -> bool {
        self.decision.get().mode.journals(size)
    }

    /// Whether the group of the journal's next frame stays open for a while.
    pub(crate) fn holds_groups(&self) -> bool {
        let Decision { mode, slow_flush_ns, .. } = self.decision.get();
        mode == Mode::Paced
            || slow_flush_ns.is_some() && self.peak_frame_bytes.get() > LARGE_FRAME_BYTES
    }

    /// The time at which to check the group again, or `None` if it closes now.
    ///
    /// Where flushes are slow, the producers that a large frame has acknowledged get time to send
    /// again. Otherwise each frame would carry only a part of their requests in flight. Members
    /// cannot submit their entries during their write-behind, so the group waits for that too.
    pub(crate) fn group_open_until(&self, has_members: bool) -> Option<Nanos> {
        let last = self.holds_groups().then(|| self.last_frame.get())??;
        let (Decision { mode, tick_ns, .. }, now) = (self.decision.get(), clock::now());
        if mode == Mode::Paced {
            let tick = Nanos((last.started.0 + 1).next_multiple_of(tick_ns.max(1)));
            return (now < tick).then_some(tick);
        }
        let linger_ns = self.linger_ns()?;
        let lingers = now.since(last.ended) / linger_ns;
        let is_small = self.group_bytes.get() < self.peak_frame_bytes.get() / 4 * 3;
        let is_writing = has_members && Rc::strong_count(&self.writes_behind) > 1;
        let is_open = lingers == 0
            || is_small && lingers < SMALL_GROUP_LINGERS
            || is_writing && lingers < WRITE_BEHIND_LINGERS;
        is_open.then_some(Nanos(last.ended.0 + (lingers + 1) * linger_ns))
    }

    pub(crate) fn on_appended(&self, bytes: usize) {
        self.group_bytes.update(|sum| sum + bytes as u64);
    }

    pub(crate) fn on_group_taken(&self) {
        self.group_bytes.set(0);
    }

    /// The step in which new journal space is zeroed before a frame of this size, if at all. The
    /// first frame of each step must also make the file's extent map durable.
    pub(crate) fn zeroing_step(&self, frame_bytes: u64) -> Option<u64> {
        let Decision { mode, lacks_bandwidth, slow_flush_ns, .. } = self.decision.get();
        if mode == Mode::Paced {
            // The frames of one tick share the file system's commit.
            return None;
        }
        let frame_bytes = frame_bytes.max(self.mean_frame_bytes.get());
        if slow_flush_ns.is_some() {
            return Some((8 * frame_bytes).next_multiple_of(ZEROED_BYTES).min(4 * ZEROED_BYTES));
        }
        let most =
            if lacks_bandwidth { FlushSize::SMALL_BYTES.into() } else { ZEROED_FRAME_BYTES_MAX };
        (frame_bytes <= most).then_some(ZEROED_BYTES)
    }

    /// Whether the journal has been behind for longer than a burst would explain.
    pub(crate) fn has_backlog(&self) -> bool {
        self.full_frames.get() >= BACKLOG_FRAMES
    }

    /// The time for which a large group stays open, if the disk's flushes are slow.
    pub(crate) fn linger_ns(&self) -> Option<u64> {
        Some(self.decision.get().slow_flush_ns? / LINGER_DIVISOR)
    }

    /// Counts records that have reached the disk.
    pub(crate) fn on_flushed(&self, size: FlushSize, bytes: u32) {
        let mut flushed = self.flushed.get();
        flushed[size as usize] += u64::from(bytes);
        self.flushed.set(flushed);
        self.flushes.update(|count| count + u64::from(bytes > 0));
    }

    /// Reports a write that has just completed, and for which `waiting_bytes` of records waited.
    pub(crate) fn on_write(&self, kind: WriteKind, started: Nanos, bytes: u64, waiting_bytes: u64) {
        let ((shared, shard), ended) = (&*self.shared.borrow(), clock::now());
        let is_slow = ended.since(started) >= PROMPT_NS;
        let (mut writes, flushed) = (self.unreported.borrow_mut(), self.flushed.take());
        let (shard, flushes) = (*shard, self.flushes.take());
        let is_cold = kind == WriteKind::Frame && self.is_cold.get();
        let write =
            Write { kind, is_cold, shard, bytes, waiting_bytes, started, ended, flushed, flushes };
        if kind == WriteKind::Frame {
            self.slow_frames.update(|slow| if is_slow { slow.saturating_add(1) } else { 0 });
            let is_full = waiting_bytes > bytes;
            self.full_frames.update(|full| if is_full { full.saturating_add(1) } else { 0 });
            self.mean_frame_bytes.update(|mean| (7 * mean + bytes) / 8);
            self.peak_frame_bytes.update(|peak| bytes.max(peak - peak / 8));
            self.last_frame.set(Some(write));
        }
        writes.reserve(REPORTED_WRITES);
        writes.push(write);
        let is_due = ended.since(self.reported_at.get()) >= PROMPT_NS;
        if (is_slow || is_due || writes.len() >= REPORTED_WRITES)
            && let Ok(mut policy) = shared.writes.try_lock()
        {
            writes.drain(..).for_each(|write| policy.on_write(&write));
            self.decision.set(policy.decision);
            self.reported_at.set(ended);
        }
    }
}
