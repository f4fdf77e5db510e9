//! Divides `log.cleaner.dedupe.buffer.size` among the compactions of all shards.
//!
//! A compaction needs one pass for each map full of keys, so a small fixed share would multiply its
//! work. One compaction may therefore use the whole budget, while the others wait in a queue.
// A compaction takes the lock a few times, and no request ever does.
#![allow(clippy::disallowed_types)]

use runtime::timer;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Another shard cannot wake a waiting compaction, so that checks the queue at this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The broker's memory for key maps. A slow store must not stop the log cleaners, so compaction in
/// the bucket has a budget of its own.
#[derive(Default)]
pub(crate) struct KeyMaps {
    pub(crate) local: CleanerMemory,
    pub(crate) remote: CleanerMemory,
}

/// The key maps that are in use or waited for.
#[derive(Clone, Default)]
pub(crate) struct CleanerMemory(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    next_number: u64,
    /// The number and the size of each claim, oldest first.
    claims: Vec<(u64, usize)>,
}

/// A place in the queue for the memory of one key map. Dropping it releases the memory.
pub(crate) struct Claim {
    memory: CleanerMemory,
    number: u64,
    /// The size that the key map may have once the claim is granted.
    pub(crate) bytes: usize,
    budget: usize,
}

impl CleanerMemory {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues for `wanted` bytes, or for the whole `budget` if that is less.
    pub(crate) fn claim(&self, wanted: usize, budget: usize) -> Claim {
        let (mut queue, bytes) = (self.lock(), wanted.min(budget));
        let number = queue.next_number;
        queue.next_number += 1;
        queue.claims.push((number, bytes));
        Claim { memory: self.clone(), number, bytes, budget }
    }
}

impl Claim {
    /// Whether this claim and all earlier ones fit into the budget. Once true, it stays true.
    pub(crate) fn is_granted(&self) -> bool {
        let queue = self.memory.lock();
        let up_to_here = queue.claims.iter().take_while(|(number, _)| *number <= self.number);
        up_to_here.map(|(_, bytes)| bytes).sum::<usize>() <= self.budget
    }

    pub(crate) async fn until_granted(&self) {
        while !self.is_granted() {
            timer::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.memory.lock().claims.retain(|(number, _)| *number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_maps_share_the_budget_and_cannot_starve_a_large_one() {
        let memory = CleanerMemory::default();
        let [first, second, large, late] = [30, 70, 500, 1].map(|bytes| memory.claim(bytes, 100));
        assert!(first.is_granted() && second.is_granted() && !large.is_granted());
        drop(second);
        assert!(!large.is_granted() && !late.is_granted());
        drop(first);
        assert!(large.is_granted() && large.bytes == 100 && !late.is_granted());
        drop(large);
        assert!(late.is_granted());
    }
}
