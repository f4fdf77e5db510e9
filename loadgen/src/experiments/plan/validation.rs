//! Runs one broker's share of a design, and compares what the brokers use with the prediction.
//!
//! A smaller cluster gets the same partitions, clients and rate per broker. A fraction of that load
//! has fewer producers and partitions, so that batches keep their size as long as possible.

use super::args::PlanArgs;
use super::design::{CPU, DISK_IOPS, DISK_WRITES, Design};
use super::evidence::{Comparison, Evidence, RUNS, Validation};
use super::format::{figure, milliseconds};
use super::measured::{CpuCheck, Fleet, Measured, Observed, ScaleModel, Step, mean};
use super::offers::Offers;
use super::runner::{Run, Runner, about};
use super::usage::{Costs, FAST_DEVICE, Factors, Load, Software};
use crate::exit::Failure;
use crate::options::args::Args;
use runtime::fs::{self, TemporaryDir};
use std::path::Path;

/// The highest first rate for brokers that share this machine with loadgen.
const BYTES_PER_S_PER_CORE: f64 = 25e6;
const RECORDS_PER_S_PER_CORE: f64 = 100e3;
const HALVINGS_MAX: usize = 5;
const PARTITIONS_MAX: f64 = 2000.0;
const CLIENTS_MAX: f64 = 200.0;
/// A tiered partition uploads an object at this interval, because a run is too short for full ones.
const OBJECT_S: f64 = 1.0;
/// The shortest warm-up and duration in which requests to the store are steady enough to count.
const STORE_RUN_S_MIN: [f64; 2] = [2.0, 4.0];
/// The lowest value and the default of `weir.journal.bytes`.
const JOURNAL_BYTES: (f64, f64) = (25_165_824.0, 201_326_592.0);
const TASK_INTERVAL_S: f64 = 0.25;
const RESOURCES: [(&str, &str); 6] = [
    (DISK_WRITES, "MB/s"),
    (DISK_IOPS, "IOPS"),
    ("network", "MB/s"),
    (CPU, "cores"),
    ("store PUT requests", "per s"),
    ("store GET requests", "per s"),
];

/// A design's load at the scale of the measured cluster.
struct Share<'d> {
    design: &'d Design<'d>,
    load: Load,
    zones: f64,
    object_bytes: f64,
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
        let racks = if workload.has_local_producers { zones } else { 1.0 };
        let has_store = runner.base.bootstrap_server.is_none();
        let uses_bucket = has_store && design.layout.bucket_replication;
        let load = Load {
            records_per_s: (peak.records_per_s * scale).round().max(1.0),
            fanout: peak.fanout.round().clamp(1.0, CLIENTS_MAX),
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
            ..peak
        };
        let (sent, run_s) = (load.traffic(), runner.base.duration.as_secs_f64());
        let batches = (sent.batches * OBJECT_S / partitions).round().max(1.0);
        let object_bytes =
            ((batches - 0.5) * sent.bytes / sent.batches).min(workload.store.object_size);
        let fresh_s = has_store.then(|| [runner.base.warmup.longest().as_secs_f64(), run_s]);
        Self { design, load, zones, fresh_s, object_bytes: object_bytes.max(1024.0) }
    }

    /// A new journal zeroes its space once. With this size, it does most of that during the warm-up.
    fn journal_bytes(&self) -> f64 {
        let stored = self.load.traffic().bytes * self.load.even_shares().replica;
        (stored * self.fresh_s.unwrap_or_default()[0]).clamp(JOURNAL_BYTES.0, JOURNAL_BYTES.1)
    }

    /// The bytes per second that a new journal still zeroes during the measurement.
    fn zeroed_bytes(&self, load: &Load) -> f64 {
        let Some([warmup_s, run_s]) = self.fresh_s else { return 0.0 };
        let usage =
            load.usage(&Costs::shipped(Software::Weir), load.even_shares(), FAST_DEVICE, false);
        let journaled = usage.disk_bytes - load.traffic().bytes * load.even_shares().replica;
        ((self.journal_bytes() - journaled * warmup_s) / run_s).clamp(0.0, journaled)
    }

    fn uses_store(&self) -> bool {
        self.load.is_tiered || self.load.bucket_followers > 0.0
    }

    fn configure(&self, run: &mut Args, store: &Path) {
        let (load, workload) = (&self.load, &self.design.question.workload);
        (run.topics, run.partitions) = (1, load.partitions as i32);
        (run.producers, run.consumers) = (Some(load.producers as u32), Some(load.consumers as u32));
        (run.groups, run.replication_factor) = (load.fanout as u32, load.replicas as i16);
        (run.linger_ms, run.batch_size) = (load.linger_s * 1e3, load.batch_bytes as u32);
        let value_bytes = workload.payload_bytes - f64::from(run.key_bytes());
        if let Some(size) = format!("{value_bytes:.0}")
            .parse()
            .ok()
            .filter(|_| run.record_bytes() != workload.payload_bytes)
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
        run.client_rack =
            (racks.len() > 1 || workload.has_local_producers).then(|| racks.join(","));
        let mut settings = vec![format!("weir.journal.bytes={:.0}", self.journal_bytes())];
        if !self.design.layout.follower_fetching {
            settings.push("replica.selector.class=".to_owned());
        }
        if self.uses_store() {
            settings.extend([
                format!("weir.remote.storage.url=file://{}", store.display()),
                format!("weir.remote.object.bytes={:.0}", self.object_bytes),
                format!("remote.log.manager.task.interval.ms={}", TASK_INTERVAL_S * 1e3),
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

    /// One broker's use of each of `RESOURCES`.
    fn predicted(&self, costs: &Costs, compressed: f64) -> [f64; 6] {
        let load = Load { compressed, ..self.load };
        let usage = load.usage(costs, load.even_shares(), FAST_DEVICE, false);
        let (sent, uploads) = (load.traffic(), f64::from(u8::from(load.is_tiered)));
        let [transit_puts, transit_gets] = load.transit_requests(self.zones, 1.0);
        // An object ends with a whole batch.
        let batch_bytes = sent.bytes / sent.batches;
        let objects = uploads * sent.batches / (self.object_bytes / batch_bytes).ceil();
        let puts = transit_puts / load.brokers + tiering_puts(objects / load.brokers);
        // A broker reads a directory's identity around each write, and polls 2.5 times per interval.
        let gets = transit_gets / load.brokers + 2.0 * puts + 2.5 / TASK_INTERVAL_S;
        let network = usage.network_in + usage.network_out - usage.from_brokers;
        let cores = usage.cores * (1.0 + uploads * self.design.question.workload.store.upload_cpu);
        let written = usage.disk_bytes + self.zeroed_bytes(&load) * costs.factors.disk_bytes;
        [written / 1e6, usage.iops, network / 1e6, cores, puts, gets]
    }

    /// Performs one run, and returns one broker's use of each of `RESOURCES`.
    async fn run(&self, runner: &Runner<'_>) -> Result<(Run, [Option<f64>; 6]), Failure> {
        let seconds = (runner.base.duration + runner.base.warmup.longest()).as_secs_f64();
        let (memory, needed) =
            (Path::new("/dev/shm"), 2.0 * self.load.traffic().bytes * self.load.replicas * seconds);
        let is_in_memory = fs::space(memory).is_ok_and(|(_, free)| free as f64 > needed + 5e8);
        let parent = if is_in_memory { memory.to_owned() } else { std::env::temp_dir() };
        TemporaryDir::sweep(&parent, "plan-store", |_| {});
        let store = TemporaryDir::new(&parent, "plan-store");
        let store =
            store.map_err(|error| Failure::own(format!("{}: {error}", parent.display())))?;
        let change = |run: &mut Args| self.configure(run, store.path());
        let run = runner.run("validation", self.load.records_per_s, change).await?;
        let (observed, is_local) =
            (Observed::of("", &run.result), run.result.resources.broker.is_some());
        let [puts, gets, uploaded, downloaded] =
            [0, 1, 2, 3].map(|at| run.store.map(|all| all[at]));
        let is_steady = self.fresh_s.is_some_and(|[warmup_s, run_s]| {
            warmup_s >= STORE_RUN_S_MIN[0] && run_s >= STORE_RUN_S_MIN[1]
        });
        let [puts, gets] = [puts, gets].map(|rate| rate.filter(|_| is_steady));
        let written = observed.disk_bytes - uploaded.filter(|_| !is_in_memory).unwrap_or(0.0);
        let written = Some(written).filter(|bytes| *bytes > 0.0);
        let iops =
            written.zip(run.write_bytes).map(|(all, each)| all / each.min(FAST_DEVICE.io_bytes));
        let stored = uploaded.unwrap_or(0.0) + downloaded.unwrap_or(0.0);
        let network = run.loopback_bytes.filter(|bytes| is_local && *bytes > observed.bytes);
        let cores = Some(observed.cores).filter(|cores| *cores > 0.0);
        let all = [
            written.map(|bytes| bytes / 1e6),
            iops,
            network.map(|bytes| (bytes + stored) / 1e6),
            cores,
            puts,
            gets,
        ];
        let each =
            all.map(|total| Some(total.filter(|_| run.idle_pid.is_none())? / self.load.brokers));
        Ok((run, each))
    }

    /// Compares complete runs with the prediction, and derives the costs that would have matched.
    fn compare(&self, runs: &[(Run, [Option<f64>; 6])], found: &mut Validation) {
        let (design, costs) = (self.design, &self.design.question.costs);
        let predicted = self.predicted(costs, self.load.compressed);
        // Kafka's requests depend on its plug-in, and it has no counter for them.
        let has_store = costs.software == Software::Weir
            && (design.layout.tiering || design.layout.bucket_replication);
        for (at, (resource, unit)) in
            RESOURCES.iter().enumerate().take(if has_store { 6 } else { 4 })
        {
            let measured = runs.iter().filter_map(|(_, values)| values[at]).collect();
            let one = Comparison {
                resource: resource.to_string(),
                unit: unit.to_string(),
                predicted: predicted[at],
                measured,
            };
            found
                .disagreeing
                .extend((one.agrees(design) == Some(false)).then(|| resource.to_string()));
            found.comparisons.push(one);
        }
        let compressed = mean(runs, |(run, _)| {
            let batches = &run.result.batches;
            let bytes = batches.bytes as f64
                - batches.count as f64 * model::limits::BATCH_HEADER_BYTES as f64;
            bytes / batches.records as f64 / self.load.record_bytes
        });
        let shipped = self.predicted(&Costs::shipped(costs.software), compressed);
        let [disk_bytes, iops, network, cpu] = [0, 1, 2, 3].map(|at| {
            found.comparisons[at].ratio().map_or(1.0, |ratio| ratio * predicted[at] / shipped[at])
        });
        (found.factors, found.compressed) =
            (Some(Factors { cpu, disk_bytes, iops, network }), Some(compressed));
        found.idle_pid = runs.iter().find_map(|(run, _)| run.idle_pid);
        found.about = about(&runs[0].0.result);
    }

    /// Fills the fields of `measured` that describe a validation.
    fn record(
        &self,
        runs: &[(Run, [Option<f64>; 6])],
        found: &Validation,
        measured: &mut Measured,
    ) {
        let observed: Vec<_> =
            runs.iter().map(|(run, _)| Observed::of("validation", &run.result)).collect();
        let cpu = &found.comparisons[3];
        let predicted_cores = cpu.predicted * self.load.brokers;
        let high = predicted_cores * self.design.need(CPU).margin();
        measured.checked = cpu.ratio().map(|ratio| CpuCheck {
            rate: self.load.records_per_s,
            predicted_cores,
            low: 0.0,
            high,
            measured_cores: predicted_cores * ratio,
            miss: 1.0 / ratio - 1.0,
            within: predicted_cores * ratio <= high,
            end_to_end_p99_ms: found.p99_ms.iter().copied().reduce(f64::max),
            objective_kept: true,
        });
        measured.scale_model = Some(ScaleModel {
            planned: Fleet::of(&found.planned),
            planned_rate: found.planned.records_per_s,
            scaled: Fleet::of(&self.load),
            observed: observed[0].clone(),
            cpu_factor: cpu.ratio().unwrap_or(1.0),
            write_bytes: runs[0].0.write_bytes,
        });
        measured.validation_runs = observed;
    }
}

/// The PUT requests per second of a broker that uploads `objects` per second.
///
/// An object and the update of its head take a request each. A checkpoint follows, at most once in two
/// task intervals. Partitions that upload together share it, and their timing is unknown, so the
/// prediction is the middle of the two extremes.
fn tiering_puts(objects: f64) -> f64 {
    let (together, apart) = (objects.min(1.0 / OBJECT_S), objects.min(0.5 / TASK_INTERVAL_S));
    2.0 * objects + together.midpoint(apart)
}

/// Halves the load until `RUNS` runs meet the objective. One miss after a success is repeated.
async fn round(
    design: &Design<'_>,
    runner: &Runner<'_>,
    rate_max: f64,
    measured: &mut Measured,
) -> Result<Validation, Failure> {
    let (peak, costs) = (design.peak, &design.question.costs);
    let whole = peak.records_per_s * f64::from(runner.cluster.brokers) / peak.brokers;
    let was_refined = costs.factors != Costs::shipped(costs.software).factors;
    let mut found = Validation {
        planned: peak,
        was_refined,
        write_amplification: costs.write_amplification,
        follower_fetching: Some(design.layout.follower_fetching),
        ..Validation::default()
    };
    for halvings in 0..=HALVINGS_MAX {
        found.fraction = (rate_max / whole).min(1.0) / f64::from(1 << halvings);
        let (share, mut runs, mut misses) =
            (Share::of(design, runner, found.fraction), Vec::new(), 0);
        (found.load, found.p99_ms) = (share.load, Vec::new());
        while runs.len() < RUNS && misses <= runs.len().min(1) {
            let run = share.run(runner).await?;
            let step = Step::of(share.load.records_per_s, &run.0.result);
            if step.meets(design.question.workload.objective_ms) {
                found.p99_ms.extend(step.end_to_end_p99_ms);
                runs.push(run);
            } else {
                let (rate, p99) = (figure(step.rate), milliseconds(step.end_to_end_p99_ms));
                found.missed.push(format!("{rate} records/s offered, p99 {p99} ms"));
                misses += 1;
            }
        }
        if runs.len() == RUNS {
            share.compare(&runs, &mut found);
            share.record(&runs, &found, measured);
            break;
        }
    }
    Ok(found)
}

/// Validates the cheapest design for the measured software. If the runs contradict the prediction,
/// they refine the costs, and new runs test the design that follows from those.
pub(super) async fn validate(
    args: &PlanArgs,
    offers: &Offers,
    runner: &Runner<'_>,
    evidence: &mut Evidence,
) -> Result<(), Failure> {
    let (software, cores) = (runner.software, runtime::thread::cpus().len() as f64);
    let mut rate_max = args.max_rate;
    if args.measure {
        rate_max = Some(0.75 * evidence.measured.knee);
    }
    let mut first_round = Vec::new();
    for _ in 0..2 {
        let Some(mut design) = evidence.question(args, offers, software).cheapest() else { break };
        design.question.workload.objective_ms = args.objective_ms();
        let local =
            cores * (BYTES_PER_S_PER_CORE / design.peak.record_bytes).min(RECORDS_PER_S_PER_CORE);
        let is_remote = args.run.bootstrap_server.is_some() && args.run.broker_pids().is_empty();
        let first = rate_max.unwrap_or(if is_remote { f64::MAX } else { local });
        let mut other = Measured::default();
        let measured =
            if args.software == Some(software) { &mut evidence.measured } else { &mut other };
        let found = Validation {
            clients: args.client_flags(),
            first_round,
            ..round(&design, runner, first, measured).await?
        };
        evidence.validation.insert(software, found.clone());
        if !found.disagreeing.is_empty() {
            rate_max = Some(found.load.records_per_s);
            first_round = found.comparisons;
            continue;
        }
        // A confirmed design is not replaced by one that nothing has confirmed.
        if !evidence
            .question(args, offers, software)
            .cheapest()
            .is_some_and(|next| found.covers(&next))
        {
            let (factors, compressed) =
                (Some(design.question.costs.factors), Some(design.peak.compressed));
            evidence.validation.insert(software, Validation { factors, compressed, ..found });
        }
        break;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predicted_puts_hold_whether_partitions_upload_together_or_apart() {
        for objects in (1..=50).map(f64::from) {
            for checkpoints in [1.0, objects.min(2.0)] {
                let ratio = (2.0 * objects + checkpoints) / tiering_puts(objects);
                assert!((ratio - 1.0).abs() < 0.1, "{objects} objects, {checkpoints} checkpoints");
            }
        }
    }
}
