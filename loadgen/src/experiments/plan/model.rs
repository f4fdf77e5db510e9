//! The inputs of a capacity plan, the fitted CPU model, and the resulting resource requirements.

use crate::experiments::plan::instances::Catalogue;
use crate::load::{number, seconds};
use crate::options::args::Args;
use crate::statistics::{Usl, nnls, quantile};
use crate::verdict::result::RunResult;
use runtime::random::Random;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// A prediction that misses by more says so on the plan's first line.
pub(super) const MISS_MAX: f64 = 0.10;
/// Six demands are fitted to so many runs at least.
const FITTED_MIN: usize = 9;
/// Plans drawn from the uncertain inputs and demands.
pub(super) const DRAWS: usize = 1000;
/// Share of the rate up to the knee at which the check runs.
pub(super) const CHECK_SHARE: f64 = 0.45;
/// Partitions per core from which shards are loaded about evenly.
pub(super) const PARTITIONS_PER_CORE_MIN: f64 = 4.0;
/// Memory of an idle partition, and of a broker beyond its tail cache, in bytes: generous.
pub(super) const PARTITION_BYTES: f64 = 256.0 * 1024.0;

/// An uncertain input, with its lowest, most likely and highest value.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Estimate {
    pub(super) low: f64,
    pub(super) mid: f64,
    pub(super) high: f64,
}

impl Estimate {
    /// A draw from the triangle between low, middle and high.
    pub(super) fn draw(&self, random: &mut Random) -> f64 {
        if self.high <= self.low {
            return self.mid;
        }
        let u = (random.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        let (width, left) = (self.high - self.low, self.mid - self.low);
        if u < left / width {
            self.low + (u * width * left).sqrt()
        } else {
            self.high - ((1.0 - u) * width * (self.high - self.mid)).sqrt()
        }
    }
}

impl FromStr for Estimate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Option<Vec<f64>> = text.split("..").map(number).collect();
        let guess = match parts.as_deref() {
            Some([one]) => Some(Self { low: *one, mid: *one, high: *one }),
            Some([low, mid, high]) if low <= mid && mid <= high => {
                Some(Self { low: *low, mid: *mid, high: *high })
            }
            _ => None,
        };
        guess.ok_or_else(|| {
            "expected a number, such as 50k, or LOW..MIDDLE..HIGH, such as 40k..50k..80k".to_owned()
        })
    }
}

/// Options of `loadgen plan`. The ordinary run options define the workload: record size, batching,
/// compression, acks and consumer groups.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct PlanArgs {
    /// Reuse the measurements and inputs in this plan.json instead of measuring. Flags override its
    /// inputs
    #[arg(long, value_name = "PLAN.JSON", help_heading = "Target")]
    pub(super) from: Option<PathBuf>,
    /// Mean records per second: a number, or LOW..MIDDLE..HIGH
    #[arg(long, default_value = "100k", help_heading = "Target")]
    pub(super) target_rate: Estimate,
    /// Ratio of the peak rate to the mean rate
    #[arg(long, default_value = "2", help_heading = "Target")]
    pub(super) peak_factor: Estimate,
    /// Retention time, such as 7d or 24h
    #[arg(long, default_value = "7d", value_parser = days, help_heading = "Target")]
    pub(super) retention: f64,
    /// Replication factor of the planned cluster
    #[arg(long, default_value_t = 3.0, value_parser = above_zero, help_heading = "Target")]
    #[arg(visible_alias = "replicas")]
    pub(super) copies: f64,
    /// Growth per month, in percent
    #[arg(long, default_value_t = 0.0, help_heading = "Target")]
    pub(super) growth: f64,
    /// Months to plan for
    #[arg(long, default_value_t = 12.0, help_heading = "Target")]
    pub(super) months: f64,
    /// Number of broker failures to tolerate at peak load
    #[arg(long, default_value_t = 1.0, help_heading = "Target")]
    pub(super) failures: f64,
    /// Read the rate, peak, record size and fan-out of a production cluster from this Prometheus
    /// server (HOST:PORT). Metric names must follow the JMX exporter's example for Kafka
    #[arg(long, value_name = "HOST:PORT", help_heading = "Target")]
    pub(super) prometheus: Option<String>,
    /// Label selector for the cluster, such as 'cluster="orders"'
    #[arg(long, default_value = "", value_name = "LABELS", help_heading = "Target")]
    pub(super) prometheus_selector: String,
    /// Time range to query, such as 7d or 24h
    #[arg(long, default_value = "7d", value_parser = days, value_name = "TIME", help_heading = "Target")]
    pub(super) prometheus_window: f64,
    /// Calibrate the model to the CPU usage in production. The plan then applies to that cluster's
    /// software instead of Weir
    #[arg(long, requires = "prometheus", help_heading = "Target")]
    pub(super) calibrate: bool,
    /// End-to-end p99 latency objective, such as 25ms
    #[arg(long, default_value = "25ms", help_heading = "Target")]
    pub(super) objective: String,

    /// CPU cores per broker
    #[arg(long, default_value_t = 8.0, value_parser = above_zero, help_heading = "Node")]
    pub(super) node_cores: f64,
    /// Memory per broker in bytes, such as 32G
    #[arg(long, default_value = "32G", value_parser = bytes, help_heading = "Node")]
    pub(super) node_memory: f64,
    /// Disk capacity per broker in bytes
    #[arg(long, default_value = "2T", value_parser = bytes, help_heading = "Node")]
    pub(super) node_disk: f64,
    /// Disk write throughput per broker in bytes per second
    #[arg(long, default_value = "500M", value_parser = bytes, help_heading = "Node")]
    pub(super) node_disk_rate: f64,
    /// Network bandwidth per broker and direction in bytes per second (10 Gbit/s is 1250M)
    #[arg(long, default_value = "1250M", value_parser = bytes, help_heading = "Node")]
    pub(super) node_network: f64,
    /// Maximum number of partition replicas per broker
    #[arg(long, default_value_t = 4000.0, value_parser = above_zero, help_heading = "Node")]
    pub(super) node_partitions: f64,
    /// Catalog of instance types and prices for a cost estimate, such as benches/instances.toml
    #[arg(long, value_name = "FILE", help_heading = "Node")]
    pub(super) instances: Option<Catalogue>,
    /// Target CPU and network utilization at peak load, as a fraction
    #[arg(long, default_value_t = 0.6, value_parser = share, help_heading = "Node")]
    pub(super) headroom: f64,
    /// Target disk space utilization, as a fraction
    #[arg(long, default_value_t = 0.8, value_parser = share, help_heading = "Node")]
    pub(super) disk_fill: f64,
    #[command(flatten)]
    pub(crate) run: Args,
}

impl PlanArgs {
    /// Target and node, as flags: what a plan that is made from this one is asked for as well.
    pub(crate) fn asked(&self) -> Vec<String> {
        let guess = |guess: &Estimate| format!("{}..{}..{}", guess.low, guess.mid, guess.high);
        let mut flags = vec![
            format!("--target-rate={}", guess(&self.target_rate)),
            format!("--peak-factor={}", guess(&self.peak_factor)),
            format!("--retention={}s", self.retention),
            format!("--objective={}", self.objective),
        ];
        let numbers = [
            ("copies", self.copies),
            ("growth", self.growth),
            ("months", self.months),
            ("failures", self.failures),
            ("node-cores", self.node_cores),
            ("node-memory", self.node_memory),
            ("node-disk", self.node_disk),
            ("node-disk-rate", self.node_disk_rate),
            ("node-network", self.node_network),
            ("node-partitions", self.node_partitions),
            ("headroom", self.headroom),
            ("disk-fill", self.disk_fill),
        ];
        flags.extend(numbers.map(|(name, value)| format!("--{name}={value}")));
        flags
    }
}

pub(super) fn days(text: &str) -> Result<f64, String> {
    let days = text.strip_suffix('d').and_then(number).map(|days| days * 86_400.0);
    let found = days.or_else(|| seconds(text).ok()).filter(|seconds| *seconds > 0.0);
    found.ok_or_else(|| "expected a duration, such as 7d or 24h".to_owned())
}

pub(super) fn above_zero(text: &str) -> Result<f64, String> {
    number(text).filter(|value| *value > 0.0).ok_or_else(|| "expected a number above 0".to_owned())
}

pub(super) fn bytes(text: &str) -> Result<f64, String> {
    above_zero(text.strip_suffix('B').unwrap_or(text))
}

pub(super) fn share(text: &str) -> Result<f64, String> {
    let found = number(text).filter(|share| (0.05..=1.0).contains(share));
    found.ok_or_else(|| "expected a fraction from 0.05 to 1".to_owned())
}

/// A broker's workload per second and its CPU usage in one run.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Observed {
    pub(super) name: String,
    /// Whether the run counts.
    pub(super) is_valid: bool,
    pub(super) records: f64,
    pub(super) bytes: f64,
    pub(super) requests: f64,
    pub(super) fetches: f64,
    pub(super) bytes_out: f64,
    pub(super) cores: f64,
    pub(super) disk_bytes: f64,
    pub(super) compression: f64,
    pub(super) end_to_end_p99_ms: Option<f64>,
}

pub(super) const DEMANDS: [(&str, &str); 6] = [
    ("record in", "us"),
    ("MB in", "us"),
    ("produce request", "us"),
    ("fetch request", "us"),
    ("MB out", "us"),
    ("idle, per second", "us"),
];

impl Observed {
    pub(super) fn of(name: String, result: &RunResult) -> Option<Self> {
        let seconds = result.measured_s;
        let used = result.resources.broker.as_ref()?;
        // Requests are counted over the whole run, warm-up included.
        let part = result.throughput.acknowledged_per_s * seconds
            / (result.batches.records as f64).max(1.0);
        let wire_bytes =
            result.throughput.record_bytes / result.batches.compression_ratio.max(0.01);
        Some(Self {
            name,
            is_valid: result.invalid.is_empty(),
            records: result.throughput.acknowledged_per_s,
            bytes: result.throughput.acknowledged_per_s * wire_bytes,
            requests: result.batches.requests as f64 * part / seconds,
            fetches: result.batches.fetches as f64 * part / seconds,
            bytes_out: result.throughput.consumed_per_s * wire_bytes,
            cores: used.cpu_s / seconds,
            disk_bytes: used.disk_write_bytes as f64 / seconds,
            compression: result.batches.compression_ratio,
            end_to_end_p99_ms: result.latency.end_to_end.p99_ms,
        })
    }

    pub(super) fn row(&self) -> Vec<f64> {
        vec![self.records, self.bytes / 1e6, self.requests, self.fetches, self.bytes_out / 1e6, 1.0]
    }
}

/// The fitted CPU seconds per unit of work, with bootstrap estimates of their uncertainty.
pub(super) struct Model {
    pub(super) demands: Vec<f64>,
    pub(super) resampled: Vec<Vec<f64>>,
    /// Largest miss of a run it was fitted to, as a share.
    pub(super) worst: f64,
    /// Typical miss.
    pub(super) typical: f64,
}

pub(super) fn predict(demands: &[f64], row: &[f64]) -> f64 {
    demands.iter().zip(row).map(|(demand, load)| demand * load).sum()
}

impl Model {
    /// Each run counts by its relative error, so that small loads are fitted as well as large ones.
    pub(super) fn fit(runs: &[Observed]) -> Self {
        let weighted = |chosen: &[&Observed]| {
            let rows: Vec<Vec<f64>> = chosen
                .iter()
                .map(|run| run.row().iter().map(|load| load / run.cores.max(1e-6)).collect())
                .collect();
            nnls(&rows, &vec![1.0; rows.len()])
        };
        let all: Vec<&Observed> = runs.iter().collect();
        let demands = weighted(&all);
        let mut random = Random::new(5);
        let resampled = (0..200)
            .map(|_| {
                let drawn: Vec<&Observed> =
                    runs.iter().map(|_| &runs[random.below(runs.len() as u64) as usize]).collect();
                weighted(&drawn)
            })
            .collect();
        let misses: Vec<f64> = runs
            .iter()
            .map(|run| (predict(&demands, &run.row()) / run.cores - 1.0).abs())
            .collect();
        Self {
            demands,
            resampled,
            worst: misses.iter().copied().fold(0.0, f64::max),
            typical: quantile(&misses, 0.5),
        }
    }

    /// Multiplies every demand.
    pub(super) fn lift(&mut self, by: f64) {
        for demands in std::iter::once(&mut self.demands).chain(&mut self.resampled) {
            demands.iter_mut().for_each(|demand| *demand *= by);
        }
    }

    /// Prediction with its 90 % interval: from resampled runs, and from how far runs lie off the fit.
    pub(super) fn predict(&self, row: &[f64]) -> (f64, f64, f64) {
        let middle = predict(&self.demands, row);
        let all: Vec<f64> = self.resampled.iter().map(|demands| predict(demands, row)).collect();
        let off = middle * self.typical * 1.5;
        (middle, (quantile(&all, 0.05) - off).max(0.0), quantile(&all, 0.95) + off)
    }
}

/// The required amount of one resource.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Need {
    pub(super) resource: &'static str,
    /// Of all brokers together, at the peak, in `unit`.
    pub(super) amount: f64,
    pub(super) unit: &'static str,
    /// What one broker may give.
    pub(super) per_broker: f64,
    pub(super) brokers: f64,
}

/// The inputs of one plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inputs {
    pub(super) rate: f64,
    pub(super) peak: f64,
}

/// The measured per-record characteristics of the workload.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Shape {
    pub(super) wire_bytes: f64,
    pub(super) records_per_request: f64,
    pub(super) fetches_per_record: f64,
    pub(super) groups: f64,
    pub(super) disk_bytes_per_byte: f64,
    pub(super) partition_rate: f64,
    /// Processor time of each further copy, as a share of that of one; none: it was not measured.
    #[serde(default)]
    pub(super) further_copy: Option<f64>,
}

pub(super) fn needs(args: &PlanArgs, inputs: Inputs, shape: &Shape, demands: &[f64]) -> Vec<Need> {
    let growth = (1.0 + args.growth / 100.0).powf(args.months);
    let mean = inputs.rate * growth;
    let peak = mean * inputs.peak;
    let bytes = peak * shape.wire_bytes;
    let copies_out = args.copies - 1.0;
    let load = |copies_out: f64| {
        [
            peak,
            // Followers write what leaders write.
            bytes / 1e6 * (1.0 + copies_out),
            peak / shape.records_per_request,
            peak * shape.fetches_per_record * (shape.groups + copies_out) / shape.groups.max(1.0),
            bytes / 1e6 * (shape.groups + copies_out),
            0.0,
        ]
    };
    let cores = match shape.further_copy {
        Some(share) => predict(demands, &load(0.0)) * (1.0 + share * copies_out),
        None => predict(demands, &load(copies_out)),
    };
    let usable = args.node_cores * args.headroom - demands[5];
    let partitions = (peak / shape.partition_rate).ceil().max(1.0);
    let disk = mean * shape.wire_bytes * args.retention * args.copies;
    let hot = bytes * args.copies * 60.0;
    let need = |resource, amount: f64, unit, per_broker: f64| Need {
        resource,
        amount,
        unit,
        per_broker,
        brokers: amount / per_broker.max(1e-9),
    };
    vec![
        need("CPU", cores, "cores", usable.max(0.01)),
        need("disk space", disk / 1e9, "GB", args.node_disk * args.disk_fill / 1e9),
        need(
            "disk writes",
            bytes * args.copies * shape.disk_bytes_per_byte / 1e6,
            "MB/s",
            args.node_disk_rate * args.headroom / 1e6,
        ),
        need(
            "network in",
            bytes * args.copies / 1e6,
            "MB/s",
            args.node_network * args.headroom / 1e6,
        ),
        need(
            "network out",
            bytes * (shape.groups + copies_out) / 1e6,
            "MB/s",
            args.node_network * args.headroom / 1e6,
        ),
        // The last minute stays in memory, so that readers a little behind do not touch the disk.
        need(
            "memory",
            (hot + partitions * args.copies * PARTITION_BYTES) / 1e9,
            "GB",
            args.node_memory * 0.75 / 1e9,
        ),
        need("partition replicas", partitions * args.copies, "replicas", args.node_partitions),
    ]
}

/// Brokers for these needs: enough for the largest, at least one per copy, and those that may be away.
pub(super) fn brokers(args: &PlanArgs, needs: &[Need]) -> (f64, &'static str) {
    let most =
        needs.iter().max_by(|a, b| a.brokers.total_cmp(&b.brokers)).expect("there are resources");
    let counted = most.brokers.ceil();
    if counted <= args.copies.ceil() - args.failures {
        return (args.copies.ceil().max(counted + args.failures), "copies");
    }
    ((counted + args.failures).max(args.copies.ceil()), most.resource)
}

/// All measurements behind a plan. `--from` reuses them for other inputs.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Measured {
    /// When, where, on what, with which load.
    pub(super) about: Vec<(String, String)>,
    pub(super) embedded: bool,
    pub(super) objective: String,
    pub(super) knee: f64,
    /// Rate, end-to-end p99 in ms, whether the objective was kept.
    pub(super) ladder: Vec<(f64, Option<f64>, bool)>,
    pub(super) runs: Vec<Observed>,
    pub(super) shape: Shape,
    pub(super) checked: Checked,
    /// What the plain load was measured at over what is fitted to it.
    pub(super) anchor: f64,
    pub(super) usl: Option<Usl>,
    pub(super) scaling: Vec<(f64, f64)>,
}

impl Measured {
    /// Reads what an earlier plan left.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let named = |why: String| format!("--from {}: {why}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| named(error.to_string()))?;
        let mut plan: serde_json::Value =
            serde_json::from_str(&text).map_err(|error| named(error.to_string()))?;
        let measured = plan.get_mut("measured").map(serde_json::Value::take);
        let measured = measured.ok_or_else(|| {
            named(
                "the file has no measurements; it is not a plan.json, or an older loadgen wrote it"
                    .to_owned(),
            )
        })?;
        serde_json::from_value(measured).map_err(|error| named(error.to_string()))
    }

    /// The demands, lifted to where the plain load was measured. Runs that do not count are left out while enough do.
    pub(super) fn model(&self) -> Model {
        let valid: Vec<Observed> = self.runs.iter().filter(|run| run.is_valid).cloned().collect();
        let mut model = Model::fit(if valid.len() >= FITTED_MIN { &valid } else { &self.runs });
        model.lift(self.anchor);
        model
    }

    pub(super) fn invalid_runs(&self) -> usize {
        self.runs.iter().filter(|run| !run.is_valid).count()
    }
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Checked {
    pub(super) rate: f64,
    pub(super) predicted_cores: f64,
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) measured_cores: f64,
    pub(super) miss: f64,
    pub(super) within: bool,
    pub(super) end_to_end_p99_ms: Option<f64>,
    pub(super) objective_kept: bool,
}
