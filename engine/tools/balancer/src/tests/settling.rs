//! Runs the watcher's history and decisions against modelled logs under a steady load.

use super::{MB, racked};
use crate::*;
use runtime::random::{Random, for_fuzzing};
use std::time::Duration;

/// The observations of one run. Every log has been through a whole cycle after a third of them.
const TICKS: u64 = 900;
/// Observations miss the very top of a cycle, so the true peaks may exceed the tolerance by this.
const SAMPLING_PERCENT: i64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    RetentionBytes,
    RetentionTime,
    Compacted,
    Tiered,
    Idle,
    IdleTiered,
    /// It starts below its retention.
    Growing,
    /// It never deletes anything.
    Unlimited,
}
use Kind::*;

struct Replica {
    broker: i32,
    bytes: i64,
    /// The bytes that were copied to create it.
    cost: i64,
}

/// Each replica grows to `floor + cycle` bytes, and then loses `cycle` bytes at once.
struct Log {
    initial: Partition,
    kind: Kind,
    per_tick: i64,
    floor: i64,
    cycle: i64,
    appended: i64,
    replicas: Vec<Replica>,
}

impl Log {
    fn size(&self) -> i64 {
        self.replicas.iter().map(|one| one.bytes).max().unwrap()
    }

    fn true_peak(&self) -> i64 {
        match self.kind {
            Idle | IdleTiered | Unlimited => self.appended,
            _ => self.floor + self.cycle,
        }
    }

    fn tiered(&self) -> Option<crate::Tiered> {
        let pending_bytes = self.appended % (self.cycle / 4);
        matches!(self.kind, Tiered | IdleTiered)
            .then_some(crate::Tiered { remote_bytes: self.appended - pending_bytes, pending_bytes })
    }

    fn append(&mut self, random: &mut Random) {
        let bytes = self.per_tick * between(random, 80, 120) / 100;
        self.appended += bytes;
        for one in &mut self.replicas {
            one.bytes += bytes;
            if self.kind != Unlimited && one.bytes >= self.floor + self.cycle {
                one.bytes -= self.cycle;
            }
        }
    }

    fn observe(&self) -> Partition {
        let replicas = self.replicas.iter().map(|one| one.broker).collect();
        Partition { replicas, bytes: self.size(), tiered: self.tiered(), ..self.initial.clone() }
    }

    /// Returns the bytes copied.
    fn reassign(&mut self, brokers: &[i32]) -> i64 {
        let cost = self.tiered().map_or(self.replicas[0].bytes, |one| one.pending_bytes);
        let (mut old, mut copied) = (std::mem::take(&mut self.replicas), 0);
        for &broker in brokers {
            let kept = old.iter().position(|one| one.broker == broker).map(|at| old.remove(at));
            copied += if kept.is_some() { 0 } else { cost };
            self.replicas.push(kept.unwrap_or(Replica { broker, bytes: cost, cost }));
        }
        copied
    }
}

fn between(random: &mut Random, low: i64, high: i64) -> i64 {
    low + random.below((high - low + 1) as u64) as i64
}

/// A topic whose replicas are assigned in turn to the first `brokers`.
#[derive(Clone, Copy, Debug)]
struct Topic {
    kind: Kind,
    partitions: i64,
    factor: i64,
    brokers: i64,
    rate: i64,
    is_skewed: bool,
    /// The retention and the segment size, in ticks of the topic's lowest rate.
    floor_ticks: i64,
    cycle_ticks: i64,
}

struct World {
    random: Random,
    tick_s: i64,
    brokers: Vec<Broker>,
    logs: Vec<Log>,
}

#[derive(Debug, Default)]
struct Outcome {
    copies: usize,
    copied_bytes: i64,
    /// The last move that no growth has forced.
    last_move_at: u64,
}

impl World {
    fn new(seed: u64, tick_s: i64, brokers: Vec<Broker>, topics: &[Topic]) -> Self {
        let mut world = Self { random: Random::new(seed), tick_s, brokers, logs: Vec::new() };
        for (number, topic) in topics.iter().enumerate() {
            (0..topic.partitions).for_each(|index| world.add_log(number, topic, index));
        }
        world
    }

    fn add_log(&mut self, number: usize, topic: &Topic, index: i64) {
        let (random, kind, unit) = (&mut self.random, topic.kind, topic.rate * self.tick_s);
        let per_tick = unit * if topic.is_skewed { between(random, 10, 30) } else { 10 } / 10;
        let is_by_bytes = matches!(kind, RetentionBytes | Tiered);
        let floor = topic.floor_ticks * if is_by_bytes { unit } else { per_tick };
        let segment_bytes = topic.cycle_ticks * unit;
        // The cleaner waits until the closed segments are half dirty.
        let cycle = segment_bytes * if kind == Compacted { 1 + floor / segment_bytes } else { 1 };
        let bytes = match kind {
            Growing => floor / 3,
            Idle | IdleTiered | Unlimited => floor,
            _ => floor + between(random, 0, cycle - 1),
        };
        let retention = Retention {
            bytes: is_by_bytes.then_some(floor),
            ms: matches!(kind, RetentionTime | Growing)
                .then_some(topic.floor_ticks * self.tick_s * 1000),
            segment_bytes,
            segment_ms: i64::MAX,
        };
        let broker = |slot| 1 + ((self.logs.len() as i64 + slot) % topic.brokers) as i32;
        let initial = Partition {
            topic: format!("t{number}"),
            index: index as i32,
            replicas: (0..topic.factor).map(broker).collect(),
            replication_factor: topic.factor as usize,
            is_tiered: matches!(kind, Tiered | IdleTiered),
            retention: (kind != Compacted).then_some(retention),
            ..Partition::default()
        };
        let replicas = initial.replicas.iter().map(|&broker| Replica { broker, bytes, cost: 0 });
        self.logs.push(Log {
            replicas: replicas.collect(),
            per_tick: if matches!(kind, Idle | IdleTiered) { 0 } else { per_tick },
            appended: bytes + if kind == Tiered { 10 * cycle } else { 0 },
            initial,
            kind,
            floor,
            cycle,
        });
    }

    /// Runs a new watcher. A batch takes up to three ticks.
    fn watch(&mut self, throttle: i64) -> Outcome {
        let (mut history, mut outcome) = (History::default(), Outcome::default());
        let (mut running, mut done_at) = (Vec::<Change>::new(), 0);
        let mut forced_until = 0;
        for tick in 0..TICKS {
            // The shares of unlimited topics of different ages drift forever, and may pass the tolerance.
            if self.logs[0].kind == Unlimited && self.imbalance_percent() >= TOLERANCE_PERCENT {
                forced_until = tick + 20;
            }
            self.logs.iter_mut().for_each(|log| log.append(&mut self.random));
            for change in running.extract_if(.., |_| tick >= done_at) {
                let copied = self.logs[change.partition].reassign(&change.replicas);
                outcome.copies += usize::from(copied > 0);
                outcome.copied_bytes += copied;
                if tick >= forced_until {
                    outcome.last_move_at = tick;
                }
            }
            let partitions = self.logs.iter().map(Log::observe).collect();
            let mut cluster =
                Cluster { brokers: self.brokers.clone(), partitions, ..Cluster::default() };
            for change in &running {
                let one = &mut cluster.partitions[change.partition];
                (one.replicas, one.is_moving) = (change.replicas.clone(), true);
            }
            history.observe(Duration::from_secs(tick * self.tick_s as u64), &mut cluster);
            if running.is_empty() && history.has_rates() {
                let plan = history.next_batch(&mut cluster, throttle);
                history.record_started(&cluster, &plan);
                (running, done_at) = (plan.changes, tick + 1 + self.random.below(3));
            }
        }
        outcome
    }

    /// The bytes of one copy for each replica that the initial placement did not have.
    fn needed_bytes(&self) -> i64 {
        let of = |log: &Log| {
            let new = log.replicas.iter().filter(|one| !log.initial.replicas.contains(&one.broker));
            new.map(|one| one.cost).sum::<i64>()
        };
        self.logs.iter().map(of).sum()
    }

    /// The largest distance of a broker's true peak sizes from their mean.
    fn imbalance_percent(&self) -> i64 {
        let mut held = vec![0; self.brokers.len()];
        for log in &self.logs {
            log.replicas.iter().for_each(|one| held[one.broker as usize - 1] += log.true_peak());
        }
        let mean = held.iter().sum::<i64>() / held.len() as i64;
        held.iter().map(|bytes| (bytes - mean).abs() * 100 / mean).max().unwrap()
    }
}

/// A cluster that may have new brokers. Each topic has enough partitions for a balance to exist.
fn random_world(seed: u64) -> (World, Vec<Topic>) {
    let random = &mut Random::new(seed);
    let (count, racks) = if random.one_in(4) { (6, 3) } else { (between(random, 3, 7), 0) };
    let (brokers, is_unlimited) = (between(random, 3, count), random.one_in(10));
    let kinds = [RetentionBytes, RetentionTime, Compacted, Tiered, Idle, IdleTiered, Growing];
    let topics = (0..between(random, 1, 4)).map(|_| Topic {
        kind: if is_unlimited { Unlimited } else { kinds[random.below(7) as usize] },
        partitions: between(random, 5 * count, 8 * count),
        factor: between(random, 1, 3),
        brokers,
        rate: between(random, 1, 20) * 50_000,
        is_skewed: random.one_in(2),
        floor_ticks: if random.one_in(2) {
            between(random, 2, 10)
        } else {
            between(random, 10, 100)
        },
        cycle_ticks: between(random, 15, 100),
    });
    let topics: Vec<Topic> = topics.collect();
    let tick_s = [1, 15, 15, 300][random.below(4) as usize];
    (World::new(seed, tick_s, racked(count as u64, racks), &topics), topics)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn fuzz_watcher_settles_on_a_balanced_placement_and_copies_little_more_than_that_needs() {
    let (mut random, runs) = for_fuzzing();
    let (mut worst, mut failures) = (1.0_f64, Vec::new());
    for run in 0..runs / 250 {
        let (mut world, topics) = random_world(random.below(u64::MAX));
        let outcome = world.watch(world.tick_s * MB * between(&mut random, 2, 50));
        let ratio = outcome.copied_bytes as f64 / world.needed_bytes().max(1) as f64;
        let imbalance = world.imbalance_percent();
        worst = worst.max(ratio);
        for (has_failed, fault) in [
            (outcome.last_move_at > TICKS * 2 / 3, "does not settle"),
            (ratio > 1.5, "copies too much"),
            (imbalance > TOLERANCE_PERCENT + SAMPLING_PERCENT, "is not balanced"),
        ] {
            let kinds = Vec::from_iter(topics.iter().map(|one| (one.kind, one.factor)));
            let figures =
                format!("ratio {ratio:.2}, imbalance {imbalance}%, tick {} s", world.tick_s);
            failures.extend(
                has_failed.then(|| format!("run {run} {fault}: {figures}, {outcome:?}, {kinds:?}")),
            );
        }
    }
    println!("The worst ratio of copied to needed bytes is {worst:.2}.");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

const EVEN: Topic = Topic {
    kind: RetentionBytes,
    partitions: 24,
    factor: 1,
    brokers: 4,
    rate: 100_000,
    is_skewed: false,
    floor_ticks: 3,
    cycle_ticks: 30,
};

#[test]
fn even_placement_stays_although_segments_are_much_larger_than_the_retention() {
    for (seed, kind) in (0..6).zip([RetentionBytes, RetentionTime].into_iter().cycle()) {
        let mut world = World::new(seed, 15, racked(4, 0), &[Topic { kind, ..EVEN }]);
        assert_eq!(world.watch(50 * MB).copies, 0, "seed {seed}");
    }
}

#[test]
fn new_broker_gets_only_its_share_of_tiered_partitions_even_if_the_watcher_restarts() {
    for kind in [IdleTiered, Tiered] {
        let topic = Topic { kind, partitions: 12, brokers: 2, floor_ticks: 100, ..EVEN };
        let mut world = World::new(1, 15, racked(3, 0), &[topic]);
        assert_eq!([(); 2].map(|()| world.watch(50 * MB).copies), [4, 0], "{kind:?}");
    }
}
