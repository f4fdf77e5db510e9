//! A producer's unsent batches, queued by partition.
//!
//! As in Kafka's clients, a partition's newest batch stays open until it is full or is taken into a
//! request. Batches therefore grow while the producer waits for the broker.

use crate::workers::batch_sizing::BatchSizer;
use crate::workers::batch_writer::{BatchBytes, BatchWriter};
use crate::workers::verifier::Span;
use runtime::clock::Nanos;
use std::collections::VecDeque;
use std::time::Duration;

/// A complete batch that is queued or in flight.
pub(super) struct SealedBatch {
    pub(super) slot: usize,
    pub(super) bytes: BatchBytes,
    pub(super) planned: Vec<Nanos>,
    pub(super) first_sequence: u64,
    pub(super) opened: Nanos,
    pub(super) was_sent: bool,
    /// Whether every earlier batch of an idempotent producer's partition had completed when this one
    /// was last sent.
    pub(super) was_oldest: bool,
    /// The part of `--buffer-memory` that the batch takes.
    pub(super) buffered_bytes: u64,
}

impl SealedBatch {
    pub(super) fn span(&self) -> Span {
        (self.first_sequence, self.first_sequence + self.planned.len() as u64)
    }
}

/// The batch to which a partition's records are added. It is empty between batches.
#[derive(Default)]
pub(super) struct OpenBatch {
    pub(super) writer: BatchWriter,
    pub(super) planned: Vec<Nanos>,
    pub(super) first_sequence: u64,
    pub(super) opened: Nanos,
}

impl OpenBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.planned.is_empty()
    }

    pub(super) fn next_sequence(&self) -> u64 {
        self.first_sequence + self.planned.len() as u64
    }
}

/// The unsent batches of one partition, in sequence order.
#[derive(Default)]
pub(super) struct PartitionQueue {
    pub(super) sealed: VecDeque<SealedBatch>,
    pub(super) open: OpenBatch,
    /// The end of the backoff after a failed attempt.
    pub(super) backoff_until: Nanos,
    /// Whether this partition is in its leader connection's list of partitions with unsent batches.
    pub(super) is_listed: bool,
}

impl PartitionQueue {
    /// When the first batch is ready to be sent, or `None` if there is none.
    pub(super) fn ready_at(&self, linger: Duration) -> Option<Nanos> {
        match self.sealed.front() {
            Some(batch) => Some(batch.opened),
            None => (!self.open.is_empty()).then(|| self.open.opened + linger),
        }
    }

    /// The first sequence number of the first batch.
    pub(super) fn first_sequence(&self) -> u64 {
        self.sealed.front().map_or(self.open.first_sequence, |batch| batch.first_sequence)
    }

    /// The size of the first batch, which is an estimate while that is open.
    pub(super) fn first_bytes(&self, sizer: &BatchSizer) -> usize {
        let open = || sizer.estimate(self.open.writer.len());
        self.sealed.front().map_or_else(open, |batch| batch.bytes.len())
    }

    /// Queues the open batch, whose finished `bytes` its writer has returned. `planned` is an empty
    /// buffer for the next batch.
    pub(super) fn seal(
        &mut self,
        slot: usize,
        bytes: BatchBytes,
        planned: Vec<Nanos>,
        buffered_bytes: u64,
    ) -> &SealedBatch {
        let open = &mut self.open;
        let (first_sequence, opened) = (open.first_sequence, open.opened);
        open.first_sequence = open.next_sequence();
        let planned = std::mem::replace(&mut open.planned, planned);
        self.sealed.push_back(SealedBatch {
            slot,
            bytes,
            planned,
            first_sequence,
            opened,
            was_sent: false,
            was_oldest: false,
            buffered_bytes,
        });
        self.sealed.back().expect("pushed above")
    }

    /// Queues a batch for another attempt, before all later ones.
    pub(super) fn requeue(&mut self, batch: SealedBatch) {
        let at = self.sealed.partition_point(|other| other.first_sequence < batch.first_sequence);
        self.sealed.insert(at, batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retried_batches_keep_their_order_and_do_not_linger() {
        let (mut queue, linger) = (PartitionQueue::default(), Duration::from_nanos(50));
        assert_eq!(queue.ready_at(linger), None);
        for opened in [10, 20, 30] {
            queue.open.planned.push(Nanos(opened));
            queue.open.opened = Nanos(opened);
            if opened == 10 {
                assert_eq!(queue.ready_at(linger), Some(Nanos(60)));
            }
            queue.seal(0, BatchBytes::default(), Vec::new(), 0);
        }
        let sent: Vec<SealedBatch> = queue.sealed.drain(..2).collect();
        sent.into_iter().for_each(|batch| queue.requeue(batch));
        let order: Vec<Span> = queue.sealed.iter().map(SealedBatch::span).collect();
        assert_eq!(order, [(0, 1), (1, 2), (2, 3)]);
        assert_eq!(queue.ready_at(linger), Some(Nanos(10)));
    }
}
