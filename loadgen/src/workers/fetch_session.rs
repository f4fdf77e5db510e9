//! A consumer's incremental fetch session with one broker (KIP-227).
//!
//! A full request lists all partitions and opens the session. Each later request lists only the
//! partitions whose fetch offset has changed. If the broker grants no session, every request is
//! full.

use model::ErrorCode;
use runtime::clock::Nanos;
use wire::fetch::next_session_epoch;

/// The epoch of a full request, which closes the session that it names and opens a new one.
const INITIAL_EPOCH: i32 = 0;
/// The errors with which a broker reports that it cannot continue a session.
const SESSION_ERRORS: [ErrorCode; 3] = [
    ErrorCode::FetchSessionIdNotFound,
    ErrorCode::InvalidFetchSessionEpoch,
    ErrorCode::FetchSessionTopicIdError,
];

/// The partitions that one leader serves to one consumer.
#[derive(Clone)]
pub(super) struct Partitions {
    /// Pairs of a partition's index in the run and its fetch position, sorted by that index.
    pub(super) positions: Vec<(usize, i64)>,
    /// For each partition in `positions`, the time at which its backoff ends.
    pub(super) backoff_until: Vec<Nanos>,
    /// The index in `positions` of the partition that comes first in the next full request: the
    /// one after the last that returned data. Within a session, the broker rotates the order.
    pub(super) first: usize,
    /// The indexes of all positions that may differ from those in the broker's session.
    pub(super) changed: Vec<usize>,
}

impl Partitions {
    pub(super) fn new(mut positions: Vec<(usize, i64)>) -> Self {
        positions.sort_unstable();
        let backoff_until = vec![Nanos(0); positions.len()];
        Self { backoff_until, positions, first: 0, changed: Vec::new() }
    }

    pub(super) fn are_all_in_backoff(&self, now: Nanos) -> bool {
        self.backoff_until.iter().all(|until| *until > now)
    }
}

/// The consumer's view of the broker's session.
#[derive(Default)]
pub(super) struct FetchSession {
    /// The session ID, or 0 if there is no session.
    pub(super) id: i32,
    /// The epoch of the request in flight, or else of the next one.
    pub(super) epoch: i32,
    /// The fetch offset that the broker has for each of the `Partitions` that is in the session.
    offsets: Vec<Option<i64>>,
    listed: Vec<(usize, i64)>,
}

impl FetchSession {
    /// The positions that a request at `now` must list, in request order. The session assumes that
    /// the broker receives them, so the caller must call `restart` if the request fails.
    pub(super) fn next_request(
        &mut self,
        partitions: &mut Partitions,
        now: Nanos,
    ) -> &[(usize, i64)] {
        let Partitions { positions, backoff_until, first, changed } = partitions;
        if self.epoch == INITIAL_EPOCH {
            self.offsets.clear();
            self.offsets.resize(positions.len(), None);
            changed.clear();
            changed.extend((*first..positions.len()).chain(0..*first));
        } else {
            // Adjacent partitions of one topic share its entry in the request.
            changed.sort_unstable();
        }
        self.listed.clear();
        changed.retain(|&at| {
            let (is_in_backoff, offset) = (backoff_until[at] > now, positions[at].1);
            if !is_in_backoff && self.offsets[at].replace(offset) != Some(offset) {
                self.listed.push(positions[at]);
            }
            is_in_backoff
        });
        &self.listed
    }

    /// Applies the top-level error and the session ID of a response. Returns true if the broker has
    /// lost the session, which is no failure: the consumer repeats the request in full.
    pub(super) fn on_response(&mut self, error: ErrorCode, id: i32) -> bool {
        let is_lost = self.epoch != INITIAL_EPOCH && SESSION_ERRORS.contains(&error);
        (self.id, self.epoch) = match (error, id) {
            (ErrorCode::None, 0) | (ErrorCode::FetchSessionIdNotFound, _) => (0, INITIAL_EPOCH),
            (ErrorCode::None, _) => (id, next_session_epoch(self.epoch)),
            _ => (self.id, INITIAL_EPOCH),
        };
        is_lost
    }

    /// Replaces the session at the next request, by one without the partitions in backoff.
    pub(super) fn restart(&mut self) {
        self.epoch = INITIAL_EPOCH;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The session ID, the epoch and the partitions of a request that then succeeds with `granted`.
    fn fetch(
        (session, partitions): &mut (FetchSession, Partitions),
        now: u64,
        granted: i32,
    ) -> (i32, i32, Vec<usize>) {
        let listed = session.next_request(partitions, Nanos(now));
        let slots = listed.iter().map(|(slot, _)| *slot).collect();
        let request = (session.id, session.epoch, slots);
        assert!(!session.on_response(ErrorCode::None, granted));
        request
    }

    fn consumer() -> (FetchSession, Partitions) {
        (FetchSession::default(), Partitions::new(vec![(7, 0), (2, 0), (5, 0), (9, 0)]))
    }

    #[test]
    fn full_request_starts_after_the_last_partition_with_data_and_omits_those_in_backoff() {
        let mut consumer = consumer();
        (consumer.1.first, consumer.1.backoff_until[0]) = (2, Nanos(10));
        assert_eq!(fetch(&mut consumer, 9, 0), (0, 0, vec![7, 9, 5]));
        consumer.1.first = 4;
        assert_eq!(fetch(&mut consumer, 10, 0), (0, 0, vec![2, 5, 7, 9]));
    }

    #[test]
    fn incremental_request_lists_only_new_offsets_and_partitions_whose_backoff_has_ended() {
        let mut consumer = consumer();
        consumer.1.backoff_until[0] = Nanos(10);
        assert_eq!(fetch(&mut consumer, 0, 44), (0, 0, vec![5, 7, 9]));
        consumer.1.positions[2].1 = 30;
        consumer.1.changed.extend([2, 3, 2]);
        assert_eq!(fetch(&mut consumer, 9, 44), (44, 1, vec![7]));
        assert_eq!(fetch(&mut consumer, 10, 44), (44, 2, vec![2]));
        assert_eq!(fetch(&mut consumer, 11, 0), (44, 3, vec![]));
        assert_eq!(fetch(&mut consumer, 12, 0), (0, 0, vec![2, 5, 7, 9]));
    }

    #[test]
    fn error_causes_a_full_request_that_closes_the_session_if_it_may_still_exist() {
        for (error, is_lost, id) in [
            (ErrorCode::FetchSessionIdNotFound, true, 0),
            (ErrorCode::InvalidFetchSessionEpoch, true, 44),
            (ErrorCode::UnknownServerError, false, 44),
        ] {
            let mut consumer = consumer();
            fetch(&mut consumer, 0, 44);
            assert_eq!(consumer.0.on_response(error, 0), is_lost);
            assert!(!consumer.0.on_response(error, 0), "a refused full request is a failure");
            assert_eq!(fetch(&mut consumer, 0, 45), (id, 0, vec![2, 5, 7, 9]));
        }
    }
}
