//! Gives the batches of an idempotent producer their producer ID, epoch and sequence numbers.
//!
//! A leader rejects every batch after a gap in the sequence numbers, which a failed batch or a loss
//! of records leaves. A producer without transactions then continues that partition in a new epoch,
//! which it chooses itself (KIP-360).

use crate::workers::batch_writer::Idempotence;
use model::Producer;

#[derive(Clone, Copy, Default)]
struct PartitionSequence {
    /// The producer ID and epoch of the partition's batches.
    producer: Option<Producer>,
    next: i32,
    /// Whether the partition sends nothing until it has a new epoch.
    needs_epoch: bool,
    /// Whether the leader has stored a batch since it last rejected a sequence number.
    is_known_to_leader: bool,
}

/// The sequence numbers of one producer in each of its partitions.
pub(super) struct Sequences {
    /// The producer ID, with the highest epoch that any partition has.
    latest: Option<Producer>,
    is_transactional: bool,
    partitions: Vec<PartitionSequence>,
}

impl Sequences {
    /// A producer without transactions sends nothing until it has a producer ID.
    pub(super) fn new(partitions: usize, is_transactional: bool) -> Self {
        let partition = PartitionSequence { needs_epoch: !is_transactional, ..Default::default() };
        Self { latest: None, is_transactional, partitions: vec![partition; partitions] }
    }

    /// Starts every partition at sequence number 0. No batch may be queued or in flight.
    pub(super) fn start_all(&mut self, producer: Producer) {
        self.latest = Some(producer);
        for partition in &mut self.partitions {
            (partition.producer, partition.next, partition.needs_epoch) = (self.latest, 0, false);
        }
    }

    /// Whether no epoch is left for the next gap.
    pub(super) fn needs_producer_id(&self) -> bool {
        !self.is_transactional && self.latest.is_none_or(|latest| latest.epoch == i16::MAX)
    }

    /// Sets the producer ID of later epochs. The partitions keep theirs until they have a gap.
    pub(super) fn set_producer_id(&mut self, producer: Producer) {
        self.latest = Some(producer);
    }

    /// The fields of the partition's next batch.
    pub(super) fn next(&self, slot: usize) -> Option<Idempotence> {
        let PartitionSequence { producer, next, .. } = self.partitions[slot];
        let is_transactional = self.is_transactional;
        Some(Idempotence { producer: producer?, base_sequence: next, is_transactional })
    }

    pub(super) fn advance(&mut self, slot: usize, records: usize) {
        // Sequence numbers wrap to 0 after `i32::MAX`, as in Kafka.
        let next = &mut self.partitions[slot].next;
        *next = next.wrapping_add(records as i32) & i32::MAX;
    }

    pub(super) fn on_stored(&mut self, slot: usize) {
        self.partitions[slot].is_known_to_leader = true;
    }

    /// Limits the partition to one batch in flight, whose response shows whether a gap remains.
    pub(super) fn on_out_of_order(&mut self, slot: usize) {
        self.partitions[slot].is_known_to_leader = false;
    }

    pub(super) fn on_gap(&mut self, slot: usize) {
        self.partitions[slot].needs_epoch = true;
    }

    pub(super) fn needs_epoch(&self, slot: usize) -> bool {
        self.partitions[slot].needs_epoch
    }

    /// Whether the partition may send a batch. `is_in_flight` returns whether it has sent another.
    ///
    /// A batch in flight cannot move to a new epoch. The first batch also goes alone, because a
    /// leader accepts any sequence number from an unknown producer, and would then reject a retry
    /// of an earlier one.
    pub(super) fn may_send(&self, slot: usize, is_in_flight: impl FnOnce() -> bool) -> bool {
        let partition = &self.partitions[slot];
        match partition.needs_epoch {
            true => !self.needs_producer_id() && !is_in_flight(),
            false => partition.is_known_to_leader || !is_in_flight(),
        }
    }

    /// Starts a partition at sequence number 0, in an epoch that it has not used.
    pub(super) fn start_epoch(&mut self, slot: usize) {
        let latest = self.latest.as_mut().expect("`may_send` requires a producer ID");
        if self.partitions[slot].producer == Some(*latest) {
            latest.epoch += 1;
        }
        self.partitions[slot] = PartitionSequence { producer: self.latest, ..Default::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::ProducerId;

    fn next(sequences: &Sequences, slot: usize) -> (i64, i16, i32) {
        let next = sequences.next(slot).unwrap();
        (next.producer.id.0, next.producer.epoch, next.base_sequence)
    }

    #[test]
    fn gap_restarts_only_its_partition_and_the_last_epoch_needs_a_new_producer_id() {
        let mut sequences = Sequences::new(2, false);
        assert!(!sequences.may_send(0, || false), "a batch needs a producer ID");
        sequences.start_all(Producer { id: ProducerId(7), epoch: i16::MAX - 1 });
        for slot in [0, 1] {
            sequences.advance(slot, 5);
            sequences.on_stored(slot);
        }
        sequences.on_gap(0);
        assert!(!sequences.may_send(0, || true) && sequences.may_send(1, || true));
        sequences.start_epoch(0);
        assert_eq!([0, 1].map(|at| next(&sequences, at)), [(7, i16::MAX, 0), (7, i16::MAX - 1, 5)]);
        assert!(!sequences.may_send(0, || true), "the first batch of an epoch goes alone");
        sequences.on_gap(0);
        assert!(sequences.needs_producer_id() && !sequences.may_send(0, || false));
        sequences.set_producer_id(Producer { id: ProducerId(8), epoch: 0 });
        sequences.start_epoch(0);
        sequences.advance(1, i32::MAX as usize);
        assert_eq!([0, 1].map(|at| next(&sequences, at)), [(8, 0, 0), (7, i16::MAX - 1, 4)]);
    }
}
