//! Allocates producer IDs from per-shard blocks. The blocks come from the controller (KIP-730), or
//! from a standalone broker's own range.

use model::{ErrorCode, LeaderEpoch, ProducerId};
use runtime::notify::Notify;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

/// The number of low bits that count a standalone broker's producer IDs. The high bits hold the
/// epoch of its start.
const PRODUCER_ID_BITS: u32 = 40;
/// The block size, which is the same as in Kafka's controller.
const BLOCK_IDS: i64 = 1000;

/// The first producer ID that a standalone broker issues in an epoch.
pub fn first_of(epoch: LeaderEpoch) -> i64 {
    i64::from(epoch.0) << PRODUCER_ID_BITS
}

/// Issues a standalone broker's blocks of producer IDs. Blocks never overlap, even across restarts,
/// because each start has a new epoch.
pub(crate) struct ProducerIdAuthority {
    next: AtomicI64,
    end: i64,
}

impl ProducerIdAuthority {
    /// Creates the allocator of producer ID blocks for the standalone broker's start that has this
    /// leader epoch.
    pub(crate) fn new(epoch: LeaderEpoch) -> Self {
        let first = first_of(epoch);
        Self { next: AtomicI64::new(first), end: first + (1 << PRODUCER_ID_BITS) }
    }

    /// Allocates an unused block.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable` once the range of this start is exhausted.
    fn block(&self) -> Result<Range<i64>, ErrorCode> {
        let first = self.next.fetch_add(BLOCK_IDS, Ordering::Relaxed);
        let block = first..(first + BLOCK_IDS).min(self.end);
        if block.is_empty() { Err(ErrorCode::CoordinatorNotAvailable) } else { Ok(block) }
    }
}

/// A shard's unused producer IDs.
#[derive(Default)]
pub(crate) struct ProducerIds {
    block: RefCell<Range<i64>>,
    /// In a cluster, the next block, which is requested before the current one runs out.
    spare: RefCell<Range<i64>>,
    pub(crate) changed: Notify,
}

impl ProducerIds {
    /// Takes an unused producer ID on a standalone broker.
    ///
    /// # Errors
    /// The range of producer IDs for this start of the broker is exhausted.
    pub(crate) fn take(&self, authority: &ProducerIdAuthority) -> Result<ProducerId, ErrorCode> {
        let mut block = self.block.borrow_mut();
        if block.is_empty() {
            *block = authority.block()?;
        }
        Ok(ProducerId(block.next().expect("no block is empty")))
    }

    /// Takes an unused ID from the controller's blocks. It skips 0, which some clients send in
    /// place of no ID.
    ///
    /// # Errors
    /// No block is available yet.
    pub(crate) fn take_from_controller(&self) -> Result<ProducerId, ErrorCode> {
        let mut block = self.block.borrow_mut();
        if block.is_empty() {
            *block = std::mem::take(&mut *self.spare.borrow_mut());
            self.changed.notify();
        }
        block.find(|id| *id != 0).map(ProducerId).ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// The end of the latest block that this shard has received.
    pub(crate) fn end_of_blocks(&self) -> i64 {
        self.block.borrow().end.max(self.spare.borrow().end)
    }

    pub(crate) fn wants_more(&self) -> bool {
        self.spare.borrow().is_empty()
    }

    pub(crate) fn give(&self, spare: Range<i64>) {
        *self.spare.borrow_mut() = spare;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn producer_ids_are_unique_across_shards_and_restarts() {
        let mut given = BTreeSet::new();
        for start in 1..3 {
            let authority = ProducerIdAuthority::new(LeaderEpoch(start));
            let shards = [ProducerIds::default(), ProducerIds::default()];
            for number in 0..3 * BLOCK_IDS {
                let id = shards[(number % 7 % 2) as usize].take(&authority).unwrap();
                assert!(given.insert(id), "{id} is given out twice");
            }
        }
    }

    #[test]
    fn first_producer_id_in_a_cluster_is_1() {
        let ids = ProducerIds::default();
        ids.give(0..BLOCK_IDS);
        assert_eq!(ids.take_from_controller(), Ok(ProducerId(1)));
    }

    #[test]
    fn exhausted_producer_id_range_returns_coordinator_not_available() {
        let authority = ProducerIdAuthority { next: AtomicI64::new(0), end: BLOCK_IDS + 1 };
        let ids = ProducerIds::default();
        assert!((0..=BLOCK_IDS).all(|id| ids.take(&authority) == Ok(ProducerId(id))));
        for _ in 0..3 {
            assert_eq!(ids.take(&authority), Err(ErrorCode::CoordinatorNotAvailable));
        }
    }
}
