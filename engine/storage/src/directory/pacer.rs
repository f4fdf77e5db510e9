//! Paces background I/O, such as compaction and uploads, behind the writes that producers wait for.

use runtime::{clock, timer};
use std::cell::Cell;
use std::time::Duration;

/// The longest pause after a background I/O operation. The pause normally equals the operation's
/// duration, which a stalled disk could make very long.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Slows one shard's background I/O in one log directory, such as compaction, while durable flushes
/// are in progress.
#[derive(Default)]
pub struct Pacer {
    /// The number of durable flushes that have started, and the number that have ended.
    flushes: Cell<(u64, u64)>,
}

/// A durable flush in progress.
pub(crate) struct Flushing<'a>(&'a Pacer);

impl Drop for Flushing<'_> {
    fn drop(&mut self) {
        let (begun, ended) = self.0.flushes.get();
        assert!(ended < begun, "a flush ends once");
        self.0.flushes.set((begun, ended + 1));
    }
}

impl Pacer {
    pub(crate) fn flushing(&self) -> Flushing<'_> {
        let (begun, ended) = self.flushes.get();
        self.flushes.set((begun + 1, ended));
        Flushing(self)
    }

    /// Runs a background operation. If it overlapped a durable flush, the caller then pauses for as
    /// long as it took, so that it has the disk for at most half of the time.
    pub async fn paced<T>(&self, operation: impl Future<Output = T>) -> T {
        let (began, (_, ended_before)) = (clock::now(), self.flushes.get());
        let output = operation.await;
        let (begun, _) = self.flushes.get();
        assert!(ended_before <= begun, "the counts only grow");
        if begun > ended_before {
            timer::sleep(Duration::from_nanos(clock::now().since(began)).min(PAUSE_MAX)).await;
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    #[test]
    fn background_work_pauses_only_after_it_has_overlapped_a_flush() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let pacer = Pacer::default();
        let taken_ms = async |ms| {
            let began = clock::now();
            pacer.paced(timer::sleep(Duration::from_millis(ms))).await;
            clock::now().since(began) / 1_000_000
        };
        let body = async {
            let flushing = pacer.flushing();
            assert_eq!([taken_ms(10).await, taken_ms(5_000).await], [20, 5_100]);
            drop(flushing);
            assert_eq!(taken_ms(10).await, 10);
        };
        machine.block_on(body).unwrap();
    }
}
