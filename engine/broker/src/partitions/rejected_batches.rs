//! Remembers temporarily rejected batches, so that the producer's later batches get the same error.
//!
//! A producer has up to five batches in flight. If the first is rejected and the cause then clears,
//! the next leaves a sequence gap. On that error librdkafka bumps its epoch and resends everything,
//! even what an earlier leader stored (librdkafka issue 4953). If the producer is unknown here, the
//! later batch would be appended out of order.

use model::{ErrorCode, ProducerId};
use runtime::clock::{self, Nanos};
use std::cell::RefCell;
use std::time::Duration;

/// The time for which a retriable error that affected all producers of a partition is repeated for
/// batches that leave a sequence gap. Batches that were sent before the client saw the error arrive
/// within this time. A real sequence gap also gets the retriable error meanwhile.
const PARTITION_REJECTION_TTL: Duration = Duration::from_secs(1);
/// The time for which one producer's retriable error is repeated for its batches that leave a
/// sequence gap. It exceeds `PARTITION_REJECTION_TTL` because those batches may first wait for the
/// transaction coordinator. It ends early when the expected batch arrives.
const PRODUCER_REJECTION_TTL: Duration = Duration::from_secs(10);
/// The maximum number of rejections, beyond which the oldest is evicted.
const KEPT_MAX: usize = 64;

struct Rejection {
    /// The affected producer, or `None` if the rejection applies to all.
    producer: Option<ProducerId>,
    error: ErrorCode,
    until: Nanos,
}

/// A partition's recent temporary rejections, oldest first.
#[derive(Default)]
pub(crate) struct Rejections(RefCell<Vec<Rejection>>);

impl Rejections {
    /// Takes all remembered rejections, for a move of the partition to another shard.
    pub(crate) fn hand_over(&self) -> Self {
        Self(self.0.take().into())
    }

    /// Records that a batch of this producer, or of any producer, may just have been rejected. Only
    /// retriable errors are kept.
    pub(crate) fn note(&self, of: Option<ProducerId>, error: ErrorCode) {
        if !error.is_retriable() {
            return;
        }
        let mut all = self.0.borrow_mut();
        all.retain(|one| one.producer != of);
        if all.len() == KEPT_MAX {
            all.remove(0);
        }
        let lasts = if of.is_some() { PRODUCER_REJECTION_TTL } else { PARTITION_REJECTION_TTL };
        all.push(Rejection { producer: of, error, until: clock::now() + lasts });
    }

    /// Clears a producer's rejection, because its expected batch has arrived.
    pub(super) fn forget(&self, producer: ProducerId) {
        self.0.borrow_mut().retain(|one| one.producer != Some(producer));
    }

    /// The latest unexpired error that applies to this producer.
    pub(super) fn recent(&self, producer: ProducerId) -> Option<ErrorCode> {
        let mut all = self.0.borrow_mut();
        if !all.is_empty() {
            let now = clock::now();
            all.retain(|one| now < one.until);
        }
        all.iter().rfind(|one| one.producer.is_none_or(|of| of == producer)).map(|one| one.error)
    }
}
