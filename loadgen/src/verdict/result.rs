//! The contents of `result.json`. Every report of a run is generated from these types alone.

use crate::histogram::{Latency, PERCENTILES};
use crate::redaction;
use model::text::{REDACTED, is_secret_name, redacted};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name that `result.json` begins with.
pub(crate) const FORMAT: &str = "weir-loadgen-result";
/// Raised whenever a field changes its meaning or goes away; fields may be added.
pub(crate) const FORMAT_VERSION: u32 = 3;

/// One run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RunResult {
    pub(crate) format: String,
    pub(crate) format_version: u32,
    /// Of loadgen.
    pub(crate) version: String,
    /// The commit that loadgen was built from; "+" if it runs in a checkout of it that has changes.
    pub(crate) commit: Option<String>,
    pub(crate) command: Vec<String>,
    /// Every option, by its flag's name. Together with the seed they repeat the run.
    pub(crate) options: BTreeMap<String, serde_json::Value>,
    pub(crate) run: String,
    pub(crate) seed: u64,
    pub(crate) started_unix_ms: i64,
    /// HOST:PORT of the brokers.
    pub(crate) broker: String,
    /// Whether loadgen started the broker itself.
    pub(crate) embedded: bool,
    /// Which cluster it is, as far as it tells.
    #[serde(default)]
    pub(crate) cluster: ClusterFound,
    /// Settings of the topic as the broker tells them, by name.
    pub(crate) topic_settings: BTreeMap<String, String>,
    /// Load machines, besides the one that conducted.
    pub(crate) agents: Vec<AgentClock>,
    /// Records were sent by plan, whatever the broker did.
    pub(crate) open_loop: bool,
    /// What latencies count from.
    pub(crate) latency_origin: String,
    pub(crate) environment: Environment,
    pub(crate) measured_s: f64,
    pub(crate) throughput: Throughput,
    pub(crate) latency: Latencies,
    pub(crate) lag: Lag,
    pub(crate) batches: Batches,
    pub(crate) verification: Verification,
    /// Errors by kind; those of records count records.
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) failed_records: u64,
    /// Planned in the measured time and never handed over, because the generator could not.
    pub(crate) unsent_records: u64,
    pub(crate) resources: Resources,
    /// Where time went within the broker, if it is Weir and tells (`--broker-metrics`).
    #[serde(default)]
    pub(crate) broker_stages: Vec<StageFound>,
    pub(crate) faults: Vec<FaultFound>,
    /// What became of leaders and copies meanwhile.
    #[serde(default)]
    pub(crate) copies: Option<CopiesFound>,
    /// How transactions ended, if records were sent in some.
    #[serde(default)]
    pub(crate) transactions: Option<TransactionsFound>,
    /// What came of a backlog, if one was asked for.
    #[serde(default)]
    pub(crate) backlog: Option<BacklogFound>,
    pub(crate) partitions: Vec<PartitionFound>,
    /// One point a second.
    pub(crate) series: Vec<Sample>,
    pub(crate) heat: Heat,
    pub(crate) objectives: Vec<Objective>,
    /// Who could not keep up with the plan: generator or cluster; null: nobody.
    pub(crate) bottleneck: Option<String>,
    /// Why the run does not count, if it does not.
    pub(crate) invalid: Vec<String>,
    /// What to keep in mind.
    pub(crate) notes: Vec<String>,
    pub(crate) verdict: String,
    pub(crate) exit_code: i32,
}

/// A cluster, by its own words.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ClusterFound {
    pub(crate) cluster_id: Option<String>,
    /// How many there are; 0: not told.
    pub(crate) brokers: usize,
    /// What it says it is.
    pub(crate) software: String,
    /// The features in force, with their levels.
    pub(crate) features: BTreeMap<String, i16>,
    /// The I/O back end of the broker, if it is Weir and its metrics could be read.
    #[serde(default)]
    pub(crate) io: Option<String>,
}

/// Transactions of all producers, warm-up included.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TransactionsFound {
    pub(crate) committed: u64,
    /// As asked for.
    pub(crate) aborted: u64,
    /// Aborted because a batch failed, or ended in a way that nobody told.
    pub(crate) failed: u64,
    /// From asking the coordinator to end one until it had.
    pub(crate) end: LatencyFound,
}

/// A backlog that was made on purpose, and how it was read.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct BacklogFound {
    pub(crate) wanted_bytes: f64,
    /// How large it became: what was acknowledged while the groups stood still.
    pub(crate) bytes: f64,
    pub(crate) records: u64,
    /// Seconds that took; null: the measured time was over before.
    pub(crate) grew_s: Option<f64>,
    /// From this second of the measured time on it was read.
    pub(crate) read_from_s: Option<f64>,
    /// Seconds until every group had caught up; null: not in the measured time.
    pub(crate) caught_up_s: Option<f64>,
    /// Records read per second meanwhile, by all groups together.
    pub(crate) read_per_s: Option<f64>,
}

/// A load machine and how well its clock is known.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AgentClock {
    pub(crate) address: String,
    /// Half the shortest round trip: the clocks may differ by so much.
    pub(crate) clock_error_ms: f64,
}

/// The machine of the generator.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Environment {
    pub(crate) cpu: String,
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    /// "virtual" where the CPU says that a hypervisor runs it.
    pub(crate) machine: String,
    pub(crate) clock_source: String,
    pub(crate) governor: String,
    /// Of the embedded broker's data, or of the current directory.
    pub(crate) file_system: String,
    pub(crate) disk: String,
    /// Other work on the machine when the run began: runnable threads over the last minute.
    pub(crate) load_before: f64,
    /// Share of CPU time that the hypervisor kept during the run.
    pub(crate) stolen_share: f64,
    /// The I/O back end of loadgen's producers and consumers: "io_uring" or "epoll".
    #[serde(default)]
    pub(crate) io: Option<String>,
    /// Why `--io auto` fell back to epoll, if it did.
    #[serde(default)]
    pub(crate) io_fallback: Option<String>,
}

/// Records and bytes of the measured time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Throughput {
    /// Planned in the measured time; of these, handed over, acknowledged (at last), read by all groups together.
    pub(crate) offered_records: u64,
    pub(crate) sent_records: u64,
    pub(crate) acknowledged_records: u64,
    pub(crate) consumed_records: u64,
    /// Goodput: acknowledgements that came in the measured time, at most as many as were planned in it.
    pub(crate) acknowledged_per_s: f64,
    /// By how much what was planned exceeds that: the queue of a cluster that cannot keep up.
    #[serde(default)]
    pub(crate) queue_growth_per_s: f64,
    /// Read in the measured time, by all groups together.
    pub(crate) consumed_per_s: f64,
    /// Key and value of a record, on average.
    pub(crate) record_bytes: f64,
    /// Goodput as a share of what was planned; 1 at most.
    pub(crate) schedule_met: f64,
}

/// Percentiles in milliseconds; null with fewer than 10 samples beyond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LatencyFound {
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p90_ms: Option<f64>,
    pub(crate) p95_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    #[serde(rename = "p99.9_ms")]
    pub(crate) p99_9_ms: Option<f64>,
    #[serde(rename = "p99.99_ms")]
    pub(crate) p99_99_ms: Option<f64>,
    #[serde(default)]
    pub(crate) mean_ms: Option<f64>,
    pub(crate) max_ms: f64,
    pub(crate) count: u64,
    /// Of these, so many never ended (failed, never sent): theirs is a lower bound.
    pub(crate) open: u64,
    /// From here on a percentile may be such a lower bound.
    pub(crate) at_least_from_ms: Option<f64>,
    /// (percentile, ms), steps that halve what is left.
    pub(crate) curve: Vec<(f64, f64)>,
}

impl LatencyFound {
    pub(crate) fn of(latency: &Latency) -> Self {
        let [p50_ms, p90_ms, p95_ms, p99_ms, p99_9_ms, p99_99_ms] =
            PERCENTILES.map(|(_, percentile)| latency.percentile_ms(percentile));
        Self {
            p50_ms,
            p90_ms,
            p95_ms,
            p99_ms,
            p99_9_ms,
            p99_99_ms,
            mean_ms: latency.mean_ms(),
            max_ms: latency.max_ms(),
            count: latency.count(),
            open: latency.open(),
            at_least_from_ms: latency.open_from_ms(),
            curve: latency.curve(),
        }
    }

    /// The curve as far as ten records carry it: without the largest value, which is one.
    pub(crate) fn told_curve(&self) -> Vec<(f64, f64)> {
        self.curve.iter().copied().filter(|(percentile, _)| *percentile < 100.0).collect()
    }

    /// The values in the order of `PERCENTILES`.
    pub(crate) fn percentiles(&self) -> [Option<f64>; 6] {
        [self.p50_ms, self.p90_ms, self.p95_ms, self.p99_ms, self.p99_9_ms, self.p99_99_ms]
    }

    /// A value as people read it, with >= where it is a lower bound.
    pub(crate) fn show(&self, value: Option<f64>) -> String {
        let Some(ms) = value else { return "-".to_owned() };
        let open = self.at_least_from_ms.is_some_and(|from| ms >= from);
        format!("{}{ms:.3}", if open { ">=" } else { "" })
    }
}

/// All that is timed. Produce and end-to-end count from the planned send time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Latencies {
    pub(crate) produce: LatencyFound,
    pub(crate) end_to_end: LatencyFound,
    /// From the request to its answer.
    pub(crate) service: LatencyFound,
    /// From a batch's first record to its request: linger and the client's queue.
    pub(crate) client_queue: LatencyFound,
    /// From plan to hand-over while the client's buffers were full, or it made up for that: the
    /// cluster's back-pressure, not the generator's fault.
    pub(crate) held_back: LatencyFound,
    /// From plan to hand-over: the generator's own delay.
    pub(crate) generator_lateness: LatencyFound,
    pub(crate) warmup_produce: LatencyFound,
    pub(crate) warmup_end_to_end: LatencyFound,
}

/// How far consumers were behind, sampled: end offsets against positions, and against commits.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Lag {
    pub(crate) interval_s: f64,
    pub(crate) samples: u64,
    /// Those of the measured time, of which `groups` tell.
    #[serde(default)]
    pub(crate) samples_measured: u64,
    pub(crate) errors: u64,
    pub(crate) groups: Vec<GroupLag>,
    /// Until every group had read to the end, counted from the last record; null: not in time.
    pub(crate) drain_s: Option<f64>,
    /// Records behind at the end, all groups and partitions.
    pub(crate) end_records: i64,
    /// The partitions that were furthest behind, over time.
    pub(crate) worst: Vec<PlaceLag>,
}

/// One partition's lag in one group, over time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PlaceLag {
    pub(crate) group: usize,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// (second of the measured time, records)
    pub(crate) points: Vec<(f64, f64)>,
}

/// One group's lag.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct GroupLag {
    pub(crate) group: usize,
    /// Largest sum over the partitions, in the measured time.
    pub(crate) max_records: i64,
    pub(crate) mean_records: f64,
    pub(crate) max_partition_records: i64,
    pub(crate) max_committed_records: i64,
    pub(crate) max_time_ms: f64,
    /// Records per second by which it grew, by Theil and Sen, with its 95 % interval.
    pub(crate) slope_per_s: Option<(f64, f64, f64)>,
    /// stable, growing, draining, or unknown with too few samples.
    pub(crate) trend: String,
}

/// What went over the wire.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Batches {
    pub(crate) count: u64,
    pub(crate) records: u64,
    /// As sent, with headers, after compression.
    pub(crate) bytes: u64,
    pub(crate) requests: u64,
    pub(crate) fetches: u64,
    /// Keys and values over bytes as sent.
    pub(crate) compression_ratio: f64,
    /// Batches that were sent again.
    pub(crate) retries: u64,
}

/// What became of each record.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Verification {
    /// Acknowledged and not there when all was read again; in partitions that lacked nothing then, and where nothing was read
    /// again, those that a group never got, over all groups.
    pub(crate) lost: u64,
    /// All partitions were read once more in the end.
    #[serde(default)]
    pub(crate) read_again: bool,
    /// There in the end, but never given to a group, which had read lost records at those offsets; over all groups.
    #[serde(default)]
    pub(crate) passed_over: u64,
    /// Seen twice by a member though sent once.
    pub(crate) duplicated: u64,
    pub(crate) out_of_order: u64,
    pub(crate) damaged: u64,
    /// Not acknowledged in the end, and yet there: allowed, nothing was promised.
    pub(crate) unsure_stored: u64,
    /// Sent again after a try whose end was unknown, and stored twice; no fault of the broker.
    pub(crate) repeated_by_retry: u64,
    pub(crate) reordered_by_retry: u64,
    /// Of aborted transactions, and yet read by who reads only what was committed.
    #[serde(default)]
    pub(crate) aborted_read: u64,
    /// Seen by a group again after a rebalance.
    pub(crate) redelivered: u64,
    pub(crate) assignments: u64,
    #[serde(default)]
    pub(crate) pauses: Pauses,
    /// Not of this run.
    pub(crate) foreign: u64,
    /// Everything was consumed, so that loss is known.
    pub(crate) complete: bool,
    /// The first ones of each consumer, and every lost span.
    pub(crate) anomalies: Vec<Anomaly>,
}

/// The longest time that each consumer went without a record once it had some: a rebalance shows here.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Pauses {
    /// Of the consumer in the middle.
    pub(crate) median_ms: f64,
    /// Of the one that waited longest.
    pub(crate) longest_ms: f64,
}

/// One thing that should not be.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Anomaly {
    /// lost, duplicate, out of order, damaged record or damaged batch.
    pub(crate) kind: String,
    pub(crate) group: Option<usize>,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: Option<i64>,
    pub(crate) producer: Option<u32>,
    pub(crate) sequence: Option<u64>,
    pub(crate) records: u64,
}

/// CPU and memory in the measured time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Resources {
    pub(crate) broker: Option<ProcessUsed>,
    pub(crate) loadgen: ProcessUsed,
}

/// Of one process.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ProcessUsed {
    pub(crate) cpu_s: f64,
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    /// Of what was acknowledged meanwhile; null if nothing was.
    pub(crate) cpu_s_per_gb: Option<f64>,
    pub(crate) cpu_s_per_million_records: Option<f64>,
    pub(crate) resident_peak_bytes: u64,
    pub(crate) disk_write_bytes: u64,
}

/// A stage of requests within the broker, as its own histogram tells: values are the upper ends of buckets,
/// true to a fifth.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct StageFound {
    pub(crate) stage: String,
    pub(crate) latency: LatencyFound,
}

/// Leaders and copies of the run's partitions, as metadata told them five times a second while faults were made.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CopiesFound {
    /// How often a partition was seen with another leader than before, or the same one anew.
    pub(crate) elections: u64,
    /// Of each partition.
    pub(crate) copies: usize,
    /// The fewest that were in sync of any partition.
    pub(crate) in_sync_min: usize,
    /// For so long before the load's end no broker told anything.
    #[serde(default)]
    pub(crate) unseen_s: f64,
}

/// A fault and what it did.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FaultFound {
    pub(crate) fault: String,
    /// The node.id of the broker that it met, if it met one of several.
    pub(crate) broker: Option<usize>,
    /// Seconds of the measured time.
    pub(crate) began_s: f64,
    pub(crate) ended_s: f64,
    /// Longest time from then on in which a partition acknowledged nothing, as (from, to) in seconds.
    pub(crate) outage_s: Option<(f64, f64)>,
    /// No acknowledgement ended that: it lasted at least so long.
    #[serde(default)]
    pub(crate) outage_is_open: bool,
    /// Seconds from its begin until acknowledgements were at 95 % of the plan again.
    pub(crate) recovered_after_s: Option<f64>,
    pub(crate) error: Option<String>,
}

/// One partition's share.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PartitionFound {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) leader: String,
    pub(crate) acknowledged_records: u64,
    /// Largest of any group.
    pub(crate) max_lag_records: i64,
}

/// One second.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Sample {
    /// Its end; below 0 is warm-up.
    pub(crate) at_s: f64,
    pub(crate) planned_per_s: Option<f64>,
    pub(crate) sent_per_s: f64,
    pub(crate) acked_per_s: f64,
    pub(crate) consumed_per_s: f64,
    /// So far.
    pub(crate) failed: u64,
    pub(crate) produce_p50_ms: Option<f64>,
    pub(crate) produce_p99_ms: Option<f64>,
    pub(crate) e2e_p50_ms: Option<f64>,
    pub(crate) e2e_p99_ms: Option<f64>,
    pub(crate) e2e_max_ms: Option<f64>,
    /// Cores in use.
    pub(crate) broker_cores: Option<f64>,
    pub(crate) broker_resident_bytes: Option<u64>,
    pub(crate) loadgen_cores: f64,
    /// Per group, by position and by commit; null where it could not be asked.
    pub(crate) lag_records: Vec<i64>,
    pub(crate) lag_committed_records: Vec<Option<i64>>,
    pub(crate) lag_time_max_ms: f64,
}

/// How many latencies fell between which edges in each second.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Heat {
    pub(crate) edges_ms: Vec<f64>,
    /// (second, counts: one more than edges)
    pub(crate) produce: Vec<(f64, Vec<u64>)>,
    pub(crate) end_to_end: Vec<(f64, Vec<u64>)>,
}

/// An objective and whether it was kept.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Objective {
    pub(crate) objective: String,
    pub(crate) found: Option<f64>,
    /// PASS, FAIL or INCONCLUSIVE.
    pub(crate) outcome: String,
}

impl RunResult {
    /// Reads what a run left behind.
    pub(crate) fn read(path: &std::path::Path) -> Result<Self, String> {
        let named = |why: String| format!("{}: {why}", path.display());
        let text = std::fs::read_to_string(path).map_err(|error| named(error.to_string()))?;
        let value: serde_json::Value =
            serde_json::from_str(&text).map_err(|error| named(format!("no JSON: {error}")))?;
        let version = value["format_version"].as_u64().unwrap_or(0);
        if value["format"] != FORMAT || !(1..=u64::from(FORMAT_VERSION)).contains(&version) {
            return Err(named(format!(
                "{} {} is not {FORMAT} 1 to {FORMAT_VERSION}, which this loadgen reads",
                value["format"], value["format_version"]
            )));
        }
        serde_json::from_value(value).map(Self::redacted).map_err(|error| named(error.to_string()))
    }

    /// Redacts every field that can quote an option. All reports derive from these fields.
    pub(crate) fn redacted(mut self) -> Self {
        self.options.values_mut().for_each(redaction::redact_strings);
        let faults = self.faults.iter_mut().map(|fault| &mut fault.fault);
        for argument in self.command.iter_mut().chain(faults).chain([&mut self.broker]) {
            *argument = redacted(argument);
        }
        for message in self.notes.iter_mut().chain(&mut self.invalid) {
            *message = redaction::message(message);
        }
        for (error, count) in std::mem::take(&mut self.errors) {
            *self.errors.entry(redaction::message(&error)).or_default() += count;
        }
        for (_, value) in self.topic_settings.iter_mut().filter(|(name, _)| is_secret_name(name)) {
            *value = REDACTED.to_owned();
        }
        self
    }

    pub(crate) fn option(&self, name: &str) -> String {
        match self.options.get(name) {
            None | Some(serde_json::Value::Null) => "default".to_owned(),
            Some(serde_json::Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        }
    }

    /// Megabytes of keys and values acknowledged per second.
    pub(crate) fn mb_per_s(&self) -> f64 {
        self.throughput.acknowledged_per_s * self.throughput.record_bytes / 1e6
    }

    pub(crate) fn max_lag(&self) -> i64 {
        self.lag.groups.iter().map(|group| group.max_records).max().unwrap_or(0)
    }
}
