//! Predicts what one broker uses under a steady load. The design, the bill and the validation all
//! take their figures from here.

use super::conditions::{Conditions, Software};
use super::disk_writes::Shares;
use super::traffic::{Fetches, Load, Traffic};
use model::io_sizes::{TRANSIT_OBJECT_BYTES_MAX, TRANSIT_RANGE_BYTES_MAX, TRANSIT_UPLOAD_MAX};
use serde::{Deserialize, Serialize};

/// The protocol bytes of a request and its response, and those for each partition in them.
const PRODUCE_BYTES: (f64, f64) = (50.0, 55.0);
const CONSUMER_FETCH_BYTES: (f64, f64) = (115.0, 75.0);
const FOLLOWER_FETCH_BYTES: (f64, f64) = (130.0, 105.0);
/// The requests and writes that follow each other within this time share a wake-up of the broker.
const AWAKE_S: f64 = 1e-3;
/// The TCP and IP headers of a request, its response and their acknowledgements.
pub(super) const TCP_BYTES: f64 = 150.0;
/// Aiven's S3 plug-in for Kafka uploads a segment in parts of this size, with four more requests.
const KAFKA_PART_BYTES: f64 = 25.0 * 1_048_576.0;
/// The size of a cold read from the store.
const WEIR_READ_BYTES: f64 = 1_048_576.0;
pub(super) const KAFKA_READ_BYTES: f64 = 4.0 * 1_048_576.0;

/// The CPU seconds that a broker takes for each unit of its work. The manual gives their origin.
#[derive(Clone, Copy, Debug)]
pub(super) struct CpuCosts {
    pub(super) second: f64,
    pub(super) byte_in: f64,
    pub(super) byte_out: f64,
    /// A produce or fetch request that the broker serves or sends.
    pub(super) request: f64,
    /// An append to one partition, and a read from one.
    pub(super) append: f64,
    pub(super) read: f64,
    pub(super) disk_operation: f64,
    pub(super) wake_up: f64,
}

impl Software {
    pub(super) fn cpu_costs(self) -> CpuCosts {
        match self {
            Self::Weir => CpuCosts {
                second: 0.005,
                byte_in: 0.45e-9,
                byte_out: 0.2e-9,
                request: 14e-6,
                append: 9e-6,
                read: 0.5e-6,
                disk_operation: 50e-6,
                wake_up: 55e-6,
            },
            Self::Kafka => CpuCosts {
                second: 0.023,
                byte_in: 2e-9,
                byte_out: 0.25e-9,
                request: 43e-6,
                append: 11e-6,
                read: 17e-6,
                disk_operation: 0.0,
                wake_up: 400e-6,
            },
        }
    }
}

/// The measured use of each resource, divided by what the shipped costs predict.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Factors {
    pub(super) cpu: f64,
    pub(super) disk_bytes: f64,
    pub(super) iops: f64,
    pub(super) network: f64,
}

impl Factors {
    pub(super) const SHIPPED: Self = Self { cpu: 1.0, disk_bytes: 1.0, iops: 1.0, network: 1.0 };
}

/// What a broker software costs, as shipped or as refined by measurements.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    pub(super) software: Software,
    pub(super) factors: Factors,
    pub(super) write_amplification: Option<f64>,
    /// The end-to-end p99 in one zone on fast disks, without the linger.
    pub(super) latency_ms: f64,
    pub(super) partition_bytes_per_s: f64,
    /// The bytes per second that a remote broker received and sent within the objective.
    pub(super) broker_bytes_per_s: Option<f64>,
}

impl Costs {
    pub(super) fn shipped(software: Software) -> Self {
        Self {
            software,
            factors: Factors::SHIPPED,
            write_amplification: None,
            latency_ms: 4.0,
            partition_bytes_per_s: 10e6,
            broker_bytes_per_s: None,
        }
    }
}

/// What one broker uses per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// The traffic of the whole cluster, from which the rest follows.
    pub(super) traffic: Traffic,
    pub(super) cores: f64,
    pub(super) disk_bytes: f64,
    /// The part of `disk_bytes` that goes to Weir's journal.
    pub(super) journal_bytes: f64,
    pub(super) iops: f64,
    pub(super) network_in: f64,
    pub(super) network_out: f64,
    /// The part of `network_in` that comes directly from other brokers.
    pub(super) from_brokers: f64,
}

impl Usage {
    /// The bytes in both directions, of which those between two brokers count once.
    pub(super) fn network_bytes(&self) -> f64 {
        self.network_in + self.network_out - self.from_brokers
    }
}

/// The requests per second of all brokers to the object store.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoreRequests {
    /// These include LIST requests, which have the same price.
    pub(super) puts: f64,
    pub(super) gets: f64,
}

impl Load {
    pub(super) fn even_shares(&self) -> Shares {
        Shares { replica: self.replicas / self.brokers, leader: 1.0 / self.brokers }
    }

    /// The usage of each broker while all are up.
    pub(super) fn even_usage(&self, costs: &Costs, at: &Conditions) -> Usage {
        self.usage(costs, at, self.even_shares(), false)
    }

    fn cores(&self, cpu: CpuCosts, sent: &Traffic, shares: Shares, operations: f64) -> f64 {
        let (consumed, replicated) = (sent.consumer_fetches, sent.follower_fetches);
        let (led, followed) = (shares.leader, self.followed(shares));
        let requests = (sent.produce_requests + consumed.responses + replicated.responses) * led
            + replicated.responses * followed;
        let events = requests + if cpu.disk_operation > 0.0 { operations } else { 0.0 };
        cpu.second
            + cpu.byte_in * sent.bytes * shares.replica
            + cpu.byte_out * sent.bytes * (self.fanout + self.replicas - 1.0) * led
            + cpu.request * requests
            + cpu.append * (sent.batches * led + replicated.partitions * followed)
            + cpu.read * (consumed.partitions + replicated.partitions) * led
            + cpu.disk_operation * operations
            + cpu.wake_up * events / (1.0 + events * AWAKE_S)
    }

    /// With `is_peak`, the usage covers all lower rates too.
    pub(super) fn usage(
        &self,
        costs: &Costs,
        at: &Conditions,
        shares: Shares,
        is_peak: bool,
    ) -> Usage {
        let (sent, factors, followed) = (self.traffic(at), costs.factors, self.followed(shares));
        let (writes, followers) = (self.writes(at, &sent, shares, is_peak), self.replicas - 1.0);
        let stream =
            |copies: f64, requests: f64, partitions: f64, (request, partition): (f64, f64)| {
                sent.bytes * copies + requests * (request + TCP_BYTES) + partitions * partition
            };
        let fetched =
            |copies, all: Fetches, sizes| stream(copies, all.responses, all.partitions, sizes);
        let produced = stream(1.0, sent.produce_requests, sent.batches, PRODUCE_BYTES);
        let to_consumers = fetched(self.fanout, sent.consumer_fetches, CONSUMER_FETCH_BYTES);
        let to_followers = fetched(followers, sent.follower_fetches, FOLLOWER_FETCH_BYTES);
        let cores = self.cores(at.software.cpu_costs(), &sent, shares, writes.operations);
        let uploads = f64::from(u8::from(self.is_tiered));
        let downloads = uploads * self.fanout * at.tiering.cold_read_share;
        let received =
            (produced + sent.bytes * downloads) * shares.leader + to_followers * followed;
        let direct_share = 1.0 - self.bucket_followers / followers.max(1.0);
        let stored = sent.bytes * shares.replica;
        Usage {
            traffic: sent,
            cores: cores * (1.0 + at.tiering.upload_cpu * (uploads + downloads)) * factors.cpu,
            disk_bytes: costs
                .write_amplification
                .map_or(writes.bytes * factors.disk_bytes, |by| by * stored),
            journal_bytes: writes.journal_bytes * factors.disk_bytes,
            iops: (writes.operations * factors.iops).max(writes.bytes / at.io_bytes),
            network_in: received * factors.network,
            network_out: (to_consumers + to_followers + sent.bytes * uploads)
                * shares.leader
                * factors.network,
            from_brokers: to_followers * direct_share * followed * factors.network,
        }
    }

    pub(super) fn tiering_requests(&self, at: &Conditions, sent: &Traffic) -> StoreRequests {
        let tiering = at.tiering;
        let cold_bytes = sent.bytes * self.fanout * tiering.cold_read_share;
        match at.software {
            _ if !self.is_tiered => StoreRequests::default(),
            Software::Weir => {
                let full = sent.bytes / tiering.object_bytes.min(tiering.segment_bytes);
                let objects = full.max(self.partitions / tiering.upload_interval_s);
                // A leader writes an object, and its partition's head when the object is added and
                // removed. A checkpoint follows, at most once in two task intervals.
                let checkpoints = objects.min(self.leaders() / (2.0 * tiering.task_interval_s));
                let puts = objects * if tiering.expires { 3.0 } else { 2.0 } + checkpoints;
                StoreRequests { puts, gets: cold_bytes / WEIR_READ_BYTES }
            }
            Software::Kafka => StoreRequests {
                puts: sent.bytes / KAFKA_PART_BYTES + 4.0 * sent.bytes / tiering.segment_bytes,
                gets: cold_bytes / KAFKA_READ_BYTES,
            },
        }
    }

    /// The requests of replication through the bucket. Each of a follower's active `shards` downloads
    /// its own part of an upload.
    pub(super) fn transit_requests(
        &self,
        sent: &Traffic,
        zones: f64,
        shards: f64,
    ) -> StoreRequests {
        if self.bucket_followers == 0.0 {
            return StoreRequests::default();
        }
        let (leaders, interval_s) = (self.leaders(), self.transit_interval_s);
        let bytes = sent.bytes * self.bucket_followers * interval_s / leaders;
        let objects = (bytes / TRANSIT_OBJECT_BYTES_MAX as f64).ceil();
        let fetchers = (self.brokers * (1.0 - 1.0 / zones) * shards)
            .min(self.partitions / leaders * self.bucket_followers);
        // A leader uploads nothing in an interval without a produce request.
        let uploads = (leaders / interval_s).min(sent.produce_requests);
        // A broker lists its objects after six times the longest delay of a record.
        let listing_s = 6.0 * (2.0 * TRANSIT_UPLOAD_MAX.as_secs_f64() + interval_s);
        // A part that spans two objects takes two downloads. Followers of the same partitions have
        // equal parts, which an object of the same size does not split.
        let extents = match fetchers <= self.bucket_followers {
            true => fetchers * (objects / fetchers).ceil(),
            false => fetchers + objects - 1.0,
        };
        let downloads = extents * (bytes / extents / TRANSIT_RANGE_BYTES_MAX as f64).ceil();
        StoreRequests {
            puts: uploads * objects + self.brokers / listing_s,
            gets: uploads * downloads,
        }
    }
}
