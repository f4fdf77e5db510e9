//! The measurements behind a plan, as `plan.json` stores them for `--from`.

use super::conditions::Software;
use super::traffic::Load;
use crate::experiments::search::{self, TrialOutcome};
use crate::verdict::result::RunResult;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The name of each run that uses the workload unchanged starts with this word.
pub(super) const BASELINE: &str = "baseline";
/// A run is valid if it reached this share of its target rate. loadgen's own
/// delays are ignored, because they do not distort the brokers' CPU time.
const RATE_REACHED: f64 = 0.97;
/// A rate counts as reached only if this share of it was acknowledged during the run.
const SUSTAINED: f64 = 0.9;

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

    pub(super) fn meets(&self, objective_ms: f64) -> bool {
        self.is_valid && self.end_to_end_p99_ms.is_some_and(|ms| ms <= objective_ms)
    }

    pub(super) fn is_baseline(&self) -> bool {
        self.name.starts_with(BASELINE)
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
    pub(super) fn of(rate: f64, result: &RunResult) -> Self {
        let latency = &result.latency.end_to_end;
        let machine_s = result.environment.cores as f64 * result.measured_s;
        let available_s = (machine_s - result.resources.loadgen.cpu_s).max(1e-9);
        Self {
            rate,
            // With too few records for a p99, the maximum is its upper bound.
            end_to_end_p99_ms: latency.p99_ms.or((latency.count > 0).then_some(latency.max_ms)),
            is_sustained: search::evaluate_trial(result).0 == TrialOutcome::Pass
                && result.throughput.acknowledged_per_s >= SUSTAINED * rate,
            is_own_limit: result.own_limit.is_some() || latency.is_spoiled("p99"),
            utilization: result
                .resources
                .broker
                .as_ref()
                .map(|used| (used.cpu_s / available_s).min(1.0)),
        }
    }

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
    /// Mean bytes of key and value.
    pub(super) record_bytes: f64,
}

/// The number of partitions, producers and consumers per group of a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Fleet {
    pub(super) partitions: f64,
    pub(super) producers: f64,
    /// The consumers of one group.
    pub(super) consumers: f64,
}

impl Fleet {
    pub(super) fn of(load: &Load) -> Self {
        Self { partitions: load.partitions, producers: load.producers, consumers: load.consumers }
    }
}

/// The measured cluster. The default is a single broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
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
#[serde(default)]
pub(super) struct Measured {
    /// Labeled descriptions of the time, the machine and the load.
    pub(super) about: Vec<(String, String)>,
    pub(super) embedded: bool,
    pub(super) objective: String,
    /// The highest rate that met `objective`.
    pub(super) knee: f64,
    /// The runs at rising rates.
    pub(super) runs: Vec<Observed>,
    pub(super) shape: Shape,
    /// The factor on the shipped CPU costs.
    pub(super) anchor: f64,
    pub(super) cluster: Cluster,
    pub(super) steps: Vec<Step>,
    /// The latency ladder of a single partition.
    pub(super) partition_steps: Vec<Step>,
    /// The partitions and clients of the runs.
    pub(super) fleet: Fleet,
    /// The CPU usage in production divided by the model's prediction, with `--calibrate`.
    pub(super) calibration: Option<f64>,
    /// Warnings about the data that Prometheus returned.
    pub(super) production_warnings: Vec<String>,
    /// The run options of the measurement.
    pub(super) options: Value,
    /// Whether `--batch-size` counted uncompressed bytes in these stored runs.
    pub(super) has_uncompressed_batch_size: bool,
    /// Whether these runs contradicted the plan that they were measured for.
    pub(super) failed_validation: bool,
}

impl Measured {
    /// Whether the runs, if there are any, have the sizes that a plan divides by.
    pub(super) fn is_complete(&self) -> bool {
        let Shape { wire_bytes, record_bytes, records_per_request, .. } = self.shape;
        self.runs.is_empty()
            || [wire_bytes, record_bytes, records_per_request].iter().all(|size| *size > 0.0)
    }

    /// Any software other than Weir is modeled as Kafka.
    pub(super) fn software(&self) -> Software {
        let name = self.cluster.software.as_ref();
        if name.map_or(self.embedded, |name| name.starts_with("Weir")) {
            Software::Weir
        } else {
            Software::Kafka
        }
    }

    pub(super) fn lowest_p99_ms(&self) -> Option<f64> {
        let sustained = self.steps.iter().filter(|step| step.is_sustained);
        sustained.filter_map(|step| step.end_to_end_p99_ms).reduce(f64::min)
    }
}
