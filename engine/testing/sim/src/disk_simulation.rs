//! Measures the write path on disks of different speeds.
//!
//! A seed chooses a disk, a load, and a change of either. Before and after the change, the write
//! policy's throughput is compared with that of the better fixed choice: the journal for all flushes,
//! or only for the small ones.

use model::write_rule::{JOURNALED_BYTES_MAX, SMALL_FLUSH_BYTES, Threshold};
use model::{
    BatchBuilder, Compression, LeaderEpoch, LogSettings, PartitionIndex, RecordBatch, TopicId,
    TopicPartition,
};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::random::Random;
use runtime::simulated::{Disk, Simulation, Speed};
use runtime::{Io, Runtime, fs, timer};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use storage::write_policy::{Report, SharedPolicy};
use storage::{Journal, Log, LogDir, Replay, TailCache};

/// The records that a seed sends with each of its disks and loads.
pub const PHASE_BYTES: usize = 600 << 20;

/// The requests of producers with `acks=all`.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of partitions that get records.
    pub partitions: usize,
    /// The size of a batch.
    pub batch_bytes: usize,
    /// The number of batches in a request, each for another partition.
    pub batches: usize,
    /// The most requests in flight.
    pub in_flight: usize,
    /// The offered load.
    pub bytes_per_s: f64,
}

/// A broker's part in a run.
#[derive(Clone, Copy, Debug)]
pub struct Broker {
    /// The number of active shards.
    pub shards: usize,
    /// The threshold that replaces the policy's, if any.
    pub pinned: Option<Threshold>,
    /// The size of one file of each journal together, and the size to which that may grow.
    pub journal_bytes: (u64, u64),
}

impl Default for Broker {
    fn default() -> Self {
        Self { shards: 1, pinned: None, journal_bytes: (56 << 20, 296 << 20) }
    }
}

/// The measurement of one disk and load.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    /// The acknowledged bytes per second.
    pub bytes_per_s: f64,
    /// The disk's operations per second.
    pub iops: f64,
    /// The bytes that the disk wrote per second.
    pub disk_bytes_per_s: f64,
    /// The median and the 99th percentile of the time from a request's schedule to its response.
    pub latency_ms: [f64; 2],
    /// What the policy reports at the end.
    pub report: Report,
}

/// Sends `bytes` for each disk and load in turn, and measures the last two thirds of each.
///
/// # Panics
/// A write fails.
#[must_use]
pub fn measure(broker: Broker, phases: &[(Speed, Load)], bytes: usize) -> Vec<Measured> {
    let (disk, policy) = (Disk::default(), Arc::new(SharedPolicy::default()));
    disk.discard_writes();
    disk.set_speed(phases[0].0);
    broker.pinned.into_iter().for_each(|threshold| policy.pin(threshold));
    let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1)));
    let body = async {
        let partitions = phases.iter().map(|(_, load)| load.partitions).fold(0, usize::max);
        let (logs, mut results) = (open(broker, partitions, &policy).await, Vec::new());
        timer::sleep(std::time::Duration::from_secs(2)).await;
        for (speed, load) in phases {
            disk.set_speed(*speed);
            results.push(produce((&disk, &policy), &logs, *load, bytes).await);
        }
        results
    };
    machine.expect("a simulated runtime").block_on(body).expect("the power stays on")
}

/// Creates the logs, each with a task that flushes it as the broker does.
async fn open(broker: Broker, partitions: usize, policy: &Arc<SharedPolicy>) -> Vec<Rc<Log>> {
    let (path, mut homes) = (Path::new("/d"), Vec::new());
    fs::create_dir_all(&path.join("partitions")).expect("the disk works");
    let [bytes, most] =
        <[u64; 2]>::from(broker.journal_bytes).map(|all| all / broker.shards as u64);
    for shard in 0..broker.shards {
        let journal = Journal::new(path, shard, bytes, true, Replay::default().start_of(shard));
        journal.resize(bytes, most);
        let cache = TailCache::new((partitions.div_ceil(broker.shards) + 1) * (384 << 10));
        homes.push(LogDir::new(path, true, &cache, Some(Rc::clone(&journal)), Arc::default()));
        homes[shard].share_policy(policy, shard);
        journal.begin().await.expect("the disk works");
    }
    let create = |number: usize| {
        let partition = PartitionIndex(number as i32);
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition };
        let log = Log::create(&homes[number % broker.shards], id, LogSettings::default());
        let log = log.expect("the disk works");
        let flushed = Rc::clone(&log);
        runtime::spawn(async move {
            loop {
                flushed.changed().until(|| flushed.is_dirty(true).then_some(())).await;
                flushed.flush(true).await.expect("the disk works");
            }
        });
        log
    };
    (0..partitions).map(create).collect()
}

async fn produce(
    (disk, policy): (&Disk, &SharedPolicy),
    logs: &[Rc<Log>],
    load: Load,
    bytes: usize,
) -> Measured {
    let mut builder = BatchBuilder::default();
    builder.begin(0);
    builder.push(0, None, Some(&vec![7; load.batch_bytes]), &[]);
    let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 21);
    let (batch, request_bytes) = (batch.expect("well-formed"), load.batch_bytes * load.batches);
    let (requests, started, mut random) = (bytes / request_bytes, clock::now(), Random::new(7));
    let responses = Rc::new((Cell::new(0), Notify::default(), RefCell::new(Vec::new())));
    let mut warm = (started, 0, 0, 0);
    for request in 0..requests {
        let due =
            Nanos(started.0 + ((request * request_bytes) as f64 * 1e9 / load.bytes_per_s) as u64);
        timer::sleep_until(due).await;
        responses.1.until(|| (request - responses.0.get() < load.in_flight).then_some(())).await;
        // The request comes over a network, so it misses the write that follows the last response.
        timer::next_turn().await;
        if request == requests / 3 {
            warm = (clock::now(), responses.0.get(), disk.operations(), disk.written_bytes().0);
        }
        let first = random.below(load.partitions as u64) as usize;
        let append = |index: usize| {
            let log = &logs[(first + index) % load.partitions];
            log.append(batch, log.log_end(), LeaderEpoch(1)).expect("the log is online");
            log.changed().notify();
            (Rc::clone(log), log.log_end())
        };
        let (ends, responses) =
            (Vec::from_iter((0..load.batches).map(append)), Rc::clone(&responses));
        runtime::spawn(async move {
            for (log, end) in ends {
                log.changed().until(|| (log.flushed().durable >= end).then_some(())).await;
            }
            responses.0.set(responses.0.get() + 1);
            responses.2.borrow_mut().push(clock::now().since(due));
            responses.1.notify();
        });
    }
    let (seconds, mut latencies) =
        (clock::now().since(warm.0) as f64 / 1e9, responses.2.take().split_off(warm.1));
    latencies.sort_unstable();
    Measured {
        bytes_per_s: (latencies.len() * request_bytes) as f64 / seconds,
        iops: (disk.operations() - warm.2) as f64 / seconds,
        disk_bytes_per_s: (disk.written_bytes().0 - warm.3) as f64 / seconds,
        latency_ms: [50, 99].map(|rank| latencies[latencies.len() * rank / 100] as f64 / 1e6),
        report: policy.report(),
    }
}

/// A number between the bounds, of which each order of magnitude is equally likely.
fn between(random: &mut Random, least: f64, most: f64) -> u64 {
    (least * (most / least).powf(random.below(1_000) as f64 / 1e3)) as u64
}

fn any_disk(random: &mut Random) -> Speed {
    let (has_cache, bytes_per_s) = (random.one_in(3), between(random, 3e7, 5e8));
    // Large burst credit ends within the warm-up, after the policy has seen the disk at its best.
    let credit_ns = match random.one_in(3) {
        true => random.below(PHASE_BYTES as u64 / 5) * 1_000_000_000 / bytes_per_s,
        false => random.below(20_000_000),
    };
    Speed {
        latency_ns: between(random, 1e5, 3e6),
        iops: between(random, 500.0, 5e4),
        bytes_per_s,
        flush_ns: if has_cache { between(random, 5e5, 2e7) } else { 0 },
        burst_ns: if has_cache { 0 } else { credit_ns },
        jitter_percent: random.below(50),
    }
}

fn any_load(random: &mut Random) -> Load {
    let partitions = between(random, 2.0, 200.0) as usize;
    let (batch_bytes, in_flight_bytes) = (between(random, 6e3, 3e5), between(random, 6e5, 2e6));
    let in_flight = (in_flight_bytes / batch_bytes) as usize;
    let batches = (between(random, 1.0, 16.0) as usize).min(partitions).min(in_flight / 2);
    let (batch_bytes, in_flight) = (batch_bytes as usize, in_flight / batches);
    Load { partitions, batch_bytes, batches, in_flight, bytes_per_s: f64::INFINITY }
}

/// A broker, a disk and a load, and the same with another disk or another load.
pub fn any_case(random: &mut Random) -> (Broker, [(Speed, Load); 2]) {
    let broker = Broker { shards: [1, 1, 2, 8][random.below(4) as usize], ..Broker::default() };
    let mut phases = [(any_disk(random), any_load(random)); 2];
    match random.one_in(2) {
        true => phases[1].0 = any_disk(random),
        false => phases[1].1 = any_load(random),
    }
    (broker, phases)
}

/// The two fixed choices: the journal takes all flushes, or only the small ones.
pub const FIXED: [Threshold; 2] =
    [Threshold::exactly(JOURNALED_BYTES_MAX), Threshold::exactly(SMALL_FLUSH_BYTES)];

/// How the policy did with the disks and loads of some seeds.
#[derive(Debug, Default)]
pub struct Outcome {
    /// In how many phases the journal, and the segments, were clearly better.
    pub wins: [u64; 2],
    /// For each phase, the policy's throughput in percent of that of the better fixed choice.
    pub percents: Vec<u32>,
    /// The same with a load that is offered at about that throughput, in percent of what is possible.
    pub offered_percents: Vec<u32>,
}

/// Compares the policy with both fixed choices, on the disks and loads of one seed.
///
/// # Panics
/// The policy reaches less than half of the better choice.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    let random = &mut Random::new(seed);
    let (broker, phases) = any_case(random);
    let throughputs = |pinned, phases: &[(Speed, Load)]| {
        let measured = measure(Broker { pinned, ..broker }, phases, PHASE_BYTES);
        [0, 1].map(|phase| measured[phase].bytes_per_s)
    };
    let [journal, segment] = FIXED.map(|fixed| throughputs(Some(fixed), &phases));
    let best = [0, 1].map(|phase| journal[phase].max(segment[phase]));
    let mut offered = phases;
    for ((_, load), best) in offered.iter_mut().zip(best) {
        load.bytes_per_s = best * between(random, 60.0, 150.0) as f64 / 100.0;
    }
    let [percents, offered_percents] = [phases, offered].map(|phases| {
        let reached = throughputs(None, &phases);
        Vec::from_iter((0..phases.len()).map(|at| {
            let percent = 100.0 * reached[at] / best[at].min(phases[at].1.bytes_per_s);
            assert!(percent >= 50.0, "{percent:.0}% with {broker:?} in {:.0?}", phases[at]);
            percent as u32
        }))
    });
    let wins = |a: [f64; 2], b: [f64; 2]| (0..2).map(|at| u64::from(a[at] > 1.2 * b[at])).sum();
    Outcome { wins: [wins(journal, segment), wins(segment, journal)], percents, offered_percents }
}
