//! Compares a share-partition with a model that tracks each offset separately, under random
//! operations.

use model::Offset;
use share_partition::{
    AcknowledgeError, AcknowledgeType, AcknowledgedRecords, AcquireLimits, DeliveryState,
    DiscardReason, FoundBatch, MemberId, ShareLimits, SharePartition,
};
use std::collections::BTreeMap;

const LIMITS: ShareLimits =
    ShareLimits { lock_ms: 100, deliveries_max: 3, in_flight_max: 30, has_dead_letters: false };
const MEMBERS: [&str; 3] = ["a", "b", "c"];

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, below: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        ((self.0 >> 33) % below as u64) as i64
    }
}

/// The model's state of one offset. `Locked` holds the delivery count, the member and the lock
/// deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetState {
    New,
    Available(i16),
    Locked(i16, usize, u64),
    /// Waiting for the dead letter queue.
    Dead(i16, DiscardReason),
    Done,
}

/// Generates a log with occasional gaps and undeliverable batches.
fn log(random: &mut Random) -> Vec<FoundBatch> {
    let (mut batches, mut next) = (Vec::new(), 0);
    while next < 300 {
        next += if random.below(6) == 0 { random.below(4) } else { 0 };
        let last = next + random.below(7);
        let is_deliverable = random.below(8) > 0;
        batches.push(FoundBatch { first: Offset(next), last: Offset(last), is_deliverable });
        next = last + 1;
    }
    batches
}

struct Model {
    states: BTreeMap<i64, OffsetState>,
    start: i64,
    has_dead_letters: bool,
}

impl Model {
    fn discarded(&self, deliveries: i16, why: DiscardReason) -> OffsetState {
        if self.has_dead_letters { OffsetState::Dead(deliveries, why) } else { OffsetState::Done }
    }

    fn unlock_where(&mut self, ends: impl Fn(usize, u64) -> bool) {
        let has_dead_letters = self.has_dead_letters;
        for far in self.states.values_mut() {
            if let OffsetState::Locked(deliveries, by, until) = *far
                && ends(by, until)
            {
                let is_last = deliveries >= LIMITS.deliveries_max;
                *far = match is_last {
                    true if has_dead_letters => {
                        OffsetState::Dead(deliveries, DiscardReason::TriedOften)
                    }
                    true => OffsetState::Done,
                    false => OffsetState::Available(deliveries),
                };
            }
        }
    }

    fn move_start(&mut self) {
        while self.states.get(&self.start) == Some(&OffsetState::Done) {
            self.start += 1;
        }
    }
}

/// Runs one seed, and returns the number of records that reached the dead letter queue.
fn run(seed: u64) -> usize {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let log = log(&mut random);
    let members: Vec<MemberId> = MEMBERS.iter().map(|name| MemberId::from(*name)).collect();
    let mut tested = SharePartition::new(Offset(0));
    let limits = ShareLimits { has_dead_letters: seed % 2 == 1, ..LIMITS };
    let mut model = Model {
        states: (0..400).map(|at| (at, OffsetState::New)).collect(),
        start: 0,
        has_dead_letters: limits.has_dead_letters,
    };
    let mut now = 0;
    let (mut given, mut dead_lettered) = (0, 0);
    for step in 0..400 {
        let member = random.below(3) as usize;
        now += random.below(20) as u64;
        let at = format!("seed {seed} step {step}");
        match random.below(10) {
            0..=3 => {
                let Some(from) = tested.next_offset(&limits) else {
                    let in_work = tested.end().since(tested.start());
                    assert!(
                        in_work >= limits.in_flight_max,
                        "{at}: no next offset below the in-flight limit"
                    );
                    continue;
                };
                let first = model
                    .states
                    .range(model.start..)
                    .find(|(_, far)| matches!(far, OffsetState::New | OffsetState::Available(_)));
                assert_eq!(first.map(|(at, _)| Offset(*at)), Some(from), "{at}");
                let wanted = AcquireLimits {
                    records_max: 1 + random.below(12),
                    is_strict: random.below(2) == 0,
                    batch_records: 1 + random.below(9),
                    has_records: false,
                };
                let found: Vec<_> =
                    log.iter().filter(|batch| batch.last >= from).take(4).copied().collect();
                let acquired = tested.acquire(now, &limits, &members[member], &found, wanted);
                let count: i64 = acquired.iter().map(|a| a.last.since(a.first) + 1).sum();
                assert!(!wanted.is_strict || count <= wanted.records_max, "{at}");
                given += count;
                for one in &acquired {
                    for offset in one.first.0..=one.last.0 {
                        let batch =
                            found.iter().find(|b| b.first.0 <= offset && offset <= b.last.0);
                        assert!(batch.is_some_and(|batch| batch.is_deliverable), "{at}: {offset}");
                        let far = model.states.get_mut(&offset).unwrap();
                        let before = match *far {
                            OffsetState::New => 0,
                            OffsetState::Available(deliveries) => deliveries,
                            other => panic!("{at}: {offset} is {other:?}"),
                        };
                        assert_eq!(one.deliveries, before + 1, "{at}: {offset}");
                        assert!(one.deliveries <= limits.deliveries_max, "{at}: {offset}");
                        *far = OffsetState::Locked(before + 1, member, now + limits.lock_ms);
                    }
                }
                // Update the newly tracked offsets that were not acquired. Undeliverable ones are
                // complete unless the share-partition has not examined them yet.
                for offset in model.start..tested.end().0 {
                    let batch = log.iter().find(|b| b.first.0 <= offset && offset <= b.last.0);
                    let far = model.states.get_mut(&offset).unwrap();
                    if !batch.is_some_and(|batch| batch.is_deliverable) && *far == OffsetState::New
                    {
                        let kept = tested.persistent_state();
                        let is_open = kept.batches.iter().any(|b| {
                            b.first.0 <= offset
                                && offset <= b.last.0
                                && b.state == DeliveryState::Available
                        });
                        *far = if is_open { OffsetState::Available(0) } else { OffsetState::Done };
                    } else if *far == OffsetState::New {
                        *far = OffsetState::Available(0);
                    }
                }
            }
            4..=6 => {
                let first = model.start - 3 + random.below(30);
                let last = first + random.below(8) - 1;
                let code = |random: &mut Random| {
                    AcknowledgeType::from_code(random.below(5) as i8).unwrap()
                };
                let types: Vec<_> = match random.below(2) {
                    0 => vec![code(&mut random)],
                    _ => (first..=last).map(|_| code(&mut random)).collect(),
                };
                let records = AcknowledgedRecords {
                    first: Offset(first),
                    last: Offset(last),
                    types: types.clone(),
                };
                let reported = tested.acknowledge(now, &limits, MEMBERS[member], &[records]);
                let mine = |far: &OffsetState| matches!(far, OffsetState::Locked(_, by, _) if *by == member);
                let known = first.max(model.start)..=last;
                let expected = if last < first || first < 0 {
                    Err(AcknowledgeError::Invalid)
                } else if last < model.start {
                    Ok(())
                } else if last >= tested.end().0 {
                    Err(AcknowledgeError::Invalid)
                } else if known.clone().all(|offset| mine(&model.states[&offset])) {
                    Ok(())
                } else {
                    Err(AcknowledgeError::NotAcquired)
                };
                assert_eq!(reported.map(|_| ()), expected, "{at}: {first} to {last}");
                if expected.is_ok() {
                    for offset in known {
                        let reported = *types.get((offset - first) as usize).unwrap_or(&types[0]);
                        let OffsetState::Locked(deliveries, by, _) = model.states[&offset] else {
                            unreachable!()
                        };
                        let far = match reported {
                            AcknowledgeType::Renew => {
                                OffsetState::Locked(deliveries, by, now + limits.lock_ms)
                            }
                            AcknowledgeType::Release if deliveries < limits.deliveries_max => {
                                OffsetState::Available(deliveries)
                            }
                            AcknowledgeType::Release => {
                                model.discarded(deliveries, DiscardReason::TriedOften)
                            }
                            AcknowledgeType::Reject => {
                                model.discarded(deliveries, DiscardReason::Rejected)
                            }
                            AcknowledgeType::Accept | AcknowledgeType::Gap => OffsetState::Done,
                        };
                        model.states.insert(offset, far);
                    }
                }
            }
            7 => {
                tested.on_time(now, &limits);
                model.unlock_where(|_, until| until <= now);
            }
            8 => {
                tested.release(&limits, MEMBERS[member]);
                model.unlock_where(|by, _| by == member);
            }
            _ if random.below(4) == 0 => {
                // The broker restarts: locks are lost, and completed records stay complete.
                let kept = tested.persistent_state();
                tested = SharePartition::restore(&kept, &limits);
                for far in model.states.values_mut() {
                    // Kafka persists no acquisition, so a restart never uses up the last attempt.
                    if let OffsetState::Locked(deliveries, ..) = *far {
                        *far = OffsetState::Available(deliveries.min(LIMITS.deliveries_max - 1));
                    }
                    if let OffsetState::Dead(deliveries, why) = far
                        && *deliveries == LIMITS.deliveries_max
                    {
                        *why = DiscardReason::TriedOften;
                    }
                }
            }
            _ if random.below(4) == 0 => {
                let start = model.start + random.below(12);
                tested.on_log_start(Offset(start));
                model.states.range_mut(..start).for_each(|(_, far)| *far = OffsetState::Done);
            }
            _ => {
                // Some records reach the dead letter queue, in order and with their reason and
                // delivery count.
                let dead = tested.dead(1 + random.below(6));
                let offsets = dead.iter().flat_map(|one| {
                    (one.first.0..=one.last.0)
                        .map(|at| (at, OffsetState::Dead(one.deliveries, one.why)))
                });
                let offsets: Vec<_> = offsets.collect();
                let is_dead =
                    |(_, far): &(&i64, &OffsetState)| matches!(far, OffsetState::Dead(..));
                let all = model.states.iter().filter(is_dead).map(|(at, far)| (*at, *far));
                assert_eq!(offsets, all.take(offsets.len()).collect::<Vec<_>>(), "{at}");
                tested.archive(&dead);
                model.states.extend(offsets.iter().map(|(at, _)| (*at, OffsetState::Done)));
                dead_lettered += offsets.len();
            }
        }
        model.move_start();
        assert_eq!(tested.start().0, model.start, "{at}");
        let locks = model.states.values().filter_map(|far| match far {
            OffsetState::Locked(_, _, until) => Some(*until),
            _ => None,
        });
        assert_eq!(tested.next_deadline(), locks.min(), "{at}");
        if model.start > 290 {
            break;
        }
    }
    assert!(given > 0, "seed {seed}");
    dead_lettered
}

#[test]
fn random_operations_match_the_per_offset_model() {
    let runs = std::env::var("WEIR_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(500);
    assert!((0..runs).map(run).sum::<usize>() > 0, "no record came to a dead letter queue");
}

#[test]
fn invalid_acknowledgements_are_rejected_as_a_whole() {
    let mut partition = SharePartition::new(Offset(0));
    let member = MemberId::from("a");
    let batch = FoundBatch { first: Offset(0), last: Offset(9), is_deliverable: true };
    let wanted =
        AcquireLimits { records_max: 10, is_strict: false, batch_records: 10, has_records: false };
    partition.acquire(0, &LIMITS, &member, &[batch], wanted);
    let accept = |first, last, types: usize| AcknowledgedRecords {
        first: Offset(first),
        last: Offset(last),
        types: vec![AcknowledgeType::Accept; types],
    };
    for wrong in [
        vec![accept(0, i64::MAX, 1)],
        vec![accept(i64::MIN, i64::MAX, 1)],
        vec![accept(5, i64::MAX, 1)],
        vec![accept(0, 3, 0)],
        vec![accept(0, 3, 3)],
        vec![accept(0, 10, 1)],
        vec![accept(0, 5, 1), accept(5, 6, 1)],
        vec![accept(6, 7, 1), accept(0, 1, 1)],
    ] {
        let refused = partition.acknowledge(0, &LIMITS, "a", &wrong);
        assert_eq!(refused, Err(AcknowledgeError::Invalid), "{wrong:?}");
        assert_eq!(partition.start(), Offset(0));
    }
    assert_eq!(
        partition.acknowledge(0, &LIMITS, "a", &[accept(0, 3, 4), accept(5, 9, 1)]),
        Ok(true)
    );
    assert_eq!((partition.start(), partition.persistent_state().completed()), (Offset(4), 5));
    assert_eq!(
        partition.acknowledge(0, &LIMITS, "b", &[accept(4, 4, 1)]),
        Err(AcknowledgeError::NotAcquired)
    );
    assert_eq!(partition.acknowledge(0, &LIMITS, "a", &[accept(4, 4, 1)]), Ok(true));
    assert_eq!(partition.start(), Offset(10));
}

#[test]
fn compacted_offsets_are_archived_unless_acquired() {
    let mut partition = SharePartition::new(Offset(0));
    let at =
        |offset| FoundBatch { first: Offset(offset), last: Offset(offset), is_deliverable: true };
    let one =
        AcquireLimits { records_max: 1, is_strict: true, batch_records: 1, has_records: false };
    for (offset, member) in ["a", "a", "a", "b", "a"].into_iter().enumerate() {
        partition.acquire(0, &LIMITS, &member.into(), &[at(offset as i64)], one);
    }
    partition.release(&LIMITS, "a");
    partition.on_found(Offset(0), &[at(1), at(7)]);
    assert_eq!((partition.start(), partition.in_flight()), (Offset(1), 1));
    partition.acquire(0, &LIMITS, &"a".into(), &[at(1)], one);
    assert_eq!(partition.next_offset(&LIMITS), Some(Offset(5)), "2 and 4 are gone");
}
