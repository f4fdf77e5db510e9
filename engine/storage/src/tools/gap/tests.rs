//! Repairs generated logs in which the transactions of several producers cross many gaps.

use super::*;
use crate::log::segment::LogSegment;
use model::Compression;
use model::decision::{Decision, StateRecord};
use runtime::random::Random;

#[derive(Default)]
struct History {
    batches: Vec<Vec<u8>>,
    states: Vec<StateRecord>,
}

impl History {
    /// Each batch takes 10 ms, and the timestamps of records are `lag_ms` old.
    fn generate(random: &mut Random, bumps_epoch: bool, lag_ms: i64) -> Self {
        let (mut history, mut builder) = (Self::default(), BatchBuilder::default());
        let mut note = |producer, decision, is_included: bool| {
            let partitions = Vec::from_iter(is_included.then(|| ("a".to_owned(), 0)));
            history.states.push(StateRecord { producer, decision, bumps_epoch, partitions });
        };
        let mut all = [0, 1, 2].map(|id| (Producer { id: ProducerId(id), epoch: 0 }, 0, false));
        all.iter().for_each(|(producer, ..)| note(*producer, None, false));
        for at in 0..60 {
            let index = if at < INTACT { at as u64 % 3 } else { random.below(3) };
            let ((producer, sequence, is_open), ms) = (&mut all[index as usize], 1000 + 10 * at);
            *is_open = !*is_open || at >= INTACT && random.one_in(2);
            let mut batch = if *is_open {
                note(*producer, None, true);
                builder.begin(ms - lag_ms);
                builder.set_producer(*producer, *sequence, true);
                builder.push(ms - lag_ms, None, Some(b"v"), &[]);
                *sequence += 1;
                builder.finish(Compression::None).to_vec()
            } else {
                let commit = !random.one_in(3);
                producer.epoch += i16::from(bumps_epoch);
                for is_included in [true, false] {
                    note(*producer, Some(Decision { commit, decided_ms: ms }), is_included);
                }
                let marker = Marker { producer: *producer, commit, coordinator_epoch: 0 };
                marker.put(&mut builder, ms).bytes().to_vec()
            };
            batch[..8].copy_from_slice(&at.to_be_bytes());
            history.batches.push(batch);
        }
        history
    }

    fn pass(&self, transactions: &mut Transactions, is_lost: &[bool]) -> Vec<u8> {
        let (scanner, mut log) = (Scanner::new(&LogSegment::new(Offset::ZERO), None), Vec::new());
        let offsets = Vec::from_iter(0..self.batches.len());
        for run in offsets.chunk_by(|a, b| is_lost[*a] && is_lost[*b]) {
            if is_lost[run[0]] {
                let lost = Offset(run[0] as i64)..Offset((run[0] + run.len()) as i64);
                log.extend(transactions.fill(&lost, &Remains::Unknown, &scanner));
            } else {
                transactions.on_batch(RecordBatch::split_first(&self.batches[run[0]]).unwrap().0);
                log.extend(&self.batches[run[0]]);
            }
        }
        log
    }
}

/// In these first offsets, each producer ends a transaction and starts the next, which shows a lag.
const INTACT: i64 = 9;

/// The producer of each record, and the outcome of its next marker.
fn outcomes(mut log: &[u8]) -> BTreeMap<Offset, (i64, Option<bool>)> {
    let mut all = BTreeMap::<Offset, (i64, Option<bool>)>::new();
    while let Ok((batch, rest)) = RecordBatch::split_first(log) {
        match Marker::read(batch) {
            Some(marker) => all
                .values_mut()
                .filter(|it| **it == (batch.producer_id(), None))
                .for_each(|it| it.1 = Some(marker.commit)),
            None if batch.is_filler() => {}
            None => _ = all.insert(batch.base_offset(), (batch.producer_id(), None)),
        }
        log = rest;
    }
    all
}

#[test]
fn repair_of_many_gaps_keeps_each_outcome_or_reports_it() {
    for seed in 0..2400 {
        let mut random = Random::new(seed);
        let (bumps_epoch, lag_ms) = (seed % 2 == 0, [0, 100, -100][seed as usize % 3]);
        let history = History::generate(&mut random, bumps_epoch, lag_ms);
        let is_lost =
            Vec::from_iter((0..60).map(|at| (at >= INTACT || lag_ms == 0) && random.one_in(3)));
        let compacted = if random.one_in(3) { random.below(60) as usize } else { 0 };
        let mut first = Transactions::default();
        history.pass(&mut first, &is_lost);
        let searches = Vec::from_iter(first.fragments.iter().map(|one| {
            let mut search = DecisionSearch::new(one.open, ("a".to_owned(), 0));
            history.states[compacted..].iter().for_each(|record| search.on_record(record));
            search
        }));
        let mut second = first.decided(&searches);
        let (repaired, truth) =
            (history.pass(&mut second, &is_lost), outcomes(&history.batches.concat()));
        let is_exact = compacted == 0 && bumps_epoch;
        for (at, (_, got)) in outcomes(&repaired) {
            let mut reports = second.undecided.iter().filter(|(offsets, _)| offsets.contains(&at));
            let is_allowed = match (truth[&at].1, got) {
                (wanted, got) if wanted == got => true,
                (None, _) => false,
                // The leader resolves the records that remain open.
                (_, None) => !is_exact,
                (_, Some(commit)) => {
                    !is_exact && reports.any(|(_, is_aborted)| !commit || !is_aborted)
                }
            };
            assert!(is_allowed, "seed {seed}: offset {at} has {got:?}, not {:?}", truth[&at].1);
        }
    }
}

#[test]
fn filler_ends_at_the_last_stable_offset() {
    let open = [(ProducerId(1), Offset(2))].into();
    let snapshot = Some(KnownTransactions { end: Offset(5), aborted: Vec::new(), open });
    let history = History { batches: vec![Vec::new(); 5], ..History::default() };
    let log = history.pass(&mut Transactions { snapshot, ..Transactions::default() }, &[true; 5]);
    assert_eq!(RecordBatch::split_first(&log).unwrap().0.last_offset(), Offset(1));
}
