//! Runs one broker's share of a design, and compares what the brokers use with the prediction.
//!
//! A smaller cluster gets the same partitions, clients and rate per broker. A fraction of that load
//! has fewer producers and partitions, so that batches keep their size as long as possible.

use super::args::PlanArgs;
use super::conditions::{Conditions, DEFAULTS, IO_BYTES, Software, Tiering};
use super::design::Design;
use super::evidence::{Comparison, Evidence, FANOUT_SLACK, Validation};
use super::measured::{Observed, Step, mean};
use super::misses::{Miss, RUNS, attempt};
use super::offers::Offers;
use super::resource::Resource;
use super::runner::{Run, Runner, about};
use super::traffic::{BATCH_HEADER_BYTES, KnownBatches, Load};
use super::usage::{Costs, Factors};
use super::workload::{HEADER_OVERHEAD_BYTES, RECORD_OVERHEAD_BYTES};
use crate::exit::Failure;
use crate::load::envelope::ENVELOPE_BYTES;
use crate::load::keys::Keys;
use crate::load::payload::PayloadKind;
use crate::load::payload_file::PayloadFormat;
use crate::load::sizes::Sizes;
use crate::options::args::Args;
use crate::options::flags::parse_run;
use model::Compression;
use runtime::fs::{self, TemporaryDir};
use std::path::Path;

/// The highest first rate for brokers that share this machine with loadgen.
const BYTES_PER_S_PER_CORE: f64 = 25e6;
const RECORDS_PER_S_PER_CORE: f64 = 100e3;
const PARTITIONS_MAX: f64 = 2000.0;
const CLIENTS_MAX: f64 = 200.0;
/// A tiered partition uploads an object at this interval, because a run is too short for full ones.
const OBJECT_S: f64 = 1.0;
/// The shortest warm-up and duration in which requests to the store are steady enough to count.
const STORE_RUN_S_MIN: [f64; 2] = [2.0, 4.0];
/// The lowest value of `weir.journal.bytes`.
const JOURNAL_BYTES_MIN: f64 = 25_165_824.0;
/// With this interval, a broker writes one checkpoint per `OBJECT_S` however its uploads are timed.
const TASK_INTERVAL_S: f64 = OBJECT_S / 2.0;

/// One broker's use of the resources that a validation compares, each in its unit.
#[derive(Clone, Copy, Debug)]
struct Amounts<T> {
    disk_writes: T,
    iops: T,
    network: T,
    cores: T,
    puts: T,
    gets: T,
}

impl<T: Copy> Amounts<T> {
    fn of(&self, resource: Resource) -> T {
        match resource {
            Resource::DiskWrites => self.disk_writes,
            Resource::DiskIops => self.iops,
            Resource::Network => self.network,
            Resource::Cpu => self.cores,
            Resource::StorePuts => self.puts,
            Resource::StoreGets => self.gets,
            other => unreachable!("no validation measures {other:?}"),
        }
    }
}

/// A run, and what each broker used in it.
type Outcome = (Run, Amounts<Option<f64>>);

/// The conditions of brokers on this machine, which read nothing from the store and expire nothing.
fn local_conditions(software: Software, upload_cpu: f64) -> Conditions {
    Conditions {
        tiering: Tiering { upload_cpu, ..Tiering::default() },
        ..Conditions::local(software)
    }
}

/// The value of `weir.journal.bytes` for new brokers. A new journal zeroes its space once, and with
/// this size it does most of that during the warm-up.
fn fresh_journal_bytes(load: &Load, at: &Conditions, warmup_s: f64) -> f64 {
    let stored = load.traffic(at).bytes * load.even_shares().replica;
    (stored * warmup_s).clamp(JOURNAL_BYTES_MIN, DEFAULTS.journal_bytes as f64)
}

/// The warm-up and the duration of a run.
fn times_s(run: &Args) -> [f64; 2] {
    [run.warmup.longest(), run.duration].map(|time| time.as_secs_f64())
}

/// Predicts a run. `fresh_s` has its warm-up and duration if it starts new brokers.
fn predict(
    load: &Load,
    costs: &Costs,
    at: &Conditions,
    zones: f64,
    fresh_s: Option<[f64; 2]>,
) -> Amounts<f64> {
    let usage = load.even_usage(costs, at);
    let tiering = load.tiering_requests(at, &usage.traffic);
    let transit = load.transit_requests(&usage.traffic, zones, 1.0);
    // A new journal still zeroes the space that the warm-up has not reached.
    let zeroed = fresh_s.zip(at.journal_bytes).map_or(0.0, |([warmup_s, run_s], all)| {
        ((all - usage.journal_bytes * warmup_s) / run_s).clamp(0.0, usage.journal_bytes)
    });
    Amounts {
        disk_writes: (usage.disk_bytes + zeroed) / 1e6,
        iops: usage.iops,
        network: usage.network_bytes() / 1e6,
        cores: usage.cores,
        puts: (tiering.puts + transit.puts) / load.brokers,
        gets: (tiering.gets + transit.gets) / load.brokers,
    }
}

/// Derives the factors of runs that an earlier usage model predicted from their measurements again.
/// That model's load lacks some producer settings, so the recorded flags supply them.
pub(super) fn refit(
    found: &mut Validation,
    software: Software,
    upload_cpu: f64,
    is_embedded: bool,
) {
    let of_runs = found.about.iter().filter(|(name, _)| name == "load");
    let words = of_runs.flat_map(|(_, flags)| flags.split(' '));
    let run = parse_run(found.clients.iter().map(String::as_str).chain(words).map(Into::into));
    let (Some(_), Ok(run)) = (found.factors, run) else { return };
    let load = Load { compressed: found.compressed.unwrap_or(1.0), ..found.load.sent_by(&run) };
    // Only embedded brokers have a store.
    let is_fresh = is_embedded || load.is_tiered || load.bucket_followers > 0.0;
    let fresh_s = is_fresh.then(|| times_s(&run));
    let mut at = local_conditions(software, upload_cpu);
    at.journal_bytes = fresh_s.map(|[warmup_s, _]| fresh_journal_bytes(&load, &at, warmup_s));
    let shipped = predict(&load, &Costs::shipped(software), &at, 1.0, fresh_s);
    found.refine(|resource| shipped.of(resource));
}

/// A design's load at the scale of the measured cluster.
struct Share<'d> {
    design: &'d Design<'d>,
    load: Load,
    zones: f64,
    at: Conditions,
    /// The size at which a leader ends an object.
    object_bytes: f64,
    has_local_producers: bool,
    /// The warm-up and the duration of a run, if it starts new brokers.
    fresh_s: Option<[f64; 2]>,
}

impl<'d> Share<'d> {
    fn of(design: &'d Design<'d>, runner: &Runner<'_>, fraction: f64) -> Self {
        let (peak, workload, brokers) =
            (design.peak, &design.question.workload, f64::from(runner.cluster.brokers));
        let (scale, zones) = (fraction * brokers / peak.brokers, workload.zones.min(brokers));
        let replicas = peak.replicas.ceil().min(brokers);
        let partitions = ((peak.partitions * scale).min(PARTITIONS_MAX) / brokers).ceil() * brokers;
        // With keys, every producer sends to every broker in each linger.
        let producers = (peak.producers * if peak.is_sticky { scale } else { fraction }).round();
        let has_store = runner.base.bootstrap_server.is_none();
        let has_local_producers = runner.base.rack_aware_partitioner
            || has_store && design.layout.rack_aware_producers && peak.batches.is_none();
        let racks = if has_local_producers { zones } else { 1.0 };
        let uses_bucket = has_store && design.layout.bucket_replication;
        let load = Load {
            records_per_s: (peak.records_per_s * scale).round().max(1.0),
            fanout: (peak.fanout - FANOUT_SLACK).ceil().clamp(1.0, CLIENTS_MAX),
            replicas,
            brokers,
            partitions,
            producers: (producers.clamp(1.0, CLIENTS_MAX) / racks).ceil() * racks,
            consumers: (peak.consumers * scale).ceil().max(zones).min(partitions.min(CLIENTS_MAX)),
            bucket_followers: if uses_bucket {
                replicas - (replicas / zones).max(1.0)
            } else {
                0.0
            },
            is_tiered: peak.is_tiered && has_store,
            // A run has one topic, with batches of the mean size.
            batches: peak.batches.map(|known| KnownBatches {
                per_request: 1.0,
                journaled: None,
                ..known
            }),
            ..peak
        };
        let mut at = local_conditions(design.software(), workload.store.upload_cpu);
        let sent = load.traffic(&at);
        let batch_bytes = sent.bytes / sent.batches;
        let batches = (sent.batches * OBJECT_S / partitions).round().max(1.0);
        let object_bytes =
            ((batches - 0.5) * batch_bytes).min(workload.store.object_size).max(1024.0);
        at.tiering = Tiering {
            // An object ends with a whole batch.
            object_bytes: (object_bytes / batch_bytes).ceil() * batch_bytes,
            segment_bytes: f64::MAX,
            upload_interval_s: f64::MAX,
            task_interval_s: TASK_INTERVAL_S,
            ..at.tiering
        };
        let fresh_s = has_store.then(|| times_s(&runner.base));
        at.journal_bytes = fresh_s.map(|[warmup_s, _]| fresh_journal_bytes(&load, &at, warmup_s));
        Self { design, load, zones, at, fresh_s, object_bytes, has_local_producers }
    }

    fn uses_store(&self) -> bool {
        self.load.is_tiered || self.load.bucket_followers > 0.0
    }

    /// Gives a run the mean batches of a recording, and the mean records of a scenario's topics.
    fn configure_means(&self, run: &mut Args) {
        let (load, question) = (&self.load, &self.design.question);
        run.batch_records = load.batches.map(|known| known.records.max(1.0));
        if question.has_topics() {
            let (sent, payload_bytes) = (load.traffic(&self.at), self.design.peak_payload_bytes());
            let headers = load.record_bytes - payload_bytes - RECORD_OVERHEAD_BYTES;
            run.headers = u32::from(headers >= HEADER_OVERHEAD_BYTES);
            run.header_size = (headers - HEADER_OVERHEAD_BYTES) as u32;
            (run.key, run.key_size) =
                (if load.is_sticky { Keys::None } else { Keys::Sequential }, 1);
            (run.payload, run.payload_file, run.payload_format) =
                (PayloadKind::Random, None, PayloadFormat::Values);
            run.record_size = Sizes::Fixed((payload_bytes as u32).max(ENVELOPE_BYTES as u32));
            if load.fills_by_compressed_size && run.compression_type == Compression::None {
                run.compression_type = Compression::Lz4;
            }
            run.compression_ratio =
                Some((load.records_per_s * payload_bytes / sent.bytes).max(0.01));
            run.compressibility = 0.0;
        }
    }

    fn configure(&self, run: &mut Args, store: &Path) {
        let load = &self.load;
        self.configure_means(run);
        (run.topics, run.partitions) = (1, load.partitions as i32);
        (run.producers, run.consumers) = (Some(load.producers as u32), Some(load.consumers as u32));
        (run.groups, run.replication_factor) = (load.fanout as u32, load.replicas as i16);
        (run.linger_ms, run.batch_size) = (load.linger_s * 1e3, load.batch_bytes as u32);
        let payload_bytes = self.design.peak_payload_bytes();
        let value_bytes = payload_bytes - f64::from(run.key_bytes());
        if let Some(size) =
            format!("{value_bytes:.0}").parse().ok().filter(|_| run.record_bytes() != payload_bytes)
        {
            (run.record_size, run.payload_file) = (size, None);
        }
        if load.replicas < 2.0 {
            run.topic_config.retain(|setting| !setting.starts_with("min.insync.replicas="));
            run.topic_config.push("min.insync.replicas=1".to_owned());
        }
        if run.bootstrap_server.is_some() {
            return;
        }
        let racks: Vec<String> =
            (0..self.zones as u32).map(|zone| format!("zone-{zone}")).collect();
        run.client_rack = (racks.len() > 1 || self.has_local_producers).then(|| racks.join(","));
        run.rack_aware_partitioner = self.has_local_producers;
        let mut settings = Vec::from_iter(
            self.at.journal_bytes.map(|bytes| format!("weir.journal.bytes={bytes:.0}")),
        );
        if !self.design.layout.follower_fetching {
            settings.push("replica.selector.class=".to_owned());
        }
        if self.uses_store() {
            settings.extend([
                format!("weir.remote.storage.url=file://{}", store.display()),
                format!("weir.remote.object.bytes={:.0}", self.object_bytes),
                format!("remote.log.manager.task.interval.ms={}", TASK_INTERVAL_S * 1e3),
                format!("weir.remote.replication.interval.ms={}", load.transit_interval_s * 1e3),
                "weir.remote.replication.min.bytes=0".to_owned(),
            ]);
        }
        run.broker_config.splice(0..0, settings);
        let topic = [
            (load.is_tiered, "remote.storage"),
            (load.bucket_followers > 0.0, "weir.remote.replication"),
        ];
        run.topic_config
            .extend(topic.iter().filter(|one| one.0).map(|one| format!("{}.enable=true", one.1)));
    }

    fn predicted(&self, costs: &Costs, compressed: f64) -> Amounts<f64> {
        predict(&Load { compressed, ..self.load }, costs, &self.at, self.zones, self.fresh_s)
    }

    async fn run(&self, runner: &Runner<'_>) -> Result<Outcome, Failure> {
        let seconds = (runner.base.duration + runner.base.warmup.longest()).as_secs_f64();
        let memory = Path::new("/dev/shm");
        let needed = 2.0 * self.load.traffic(&self.at).bytes * self.load.replicas * seconds;
        let is_in_memory = fs::space(memory).is_ok_and(|(_, free)| free as f64 > needed + 5e8);
        let parent = if is_in_memory { memory.to_owned() } else { std::env::temp_dir() };
        TemporaryDir::sweep(&parent, "plan-store", |_| {});
        let store = TemporaryDir::new(&parent, "plan-store");
        let store =
            store.map_err(|error| Failure::own(format!("{}: {error}", parent.display())))?;
        let change = |run: &mut Args| self.configure(run, store.path());
        let run = runner.run_to_judge("validation", self.load.records_per_s, change).await?;
        let (observed, is_local) =
            (Observed::of("", &run.result), run.result.resources.broker.is_some());
        let is_steady = self.fresh_s.is_some_and(|[warmup_s, run_s]| {
            warmup_s >= STORE_RUN_S_MIN[0] && run_s >= STORE_RUN_S_MIN[1]
        });
        let (store, requests) = (run.store.unwrap_or_default(), run.store.filter(|_| is_steady));
        let written = observed.disk_bytes - if is_in_memory { 0.0 } else { store.uploaded_bytes };
        let written = Some(written).filter(|bytes| *bytes > 0.0);
        let network = run.loopback_bytes.filter(|bytes| is_local && *bytes > observed.bytes);
        let each =
            |all: Option<f64>| Some(all.filter(|_| run.idle_pid.is_none())? / self.load.brokers);
        // Unlike S3, a directory has its identity read around each write. The polls of this short
        // task interval are no part of the design either.
        let polls = self.load.brokers * 2.5 / TASK_INTERVAL_S;
        let amounts = Amounts {
            disk_writes: each(written.map(|bytes| bytes / 1e6)),
            iops: each(written.zip(run.write_bytes).map(|(all, each)| all / each.min(IO_BYTES))),
            network: each(
                network.map(|bytes| (bytes + store.uploaded_bytes + store.downloaded_bytes) / 1e6),
            ),
            cores: each(Some(observed.cores).filter(|cores| *cores > 0.0)),
            puts: each(requests.map(|all| all.puts)),
            gets: each(requests.map(|all| all.gets - 2.0 * all.puts - polls)),
        };
        Ok((run, amounts))
    }

    /// Compares complete runs with the prediction, and derives the costs that would have matched.
    fn compare(&self, runs: &[Outcome], found: &mut Validation) {
        let (design, costs) = (self.design, &self.design.question.costs);
        let predicted = self.predicted(costs, self.load.compressed);
        // Kafka's requests depend on its plug-in, and it has no counter for them.
        let (is_weir, layout) = (costs.software == Software::Weir, design.layout);
        let puts = is_weir && (layout.tiering || layout.bucket_replication);
        let compared = [Resource::DiskWrites, Resource::DiskIops, Resource::Network, Resource::Cpu]
            .into_iter()
            .chain(puts.then_some(Resource::StorePuts))
            .chain(layout.bucket_replication.then_some(Resource::StoreGets));
        for resource in compared {
            let one = Comparison {
                resource: resource.name().to_owned(),
                unit: resource.unit().to_owned(),
                predicted: predicted.of(resource),
                measured: runs.iter().filter_map(|(_, amounts)| amounts.of(resource)).collect(),
            };
            found
                .disagreeing
                .extend((one.agrees(design) == Some(false)).then(|| one.resource.clone()));
            found.comparisons.push(one);
        }
        let compressed = mean(runs, |(run, _)| {
            let batches = &run.result.batches;
            let bytes = batches.bytes as f64 - batches.count as f64 * BATCH_HEADER_BYTES;
            bytes / batches.records as f64 / self.load.record_bytes
        });
        let shipped = self.predicted(&Costs::shipped(costs.software), compressed);
        found.refine(|resource| shipped.of(resource));
        found.compressed = Some(compressed);
        found.idle_pid = runs.iter().find_map(|(run, _)| run.idle_pid);
        found.about = about(&runs[0].0.result);
    }
}

/// The highest total rate of the runs, and why it is no higher.
#[derive(Clone, Copy, Debug)]
struct RateLimit {
    records_per_s: f64,
    reason: &'static str,
}

impl RateLimit {
    /// Without `--max-rate`, an external cluster never gets more than the planned peak. `knee` is a
    /// rate that this machine has just carried, or 0.
    fn of(args: &PlanArgs, peak: &Load, cores: f64, knee: f64) -> Self {
        let is_external = args.run.bootstrap_server.is_some();
        let is_local = !is_external || !args.run.broker_pids().is_empty();
        let local = cores * (BYTES_PER_S_PER_CORE / peak.record_bytes).min(RECORDS_PER_S_PER_CORE);
        let local = local.max(knee);
        let (records_per_s, reason) = match args.max_rate {
            Some(rate) => (rate, "the limit of --max-rate"),
            None if is_local && !(is_external && peak.records_per_s < local) => {
                (local, "the default limit for this machine's cores; --max-rate raises it")
            }
            None => (peak.records_per_s, "the planned peak on more brokers; --max-rate raises it"),
        };
        Self { records_per_s, reason }
    }
}

/// Runs the design's load, or as much of it as the limit and this machine allow. `missed` has the
/// misses of earlier rounds.
async fn round(
    design: &Design<'_>,
    runner: &Runner<'_>,
    limit: &mut RateLimit,
    mut missed: Vec<Miss>,
) -> Result<Validation, Failure> {
    let (peak, costs) = (design.peak, &design.question.costs);
    let whole = peak.records_per_s * (f64::from(runner.cluster.brokers) / peak.brokers);
    // The rate of a run is a whole number, so a smaller excess does not lower the load.
    let first = if limit.records_per_s < whole.floor() { limit.records_per_s / whole } else { 1.0 };
    let run = async |fraction| {
        let share = Share::of(design, runner, fraction);
        let (run, amounts) = Box::pin(share.run(runner)).await?;
        let (rate, objective_ms) =
            (share.load.records_per_s, design.question.workload.objective_ms);
        Ok(Miss::of(&run.name, rate, &run.result, objective_ms).map_or(Ok((run, amounts)), Err))
    };
    let (fraction, runs) = attempt(first, &mut missed, run).await?;
    let share = Share::of(design, runner, fraction);
    if fraction < first {
        let reason = "loadgen or this machine missed a higher load";
        *limit = RateLimit { records_per_s: share.load.records_per_s, reason };
    }
    let p99_ms = |(run, _): &Outcome| Step::of(0.0, &run.result).end_to_end_p99_ms;
    let mut found = Validation {
        planned: peak,
        write_amplification: costs.write_amplification,
        follower_fetching: Some(design.layout.follower_fetching),
        load: share.load,
        fraction,
        limited_by: (fraction < 1.0).then(|| limit.reason.to_owned()),
        p99_ms: runs.iter().filter_map(p99_ms).collect(),
        missed,
        was_refined: costs.factors != Factors::SHIPPED,
        ..Validation::default()
    };
    if runs.len() == RUNS {
        share.compare(&runs, &mut found);
    }
    Ok(found)
}

/// Validates the best design for the measured software. If the runs contradict the prediction,
/// they refine the costs, and new runs test the design that follows from those.
pub(super) async fn validate(
    args: &PlanArgs,
    offers: &Offers,
    runner: &Runner<'_>,
    evidence: &mut Evidence,
) -> Result<(), Failure> {
    let (software, cores) = (runner.software, runtime::thread::cpus().len() as f64);
    let knee = if args.measure { evidence.measured.knee } else { 0.0 };
    let (mut limit, mut first_round, mut missed) = (None, Vec::new(), Vec::new());
    for _ in 0..2 {
        let Some(mut design) = evidence.question(args, offers, software).best() else { break };
        design.question.workload.objective_ms = args.objective_ms();
        let limit = limit.get_or_insert_with(|| RateLimit::of(args, &design.peak, cores, knee));
        let found = Validation {
            clients: args.client_flags(),
            first_round,
            ..round(&design, runner, limit, missed).await?
        };
        evidence.validation.insert(software, found.clone());
        if !found.disagreeing.is_empty() {
            (first_round, missed) = (found.comparisons, found.missed);
            continue;
        }
        // The design that the runs have confirmed or failed is not replaced by one that has not run.
        let next = evidence.question(args, offers, software).best();
        if found.factors.is_none() || !next.is_some_and(|next| found.covers(&next)) {
            let (factors, compressed) =
                (Some(design.question.costs.factors), Some(design.peak.compressed));
            evidence.validation.insert(software, Validation { factors, compressed, ..found });
        }
        break;
    }
    Ok(())
}

#[test]
fn an_external_cluster_gets_at_most_the_planned_peak_unless_max_rate_is_set() {
    let limit = |flags: &str, records_per_s| {
        let peak = Load { records_per_s, record_bytes: 1000.0, ..Load::default() };
        RateLimit::of(&super::args::tests::parsed(flags), &peak, 2.0, 0.0).records_per_s
    };
    let local = format!("-b a:1 --broker-pid {}", std::process::id());
    assert_eq!([1e3, 1e6].map(|peak| limit("-b a:1", peak)), [1e3, 1e6]);
    assert_eq!([1e3, 1e6].map(|peak| limit(&local, peak)), [1e3, 5e4]);
    assert_eq!([1e3, 1e6].map(|peak| limit("", peak)), [5e4, 5e4]);
    assert_eq!([1e3, 1e6].map(|peak| limit("-b a:1 --max-rate 9k", peak)), [9e3, 9e3]);
}
