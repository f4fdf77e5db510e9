//! The uniform sticky partitioner of Kafka's Java client (KIP-794).
//!
//! A producer stays on a partition for a number of bytes, however many batches they take, so that a
//! slow broker does not attract records. It then prefers the partitions with the shortest queues.
//! The Java client draws each partition at random. This partitioner draws the leaders without
//! replacement, which gives the same requests and shares, even in a short run. It visits a leader's
//! partitions in order, so that a request wakes fewer of loadgen's consumers.

use runtime::random::Random;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Chooses the partition of one producer's records, regardless of their keys.
pub(super) struct UniformSticky {
    /// Pairs of a partition and the index of its leader, in the reverse order of their visits.
    candidates: Vec<(usize, usize)>,
    /// The leader of each partition that the current round has yet to visit. One scan of the queues
    /// per round keeps the cost of a switch independent of the partition count.
    round: Vec<usize>,
    /// These partitions by leader, with the next one last.
    by_leader: Vec<Vec<usize>>,
    random: Random,
    batch_size: usize,
    /// The current partition, and the estimated batch bytes that it has received since the switch.
    pub(super) slot: usize,
    pub(super) bytes: usize,
}

impl UniformSticky {
    /// Starts on the partition `first`, which is one of the `candidates`.
    pub(super) fn new(
        mut candidates: Vec<usize>,
        leaders: &[String],
        first: usize,
        batch_size: usize,
        seed: u64,
    ) -> Self {
        candidates.sort_by_key(|slot| Reverse((*slot < first, *slot)));
        let distinct = Vec::from_iter(BTreeSet::from_iter(leaders));
        let with_leader =
            |slot: usize| (slot, distinct.partition_point(|one| **one < leaders[slot]));
        let candidates: Vec<_> = candidates.into_iter().map(with_leader).collect();
        let (mut round, mut by_leader) = (Vec::new(), vec![Vec::new(); distinct.len()]);
        for &(slot, leader) in candidates.iter().filter(|(slot, _)| *slot != first) {
            round.push(leader);
            by_leader[leader].push(slot);
        }
        Self {
            candidates,
            round,
            by_leader,
            random: Random::new(seed),
            batch_size,
            slot: first,
            bytes: 0,
        }
    }

    /// Whether the current partition has had its share. An open batch delays the switch by up to
    /// another share, because it would otherwise linger half empty.
    pub(super) fn is_due(&self, has_open_batch: bool) -> bool {
        self.bytes >= self.batch_size << u8::from(has_open_batch)
    }

    /// Moves to the next partition. `queued` returns a partition's number of unsent batches, or
    /// `None` if it is unavailable. The longest queue has the weight 1, and each batch less adds 1.
    pub(super) fn switch(&mut self, queued: impl Fn(usize) -> Option<usize>) {
        if self.round.is_empty() {
            let lengths = self.candidates.iter().filter_map(|(slot, _)| queued(*slot));
            let range = lengths.clone().min().zip(lengths.max());
            // The shortest queue always takes part, and all do if none is available.
            let chosen = self.candidates.iter().filter(|(slot, _)| {
                let Some((shortest, longest)) = range else { return true };
                let excess = self.random.below((longest - shortest + 1) as u64) as usize;
                queued(*slot).is_some_and(|length| length <= shortest + excess)
            });
            for &(slot, leader) in chosen {
                self.round.push(leader);
                self.by_leader[leader].push(slot);
            }
        }
        let at = self.random.below(self.round.len() as u64) as usize;
        let next = self.by_leader[self.round.swap_remove(at)].pop();
        (self.slot, self.bytes) = (next.expect("each entry of a round has a partition"), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choices(queues: [Option<usize>; 3], switches: usize) -> [usize; 3] {
        let (mut partitioner, mut counts) = (
            UniformSticky::new(vec![0, 1, 2], &["a", "b", "a"].map(String::from), 1, 100, 7),
            [0; 3],
        );
        for _ in 0..switches {
            counts[partitioner.slot] += 1;
            partitioner.switch(|slot| queues[slot]);
        }
        counts
    }

    #[test]
    fn idle_partitions_get_equal_shares_in_a_short_run() {
        assert_eq!(choices([Some(0); 3], 6), [2, 2, 2]);
    }

    #[test]
    fn share_of_a_partition_falls_with_its_queue_and_is_zero_while_it_is_unavailable() {
        let thousands = |queues, switches| choices(queues, switches).map(|n| (n + 500) / 1000);
        assert_eq!(thousands([Some(50), Some(53), Some(51)], 80_000), [40, 10, 30]);
        assert_eq!(
            choices([None, Some(0), Some(0)], 101),
            [1, 50, 50],
            "the first round visits all"
        );
        assert_eq!(thousands([None; 3], 3000), [1, 1, 1]);
    }

    #[test]
    fn open_batch_delays_the_switch_until_twice_the_batch_size() {
        let mut partitioner = UniformSticky::new(vec![0], &[String::new()], 0, 100, 7);
        let due = [99, 100, 199, 200].map(|bytes| {
            partitioner.bytes = bytes;
            (partitioner.is_due(false), partitioner.is_due(true))
        });
        assert_eq!(due, [(false, false), (true, false), (true, false), (true, true)]);
    }
}
