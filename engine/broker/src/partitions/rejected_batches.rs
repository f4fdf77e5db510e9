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

/// What was sent before its client heard of a refusal has come by then. So long a true gap is not told, either.
const UNDER_WAY: Duration = Duration::from_secs(1);
/// What a producer sent behind a batch of its own may wait for its coordinator first. That ends with its batch that is due.
const UNDER_WAY_OF_ONE: Duration = Duration::from_secs(10);
/// The oldest refusal makes room.
const KEPT_MAX: usize = 64;

struct Refusal {
    /// `None`: it was the partition's, and met any producer.
    of: Option<ProducerId>,
    error: ErrorCode,
    until: Nanos,
}

/// A partition's recent temporary rejections, oldest first.
#[derive(Default)]
pub(crate) struct Refusals(RefCell<Vec<Refusal>>);

impl Refusals {
    /// Takes all rejections, for another shard.
    pub(crate) fn hand_over(&self) -> Self {
        Self(self.0.take().into())
    }

    /// A batch of this producer, or of any, was refused just now or may have been.
    pub(crate) fn note(&self, of: Option<ProducerId>, error: ErrorCode) {
        if !error.is_retriable() {
            return;
        }
        let mut all = self.0.borrow_mut();
        all.retain(|one| one.of != of);
        if all.len() == KEPT_MAX {
            all.remove(0);
        }
        let lasts = if of.is_some() { UNDER_WAY_OF_ONE } else { UNDER_WAY };
        all.push(Refusal { of, error, until: clock::now() + lasts });
    }

    /// A producer has sent the batch that is due.
    pub(super) fn forget(&self, producer: ProducerId) {
        self.0.borrow_mut().retain(|one| one.of != Some(producer));
    }

    /// Why a batch of this producer was refused, if what was sent behind it may still come.
    pub(super) fn recent(&self, producer: ProducerId) -> Option<ErrorCode> {
        let mut all = self.0.borrow_mut();
        if !all.is_empty() {
            let now = clock::now();
            all.retain(|one| now < one.until);
        }
        all.iter().rfind(|one| one.of.is_none_or(|of| of == producer)).map(|one| one.error)
    }
}
