//! Keeps the group of a journal's next frame open while a larger frame saves the disk much time.
//!
//! A log fixes the range of its entry only when the group closes. The entry then includes the
//! appends that arrived meanwhile, which would otherwise wait for one more frame.

use crate::write_policy::{Pacing, PolicyLink};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::timer;
use std::cell::Cell;
use std::rc::Rc;

/// A large group stays open for this fraction of a slow cache flush.
const LINGER_DIVISOR: u64 = 8;
/// Smaller frames come from so few requests that a linger would only delay them.
const LARGE_FRAME_BYTES: u64 = 128 * 1024;
/// The most lingers for which a group waits to reach its usual size, and for the write-behind.
const SMALL_GROUP_LINGERS: u64 = 6;
const WRITE_BEHIND_LINGERS: u64 = 32;
/// The sizes of about this many frames count as recent.
const RECENT_FRAMES: u64 = 8;

/// The logs that wait to submit their entries for the next frame.
#[derive(Default)]
pub(crate) struct Group {
    pub(super) has_members: Cell<bool>,
    number: Cell<u64>,
    closed: Notify,
    /// The bytes that were appended since the last frame was built.
    bytes: Cell<u64>,
    /// When the last frame started and ended.
    last_frame: Cell<(Nanos, Nanos)>,
    /// The mean and the largest size of the recent frames.
    pub(super) mean_frame_bytes: Cell<u64>,
    peak_frame_bytes: Cell<u64>,
    /// Its reference count is the number of write-behinds in progress, plus one.
    pub(crate) writes_behind: Rc<()>,
}

impl Group {
    pub(crate) fn on_appended(&self, bytes: usize) {
        self.bytes.update(|sum| sum + bytes as u64);
    }

    pub(super) fn on_taken(&self) {
        self.bytes.set(0);
    }

    /// Records a frame that has just been written.
    pub(super) fn on_frame(&self, started: Nanos, bytes: u64) {
        self.last_frame.set((started, clock::now()));
        self.mean_frame_bytes.update(|mean| (mean * (RECENT_FRAMES - 1) + bytes) / RECENT_FRAMES);
        self.peak_frame_bytes.update(|peak| bytes.max(peak - peak / RECENT_FRAMES));
    }

    /// Whether the group stays open for a while.
    pub(crate) fn is_held(&self, policy: &PolicyLink) -> bool {
        policy.pacing().is_some() || self.linger_ns(policy).is_some()
    }

    fn linger_ns(&self, policy: &PolicyLink) -> Option<u64> {
        let is_large = self.peak_frame_bytes.get() > LARGE_FRAME_BYTES;
        policy.slow_flush_ns().filter(|_| is_large).map(|ns| ns / LINGER_DIVISOR)
    }

    /// Waits until the group closes.
    pub(super) async fn join(&self) {
        let number = self.number.get();
        self.has_members.set(true);
        self.closed.until(|| (self.number.get() > number).then_some(())).await;
    }

    /// Waits until the group is complete, and lets its members submit their entries.
    pub(super) async fn close(&self, policy: &PolicyLink) {
        if let Some(pacing) = policy.pacing() {
            self.while_growing(pacing).await;
        } else if let Some(linger_ns) = self.linger_ns(policy) {
            while let Some(at) = self.lingers_until(linger_ns) {
                timer::sleep_until(at).await;
            }
        }
        if self.has_members.take() {
            self.number.update(|number| number + 1);
            self.closed.notify();
        }
        // All tasks that are ready in this turn join the same frame.
        runtime::yield_now().await;
    }

    /// Leaves some rounds to the other journals. A round without an append ends the wait, because
    /// the producers then have all their requests in flight, or send few.
    async fn while_growing(&self, Pacing { round_ns, rounds }: Pacing) {
        let ((started, _), mut seen_bytes) = (self.last_frame.get(), 0);
        let ends = (1..=u64::from(rounds)).map(|round| Nanos(started.0 + round * round_ns));
        for end in ends.filter(|end| clock::now() < *end) {
            timer::sleep_until(end).await;
            if std::mem::replace(&mut seen_bytes, self.bytes.get()) == self.bytes.get() {
                return;
            }
        }
    }

    /// The time at which to check the group again, or `None` if it closes now.
    ///
    /// Where flushes are slow, the producers that a large frame has acknowledged get time to send
    /// again. Otherwise each frame would carry only a part of their requests in flight. Members
    /// cannot submit their entries during their write-behind, so the group waits for that too.
    fn lingers_until(&self, linger_ns: u64) -> Option<Nanos> {
        let (_, ended) = self.last_frame.get();
        let lingers = clock::now().since(ended) / linger_ns;
        let is_small = self.bytes.get() < self.peak_frame_bytes.get() / 4 * 3;
        let is_writing = self.has_members.get() && Rc::strong_count(&self.writes_behind) > 1;
        let is_open = lingers == 0
            || is_small && lingers < SMALL_GROUP_LINGERS
            || is_writing && lingers < WRITE_BEHIND_LINGERS;
        is_open.then_some(Nanos(ended.0 + (lingers + 1) * linger_ns))
    }
}
