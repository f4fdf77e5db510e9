//! Tests of the transaction coordinator.

use super::*;
use model::decision::{DecisionSearch, OpenTransaction};
use model::{BatchBuilder, Compression, RecordBatch};

const T: &str = "t";

struct Harness {
    coordinator: TransactionCoordinator,
    now: Now,
    fresh: i64,
    log: Vec<LogRecord>,
    endings: Vec<PendingMarkers>,
}

fn config() -> TransactionConfig {
    TransactionConfig { timeout_ms_max: 900_000, id_expiration_ms: 1_000_000, ids_max: 100 }
}

fn at(producer: Producer, epoch: i16) -> Producer {
    Producer { epoch, ..producer }
}

impl Harness {
    fn new() -> Self {
        let coordinator = TransactionCoordinator::new(config(), 1);
        let now = Now { ms: 0, unix_ms: 1_000 };
        Self { coordinator, now, fresh: 100, log: Vec::new(), endings: Vec::new() }
    }

    fn fresh(&mut self) -> ProducerId {
        self.fresh += 1;
        ProducerId(self.fresh)
    }

    fn settle(&mut self) {
        let effects = self.coordinator.take_effects();
        self.log.extend(effects.records);
        self.endings.extend(effects.pending_markers);
    }

    fn init(&mut self, expected: Option<Producer>) -> Result<Producer, ErrorCode> {
        let fresh = self.fresh();
        let got = self.coordinator.init_producer_id(self.now, T, 60_000, expected, fresh);
        self.settle();
        got
    }

    fn add(&mut self, producer: Producer) -> Result<(), ErrorCode> {
        let partitions = [("a".to_owned(), 0), ("b".to_owned(), 3)];
        let version = ClientVersion::V1;
        let got = self.coordinator.add_partitions(self.now, T, producer, &partitions, version);
        self.settle();
        got
    }

    fn end(
        &mut self,
        producer: Producer,
        commit: bool,
        version: ClientVersion,
    ) -> Result<Producer, ErrorCode> {
        let fresh = self.fresh();
        let got = self.coordinator.end(self.now, T, producer, commit, version, fresh);
        self.settle();
        got
    }

    fn complete(&mut self) -> PendingMarkers {
        assert_eq!(self.endings.len(), 1, "the markers are queued exactly once");
        let ending = self.endings.remove(0);
        self.coordinator.complete(self.now, &ending);
        self.settle();
        ending
    }

    fn state(&self) -> String {
        self.coordinator.describe(T).transaction_state.into()
    }

    /// Replaces the coordinator with one that loads the log in the next coordinator epoch.
    fn restart(&mut self) {
        self.read_into(TransactionCoordinator::new(config(), self.coordinator.epoch + 1));
    }

    fn read_into(&mut self, mut coordinator: TransactionCoordinator) {
        for record in &self.log {
            coordinator.replay(&record.key, record.value.as_deref()).unwrap();
        }
        coordinator.on_loaded(self.now);
        self.coordinator = coordinator;
        self.endings.clear();
        self.settle();
    }
}

#[test]
fn transaction_goes_from_ongoing_through_prepare_to_complete() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    assert_eq!(harness.add(producer), Ok(()));
    let a = ("a".to_owned(), 0);
    assert_eq!(harness.coordinator.verify(T, producer, &a), Ok(()));
    let other = ("a".to_owned(), 1);
    assert_eq!(harness.coordinator.verify(T, producer, &other), Err(ErrorCode::InvalidTxnState));
    assert_eq!(harness.end(producer, true, ClientVersion::V1), Ok(producer));
    assert_eq!(harness.state(), "PrepareCommit");
    // Until all markers are written, other requests must be retried.
    let busy = Err(ErrorCode::ConcurrentTransactions);
    assert_eq!(harness.end(producer, true, ClientVersion::V1).map(drop), busy);
    assert_eq!(harness.add(producer), busy);
    assert_eq!(harness.init(None).map(drop), busy);
    assert_eq!(harness.coordinator.verify(T, producer, &a), busy);
    let invalid = Err(ErrorCode::InvalidTxnState);
    assert_eq!(harness.end(producer, false, ClientVersion::V1).map(drop), invalid);
    let ending = harness.complete();
    assert_eq!((ending.marker.producer, ending.marker.commit), (producer, true));
    assert_eq!(ending.partitions.len(), 2);
    // A retry of the same EndTxn succeeds.
    assert_eq!(harness.end(producer, true, ClientVersion::V1), Ok(producer));
    assert_eq!(harness.end(producer, false, ClientVersion::V1).map(drop), invalid);
    assert_eq!(harness.coordinator.verify(T, producer, &a), invalid);
}

#[test]
fn markers_from_before_a_reload_do_not_end_the_next_transaction() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    harness.add(producer).unwrap();
    harness.end(producer, true, ClientVersion::V1).unwrap();
    let commit = harness.endings[0].clone();
    harness.read_into(TransactionCoordinator::new(config(), 1).with_load_generation(1));
    harness.complete();
    harness.add(producer).unwrap();
    harness.end(producer, false, ClientVersion::V1).unwrap();
    assert!(!harness.coordinator.is_current(&commit));
}

#[test]
fn marker_has_transaction_version_2_only_with_an_epoch_bump() {
    for (ended_as, version) in [(ClientVersion::V1, 0), (ClientVersion::V2, 2)] {
        let mut harness = Harness::new();
        let (producer, joins) = (harness.init(None).unwrap(), [("a".to_owned(), 0)]);
        harness
            .coordinator
            .add_partitions(harness.now, T, producer, &joins, ClientVersion::V2)
            .unwrap();
        harness.end(producer, true, ended_as).unwrap();
        harness.restart();
        assert_eq!(harness.complete().transaction_version, version);
    }
}

#[test]
fn prepared_transaction_resends_markers_after_restart() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    harness.add(producer).unwrap();
    harness.restart();
    assert_eq!((harness.state().as_str(), harness.endings.len()), ("Ongoing", 0));
    assert!(harness.coordinator.next_deadline().is_some());
    harness.end(producer, false, ClientVersion::V1).unwrap();
    harness.restart();
    // A completion from the previous coordinator epoch is ignored.
    let late = PendingMarkers {
        marker: Marker { coordinator_epoch: 2, ..harness.endings[0].marker },
        ..harness.endings[0].clone()
    };
    harness.coordinator.complete(harness.now, &late);
    assert!(!harness.coordinator.is_current(&late) && harness.state() == "PrepareAbort");
    let ending = harness.complete();
    assert!(!ending.marker.commit && ending.marker.coordinator_epoch == 3);
    harness.restart();
    assert_eq!((harness.state().as_str(), harness.endings.len()), ("CompleteAbort", 0));
}

#[test]
fn new_producer_fences_the_old_one_and_aborts_its_transaction() {
    let mut harness = Harness::new();
    let old = harness.init(None).unwrap();
    harness.add(old).unwrap();
    assert_eq!(harness.init(None), Err(ErrorCode::ConcurrentTransactions));
    // The old producer is fenced from now on, and the abort marker carries the bumped epoch.
    assert_eq!(harness.add(old), Err(ErrorCode::ProducerFenced));
    let ending = harness.complete();
    assert_eq!((ending.marker.producer.epoch, ending.marker.commit), (old.epoch + 1, false));
    let new = harness.init(None).unwrap();
    assert_eq!(new, at(old, 2));
    let fenced = Err(ErrorCode::ProducerFenced);
    assert_eq!(harness.end(old, true, ClientVersion::V1), fenced);
    assert_eq!(harness.end(at(old, 1), true, ClientVersion::V2), fenced);
    let stranger = Producer { id: ProducerId(5), epoch: 2 };
    assert_eq!(harness.add(stranger), Err(ErrorCode::InvalidProducerIdMapping));
    let unknown = harness.coordinator.verify("other", new, &("a".to_owned(), 0));
    assert_eq!(unknown, Err(ErrorCode::InvalidProducerIdMapping));
}

#[test]
fn transaction_v2_bumps_the_epoch_with_each_transaction() {
    let mut harness = Harness::new();
    let first = harness.init(None).unwrap();
    harness.add(first).unwrap();
    assert_eq!(harness.end(first, true, ClientVersion::V2), Ok(at(first, 1)));
    // Retry while the markers are being written, and again afterwards.
    let busy = Err(ErrorCode::ConcurrentTransactions);
    assert_eq!(harness.end(first, true, ClientVersion::V2), busy);
    assert_eq!(harness.complete().marker.producer, at(first, 1));
    assert_eq!(harness.end(first, true, ClientVersion::V2), Ok(at(first, 1)));
    let invalid = Err(ErrorCode::InvalidTxnState);
    assert_eq!(harness.end(first, false, ClientVersion::V2), invalid);
    // With the new epoch, this is a new request, and there is nothing to commit.
    assert_eq!(harness.end(at(first, 1), true, ClientVersion::V2), invalid);
    // An abort without an open transaction is allowed, and bumps the epoch.
    assert_eq!(harness.end(at(first, 1), false, ClientVersion::V2), Ok(at(first, 2)));
    assert!(harness.complete().partitions.is_empty());
    // A commit after the producer's own abort is the client's mistake, and does not mean fencing.
    assert_eq!(harness.end(at(first, 1), true, ClientVersion::V2), invalid);
    harness.add(at(first, 2)).unwrap();
    // Once another transaction has started, the old epoch no longer counts as a retry.
    assert_eq!(harness.end(at(first, 1), true, ClientVersion::V2), Err(ErrorCode::ProducerFenced));
}

#[test]
fn exhausted_epochs_rotate_the_producer_id() {
    let mut harness = Harness::new();
    let mut producer = harness.init(None).unwrap();
    for _ in 0..EPOCH_LAST {
        producer = harness.init(None).unwrap();
    }
    assert_eq!(producer.epoch, EPOCH_LAST);
    harness.add(producer).unwrap();
    let next = harness.end(producer, true, ClientVersion::V2).unwrap();
    assert_ne!(next.id, producer.id);
    assert_eq!(next.epoch, 0);
    assert_eq!(harness.complete().marker.producer, at(producer, i16::MAX));
    assert_eq!(harness.end(producer, true, ClientVersion::V2), Ok(next));
    harness.add(next).unwrap();
    harness.end(next, true, ClientVersion::V1).unwrap();
    harness.complete();
    // InitProducerId also rotates the producer id.
    for _ in 0..EPOCH_LAST {
        producer = harness.init(None).unwrap();
    }
    let after = harness.init(None).unwrap();
    assert!(after.id != producer.id && after.epoch == 0);
    // A retry with the old producer id succeeds only until another producer takes over.
    assert_eq!(harness.init(Some(producer)), Ok(after));
    assert_eq!(harness.init(None), Ok(at(after, 1)));
    assert_eq!(harness.init(Some(producer)), Err(ErrorCode::ProducerFenced));
}

#[test]
fn epoch_bump_requires_the_current_epoch_and_is_retriable() {
    let mut harness = Harness::new();
    let first = harness.init(None).unwrap();
    let second = harness.init(Some(first)).unwrap();
    assert_eq!(second, at(first, 1));
    // A retry after a lost response returns the same epoch.
    assert_eq!(harness.init(Some(first)), Ok(second));
    assert_eq!(harness.init(Some(second)), Ok(at(first, 2)));
    assert_eq!(harness.init(Some(first)), Err(ErrorCode::ProducerFenced));
    let stranger = Producer { id: ProducerId(5), epoch: 2 };
    assert_eq!(harness.init(Some(stranger)), Err(ErrorCode::ProducerFenced));
}

#[test]
fn epoch_bump_retry_is_recognized_after_coordinator_restart() {
    let mut harness = Harness::new();
    let first = harness.init(None).unwrap();
    assert_eq!(harness.init(Some(first)), Ok(at(first, 1)));
    harness.restart();
    assert_eq!(harness.init(Some(first)), Ok(at(first, 1)));
    // The retry is fenced once another producer has taken over.
    assert_eq!(harness.init(None), Ok(at(first, 2)));
    harness.restart();
    assert_eq!(harness.init(Some(at(first, 1))), Err(ErrorCode::ProducerFenced));
}

#[test]
fn epoch_bump_during_own_transaction_does_not_fence_the_producer() {
    for is_taken_over in [false, true] {
        let mut harness = Harness::new();
        let first = harness.init(None).unwrap();
        harness.add(first).unwrap();
        let requests = (!is_taken_over).then_some(first);
        assert_eq!(harness.init(requests), Err(ErrorCode::ConcurrentTransactions));
        assert!(!harness.complete().marker.commit);
        let expected =
            if is_taken_over { Err(ErrorCode::ProducerFenced) } else { Ok(at(first, 1)) };
        assert_eq!(harness.init(Some(first)), expected);
    }
}

#[test]
fn abort_while_previous_markers_are_pending_is_retriable() {
    let mut harness = Harness::new();
    let first = harness.init(None).unwrap();
    harness.add(first).unwrap();
    let next = harness.end(first, true, ClientVersion::V2).unwrap();
    assert_eq!(harness.end(next, false, ClientVersion::V2), Err(ErrorCode::ConcurrentTransactions));
    assert!(harness.complete().marker.commit);
    assert_eq!(harness.end(next, false, ClientVersion::V2), Ok(at(first, 2)));
}

#[test]
fn timed_out_transaction_is_aborted_and_its_producer_fenced() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    harness.add(producer).unwrap();
    let deadline = harness.coordinator.next_deadline().unwrap();
    assert_eq!(deadline, 60_000);
    harness.now = Now { ms: 60_000, unix_ms: 61_000 };
    harness.coordinator.on_time(harness.now, || None);
    harness.settle();
    assert_eq!(harness.coordinator.next_deadline(), None);
    let fenced = Err(ErrorCode::ProducerFenced);
    assert_eq!(harness.end(producer, true, ClientVersion::V1), fenced);
    assert_eq!(harness.end(producer, true, ClientVersion::V2), fenced);
    assert_eq!(harness.complete().marker.producer, at(producer, 1));
    assert_eq!(harness.end(producer, true, ClientVersion::V2), fenced);
    harness.restart();
    assert_eq!(harness.end(producer, true, ClientVersion::V2), fenced);
    assert_eq!(harness.end(producer, false, ClientVersion::V1), fenced);
    // A version 2 abort succeeds, as if it were a retry of the abort that the timeout caused.
    assert_eq!(harness.end(producer, false, ClientVersion::V2), Ok(at(producer, 1)));
}

#[test]
fn invalid_requests_are_rejected_and_idle_ids_expire() {
    let mut harness = Harness::new();
    let now = harness.now;
    let mut init = |id: &str, timeout| {
        harness.coordinator.init_producer_id(now, id, timeout, None, ProducerId(1)).map(drop)
    };
    assert_eq!(init("", 1), Err(ErrorCode::InvalidRequest));
    assert_eq!(init("x", 0), Err(ErrorCode::InvalidTransactionTimeout));
    assert_eq!(init("x", 900_001), Err(ErrorCode::InvalidTransactionTimeout));
    let producer = harness.init(None).unwrap();
    let invalid = Err(ErrorCode::InvalidTxnState);
    assert_eq!(harness.end(producer, true, ClientVersion::V1), invalid);
    assert_eq!(harness.end(producer, false, ClientVersion::V1), invalid);
    harness.now.unix_ms += 999_999;
    harness.coordinator.expire(harness.now);
    assert_eq!(harness.coordinator.count(), 1);
    harness.now.unix_ms += 1;
    harness.coordinator.expire(harness.now);
    harness.settle();
    assert_eq!(harness.coordinator.count(), 0);
    harness.restart();
    assert_eq!(harness.coordinator.count(), 0);
}

#[test]
fn new_transactional_id_is_rejected_at_the_limit() {
    let mut harness = Harness::new();
    harness.coordinator.config.ids_max = 1;
    let first = harness.init(None).unwrap();
    let other = harness.coordinator.init_producer_id(harness.now, "other", 1, None, ProducerId(7));
    assert_eq!(other, Err(ErrorCode::PolicyViolation));
    assert_eq!(harness.init(None), Ok(at(first, 1)));
}

#[test]
fn start_time_is_reported_until_the_next_init_producer_id() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    let began = |harness: &Harness| harness.coordinator.describe(T).transaction_start_time_ms;
    assert_eq!(began(&harness), None);
    assert_eq!(harness.add(producer), Ok(()));
    harness.now.unix_ms += 500;
    harness.end(producer, true, ClientVersion::V1).unwrap();
    harness.complete();
    assert_eq!(began(&harness), Some(1_000));
    harness.restart();
    assert_eq!(began(&harness), Some(1_000));
    let longer_than = |harness: &Harness, ms: i64| {
        harness.coordinator.list(harness.now, &[], &BTreeSet::new(), ms).len()
    };
    assert_eq!((longer_than(&harness, 499), longer_than(&harness, 500)), (1, 0));
    harness.init(Some(producer)).unwrap();
    assert_eq!(began(&harness), None);
}

#[test]
fn timeout_in_the_last_epoch_waits_for_a_new_producer_id() {
    let mut harness = Harness::new();
    let producer = at(harness.init(None).unwrap(), EPOCH_LAST);
    harness.coordinator.transactions.values_mut().for_each(|one| one.producer = producer);
    harness.add(producer).unwrap();
    for (ms, fresh) in [(60_000, None), (61_000, Some(ProducerId(999)))] {
        assert_eq!(harness.coordinator.next_deadline(), Some(ms));
        harness.now.ms = ms;
        harness.coordinator.on_time(harness.now, || fresh);
    }
    harness.settle();
    harness.complete();
    assert_eq!(harness.init(None).unwrap().id, ProducerId(999));
}

#[test]
fn producer_id_0_epoch_0_means_none_unless_it_was_allocated() {
    let zero = Producer { id: ProducerId(0), epoch: 0 };
    let mut harness = Harness::new();
    let first = harness.init(Some(zero)).unwrap();
    assert_eq!(harness.init(Some(zero)), Ok(at(first, 1)));

    let mut harness = Harness { fresh: -1, ..Harness::new() };
    assert_eq!(harness.init(None), Ok(zero));
    assert_eq!(harness.init(Some(zero)), Ok(at(zero, 1)));
    assert_eq!(harness.init(Some(zero)), Ok(at(zero, 1)), "a retry returns the same epoch");
    assert_eq!(harness.init(None), Ok(at(zero, 2)));
    assert_eq!(harness.init(Some(zero)), Err(ErrorCode::ProducerFenced));
}

/// Searches for a decision in these records, of which `None` is a corrupt one.
fn search<'r>(
    open: OpenTransaction,
    log: impl Iterator<Item = Option<&'r LogRecord>>,
) -> Option<bool> {
    let (mut searches, mut builder) =
        ([DecisionSearch::new(open, ("a".into(), 0))], BatchBuilder::default());
    for record in log {
        let batch = record.map(|record| {
            builder.begin(0);
            builder.push(0, Some(&record.key), record.value.as_deref(), &[]);
            RecordBatch::split_first(builder.finish(Compression::None)).unwrap().0
        });
        DecisionSearch::on_batch(&mut searches, batch, crate::read_state_record);
    }
    searches[0].decision(false).map(|decision| decision.commit)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn search_finds_each_decision_and_never_that_of_another_transaction() {
    for (version, history) in [ClientVersion::V1, ClientVersion::V2]
        .into_iter()
        .flat_map(|it| (0..256).map(move |n| (it, n)))
    {
        let (mut harness, mut all, mut previous_marker_ms) = (Harness::new(), Vec::new(), i64::MIN);
        let mut producer = harness.init(None).unwrap();
        // Each of four transactions commits, aborts, times out or avoids the partition. A fifth is open.
        for kind in [0, 2, 4, 6].map(|shift| history >> shift & 3).into_iter().chain([4]) {
            harness.now.unix_ms += 10;
            let partitions = [("a".to_owned(), i32::from(kind == 3))];
            harness
                .coordinator
                .add_partitions(harness.now, T, producer, &partitions, version)
                .unwrap();
            let last_batch_ms = harness.now.unix_ms;
            let open = OpenTransaction { producer, previous_marker_ms, last_batch_ms };
            match kind {
                2 => harness.coordinator.on_time(Now { ms: 60_000, ..harness.now }, || None),
                4 => {}
                _ => producer = harness.end(producer, kind != 1, version).unwrap(),
            }
            harness.settle();
            let ending = (kind != 4).then(|| harness.complete());
            if kind != 3 {
                all.push((open, ending.map(|it| it.marker.commit)));
                previous_marker_ms = harness.now.unix_ms;
            }
            if kind == 2 {
                producer = harness.init(None).unwrap();
            }
        }
        let (log, (last, _)) = (&harness.log, all[all.len() - 1]);
        let in_new_topic = OpenTransaction { previous_marker_ms: i64::MIN, ..last };
        assert_eq!(search(in_new_topic, log.iter().map(Some)), None);
        // A truncation can remove all transactions of the earlier epochs but the first.
        for pair in all[1..].windows(2).filter(|it| it[0].0.producer != it[1].0.producer) {
            let open =
                OpenTransaction { previous_marker_ms: all[1].0.previous_marker_ms, ..pair[1].0 };
            assert_eq!(search(open, log.iter().map(Some)), pair[1].1, "{version:?} {history}");
        }
        for (open, outcome) in all {
            let unmarked = OpenTransaction { previous_marker_ms: -1, ..open };
            assert_eq!(search(open, log.iter().map(Some)), outcome, "{version:?} {history}");
            for (lost, open) in (0..log.len()).flat_map(|at| [open, unmarked].map(|it| (at, it))) {
                let corrupt = log.iter().enumerate().map(|(at, it)| (at != lost).then_some(it));
                for found in [search(open, log[lost..].iter().map(Some)), search(open, corrupt)] {
                    assert!(found.is_none() || found == outcome, "{version:?} {history} {lost}");
                }
            }
        }
    }
}
