//! A share-partition beside a model that knows each offset by itself: whatever is done, both say the same.

use model::Offset;
use share_partition::{
    AcknowledgeType, AcknowledgedRecords, DeliveryState, FoundBatch, GivenUp, MemberId, Refused,
    ShareLimits, SharePartition, Wanted,
};
use std::collections::BTreeMap;

const LIMITS: ShareLimits =
    ShareLimits { lock_ms: 100, deliveries_max: 3, in_flight_max: 30, has_dead_letters: false };
const MEMBERS: [&str; 3] = ["a", "b", "c"];

struct Random(u64);

impl Random {
    fn below(&mut self, below: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        ((self.0 >> 33) % below as u64) as i64
    }
}

/// How far an offset is: who has it until when, or what became of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Far {
    New,
    Available(i16),
    Locked(i16, usize, u64),
    /// On its way to the dead letter queue.
    Dead(i16, GivenUp),
    Done,
}

/// Batches from an offset on: gaps between some, a marker here and there.
fn log(random: &mut Random) -> Vec<FoundBatch> {
    let (mut batches, mut next) = (Vec::new(), 0);
    while next < 300 {
        next += if random.below(6) == 0 { random.below(4) } else { 0 };
        let last = next + random.below(7);
        let is_given = random.below(8) > 0;
        batches.push(FoundBatch { first: Offset(next), last: Offset(last), is_given });
        next = last + 1;
    }
    batches
}

struct Model {
    far: BTreeMap<i64, Far>,
    start: i64,
    has_dead_letters: bool,
}

impl Model {
    fn given_up(&self, deliveries: i16, why: GivenUp) -> Far {
        if self.has_dead_letters { Far::Dead(deliveries, why) } else { Far::Done }
    }

    fn give_up(&mut self, ends: impl Fn(usize, u64) -> bool) {
        let has_dead_letters = self.has_dead_letters;
        for far in self.far.values_mut() {
            if let Far::Locked(deliveries, by, until) = *far
                && ends(by, until)
            {
                let is_last = deliveries >= LIMITS.deliveries_max;
                *far = match is_last {
                    true if has_dead_letters => Far::Dead(deliveries, GivenUp::TriedOften),
                    true => Far::Done,
                    false => Far::Available(deliveries),
                };
            }
        }
    }

    fn move_start(&mut self) {
        while self.far.get(&self.start) == Some(&Far::Done) {
            self.start += 1;
        }
    }
}

/// One run; how many records came to the dead letter queue.
fn run(seed: u64) -> usize {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let log = log(&mut random);
    let members: Vec<MemberId> = MEMBERS.iter().map(|name| MemberId::from(*name)).collect();
    let mut tested = SharePartition::new(Offset(0));
    let limits = ShareLimits { has_dead_letters: seed % 2 == 1, ..LIMITS };
    let mut model = Model {
        far: (0..400).map(|at| (at, Far::New)).collect(),
        start: 0,
        has_dead_letters: limits.has_dead_letters,
    };
    let mut now = 0;
    let (mut given, mut buried) = (0, 0);
    for step in 0..400 {
        let who = random.below(3) as usize;
        now += random.below(20) as u64;
        let at = format!("seed {seed} step {step}");
        match random.below(10) {
            0..=3 => {
                let Some(from) = tested.next_offset(&limits) else {
                    let in_work = tested.end().since(tested.start());
                    assert!(
                        in_work >= limits.in_flight_max,
                        "{at}: nothing more though there is room"
                    );
                    continue;
                };
                let first = model
                    .far
                    .range(model.start..)
                    .find(|(_, far)| matches!(far, Far::New | Far::Available(_)));
                assert_eq!(first.map(|(at, _)| Offset(*at)), Some(from), "{at}");
                let wanted = Wanted {
                    records_max: 1 + random.below(12),
                    is_strict: random.below(2) == 0,
                    batch_records: 1 + random.below(9),
                };
                let found: Vec<_> =
                    log.iter().filter(|batch| batch.last >= from).take(4).copied().collect();
                let acquired = tested.acquire(now, &limits, &members[who], &found, wanted);
                let count: i64 = acquired.iter().map(|a| a.last.since(a.first) + 1).sum();
                assert!(!wanted.is_strict || count <= wanted.records_max, "{at}");
                given += count;
                for one in &acquired {
                    for offset in one.first.0..=one.last.0 {
                        let batch =
                            found.iter().find(|b| b.first.0 <= offset && offset <= b.last.0);
                        assert!(batch.is_some_and(|batch| batch.is_given), "{at}: {offset}");
                        let far = model.far.get_mut(&offset).unwrap();
                        let before = match *far {
                            Far::New => 0,
                            Far::Available(deliveries) => deliveries,
                            other => panic!("{at}: {offset} is {other:?}"),
                        };
                        assert_eq!(one.deliveries, before + 1, "{at}: {offset}");
                        assert!(one.deliveries <= limits.deliveries_max, "{at}: {offset}");
                        *far = Far::Locked(before + 1, who, now + limits.lock_ms);
                    }
                }
                // Offsets in front of the end that no member can have are done with; others were looked at, no more.
                for offset in model.start..tested.end().0 {
                    let batch = log.iter().find(|b| b.first.0 <= offset && offset <= b.last.0);
                    let far = model.far.get_mut(&offset).unwrap();
                    if !batch.is_some_and(|batch| batch.is_given) && *far == Far::New {
                        let kept = tested.kept();
                        let is_open = kept.batches.iter().any(|b| {
                            b.first.0 <= offset
                                && offset <= b.last.0
                                && b.state == DeliveryState::Available
                        });
                        *far = if is_open { Far::Available(0) } else { Far::Done };
                    } else if *far == Far::New {
                        *far = Far::Available(0);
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
                let said = tested.acknowledge(now, &limits, MEMBERS[who], &[records]);
                let mine = |far: &Far| matches!(far, Far::Locked(_, by, _) if *by == who);
                let known = first.max(model.start)..=last;
                let expected = if last < first || first < 0 {
                    Err(Refused::Invalid)
                } else if last < model.start {
                    Ok(())
                } else if last >= tested.end().0 {
                    Err(Refused::Invalid)
                } else if known.clone().all(|offset| mine(&model.far[&offset])) {
                    Ok(())
                } else {
                    Err(Refused::NotAcquired)
                };
                assert_eq!(said.map(|_| ()), expected, "{at}: {first} to {last}");
                if expected.is_ok() {
                    for offset in known {
                        let said = *types.get((offset - first) as usize).unwrap_or(&types[0]);
                        let Far::Locked(deliveries, by, _) = model.far[&offset] else {
                            unreachable!()
                        };
                        let far = match said {
                            AcknowledgeType::Renew => {
                                Far::Locked(deliveries, by, now + limits.lock_ms)
                            }
                            AcknowledgeType::Release if deliveries < limits.deliveries_max => {
                                Far::Available(deliveries)
                            }
                            AcknowledgeType::Release => {
                                model.given_up(deliveries, GivenUp::TriedOften)
                            }
                            AcknowledgeType::Reject => {
                                model.given_up(deliveries, GivenUp::Rejected)
                            }
                            AcknowledgeType::Accept | AcknowledgeType::Gap => Far::Done,
                        };
                        model.far.insert(offset, far);
                    }
                }
            }
            7 => {
                tested.on_time(now, &limits);
                model.give_up(|_, until| until <= now);
            }
            8 => {
                tested.release(&limits, MEMBERS[who]);
                model.give_up(|by, _| by == who);
            }
            _ if random.below(4) == 0 => {
                // The broker stops and comes back: locks are gone, what was done stays so.
                let kept = tested.kept();
                tested = SharePartition::restore(&kept, &limits);
                model.give_up(|_, _| true);
                for far in model.far.values_mut() {
                    if let Far::Dead(deliveries, why) = far
                        && *deliveries == LIMITS.deliveries_max
                    {
                        *why = GivenUp::TriedOften;
                    }
                }
            }
            _ if random.below(4) == 0 => {
                let start = model.start + random.below(12);
                tested.on_log_start(Offset(start));
                model.far.range_mut(..start).for_each(|(_, far)| *far = Far::Done);
            }
            _ => {
                // Some come to the dead letter queue: in order, and why and how often is told of each.
                let dead = tested.dead(1 + random.below(6));
                let offsets = dead.iter().flat_map(|one| {
                    (one.first.0..=one.last.0).map(|at| (at, Far::Dead(one.deliveries, one.why)))
                });
                let offsets: Vec<_> = offsets.collect();
                let is_dead = |(_, far): &(&i64, &Far)| matches!(far, Far::Dead(..));
                let all = model.far.iter().filter(is_dead).map(|(at, far)| (*at, *far));
                assert_eq!(offsets, all.take(offsets.len()).collect::<Vec<_>>(), "{at}");
                tested.archive(&dead);
                model.far.extend(offsets.iter().map(|(at, _)| (*at, Far::Done)));
                buried += offsets.len();
            }
        }
        model.move_start();
        assert_eq!(tested.start().0, model.start, "{at}");
        let locks = model.far.values().filter_map(|far| match far {
            Far::Locked(_, _, until) => Some(*until),
            _ => None,
        });
        assert_eq!(tested.next_deadline(), locks.min(), "{at}");
        if model.start > 290 {
            break;
        }
    }
    assert!(given > 0, "seed {seed}");
    buried
}

#[test]
fn whatever_is_done_each_offset_is_as_far_as_it_should_be() {
    let runs = std::env::var("WEIR_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(500);
    assert!((0..runs).map(run).sum::<usize>() > 0, "no record came to a dead letter queue");
}

#[test]
fn acknowledgements_that_no_member_can_mean_are_refused_whole() {
    let mut partition = SharePartition::new(Offset(0));
    let member = MemberId::from("a");
    let batch = FoundBatch { first: Offset(0), last: Offset(9), is_given: true };
    let wanted = Wanted { records_max: 10, is_strict: false, batch_records: 10 };
    partition.acquire(0, &LIMITS, &member, &[batch], wanted);
    let said = |first, last, types: usize| AcknowledgedRecords {
        first: Offset(first),
        last: Offset(last),
        types: vec![AcknowledgeType::Accept; types],
    };
    for wrong in [
        vec![said(0, i64::MAX, 1)],
        vec![said(i64::MIN, i64::MAX, 1)],
        vec![said(5, i64::MAX, 1)],
        vec![said(0, 3, 0)],
        vec![said(0, 3, 3)],
        vec![said(0, 10, 1)],
        vec![said(0, 5, 1), said(5, 6, 1)],
        vec![said(6, 7, 1), said(0, 1, 1)],
    ] {
        let refused = partition.acknowledge(0, &LIMITS, "a", &wrong);
        assert_eq!(refused, Err(Refused::Invalid), "{wrong:?}");
        assert_eq!(partition.start(), Offset(0));
    }
    assert_eq!(partition.acknowledge(0, &LIMITS, "a", &[said(0, 3, 4), said(5, 9, 1)]), Ok(true));
    assert_eq!((partition.start(), partition.kept().completed()), (Offset(4), 5));
    assert_eq!(partition.acknowledge(0, &LIMITS, "b", &[said(4, 4, 1)]), Err(Refused::NotAcquired));
    assert_eq!(partition.acknowledge(0, &LIMITS, "a", &[said(4, 4, 1)]), Ok(true));
    assert_eq!(partition.start(), Offset(10));
}

#[test]
fn what_is_not_found_again_is_done_with_unless_somebody_works_on_it() {
    let mut partition = SharePartition::new(Offset(0));
    let at = |offset| FoundBatch { first: Offset(offset), last: Offset(offset), is_given: true };
    let one = Wanted { records_max: 1, is_strict: true, batch_records: 1 };
    for (offset, member) in ["a", "a", "a", "b", "a"].into_iter().enumerate() {
        partition.acquire(0, &LIMITS, &member.into(), &[at(offset as i64)], one);
    }
    partition.release(&LIMITS, "a");
    partition.on_found(Offset(0), &[at(1), at(7)]);
    assert_eq!((partition.start(), partition.in_flight()), (Offset(1), 1));
    partition.acquire(0, &LIMITS, &"a".into(), &[at(1)], one);
    assert_eq!(partition.next_offset(&LIMITS), Some(Offset(5)), "2 and 4 are gone");
}
