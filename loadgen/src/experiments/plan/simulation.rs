//! Tests the usage model on seeded loads, against the counts of real brokers and loadgen in the simulator.

use super::args::tests::parsed;
use super::conditions::{Conditions, IO_BYTES, Software};
use super::tested::untested_inputs;
use super::traffic::Load;
use super::usage::{Costs, TCP_BYTES, Usage};
use super::workload::{RECORD_OVERHEAD_BYTES, Workload};
use crate::run::execute;
use crate::run::target::Target;
use crate::session::Session;
use crate::verdict::result::Batches;
use broker::server::{self, HostResources, Utilization};
use config::Config;
use model::io_sizes::{JOURNAL_BYTES_MAX, JOURNAL_FILES, TAIL_CACHE_BYTES_MAX, WRITE_BEHIND_BYTES};
use runtime::fs::TemporaryDir;
use runtime::random::Random;
use runtime::simulated::{Disk, Link, Speed};
use runtime::world::{MachineNumber, World};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use testkit::SampleLoad;

const SEEDS: u64 = 12;
/// The bytes and the requests per second that all simulated brokers handle at most.
const MOVED_BYTES_MAX: f64 = 60e6;
const REQUESTS_MAX: f64 = 12_000.0;
/// Unless the default journal suits a short run, a journal file lasts for about this time.
const ROTATION_S: f64 = 1.5;
/// No load may be predicted this badly.
const FACTOR_MAX: f64 = 5.0;
const MIB: f64 = 1_048_576.0;
/// New logs take about this many more operations a second while their preallocation grows.
const IOPS_NOISE: f64 = 25.0;

/// A load, its cluster, and the times of a run in which its writes are steady.
#[derive(Clone, Debug)]
struct Case {
    sample: SampleLoad,
    load: Load,
    at: Conditions,
    warmup_s: f64,
    measured_s: f64,
}

impl Case {
    fn of(seed: u64, sample: SampleLoad) -> Self {
        let (random, args) = (&mut Random::new(seed), parsed(&sample.flags()));
        let load = Load {
            records_per_s: f64::from(sample.rate),
            brokers: f64::from(sample.brokers),
            replicas: f64::from(sample.replicas),
            partitions: f64::from(sample.partitions),
            producers: args.run.producer_count() as f64,
            consumers: args.run.consumer_count() as f64,
            ..Workload::of(&args, None).mean
        };
        let at = Conditions {
            write_s: [0.25e-3, 0.65e-3, 1.7e-3][random.below(3) as usize],
            round_trip_s: [0.1e-3, 1e-3][random.below(2) as usize],
            ..Conditions::local(Software::Weir)
        };
        let mut case = Self { sample, load, at, warmup_s: 0.0, measured_s: 0.0 };
        // The model describes the default threshold. The write policy moves it on a disk that
        // is always busy with slow writes, and a direct write takes two of these.
        let usage = case.predicted();
        let is_direct =
            usage.journal_bytes < 0.9 * usage.traffic.bytes * load.even_shares().replica;
        if is_direct && 2.0 * at.write_s * usage.traffic.produce_requests > 1.0 {
            case.at.write_s = at.write_s.min(0.9e-3);
        }
        // A run covers whole periods of the write-behind or of the journal, whichever drains the logs.
        let usage = case.predicted();
        let mut period_s = load.partitions * WRITE_BEHIND_BYTES.1 as f64 / usage.traffic.bytes;
        let file_bytes = (usage.journal_bytes * ROTATION_S / MIB).ceil() * MIB;
        if usage.journal_bytes < MIB / 10.0 {
            period_s = period_s.min(ROTATION_S);
        } else if period_s > ROTATION_S || random.one_in(2) {
            case.at.journal_bytes = Some(file_bytes * JOURNAL_FILES as f64);
            period_s = file_bytes / usage.journal_bytes;
        }
        let enough_s = (3000.0 / load.records_per_s).max(300.0 / usage.traffic.produce_requests);
        case.warmup_s = 0.5 + 1.3 * period_s.max(1.0);
        case.measured_s = (enough_s.max(2.5) / period_s).ceil() * period_s;
        case
    }

    fn predicted(&self) -> Usage {
        self.load.even_usage(&Costs::shipped(Software::Weir), &self.at)
    }

    fn config(&self, id: u8) -> Config {
        let mut settings = format!(
            "log.dirs=/data group.initial.rebalance.delay.ms=0 offsets.topic.num.partitions=1 \
             listeners=PLAINTEXT://192.0.2.{id}:9092"
        );
        if self.sample.brokers > 1 {
            settings += &format!(
                ",CONTROLLER://192.0.2.{id}:9093 node.id={id} process.roles=broker,controller \
                 controller.quorum.bootstrap.servers=192.0.2.1:9093,192.0.2.2:9093,192.0.2.3:9093"
            );
        }
        let pairs = settings.split(' ').filter_map(|one| one.split_once('='));
        let mut config = Config::from_pairs(pairs.map(|(a, b)| (a.into(), b.into()))).unwrap();
        // A real broker derives these limits from the memory of its host.
        config.tail_cache_bytes_max = TAIL_CACHE_BYTES_MAX;
        match self.at.journal_bytes {
            Some(bytes) => config.journal_bytes = bytes as u64,
            None => config.journal_bytes_max = JOURNAL_BYTES_MAX,
        }
        config
    }

    /// Starts the brokers. Returns their disks, and the machine for loadgen.
    fn start_cluster(&self, world: &mut World) -> (Vec<Disk>, MachineNumber) {
        let mut machines = vec![world.add_machine([192, 0, 2, 100].into(), Disk::default())];
        let mut disks = Vec::new();
        for id in 1..=self.sample.brokers as u8 {
            let (disk, config) = (Disk::default(), self.config(id));
            let (latency_ns, iops) = ((self.at.write_s * 1e9) as u64, 1_000_000);
            disk.set_speed(Speed {
                latency_ns,
                iops,
                bytes_per_s: 1 << 33,
                flush_ns: 0,
                burst_ns: 0,
                jitter_percent: 0,
            });
            let resources = HostResources {
                shards: 1,
                open_files: 65_536,
                utilization: Utilization::Scripted(|_| 0.0, Duration::from_secs(1)),
                threads: runtime::threads::Threads::default(),
                memory_dir: Some("/memory".into()),
                on_no_directory: Arc::new(|| panic!("no disk fails")),
            };
            machines.push(world.add_machine([192, 0, 2, id].into(), disk.clone()));
            world.start(machines[machines.len() - 1], move || async move {
                let never = Box::pin(std::future::pending());
                server::serve(config, resources, never, Box::new(|_, _| ())).await.unwrap();
            });
            disks.push(disk);
        }
        let [least, most] = [0.4, 0.6].map(|by| Duration::from_secs_f64(by * self.at.round_trip_s));
        for (from, to) in machines.iter().flat_map(|from| machines.iter().map(move |to| (from, to)))
        {
            world.set_link(*from, *to, Link { delay: (least, most), bytes_per_ms: 1 << 24 });
        }
        world.set_socket_buffers(4 << 20);
        world.run_for(Duration::from_secs(5));
        (disks, machines[0])
    }

    fn simulate(&self, seed: u64) -> (Counts, Batches) {
        let mut world = World::new(seed);
        let (disks, machine) = self.start_cluster(&mut world);
        let dir = TemporaryDir::new(&std::env::temp_dir(), "plan-simulation").unwrap();
        let (path, ms) = (dir.path().to_owned(), (self.warmup_s + self.measured_s + 0.1) * 1e3);
        let line = format!(
            "-b 192.0.2.1:9092 --rate {} {} --warmup 0s --duration {ms:.0}ms --quiet",
            self.sample.rate,
            self.sample.flags()
        );
        let (started, ended) = (Rc::new(Cell::new(None)), Rc::new(RefCell::new(None)));
        let (start, end) = (Rc::clone(&started), Rc::clone(&ended));
        world.start(machine, move || async move {
            let run = parsed(&line).run;
            let session = Session::default().for_concurrent_runs(2);
            let target = Target::of(&run).unwrap();
            let measure = Box::pin(execute::measure(&run, &target, &session, &path));
            let note_start = async { start.set(Some(session.start().await)) };
            end.replace(Some(runtime::both(measure, note_start).await.0.unwrap().0.batches));
        });
        let patience = Duration::from_secs(600);
        world.run_until(world.now() + patience, |_| started.get().is_some());
        world.run_until(started.get().unwrap() + Duration::from_secs_f64(self.warmup_s), |_| false);
        let before = Counts::of(&world, &disks, Counts::default());
        world.run_for(Duration::from_secs_f64(self.measured_s));
        let counts = Counts::of(&world, &disks, before);
        world.run_until(world.now() + patience, |_| ended.borrow().is_some());
        (counts, ended.take().expect("the run ends"))
    }

    /// Requires each count to agree with its prediction. Returns their ratios.
    fn check(&self, seed: u64) -> Ratios {
        self.compare(seed).unwrap_or_else(|miss| panic!("{miss}"))
    }

    /// As `check`, but a count that is wrong by less than `FACTOR_MAX` is only an error.
    #[expect(clippy::disallowed_methods, reason = "a run needs the stack of a main thread")]
    fn compare(&self, seed: u64) -> Result<Ratios, String> {
        let (counts, batches) = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(8 << 20);
            let thread = thread.spawn_scoped(scope, || self.simulate(seed));
            thread.unwrap().join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        let (usage, load) = (self.predicted(), &self.load);
        let (sent, broker_s) = (usage.traffic, self.measured_s * load.brokers);
        let per_s = |count: u64| count as f64 * load.records_per_s / batches.records as f64;
        let fetches = sent.consumer_fetches.responses;
        // The simulated network has no headers.
        let headers =
            (sent.produce_requests + fetches + sent.follower_fetches.responses) * TCP_BYTES;
        let network_bytes = usage.network_bytes() - headers / load.brokers;
        // Producers that start together stay in step, and then share fetches that others would not.
        let all = [
            ("produce requests", per_s(batches.requests), sent.produce_requests, 0.7..=1.3, 0.0),
            ("fetch requests", per_s(batches.fetches), fetches, 0.33..=1.5, 0.0),
            ("network bytes", counts.network_bytes / broker_s, network_bytes, 0.9..=1.1, 0.0),
            ("disk bytes", counts.disk_bytes / broker_s, usage.disk_bytes, 0.9..=1.1, 0.0),
            ("IOPS", counts.operations / broker_s, usage.iops, 0.7..=1.3, IOPS_NOISE),
        ];
        let check =
            |(name, measured, predicted, range, noise): (_, f64, f64, RangeInclusive<f64>, f64)| {
                let ratio = measured / predicted;
                let agrees = range.contains(&ratio) || (measured - predicted).abs() < noise;
                println!("seed {seed}, {name}: ratio {ratio:.3}, agrees {agrees}");
                let miss =
                    format!("{name}: {measured:.0} measured, {predicted:.0} predicted\n{self:?}");
                assert!(agrees || (1.0 / FACTOR_MAX..FACTOR_MAX).contains(&ratio), "{miss}");
                agrees.then_some((name, (ratio, ratio))).ok_or(miss)
            };
        all.map(check).into_iter().collect()
    }
}

/// The lowest and the highest ratio of each count to its prediction.
type Ratios = BTreeMap<&'static str, (f64, f64)>;

/// The work of all brokers, without the zeroing of new journals.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    operations: f64,
    disk_bytes: f64,
    network_bytes: f64,
}

impl Counts {
    fn of(world: &World, disks: &[Disk], since: Self) -> Self {
        let sum = |count: fn(&Disk) -> u64| disks.iter().map(count).sum::<u64>() as f64;
        let zeroed = sum(|disk| disk.written_bytes().1);
        Self {
            operations: sum(Disk::operations) - zeroed / IO_BYTES - since.operations,
            disk_bytes: sum(|disk| disk.written_bytes().0) - zeroed - since.disk_bytes,
            network_bytes: world.sent_bytes() as f64 - since.network_bytes,
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn predicted_requests_bytes_and_iops_match_simulated_brokers() {
    let one =
        |seed| Case::of(seed, SampleLoad::of_seed(seed, MOVED_BYTES_MAX, REQUESTS_MAX)).check(seed);
    let widen = |all: &mut Ratios, one: &Ratios| {
        for (name, (ratio, _)) in one {
            let range = all.entry(name).or_insert((*ratio, *ratio));
            *range = (range.0.min(*ratio), range.1.max(*ratio));
        }
    };
    testkit::seeds::run_seeds("plan", SEEDS, one, widen);
}

#[test]
#[ignore = "a distribution: cargo xtask check --long --parts models"]
fn predictions_match_simulated_brokers_for_most_loads() {
    testkit::seeds::run_distribution(100, 0.09, |seed| {
        Case::of(seed, SampleLoad::of_seed(seed, MOVED_BYTES_MAX, REQUESTS_MAX)).compare(seed).err()
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn predicted_iops_of_many_partitions_include_the_checkpoints_of_the_journal() {
    let mut sample = SampleLoad::of_seed(1015, MOVED_BYTES_MAX, REQUESTS_MAX);
    sample.partitions = 1000;
    Case::of(1, sample).check(1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn the_loads_that_test_the_model_cause_no_warning_of_untested_inputs() {
    for seed in 0..200 {
        let load = Case::of(seed, SampleLoad::of_seed(seed, 200e6, REQUESTS_MAX)).load;
        let untested = untested_inputs(&load, load.record_bytes - RECORD_OVERHEAD_BYTES);
        assert!(untested.is_empty(), "seed {seed}: {untested:?}");
    }
}
