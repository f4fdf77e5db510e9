//! The load, the cluster and the disturbances of one simulated run, which a seed chooses.

use runtime::random::Random;
use wire::ApiKey;

/// The requests that a stalled broker does not process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stalled {
    All,
    Produce,
    Fetch,
}

/// A period that starts `from` seconds after the first record and repeats `every` seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) from: f64,
    pub(super) length: f64,
    pub(super) every: f64,
}

impl Period {
    pub(super) fn once(from: f64, length: f64) -> Self {
        Self { from, length, every: 1e9 }
    }
}

/// What the stub does to every eleventh batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchFault {
    /// The stub acknowledges the batch and does not store it.
    Lose,
    Reject,
    RejectRetriably,
}

/// How the stub removes old records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    Delete,
    Compact,
}

/// The state that a stub's metrics page reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metrics {
    /// The label that is 1 in `weir_directory_write_limit`, or `None` without that gauge.
    pub(super) write_limit: Option<&'static str>,
    pub(super) shard_utilization: f64,
    pub(super) sync_s: f64,
}

/// The behaviour of the stub cluster. Times are in seconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    pub(super) brokers: usize,
    pub(super) round_trip: f64,
    /// The bytes per second of all produce requests, and of all fetch responses.
    pub(super) produce_bandwidth: Option<f64>,
    pub(super) fetch_bandwidth: Option<f64>,
    /// A stall of the first broker.
    pub(super) stall: Option<(Stalled, Period)>,
    /// The additional time that ApiVersions and InitProducerId take before the first record.
    pub(super) startup_delay: f64,
    /// The time after the first record at which every group rebalances.
    pub(super) rebalance_at: Option<f64>,
    pub(super) batch_fault: Option<BatchFault>,
    /// The error for a gap in a producer's sequence numbers. Without it, the stub accepts a gap.
    pub(super) gap_error: Option<model::ErrorCode>,
    /// The SASL authentications that the cluster admits in any second.
    pub(super) connections_per_s: Option<usize>,
    /// What the metrics page reports.
    pub(super) metrics: Option<Metrics>,
    /// The additional time that the last broker takes for each response.
    pub(super) slow_broker: f64,
    /// The time by which the high watermark follows an append.
    pub(super) replication_lag: f64,
    /// The time after the first record at which each log is truncated to its high watermark.
    pub(super) election_at: Option<f64>,
    pub(super) cleanup: Option<Cleanup>,
    /// Whether another producer writes to every partition.
    pub(super) has_foreign: bool,
    /// Whether the brokers lack OffsetForLeaderEpoch.
    pub(super) hides_log_end: bool,
    /// The number of offsets that a consumer's first fetch from a partition leaves out.
    pub(super) withheld: i64,
    /// Whether `cleanup` happens although the topic's settings rule it out, which loses records.
    pub(super) is_cleanup_a_fault: bool,
    /// The requests that the principal's ACLs do not allow.
    pub(super) denied: &'static [ApiKey],
    /// Whether a topic must be created, at the controller. Otherwise every topic exists.
    pub(super) has_zookeeper: bool,
    /// The time after a topic's creation or deletion in which a quota rejects the next one.
    pub(super) partition_change_interval: f64,
}

impl Cluster {
    pub(super) fn controller(&self) -> usize {
        self.brokers - 1
    }

    pub(super) fn replicas(&self) -> usize {
        if self.replication_lag > 0.0 { self.brokers } else { 1 }
    }

    pub(super) fn longest_round_trip(&self) -> f64 {
        self.round_trip + self.slow_broker
    }
}

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) rate: f64,
    /// Whether most records come in one burst per second.
    pub(super) has_bursts: bool,
    /// The consumers' isolation level, if the producers use transactions.
    pub(super) isolation: Option<&'static str>,
    pub(super) record_bytes: usize,
    pub(super) warmup: f64,
    /// Whether the run omits `--warmup`, so that loadgen chooses the length.
    pub(super) has_default_warmup: bool,
    pub(super) duration: f64,
    pub(super) topics: usize,
    pub(super) partitions: usize,
    pub(super) producers: usize,
    pub(super) groups: usize,
    pub(super) consumers: usize,
    pub(super) acks: &'static str,
    pub(super) linger: f64,
    pub(super) max_in_flight: usize,
    pub(super) buffer_memory: Option<usize>,
    /// The time that a consumer needs for each record.
    pub(super) processing: f64,
    /// The time after the first record at which the last group starts.
    pub(super) late_after: Option<f64>,
    pub(super) scales_consumers: bool,
    pub(super) lag_interval: f64,
    /// The flags on which no expected figure depends.
    pub(super) other_flags: String,
    pub(super) agents: usize,
    /// The periods in which all of loadgen's processes are suspended.
    pub(super) pause: Option<Period>,
    pub(super) cluster: Cluster,
}

pub(super) fn pick<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

/// A period within the run, or one that outlasts it.
fn period(random: &mut Random, run: f64) -> Period {
    let from = 0.4 + (run - 0.4) * random.below(100) as f64 / 100.0;
    Period::once(from, pick(random, &[0.1, 0.4, 1.5, run + 0.7 - from]))
}

impl Scenario {
    /// A load that the cluster carries without any disturbance.
    pub(super) fn plain() -> Self {
        Self {
            rate: 200.0,
            has_bursts: false,
            isolation: None,
            record_bytes: 100,
            warmup: 0.0,
            has_default_warmup: false,
            duration: 4.0,
            topics: 1,
            partitions: 1,
            producers: 1,
            groups: 1,
            consumers: 1,
            acks: "1",
            linger: 0.02,
            max_in_flight: 5,
            buffer_memory: None,
            processing: 0.0,
            late_after: None,
            scales_consumers: false,
            lag_interval: 0.25,
            other_flags: String::new(),
            agents: 0,
            pause: None,
            cluster: Cluster { brokers: 1, round_trip: 0.01, ..Cluster::default() },
        }
    }

    pub(super) fn of_seed(seed: u64) -> Self {
        let random = &mut Random::new(seed);
        let mut scenario = Self {
            rate: pick(random, &[40.0, 200.0, 200.0, 400.0]),
            record_bytes: pick(random, &[100, 300]),
            warmup: pick(random, &[0.0, 0.0, 1.0, 2.0]),
            duration: pick(random, &[3.0, 4.0, 6.0]),
            topics: pick(random, &[1, 1, 2, 20]),
            partitions: pick(random, &[1, 2, 5]),
            producers: pick(random, &[1, 2, 3]),
            groups: pick(random, &[1, 1, 2, 3]),
            consumers: pick(random, &[0, 1, 1, 1, 2, 2, 3, 3]),
            acks: pick(random, &["0", "1", "1", "1", "all", "all"]),
            linger: pick(random, &[0.001, 0.02, 0.02, 0.08]),
            max_in_flight: pick(random, &[1, 5, 5, 100]),
            lag_interval: pick(random, &[0.25, 0.25, 0.7, 1.0, 1.0, 10.0]),
            agents: pick(random, &[0, 0, 0, 2]),
            ..Self::plain()
        };
        scenario.other_flags = format!(
            "--batch-size {} --partitioner {}",
            pick(random, &[1500, 16_384]),
            pick(random, &["sticky", "round-robin"]),
        );
        let of_consumers = format!(
            " --max-partition-fetch-bytes {} --auto-commit-interval-ms {}",
            pick(random, &[3000, 1 << 20, 1 << 20]),
            pick(random, &[300, 5000]),
        );
        scenario.other_flags.extend((scenario.consumers > 0).then_some(of_consumers));
        scenario.cluster.brokers = pick(random, &[1, 2]);
        scenario.cluster.round_trip = pick(random, &[0.0, 0.01, 0.04, 0.1, 0.3]);
        for _ in 0..pick(random, &[0, 1, 1, 1, 2, 2, 3]) {
            scenario.disturb(random);
        }
        scenario
    }

    /// A run in which not every acknowledged record is readable at once, or stays in its log.
    pub(super) fn with_logs_of_seed(seed: u64) -> Self {
        let random = &mut Random::new(!seed);
        let (acks, replication_lag) =
            (["0", "1", "all"][seed as usize % 3], pick(random, &[0.0, 0.05, 0.4, 1.5]));
        let cleanup = pick(random, &[None, None, Some(Cleanup::Delete), Some(Cleanup::Compact)]);
        let retried = (acks != "0").then_some(BatchFault::RejectRetriably);
        let cluster = Cluster {
            brokers: pick(random, &[2, 3]),
            round_trip: pick(random, &[0.0, 0.01, 0.1]),
            slow_broker: pick(random, &[0.0, 0.0, 0.2]),
            replication_lag,
            election_at: pick(random, &[None, None, Some(1.5), Some(3.1)])
                .filter(|_| acks != "all"),
            cleanup,
            has_foreign: random.one_in(3),
            batch_fault: pick(random, &[None, None, None, Some(BatchFault::Lose), retried]),
            rebalance_at: random.one_in(6).then_some(1.0),
            stall: random.one_in(4).then(|| (Stalled::Fetch, period(random, 3.0))),
            ..Cluster::default()
        };
        let has_keys = cleanup == Some(Cleanup::Compact);
        let isolation = pick(random, &[None, Some("read_committed"), Some("read_uncommitted")]);
        Self {
            rate: 100.0,
            duration: 3.0,
            has_bursts: random.one_in(4),
            isolation: isolation.filter(|_| acks == "all"),
            topics: pick(random, &[1, 1, 2]),
            partitions: pick(random, &[1, 3]),
            producers: pick(random, &[1, 2]),
            groups: pick(random, &[1, 1, 2]),
            consumers: pick(random, &[1, 2]),
            acks,
            late_after: (cleanup.is_some() && !random.one_in(3)).then_some(2.5),
            lag_interval: 1.0,
            agents: pick(random, &[0, 0, 0, 0, 2]),
            other_flags: format!(
                "--batch-size 1500 {} {}",
                if has_keys { "--key uniform:20" } else { "" },
                pick(random, &["", "", "--reread"])
            ),
            cluster,
            ..Self::plain()
        }
    }

    /// The flag that sets the rate.
    pub(super) fn schedule(&self) -> String {
        match self.has_bursts {
            true => format!("--rate-profile burst:10,{},100ms,1100ms", self.rate * 10.0),
            false => format!("--rate {}", self.rate),
        }
    }

    fn disturb(&mut self, random: &mut Random) {
        let (run, cluster) = (self.warmup + self.duration, &mut self.cluster);
        let bytes_per_s = self.rate * (self.record_bytes + 20) as f64;
        let share = pick(random, &[0.5, 0.7, 0.9, 2.5]);
        match random.below(14) {
            0 | 1 => cluster.produce_bandwidth = Some(bytes_per_s * share),
            2 => cluster.fetch_bandwidth = Some(bytes_per_s * self.groups as f64 * share),
            3 | 4 => {
                let stalled = pick(random, &[Stalled::All, Stalled::Produce, Stalled::Fetch]);
                cluster.stall = Some((stalled, period(random, run)));
            }
            // A longer start-up would make loadgen skip the first warm-up records, from which the
            // ledger takes the start of the schedule.
            5 if cluster.round_trip <= 0.1 => cluster.startup_delay = pick(random, &[0.2, 0.35]),
            6 | 7 if self.consumers > 0 => {
                let sharing = self.consumers.min(self.partitions) as f64;
                self.processing = (share.recip() * sharing / self.rate * 1e4).round() / 1e4;
                // The order of two responses that arrive together is unknown.
                cluster.brokers = 1;
            }
            8 => cluster.rebalance_at = Some(period(random, run).from),
            9 if self.consumers > 1 => self.scales_consumers = true,
            9 | 10 if self.consumers > 0 => self.late_after = Some(period(random, run).from),
            11 => {
                let once = period(random, run);
                let steal = Period { length: 0.1, every: 1.0, ..once };
                self.pause = Some(pick(random, &[once, steal]));
            }
            12 if self.acks != "0" => {
                let faults = [BatchFault::Lose, BatchFault::Reject, BatchFault::RejectRetriably];
                cluster.batch_fault = Some(pick(random, &faults));
            }
            13 => self.buffer_memory = Some(pick(random, &[4000, 20_000])),
            _ => {}
        }
    }

    /// The groups that consume.
    pub(super) fn active_groups(&self) -> usize {
        if self.consumers == 0 { 0 } else { self.groups }
    }

    /// The flags of the run, except for its rate, its length and the addresses.
    pub(super) fn flags(&self) -> String {
        let ms = |seconds: f64| (seconds * 1e3).round();
        let Self { record_bytes, topics, partitions, producers, consumers, acks, .. } = self;
        let mut flags = format!(
            "--quiet --keep-topic --record-size {record_bytes} --topics {topics} --partitions \
             {partitions} --producers {producers} --consumers {consumers} --acks {acks} \
             --linger-ms {} --max-in-flight {} {}",
            ms(self.linger),
            self.max_in_flight,
            self.other_flags,
        );
        let mut add = |flag: Option<String>| flags.extend(flag.map(|flag| format!(" {flag}")));
        add((!self.has_default_warmup).then(|| format!("--warmup {}ms", ms(self.warmup))));
        add((self.consumers > 0).then(|| {
            let (groups, interval) = (self.groups, ms(self.lag_interval));
            format!("--groups {groups} --lag-interval {interval}ms --heartbeat-interval-ms 300")
        }));
        add((self.acks == "all" && self.max_in_flight <= 5).then(|| "--enable-idempotence".into()));
        add(self.buffer_memory.map(|bytes| format!("--buffer-memory {bytes}")));
        add((self.processing > 0.0)
            .then(|| format!("--consumer-delay {}us", ms(self.processing * 1e3))));
        add(self.late_after.map(|after| format!("--late-groups 1 --late-after {}ms", ms(after))));
        add(self.isolation.map(|level| {
            format!("--transaction-duration-ms 300 --abort-ratio 0.3 --isolation-level {level}")
        }));
        add(self.scales_consumers.then(|| "--scale-consumers".into()));
        flags
    }
}
