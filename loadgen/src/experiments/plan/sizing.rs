//! Sizes a cluster: brokers and partitions for a load, and the load that a cluster carries.
//!
//! The arithmetic is deterministic, and each requirement carries its calculation as text, so that
//! a reader can recompute it.

use super::args::PlanArgs;
use super::cpu::{CpuModel, Load};
use super::estimate::Estimate;
use super::format::figure;
use super::measured::{Measured, Step, best_step};

/// The plan is sized for this quantile of each uncertain input.
pub(super) const CONFIDENCE: f64 = 0.9;
/// The resource that `plan.json` names when the replication factor sets the broker count.
const REPLICATION_FACTOR: &str = "copies";
pub(super) const DISK_SPACE: &str = "disk space";
pub(super) const DISK_WRITES: &str = "disk writes";
pub(super) const DISK_THROUGHPUT: &str = "disk reads and writes";
pub(super) const DISK_IOPS: &str = "disk IOPS";
pub(super) const LATENCY: &str = "latency objective";
/// The seconds of recent data that the page cache of a broker other than Weir must hold, so that
/// slightly lagging consumers need no disk reads.
const CACHED_S: f64 = 60.0;
const CACHE_SHARE: f64 = 0.75;
/// The seconds of recent data that Weir's tail cache must hold for consumers that keep up, since
/// Weir bypasses the page cache. By default the cache has `TAIL_CACHE_GB` for each shard, within
/// half of the memory.
const TAIL_S: f64 = 1.0;
const TAIL_CACHE_GB: f64 = 0.067;
/// The largest write that cloud network volumes count as one I/O operation. A larger write counts
/// as several.
const WRITE_BYTES_MAX: f64 = 262_144.0;
const ASSUMED_WRITE_BYTES: f64 = 65_536.0;

/// Returns the name that reports show for the resource that limits a plan. It differs from the name
/// in `plan.json` only for `copies`, which is shown as `replication factor`.
pub(super) fn limit_label(binding: &str) -> &str {
    if binding == REPLICATION_FACTOR { "replication factor" } else { binding }
}

/// The required amount of one resource, for all brokers together.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Need {
    pub(super) resource: &'static str,
    pub(super) amount: f64,
    pub(super) unit: &'static str,
    /// The amount that one broker provides at the target utilization.
    pub(super) per_broker: f64,
    pub(super) brokers: f64,
    pub(super) calculation: String,
}

/// An amount, and the text of the calculation that gives it.
type Derived = (f64, String);

/// Multiplies labeled factors, and divides the product by `unit`.
fn product(factors: &[(f64, &str)], unit: f64) -> Derived {
    let text = |(value, label): &(f64, &str)| format!("{} {label}", figure(*value));
    let texts: Vec<String> = factors.iter().map(text).collect();
    (factors.iter().map(|(value, _)| value).product::<f64>() / unit, texts.join(" × "))
}

fn need(resource: &'static str, unit: &'static str, total: Derived, each: Derived) -> Need {
    Need {
        resource,
        amount: total.0,
        unit,
        per_broker: each.0,
        brokers: total.0 / each.0.max(1e-9),
        calculation: format!("{}; each broker: {}", total.1, each.1),
    }
}

/// The mean and the peak rate of a forecast, in records per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rates {
    pub(super) mean: f64,
    pub(super) peak: f64,
}

/// A cluster that carries a load.
pub(super) struct Sizing {
    pub(super) rates: Rates,
    pub(super) needs: Vec<Need>,
    pub(super) brokers: f64,
    /// The resource that sets the broker count.
    pub(super) binding: &'static str,
}

impl Sizing {
    pub(super) fn largest_need(&self) -> &Need {
        let largest = self.needs.iter().max_by(|a, b| a.brokers.total_cmp(&b.brokers));
        largest.expect("every plan needs disk space")
    }

    pub(super) fn amount(&self, resource: &str) -> f64 {
        self.needs.iter().find(|need| need.resource == resource).map_or(0.0, |need| need.amount)
    }
}

/// Tiered storage, for a cluster with this number of partitions.
#[derive(Clone, Copy)]
pub(super) struct Tier {
    pub(super) local_retention_s: f64,
    pub(super) partitions: f64,
}

/// The inputs, measurements and model that every figure of a plan derives from.
#[derive(Clone, Copy)]
pub(super) struct Planner<'p> {
    pub(super) args: &'p PlanArgs,
    pub(super) measured: &'p Measured,
    pub(super) model: &'p CpuModel,
    /// The highest measured rate that meets the latency objective.
    pub(super) knee: &'p Step,
    /// This is `None` for the cluster without tiered storage.
    pub(super) tier: Option<Tier>,
}

impl Planner<'_> {
    pub(super) fn record_bytes(&self) -> f64 {
        self.args.target_record_size.unwrap_or_else(|| self.measured.record_bytes())
    }

    pub(super) fn load(&self, records_per_s: f64) -> Load {
        let (factor, overhead) = self.measured.wire_conversion();
        let (producers, consumers) = self.args.clients(self.measured.fleet());
        Load {
            records_per_s,
            wire_bytes: self.record_bytes() * factor + overhead,
            fanout: self.args.read_fanout.unwrap_or(self.measured.shape.groups),
            replicas: self.args.replicas,
            producers,
            consumers,
        }
    }

    pub(super) fn forecast(&self) -> Estimate {
        self.args.target_rate.records_per_s(self.record_bytes())
    }

    /// The rates with each uncertain input at this quantile, after growth.
    pub(super) fn rates(&self, probability: f64) -> Rates {
        let mean = self.forecast().quantile(probability) * self.args.growth_factor();
        Rates { mean, peak: mean * self.args.peak_factor.quantile(probability) }
    }

    /// The measured write amplification. It does not carry over to a calibrated plan, which is for
    /// another cluster and possibly for other software.
    pub(super) fn measured_write_amplification(&self) -> Option<f64> {
        let factor = self.measured.shape.disk_bytes_per_byte;
        (factor > 0.0 && self.measured.calibration.is_none()).then_some(factor)
    }

    pub(super) fn write_amplification(&self) -> f64 {
        self.args.write_amplification.or(self.measured_write_amplification()).unwrap_or(1.0)
    }

    /// Returns the correction factor for the CPU model's prediction. It comes from the scaled-down
    /// run of the recommended partitions and clients. Without such a run, it makes up for any
    /// amount by which the model predicted too little in its validation.
    pub(super) fn cpu_margin(&self) -> f64 {
        if let (Some(model), None) = (&self.measured.scale_model, self.measured.calibration) {
            return model.cpu_factor;
        }
        let checked =
            self.measured.checked.as_ref().filter(|_| self.measured.calibration.is_none());
        checked.map_or(1.0, |checked| 1.0 / (1.0 + checked.miss).clamp(0.01, 1.0))
    }

    pub(super) fn knows_cpu(&self) -> bool {
        self.measured.has_cpu() || self.measured.calibration.is_some()
    }

    pub(super) fn cores(&self, peak: &Load) -> f64 {
        self.model.cores(peak) * self.cpu_margin() * self.tiering_cpu_factor(peak)
    }

    /// The bytes that brokers upload and download for each byte that is produced.
    fn store_traffic(&self, load: &Load) -> (f64, f64) {
        self.tier.map_or((0.0, 0.0), |_| (1.0, load.fanout * self.args.tiering.cold_read_share))
    }

    fn tiering_cpu_factor(&self, load: &Load) -> f64 {
        let (uploads, downloads) = self.store_traffic(load);
        1.0 + self.args.tiering.upload_cpu * (uploads + downloads)
    }

    /// The time for which a record stays on disk, and its label. With tiered storage it also waits
    /// for its segment to fill, and for the store to return from an outage.
    fn local_s(&self, mean_mb_per_s: f64) -> Derived {
        let (retention_s, args) = (self.args.retention, &self.args.tiering);
        let Some(tier) = self.tier else { return (retention_s, "s".to_owned()) };
        let segment_s = args.segment_size * tier.partitions / mean_mb_per_s / 1e6;
        let parts = [tier.local_retention_s, args.store_outage, segment_s];
        let [local, outage, segment] = parts.map(figure);
        let label = format!(
            "s ({local} of local retention + {outage} of outage + {segment} to fill a segment, \
             and at most the retention)"
        );
        (parts.iter().sum::<f64>().min(retention_s), label)
    }

    /// Limits the load per core to what met the latency objective in the measurement.
    fn latency_need(&self, peak: &Load) -> Need {
        let (args, cluster) = (self.args, &self.measured.cluster);
        if let Some(utilization) = self.knee.utilization.filter(|share| *share > 0.0) {
            let cores = (self.cores(peak), "the cores of the CPU row".to_owned());
            let usable =
                [(args.node_cores, "cores"), (utilization, "utilization that met the objective")];
            return need(LATENCY, "cores", cores, product(&usable, 1.0));
        }
        let knee = Load::measured(self.measured, self.knee.rate);
        let streams = "replicas and readers";
        let rate = peak.equivalent_rate(knee.wire_bytes);
        let total =
            [(rate, "records/s of the measured size"), (peak.replicas + peak.fanout, streams)];
        let share = match cluster.machine_cores {
            Some(cores) => (args.node_cores / cores, "times the measured cores"),
            None => (1.0 / f64::from(cluster.brokers), "of the measured cluster"),
        };
        let each = [
            (knee.records_per_s, "records/s that met the objective"),
            (knee.replicas + knee.fanout, streams),
            share,
        ];
        need(LATENCY, "records/s", product(&total, 1.0), product(&each, 1.0))
    }

    /// The disk IOPS that the brokers need for this write rate, at the mean write size of the
    /// scaled-down run of the recommended cluster, or else at an assumed size.
    fn iops_need(&self, written_mb_per_s: f64) -> Need {
        let (args, model) = (self.args, self.measured.scale_model.as_ref());
        let (bytes, origin) = match model.and_then(|model| model.write_bytes) {
            Some(bytes) => (bytes.min(WRITE_BYTES_MAX), "measured"),
            None => (ASSUMED_WRITE_BYTES, "assumed"),
        };
        let [rate, size] = [written_mb_per_s, bytes / 1e3].map(figure);
        let text = format!("{rate} MB/s of disk writes ÷ {size} kB per write ({origin})");
        let each = product(&[(args.node_disk_iops, "IOPS"), (args.headroom, "utilization")], 1.0);
        need(DISK_IOPS, "IOPS", (written_mb_per_s * 1e6 / bytes, text), each)
    }

    /// The memory that the brokers need to cache recent data. For Weir, it also returns the disk
    /// throughput for the writes plus one consumer group that has fallen behind and reads from
    /// disk.
    fn cache_needs(&self, peak: &Load, written_mb_per_s: f64) -> Vec<Need> {
        let args = self.args;
        let (traffic, replicas) = ((peak.mb_per_s(), "MB/s at peak"), (args.replicas, "replicas"));
        let cached = |seconds| product(&[traffic, replicas, (seconds, "s of recent data")], 1e3);
        let memory_gb = args.node_memory / 1e9;
        if !self.measured.is_weir() {
            let each = product(&[(memory_gb, "GB"), (CACHE_SHARE, "for the page cache")], 1.0);
            return vec![need("memory", "GB", cached(CACHED_S), each)];
        }
        let cache_gb = (args.node_cores * TAIL_CACHE_GB).min(memory_gb / 2.0);
        let each = product(&[(cache_gb, "GB of tail cache")], 1.0);
        let read = peak.mb_per_s() * peak.fanout.min(1.0);
        let text = format!(
            "{} MB/s of writes + {} MB/s for one group that reads behind the cache",
            figure(written_mb_per_s),
            figure(read)
        );
        let disk = [(args.node_disk_rate / 1e6, "MB/s"), (args.headroom, "utilization")];
        vec![
            need("memory", "GB", cached(TAIL_S), each),
            need(DISK_THROUGHPUT, "MB/s", (written_mb_per_s + read, text), product(&disk, 1.0)),
        ]
    }

    pub(super) fn needs(&self, rates: Rates) -> Vec<Need> {
        let (args, peak) = (self.args, self.load(rates.peak));
        let traffic = (peak.mb_per_s(), "MB/s at peak");
        let replicas = (args.replicas, "replicas");
        let usable =
            |amount: f64, unit| product(&[(amount, unit), (args.headroom, "utilization")], 1.0);
        let network = || usable(args.node_network / 1e6, "MB/s");
        let mean = (self.load(rates.mean).mb_per_s(), "MB/s on average");
        let (local_s, local_label) = self.local_s(mean.0);
        let stored = product(&[mean, (local_s, &local_label), replicas], 1e3);
        let disk = product(&[(args.node_disk / 1e9, "GB"), (args.disk_fill, "utilization")], 1.0);
        let amplification = (self.write_amplification(), "write amplification");
        let written = product(&[traffic, replicas, amplification], 1.0);
        let (uploads, downloads) = self.store_traffic(&peak);
        let mut writers = (args.replicas + downloads, "replicas");
        let mut readers = (peak.fanout + args.replicas - 1.0 + uploads, "readers and followers");
        let mut cores = (self.cores(&peak), "the total of the CPU model".to_owned());
        if self.tier.is_some() {
            (writers.1, readers.1) = ("replicas and cold reads", "readers, followers and uploads");
            cores.1 += &format!(" × {} for tiering", figure(self.tiering_cpu_factor(&peak)));
        }
        let written_mb_per_s = written.0;
        let partitions = args.target_partitions.map_or(self.partitions_min(rates), f64::from);
        let hosted = product(&[(partitions, "partitions or more"), replicas], 1.0);
        let limit = product(&[(args.node_partitions, "replicas")], 1.0);
        let cpu = need("CPU", "cores", cores, usable(args.node_cores, "cores"));
        let mut needs = Vec::from_iter(self.knows_cpu().then_some(cpu));
        needs.extend([
            need(DISK_SPACE, "GB", stored, disk),
            need(DISK_WRITES, "MB/s", written, usable(args.node_disk_rate / 1e6, "MB/s")),
            need("network in", "MB/s", product(&[traffic, writers], 1.0), network()),
            need("network out", "MB/s", product(&[traffic, readers], 1.0), network()),
        ]);
        needs.extend(self.cache_needs(&peak, written_mb_per_s));
        let partitions = need("partition replicas", "replicas", hosted, limit);
        needs.extend([partitions, self.latency_need(&peak), self.iops_need(written_mb_per_s)]);
        needs
    }

    /// Sizes the cluster for this quantile of the forecast. The broker count covers the most
    /// demanding resource plus the spares, is at least the replication factor, and is a multiple of
    /// the number of zones.
    pub(super) fn size(&self, probability: f64) -> Sizing {
        let rates = self.rates(probability);
        let mut sizing = Sizing { rates, needs: self.needs(rates), brokers: 0.0, binding: "" };
        let largest = sizing.largest_need();
        let with_spares = largest.brokers.ceil().max(1.0) + f64::from(self.args.failures);
        let replicas = self.args.replicas.ceil();
        sizing.binding = if with_spares < replicas { REPLICATION_FACTOR } else { largest.resource };
        sizing.brokers = round_up(with_spares.max(replicas), f64::from(self.args.zones));
        sizing
    }

    /// The measured records per second of one partition, and whether they met the objective.
    pub(super) fn partition_rate(&self) -> (f64, bool) {
        let (measured, options) = (self.measured, &self.measured.options);
        if measured.partition_steps.is_empty() {
            return (measured.shape.partition_rate.min(self.knee.rate).max(1.0), false);
        }
        let count = |name: &str| options[name].as_f64().unwrap_or(1.0);
        let shared = self.knee.rate / (count("partitions") * count("topics"));
        let alone = best_step(&measured.partition_steps, self.args.objective_ms());
        (alone.map_or(shared, |step| step.rate.max(shared)), true)
    }

    /// The partitions that the peak needs at the target utilization, unrounded.
    pub(super) fn partitions_for_throughput(&self, rates: Rates) -> f64 {
        let rate = self.load(rates.peak).equivalent_rate(self.measured.shape.wire_bytes);
        rate / (self.partition_rate().0 * self.args.headroom)
    }

    /// The fewest partitions that carry the peak and occupy every consumer.
    pub(super) fn partitions_min(&self, rates: Rates) -> f64 {
        let consumers = f64::from(self.args.consumer_parallelism.unwrap_or(1));
        self.partitions_for_throughput(rates).ceil().max(consumers)
    }

    /// The partition count, and the reason for it as a clause.
    pub(super) fn partitions(&self, sizing: &Sizing) -> (f64, String) {
        if let Some(count) = self.args.target_partitions {
            return (f64::from(count), "the count is an input".to_owned());
        }
        let throughput = self.partitions_for_throughput(sizing.rates).ceil();
        let consumers = f64::from(self.args.consumer_parallelism.unwrap_or(1));
        let cores = (sizing.brokers * self.args.node_cores).ceil();
        let most = throughput.max(consumers).max(cores);
        let mut reason = if most == consumers {
            format!("each of {} consumers in a group needs one", figure(most))
        } else if most == throughput {
            format!("the peak needs {} to meet the latency objective", figure(most))
        } else {
            format!("each of the {} cores should lead one", figure(most))
        };
        let count = round_up(most, sizing.brokers);
        if count > most {
            reason += ", rounded up to a multiple of the brokers";
        }
        (count, reason)
    }

    /// The highest rates that this many brokers carry with their spares down, and the limiting
    /// resource. Returns `None` if they are too few for any load.
    pub(super) fn capacity(&self, brokers: f64) -> Option<(Rates, &'static str)> {
        let zones = f64::from(self.args.zones);
        let balanced = (brokers / zones).floor() * zones;
        let working = balanced - f64::from(self.args.failures);
        let peak_factor = self.args.peak_factor.quantile(CONFIDENCE);
        let rates = |mean: f64| Rates { mean, peak: mean * peak_factor };
        let exceeded = |mean: f64| {
            let mut needs = self.needs(rates(mean)).into_iter();
            needs.find(|need| need.brokers > working).map(|need| need.resource)
        };
        let (mut low, mut high): (f64, f64) = (1e-3, 1e15);
        if balanced < self.args.replicas || exceeded(low).is_some() {
            return None;
        }
        while high / low > 1.0 + 1e-7 {
            let middle = (low * high).sqrt();
            *(if exceeded(middle).is_some() { &mut high } else { &mut low }) = middle;
        }
        Some((rates(low), exceeded(high)?))
    }
}

fn round_up(value: f64, multiple: f64) -> f64 {
    (value / multiple).ceil() * multiple
}
