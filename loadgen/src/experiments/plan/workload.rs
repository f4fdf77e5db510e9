//! The requirements of a plan as plain numbers, and the load that they put on a cluster.

use super::args::{PlanArgs, StoreArgs};
use super::classes::Totals;
use super::peaks::Peaks;
use super::traffic::{BATCH_HEADER_BYTES, KnownBatches, Load};
use crate::load::schedule::Arrivals;
use crate::options::args::Args;
use model::Compression;

pub(super) const MONTH_HOURS: f64 = 730.0;
pub(super) const MONTH_S: f64 = MONTH_HOURS * 3600.0;
/// The plan is sized for this quantile of each uncertain input.
pub(super) const CONFIDENCE: f64 = 0.9;
/// The bytes that the record format adds to a key and a value, and to a header's value.
pub(super) const RECORD_OVERHEAD_BYTES: f64 = 9.0;
pub(super) const HEADER_OVERHEAD_BYTES: f64 = 10.0;
/// Without `--target-producers`, each producer sends at most this mean rate.
const PRODUCER_BYTES_PER_S: f64 = 5e6;
/// The least linger and batch size with which producers keep up through the bucket.
const BUCKET_BATCHING: (f64, f64) = (0.1, 1e6);

/// What a design must carry and survive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    /// The mean load. Its brokers, partitions, producers and use of the store depend on the design.
    pub(super) mean: Load,
    /// The bytes of a key and a value.
    pub(super) payload_bytes: f64,
    pub(super) peak_factor: f64,
    pub(super) recorded_peaks: Peaks,
    pub(super) peak_s: f64,
    pub(super) retention_s: f64,
    /// The time to plan for, during which a topic without a retention limit grows.
    pub(super) period_s: f64,
    pub(super) zones: f64,
    pub(super) failures: f64,
    pub(super) objective_ms: f64,
    pub(super) topics: f64,
    pub(super) producers: Option<f64>,
    pub(super) partitions: Option<f64>,
    pub(super) headroom: f64,
    pub(super) disk_fill: f64,
    pub(super) replicas_per_broker: Option<f64>,
    pub(super) store: StoreArgs,
}

/// The variables of a design other than its hardware.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Layout {
    pub(super) brokers: f64,
    pub(super) replicas: f64,
    pub(super) follower_fetching: bool,
    pub(super) tiering: bool,
    pub(super) bucket_replication: bool,
    /// Whether producers send only to the leaders in their own zone.
    pub(super) rack_aware_producers: bool,
}

/// The consumers that a group needs for this rate, if one takes `delay_s` for a record.
pub(super) fn consumers_for(records_per_s: f64, delay_s: f64) -> f64 {
    (records_per_s * delay_s - 1e-9).ceil().max(0.0)
}

impl Load {
    /// The records and batches of a run's producers, if a key and a value have `payload_bytes`.
    pub(super) fn of_clients(run: &Args, payload_bytes: f64) -> Self {
        let headers = match run.file_values().filter(|file| !file.records.is_empty()) {
            Some(file) => file.mean_header_bytes,
            None => f64::from(run.headers) * (f64::from(run.header_size) + HEADER_OVERHEAD_BYTES),
        };
        let record_bytes = payload_bytes + headers + RECORD_OVERHEAD_BYTES;
        // A recorded ratio includes the headers of the batches, which the traffic adds again.
        let batch_bytes = run.batch_records.map_or(0.0, |records| BATCH_HEADER_BYTES / records);
        let by_ratio = |ratio: f64| (payload_bytes / ratio - batch_bytes).max(1.0) / record_bytes;
        Self {
            record_bytes,
            compressed: match run.compression_type {
                Compression::None => 1.0,
                _ => run.compression_ratio.map_or((1.0 - run.compressibility).max(0.05), by_ratio),
            },
            linger_s: run.linger_ms / 1e3,
            batch_bytes: f64::from(run.batch_size),
            fills_by_compressed_size: run.compression_type != Compression::None,
            is_sticky: run.partitioner().is_sticky(),
            batches: run.batch_records.map(|records| KnownBatches {
                records,
                per_request: 1.0,
                journaled: None,
            }),
            ..Self::default().sent_by(run)
        }
    }

    /// This load with the arrivals, `acks` and requests in flight of a run's producers.
    pub(super) fn sent_by(self, run: &Args) -> Self {
        Self {
            has_random_arrivals: run.arrivals == Arrivals::Poisson,
            acks: run.acks.code(),
            max_in_flight: f64::from(run.max_in_flight),
            ..self
        }
    }
}

impl Workload {
    /// The planned mean rate in records per second.
    pub(super) fn mean_rate(args: &PlanArgs, payload_bytes: f64) -> f64 {
        let forecast = args.target_rate.records_per_s(payload_bytes);
        forecast.quantile(CONFIDENCE) * args.scale * args.growth_factor()
    }

    /// The workload with each uncertain input at the quantile `CONFIDENCE`, after growth.
    pub(super) fn of(args: &PlanArgs, compressed: Option<f64>) -> Self {
        let run = &args.run;
        let totals = args.totals.as_ref();
        let own_bytes = totals.map_or_else(|| run.record_bytes().max(1.0), |all| all.payload_bytes);
        let payload_bytes = args.target_record_size.unwrap_or(own_bytes);
        let records_per_s = Self::mean_rate(args, payload_bytes);
        let peak_factor = args.peak_factor.quantile(CONFIDENCE);
        let clients = match totals {
            Some(Totals { load, .. }) => {
                Load { record_bytes: load.record_bytes + payload_bytes - own_bytes, ..*load }
            }
            None => {
                let load = Load::of_clients(run, payload_bytes);
                let delay_s = run.record_delay_ns_max() as f64 / 1e9;
                Load {
                    compressed: compressed
                        .filter(|_| load.fills_by_compressed_size)
                        .unwrap_or(load.compressed),
                    fanout: f64::from(run.groups),
                    consumers: consumers_for(
                        records_per_s * peak_factor.max(args.peaks.records),
                        delay_s,
                    ),
                    ..load
                }
            }
        };
        let mean = Load {
            records_per_s,
            fanout: args.read_fanout.unwrap_or(clients.fanout),
            replicas: args.replication_factor(),
            consumers: clients.consumers.max(f64::from(
                args.consumer_parallelism.unwrap_or(if totals.is_some() { 1 } else { args.zones }),
            )),
            brokers: 1.0,
            ..clients
        };
        let mut recorded_peaks = args.peaks;
        if args.read_fanout.is_some() {
            // Each of these groups reads every topic.
            recorded_peaks.fetched_bytes = recorded_peaks.bytes;
        }
        Self {
            mean,
            payload_bytes,
            peak_factor,
            recorded_peaks,
            peak_s: args.peak_duration,
            retention_s: args.retention,
            period_s: args.months * MONTH_S,
            zones: f64::from(args.zones),
            failures: f64::from(args.failures),
            objective_ms: args.objective_ms(),
            topics: f64::from(run.topics),
            producers: args
                .target_producers
                .map(f64::from)
                .or(totals.map(|all| all.load.producers)),
            partitions: args
                .target_partitions
                .map(f64::from)
                .or(totals.map(|all| all.load.partitions)),
            headroom: args.headroom,
            disk_fill: args.disk_fill,
            replicas_per_broker: args.node_partitions,
            store: args.store,
        }
    }

    /// A recording of minutes does not show the peak of a day, so it never lowers `peak_factor`.
    pub(super) fn peaks(&self) -> Peaks {
        self.recorded_peaks.at_least(self.peak_factor)
    }

    /// The mean bytes per second of the records, without the headers of their batches.
    pub(super) fn bytes_per_s(&self) -> f64 {
        self.mean.records_per_s * self.mean.record_bytes * self.mean.compressed
    }

    /// The fewest partitions for the peak, the consumers of a group and the topics.
    pub(super) fn partitions_min(&self, partition_bytes_per_s: f64) -> f64 {
        let for_peak = self.bytes_per_s() * self.peaks().bytes / partition_bytes_per_s;
        for_peak.ceil().max(self.mean.consumers).max(self.topics)
    }

    /// The followers of a partition that are not in the zone of its leader.
    pub(super) fn remote_followers(&self, replicas: f64) -> f64 {
        replicas - (replicas / self.zones).max(1.0)
    }

    pub(super) fn is_met_by(&self, p99_ms: f64) -> bool {
        p99_ms <= self.objective_ms + 1e-9
    }

    pub(super) fn loses_a_zone(&self) -> bool {
        self.zones > 1.0 && self.failures > 0.0
    }

    /// The fewest brokers, equally many in each zone, that hold these replicas and outlast the failures.
    pub(super) fn fewest_brokers(&self, replicas: f64) -> f64 {
        (replicas.max(self.failures + 1.0) / self.zones).ceil() * self.zones
    }

    /// The brokers that remain after the stated failures or the loss of a zone, whichever is worse.
    pub(super) fn survivors(&self, brokers: f64) -> f64 {
        let zone = if self.loses_a_zone() { brokers / self.zones } else { 0.0 };
        brokers - zone.max(self.failures)
    }

    /// Whether rack-aware producers would spread the load evenly. They need records without keys,
    /// and about as many producers and leaders in each zone.
    pub(super) fn suits_rack_aware_producers(&self) -> bool {
        let is_even = |count: f64| (count / self.zones).ceil() <= 1.2 * count / self.zones;
        self.zones > 1.0
            && self.mean.is_sticky
            && [self.producers, self.partitions].into_iter().flatten().all(is_even)
    }

    /// The time for which the disks must hold a record.
    pub(super) fn local_s(&self, is_tiered: bool) -> f64 {
        let tiered_s = self.store.local_retention_s() + self.store.store_outage;
        if is_tiered { tiered_s.min(self.retention_s) } else { self.retention_s }
    }

    /// The mean load on a cluster with this layout.
    pub(super) fn load(&self, layout: Layout, partition_bytes_per_s: f64) -> Load {
        // Two leaders per broker let the leaders of a lost zone spread over two other zones.
        let step = 2.0 * layout.brokers;
        let partitions = (self.partitions_min(partition_bytes_per_s) / step).ceil() * step;
        let producers = self.mean.records_per_s * self.payload_bytes / PRODUCER_BYTES_PER_S;
        let mut load = Load {
            replicas: layout.replicas,
            brokers: layout.brokers,
            partitions: self.partitions.unwrap_or(partitions),
            producers: self
                .producers
                .unwrap_or((producers.round().max(3.0) / self.zones).ceil() * self.zones),
            is_tiered: layout.tiering,
            ..self.mean
        };
        if layout.bucket_replication {
            load.bucket_followers = self.remote_followers(layout.replicas);
            load.batches = None;
            load.linger_s = load.linger_s.max(BUCKET_BATCHING.0);
            load.batch_bytes = load.batch_bytes.max(BUCKET_BATCHING.1);
        }
        load
    }
}
