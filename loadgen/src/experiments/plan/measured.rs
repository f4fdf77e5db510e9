//! The measurements behind a plan, as `plan.json` stores them for `--from`.
//!
//! Fields that earlier releases did not write have defaults, so that their files still open.

use super::scaling::Usl;
use crate::verdict::result::RunResult;
use properties::text_file;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

/// The CPU model counts as validated only if it was tested at a rate of at least this multiple of
/// the highest rate that it was fitted to.
pub(super) const VALIDATION_RATIO_MIN: f64 = 3.0;
/// The largest relative error of a validated prediction.
pub(super) const VALIDATION_ERROR_MAX: f64 = 0.20;
/// Names of the fitted runs that use the workload unchanged begin with one of these.
const BASELINE_NAMES: [&str; 4] = ["baseline", "light", "half", "three quarters"];
/// A run is valid for the CPU model if it reached this share of its target rate. loadgen's own
/// delays are ignored, because they do not distort the brokers' CPU time.
const RATE_REACHED: f64 = 0.97;

/// The work per second and the resource usage of all brokers in one run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Observed {
    pub(super) name: String,
    pub(super) is_valid: bool,
    pub(super) records: f64,
    pub(super) bytes: f64,
    pub(super) requests: f64,
    pub(super) fetches: f64,
    pub(super) bytes_out: f64,
    /// This is 0 if the brokers are remote, and so is `disk_bytes`.
    pub(super) cores: f64,
    pub(super) disk_bytes: f64,
    pub(super) compression: f64,
    pub(super) end_to_end_p99_ms: Option<f64>,
    #[serde(default)]
    pub(super) end_to_end_p50_ms: Option<f64>,
}

impl Observed {
    pub(super) fn of(name: &str, result: &RunResult) -> Self {
        let seconds = result.measured_s;
        let used = result.resources.broker.clone().unwrap_or_default();
        let records = result.throughput.acknowledged_per_s;
        // Request counts include the warm-up, so they are scaled by the share of the records.
        let per_s = |count: u64| count as f64 * records / (result.batches.records as f64).max(1.0);
        let wire_bytes = result.batches.bytes as f64 / (result.batches.records as f64).max(1.0);
        Self {
            name: name.to_owned(),
            is_valid: result.throughput.schedule_met >= RATE_REACHED && records > 0.0,
            records,
            bytes: records * wire_bytes,
            requests: per_s(result.batches.requests),
            fetches: per_s(result.batches.fetches),
            bytes_out: result.throughput.consumed_per_s * wire_bytes,
            cores: used.cpu_s / seconds,
            disk_bytes: used.disk_write_bytes as f64 / seconds,
            compression: result.batches.compression_ratio,
            end_to_end_p99_ms: result.latency.end_to_end.p99_ms,
            end_to_end_p50_ms: result.latency.end_to_end.p50_ms,
        }
    }

    /// The quantities that the CPU model prices, in the order of its terms.
    pub(super) fn work(&self) -> [f64; 6] {
        [self.records, self.bytes / 1e6, self.requests, self.fetches, self.bytes_out / 1e6, 1.0]
    }

    pub(super) fn is_baseline(&self) -> bool {
        BASELINE_NAMES.iter().any(|name| self.name.starts_with(name))
    }
}

pub(super) fn mean<T>(items: &[T], of: impl Fn(&T) -> f64) -> f64 {
    items.iter().map(of).sum::<f64>() / items.len().max(1) as f64
}

/// One run in the search for the highest rate that meets the latency objective.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) rate: f64,
    pub(super) end_to_end_p99_ms: Option<f64>,
    /// Whether the cluster kept up with the rate and met every `--assert`.
    pub(super) is_sustained: bool,
    /// The brokers' CPU time as a share of what loadgen left of the machine, if they are local.
    pub(super) utilization: Option<f64>,
    /// Whether a limit or a delay of loadgen decided the run, so that the cluster may carry more.
    #[serde(default)]
    pub(super) is_own_limit: bool,
}

impl Step {
    pub(super) fn meets(&self, objective_ms: f64) -> bool {
        self.is_sustained && self.end_to_end_p99_ms.is_some_and(|p99_ms| p99_ms <= objective_ms)
    }
}

/// The step with the highest rate that meets the objective.
pub(super) fn best_step(steps: &[Step], objective_ms: f64) -> Option<&Step> {
    steps.iter().filter(|step| step.meets(objective_ms)).max_by(|a, b| a.rate.total_cmp(&b.rate))
}

/// The per-record characteristics of the measured workload.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Shape {
    pub(super) wire_bytes: f64,
    pub(super) records_per_request: f64,
    pub(super) fetches_per_record: f64,
    pub(super) groups: f64,
    /// The write amplification of one replica. It is 0 if disk writes were not measured.
    pub(super) disk_bytes_per_byte: f64,
    pub(super) partition_rate: f64,
    /// The CPU time of each additional replica as a share of the first one's, if it was measured.
    #[serde(default, rename = "further_copy")]
    pub(super) replica_cpu_share: Option<f64>,
    /// Mean bytes of key and value.
    #[serde(default)]
    pub(super) record_bytes: Option<f64>,
}

/// The number of partitions, producers and consumers per group of a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Fleet {
    pub(super) partitions: f64,
    pub(super) producers: f64,
    /// The consumers of one group.
    pub(super) consumers: f64,
}

/// A scaled-down run that has the same rate per partition and per connection as the recommended
/// cluster, and the costs that it measured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ScaleModel {
    /// What was planned, at this peak in records per second of the measured size.
    pub(super) planned: Fleet,
    pub(super) planned_rate: f64,
    /// What was run instead.
    pub(super) scaled: Fleet,
    pub(super) observed: Observed,
    /// Its CPU time, scaled to the planned rate, divided by the prediction of the CPU model.
    pub(super) cpu_factor: f64,
    /// The mean size of the writes that reached the machine's busiest disk, if that is known.
    pub(super) write_bytes: Option<f64>,
}

/// The comparison of a prediction with runs that the model was not fitted to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Validation {
    pub(super) rate: f64,
    pub(super) predicted_cores: f64,
    /// The 90% interval of the prediction.
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) measured_cores: f64,
    /// The relative error of the prediction.
    pub(super) miss: f64,
    pub(super) within: bool,
    pub(super) end_to_end_p99_ms: Option<f64>,
    pub(super) objective_kept: bool,
}

/// The measured cluster. The default describes what earlier releases measured: a single broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) software: Option<String>,
    pub(super) brokers: u32,
    pub(super) replication_factor: u32,
    /// The cores of the machine that the brokers shared, if they were local.
    pub(super) machine_cores: Option<f64>,
    /// Whether the CPU time per record was still changing when the warm-up ended.
    pub(super) is_cold: bool,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            software: None,
            brokers: 1,
            replication_factor: 1,
            machine_cores: None,
            is_cold: false,
        }
    }
}

/// All measurements behind a plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    /// Labeled descriptions of the time, the machine and the load.
    pub(super) about: Vec<(String, String)>,
    pub(super) embedded: bool,
    pub(super) objective: String,
    /// The highest rate that met `objective`.
    pub(super) knee: f64,
    /// The rate and end-to-end p99 in ms of each of `steps`, and whether it met `objective`.
    pub(super) ladder: Vec<(f64, Option<f64>, bool)>,
    /// The runs that the CPU model is fitted to.
    pub(super) runs: Vec<Observed>,
    pub(super) shape: Shape,
    /// This is `None` if CPU time was not measured, or no validation run reached its rate.
    pub(super) checked: Option<Validation>,
    /// The factor that matches the fitted model to the highest baseline rate.
    pub(super) anchor: f64,
    /// The curve through `scaling`.
    pub(super) usl: Option<Usl>,
    /// The number of connections and their acknowledged records per second.
    pub(super) scaling: Vec<(f64, f64)>,
    #[serde(default)]
    pub(super) cluster: Cluster,
    #[serde(default)]
    pub(super) steps: Vec<Step>,
    /// The latency ladder of a single partition.
    #[serde(default)]
    pub(super) partition_steps: Vec<Step>,
    #[serde(default)]
    pub(super) validation_runs: Vec<Observed>,
    /// The validation load at replication factor 1.
    #[serde(default)]
    pub(super) unreplicated: Option<Observed>,
    /// The partitions and clients of all runs but `scale_model`.
    #[serde(default)]
    pub(super) fleet: Option<Fleet>,
    #[serde(default)]
    pub(super) scale_model: Option<ScaleModel>,
    /// The CPU usage in production divided by the model's prediction, with `--calibrate`.
    #[serde(default)]
    pub(super) calibration: Option<f64>,
    /// Warnings about the data that Prometheus returned.
    #[serde(default)]
    pub(super) production_warnings: Vec<String>,
    /// The run options of the measurement.
    #[serde(default)]
    pub(super) options: Value,
}

impl Measured {
    /// Reads the measurements and the stored flags of a plan.json.
    pub(super) fn read(path: &Path) -> Result<(Self, Vec<String>), String> {
        let text = text_file::read(path);
        text.and_then(|text| Self::parse(&text))
            .map_err(|why| format!("--from {}: {why}", path.display()))
    }

    pub(super) fn parse(text: &str) -> Result<(Self, Vec<String>), String> {
        let plan: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let measured = plan.get("measured").ok_or(
            "the file has no measurements; it is not a plan.json, or an older loadgen wrote it",
        )?;
        let mut measured = Self::deserialize(measured).map_err(|error| error.to_string())?;
        let shape = &measured.shape;
        let sizes = [shape.wire_bytes, measured.record_bytes(), shape.records_per_request];
        if measured.highest_fitted_rate() <= 0.0 || sizes.iter().any(|size| *size <= 0.0) {
            return Err("the measurements are incomplete; omit --from to measure again".to_owned());
        }
        if measured.options.is_null() {
            measured.upgrade(&plan);
        }
        Ok((measured, Vec::deserialize(&plan["asked"]).unwrap_or_default()))
    }

    /// Fills in the measurement fields that a plan.json from an earlier release lacks.
    fn upgrade(&mut self, plan: &Value) {
        // A derived plan listed the options of its own command line, not those of the measurement.
        let mut words = plan["command"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let options = plan["options"].as_object().cloned();
        let options = options.filter(|_| !words.any(|word| word.starts_with("--from")));
        self.options = options.unwrap_or_default().into();
        let step = |&(rate, end_to_end_p99_ms, is_sustained): &(f64, Option<f64>, bool)| Step {
            rate,
            end_to_end_p99_ms,
            is_sustained,
            utilization: None,
            is_own_limit: false,
        };
        self.steps = self.ladder.iter().map(step).collect();
        let machine = self.about.iter().find(|(name, _)| name == "machine");
        self.cluster.machine_cores =
            machine.and_then(|(_, text)| text.split(' ').next()?.parse().ok());
        // Earlier releases put the calibration into `anchor` and set the replica CPU share to 0.
        if self.shape.replica_cpu_share == Some(0.0)
            && self.about.iter().any(|(name, _)| name == "production")
        {
            self.calibration = Some(1.0);
        }
    }

    pub(super) fn software(&self) -> &str {
        let unknown = if self.embedded { "Weir" } else { "an unidentified broker" };
        self.cluster.software.as_deref().unwrap_or(unknown)
    }

    /// Returns the partition, producer and consumer counts of the measurement. For a plan.json from
    /// an earlier release they are derived from the stored run options, in which a default count is
    /// null.
    pub(super) fn fleet(&self) -> Fleet {
        self.fleet.unwrap_or_else(|| {
            let count = |name: &str| self.options[name].as_f64().filter(|count| *count > 0.0);
            let partitions = count("partitions").unwrap_or(12.0) * count("topics").unwrap_or(1.0);
            let cores = self.cluster.machine_cores.unwrap_or(2.0).min(partitions);
            let producers = count("producers").unwrap_or(cores);
            Fleet { partitions, producers, consumers: count("consumers").unwrap_or(producers) }
        })
    }

    pub(super) fn is_weir(&self) -> bool {
        self.software().starts_with("Weir") && self.calibration.is_none()
    }

    pub(super) fn has_keys(&self) -> bool {
        self.options["key"].as_str().is_some_and(|key| key != "none")
    }

    pub(super) fn has_cpu(&self) -> bool {
        self.runs.iter().any(|run| run.cores > 0.0)
    }

    pub(super) fn invalid_runs(&self) -> usize {
        self.runs.iter().filter(|run| !run.is_valid).count()
    }

    pub(super) fn highest_fitted_rate(&self) -> f64 {
        self.runs.iter().map(|run| run.records).fold(0.0, f64::max)
    }

    /// Mean bytes of key and value.
    pub(super) fn record_bytes(&self) -> f64 {
        let baseline = self.runs.iter().rfind(|run| run.name.starts_with("half"));
        let compression = baseline.map_or(1.0, |run| run.compression);
        self.shape.record_bytes.unwrap_or((self.shape.wire_bytes * compression).round())
    }

    pub(super) fn key_bytes(&self) -> f64 {
        self.options["key-size"].as_f64().filter(|_| self.has_keys()).unwrap_or(0.0)
    }

    /// The factor and the overhead in bytes that convert a record's size to its size on the wire.
    /// Compressed records keep their ratio, and uncompressed ones keep their overhead.
    pub(super) fn wire_conversion(&self) -> (f64, f64) {
        let (record, wire) = (self.record_bytes(), self.shape.wire_bytes);
        if wire < record { (wire / record, 0.0) } else { (1.0, wire - record) }
    }
}
