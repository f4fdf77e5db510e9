//! Paces the background I/O of one disk behind the flushes that producers wait for.
//!
//! Catch-up, cold reads, compaction and uploads share one window: the bytes that they may have in
//! progress on average. It shrinks while they slow the flushes down, and otherwise grows. Together
//! they always get half of the time, in the order in which their operations end.

use crate::clock::{self, Nanos};
use crate::timer;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// The bounds of the window.
const WINDOW_BYTES: (u64, u64) = (64 * 1024, 16 << 20);
/// A cloud volume counts a smaller write as a whole operation.
const OPERATION_BYTES: u64 = 256 * 1024;
/// Nothing is paced once no producer has waited for the disk for this time.
const ACTIVE_NS: u64 = 2_000_000_000;
/// The window grows without evidence after this time, so that a rare flush cannot keep it small.
const QUIET_NS: u64 = 250_000_000;
/// No producer notices a shorter delay. At most one flush is sampled in this time.
const NOTICEABLE_NS: u64 = 1_000_000;
/// The most time that one operation is charged, because a stalled disk could make it very long.
const CHARGE_NS_MAX: u64 = 200_000_000;
/// The longest pause, which stays below the clients' timeouts with any number of readers.
const PAUSE_NS_MAX: u64 = 1_000_000_000;

/// The pacer of one disk, which all threads share. An update that a race loses only affects timing.
#[derive(Debug, Default)]
pub struct Pacer {
    flushed_at: AtomicU64,
    /// The median latency of the flushes that no background operation overlapped.
    usual_ns: AtomicU64,
    fastest_ns: AtomicU64,
    /// Twice the time of the delayed flushes minus that of the others, since the window last changed.
    excess_ns: AtomicI64,
    window_bytes: AtomicU64,
    running: AtomicU64,
    ended_at: AtomicU64,
    /// The time up to which past operations have used the disk's share.
    free_at: AtomicU64,
}

/// A background operation in progress.
pub struct Operation<'a> {
    pacer: &'a Pacer,
    began: Nanos,
}

impl Pacer {
    /// Records that a flush for which a producer waited has just ended.
    pub fn on_flush(&self, began: Nanos, ended: Nanos) {
        if ended.0 < self.flushed_at.load(Relaxed) + NOTICEABLE_NS {
            return;
        }
        self.flushed_at.store(ended.0, Relaxed);
        let (latency, before) = (ended.since(began).max(1), self.fastest_ns.load(Relaxed));
        let fastest = if before == 0 { latency } else { latency.min(before + before / 256 + 1) };
        self.fastest_ns.store(fastest, Relaxed);
        let mut usual = self.usual_ns.load(Relaxed).max(fastest);
        if self.running.load(Relaxed) == 0 && self.ended_at.load(Relaxed) <= began.0 {
            usual = if latency > usual { usual + usual / 16 + 1 } else { usual - usual / 16 };
            self.usual_ns.store(usual, Relaxed);
        }
        if ended.0 < self.ended_at.load(Relaxed) + PAUSE_NS_MAX {
            let is_delayed = latency > usual + usual.min(2 * fastest).max(NOTICEABLE_NS);
            let weight = if is_delayed { 2 } else { -1 };
            self.excess_ns.fetch_add(weight * latency as i64, Relaxed);
        }
    }

    fn is_active(&self, now: Nanos) -> bool {
        let flushed_at = self.flushed_at.load(Relaxed);
        flushed_at > 0 && now.0 < flushed_at + ACTIVE_NS
    }

    /// The size for the next operation of a writer that can choose it, or `None` if any will do.
    #[must_use]
    pub fn write_bytes(&self) -> Option<u64> {
        self.is_active(clock::now()).then(|| self.window_bytes.load(Relaxed).max(OPERATION_BYTES))
    }

    /// Starts a background operation.
    #[must_use]
    pub fn begin(&self) -> Operation<'_> {
        self.running.fetch_add(1, Relaxed);
        Operation { pacer: self, began: clock::now() }
    }

    /// Runs a background operation on about `bytes`, and then pauses if that is due.
    pub async fn paced<T>(&self, bytes: usize, operation: impl Future<Output = T>) -> T {
        let running = self.begin();
        let output = operation.await;
        timer::sleep_until(running.end(bytes)).await;
        output
    }
}

impl Operation<'_> {
    /// Returns the time before which the caller must not start another operation.
    #[must_use]
    pub fn end(self, bytes: usize) -> Nanos {
        let (pacer, now, bytes) = (self.pacer, clock::now(), bytes as u64);
        let took_ns = now.since(self.began);
        if !pacer.is_active(now) {
            return now;
        }
        let before = pacer.window_bytes.load(Relaxed).max(WINDOW_BYTES.0);
        // An unused window does not grow, or it would take long to shrink.
        let is_used = before < 4 * bytes * pacer.running.load(Relaxed);
        let window = match pacer.excess_ns.swap(0, Relaxed) {
            1.. => before - before / 5,
            ..=-1 if is_used => before + before / 10,
            0 if is_used && now.0 > pacer.flushed_at.load(Relaxed) + QUIET_NS => {
                before + before / 10
            }
            _ => before,
        };
        let window = window.clamp(WINDOW_BYTES.0, WINDOW_BYTES.1);
        pacer.window_bytes.store(window, Relaxed);
        // The page cache has served such a read, or the disk is too fast to need pacing.
        if took_ns < NOTICEABLE_NS / 2 {
            return now;
        }
        let charge = (took_ns.saturating_mul(bytes.min(2 * window)) / window).min(CHARGE_NS_MAX);
        let after = |free_at: u64| (free_at.max(self.began.0) + charge).min(now.0 + PAUSE_NS_MAX);
        let (Ok(free_at) | Err(free_at)) =
            pacer.free_at.try_update(Relaxed, Relaxed, |free_at| Some(after(free_at)));
        Nanos(after(free_at))
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.pacer.ended_at.store(clock::now().0, Relaxed);
        self.pacer.running.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::{Disk, Simulation};
    use crate::{Io, Runtime};
    use std::time::Duration;

    /// The share of the time, in percent, that each of `streams` gets for operations of 10 ms. During
    /// each of them a flush takes `flush_ms`, and it took 1 ms before.
    fn shares(streams: usize, flush_ms: Option<u64>) -> Vec<u64> {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let (pacer, sleep) = (Pacer::default(), |ms| timer::sleep(Duration::from_millis(ms)));
        let flush = async |ms: Option<u64>| {
            let (Some(ms), began) = (ms, clock::now()) else { return };
            sleep(ms).await;
            pacer.on_flush(began, clock::now());
        };
        let body = async {
            flush(flush_ms.and(Some(1))).await;
            let (end, mut counts) = (clock::now() + Duration::from_secs(2), vec![0; streams]);
            let stream = async |count: &mut u64| {
                while clock::now() < end {
                    pacer.paced(1 << 20, crate::both(sleep(10), flush(flush_ms))).await;
                    *count += 1;
                }
            };
            crate::all(counts.iter_mut().map(stream).collect()).await;
            Vec::from_iter(counts.iter().map(|count| count / 2))
        };
        machine.block_on(body).unwrap()
    }

    #[test]
    fn background_work_shares_half_of_the_time_only_while_it_delays_flushes() {
        assert_eq!(shares(4, None), [100; 4]);
        assert!(shares(4, Some(1)).iter().all(|share| *share > 70), "{:?}", shares(4, Some(1)));
        assert_eq!(shares(1, Some(9)), [50]);
        assert!(shares(5, Some(9)).iter().all(|share| (9..=11).contains(share)));
    }
}
