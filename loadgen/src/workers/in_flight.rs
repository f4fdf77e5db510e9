//! Limits how far an idempotent producer may run ahead of its oldest unacknowledged batch.

use std::collections::VecDeque;

/// A broker remembers a producer's last five batches in each partition. It permanently rejects a
/// retry of an older batch, although that batch was stored.
const KNOWN_TO_BROKER: usize = 5;

/// One partition's batches, from the oldest unacknowledged one on: the first sequence number of
/// each, and whether it has completed.
#[derive(Clone, Default)]
pub(super) struct InFlightWindow(VecDeque<(u64, bool)>);

impl InFlightWindow {
    /// Whether this batch may be sent, for the first time or again.
    pub(super) fn has_room(&self, first: u64) -> bool {
        !self.is_new(first) || self.0.len() < KNOWN_TO_BROKER
    }

    /// Returns whether the batch with the first sequence number `first` may be sent, and if so,
    /// records it as in flight.
    pub(super) fn admit(&mut self, first: u64) -> bool {
        let has_room = self.has_room(first);
        self.0.extend((has_room && self.is_new(first)).then_some((first, false)));
        has_room
    }

    /// Whether every batch before this one has completed.
    pub(super) fn is_oldest(&self, first: u64) -> bool {
        self.0.front().is_some_and(|(oldest, _)| *oldest == first)
    }

    fn is_new(&self, first: u64) -> bool {
        self.0.back().is_none_or(|(last, _)| *last < first)
    }

    /// Marks a batch as acknowledged or failed.
    pub(super) fn end(&mut self, first: u64) {
        self.0.iter_mut().filter(|(one, _)| *one == first).for_each(|(_, is_over)| *is_over = true);
        while self.0.front().is_some_and(|(_, is_over)| *is_over) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_four_batches_overtake_an_unacknowledged_one() {
        let mut sent = InFlightWindow::default();
        for first in [0, 10, 20, 30, 40] {
            assert!(sent.admit(first));
        }
        for first in [10, 20, 30, 40] {
            sent.end(first);
        }
        assert!(!sent.admit(50), "the broker would forget the first batch");
        assert!(sent.admit(0), "the first batch may be retried");
        sent.end(0);
        assert!([50, 60, 70, 80, 90].into_iter().all(|first| sent.admit(first)));
        assert!(!sent.admit(100));
    }
}
