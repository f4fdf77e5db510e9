//! Predicts what one broker uses under a steady load. Sizing and validation both call this model.

use serde::{Deserialize, Serialize};

const BATCH_HEADER_BYTES: f64 = model::limits::BATCH_HEADER_BYTES as f64;
/// The protocol and TCP bytes that a request and a batch add on each connection that carries them.
const REQUEST_OVERHEAD_BYTES: f64 = 430.0;
const BATCH_OVERHEAD_BYTES: f64 = 80.0;
/// Weir writes a batch up to this size twice: to its journal, and later to its segment.
const JOURNALED_BYTES_MAX: f64 = 65_536.0;
const BLOCK_BYTES: f64 = 4096.0;
/// The mean header and padding of a journal write.
const FRAME_OVERHEAD_BYTES: f64 = 2800.0;
/// Without appends to the journal, Weir records fsynced positions in it at most this often a second.
const IDLE_FRAMES: f64 = 50.0;
/// The file system writes the journal's inode at most once per clock tick.
const INODE_WRITES: f64 = 250.0;
/// Linux writes a dirty file back after this time.
const WRITEBACK_S: f64 = 30.0;
/// The default of `weir.remote.replication.interval.ms`, and the largest object in transit.
pub(super) const TRANSIT_INTERVAL_S: f64 = 0.25;
const TRANSIT_OBJECT_BYTES: f64 = 8_388_608.0;
const TRANSIT_LISTING_S: f64 = 12.0;
pub(super) const IDLE_CORES: f64 = 0.06;
/// The CPU seconds for each batch of a request beyond the first.
const BATCH_CPU_S: f64 = 20e-6;

/// The broker software that a plan can size.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub(super) enum Software {
    Weir,
    Kafka,
}

impl Software {
    pub(super) fn name(self) -> &'static str {
        if self == Self::Weir { "Weir" } else { "Kafka" }
    }

    pub(super) fn other(self) -> Self {
        if self == Self::Weir { Self::Kafka } else { Self::Weir }
    }

    /// The CPU seconds per byte received or sent, and per request. The manual gives their origin.
    pub(super) fn cpu_s(self) -> (f64, f64) {
        if self == Self::Weir { (0.55e-9, 80e-6) } else { (1.9e-9, 250e-6) }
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
            factors: Factors { cpu: 1.0, disk_bytes: 1.0, iops: 1.0, network: 1.0 },
            write_amplification: None,
            latency_ms: 4.0,
            partition_bytes_per_s: 10e6,
            broker_bytes_per_s: None,
        }
    }
}

/// A steady load on a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) records_per_s: f64,
    /// The size of a record in a batch before compression, and the fraction that remains after it.
    pub(super) record_bytes: f64,
    pub(super) compressed: f64,
    pub(super) fanout: f64,
    pub(super) replicas: f64,
    pub(super) brokers: f64,
    pub(super) partitions: f64,
    pub(super) producers: f64,
    pub(super) consumers: f64,
    pub(super) linger_s: f64,
    pub(super) batch_bytes: f64,
    /// Whether `batch_bytes` limits the compressed size of a batch.
    #[serde(default)]
    pub(super) fills_by_compressed_size: bool,
    /// Whether a producer fills one partition's batch at a time, as it does without keys.
    pub(super) is_sticky: bool,
    /// The followers of a partition that fetch through the bucket.
    pub(super) bucket_followers: f64,
    pub(super) is_tiered: bool,
}

/// What all producers send per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traffic {
    pub(super) bytes: f64,
    pub(super) requests: f64,
    pub(super) batches: f64,
    /// The batches if none were limited by its size.
    lingered_batches: f64,
}

/// The fractions of all partitions of which one broker has a replica, and which it leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shares {
    pub(super) replica: f64,
    pub(super) leader: f64,
}

/// The time of a durable write, and the largest transfer that counts as one operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Device {
    pub(super) write_ms: f64,
    pub(super) io_bytes: f64,
}

pub(super) const FAST_DEVICE: Device = Device { write_ms: 0.65, io_bytes: 262_144.0 };

/// What one broker uses per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) cores: f64,
    pub(super) disk_bytes: f64,
    pub(super) iops: f64,
    pub(super) network_in: f64,
    pub(super) network_out: f64,
    /// The part of `network_in` that comes directly from other brokers.
    pub(super) from_brokers: f64,
}

impl Load {
    fn records_per_full_batch(&self) -> f64 {
        let ratio = if self.fills_by_compressed_size { self.compressed } else { 1.0 };
        ((self.batch_bytes - BATCH_HEADER_BYTES) / (self.record_bytes * ratio)).floor().max(1.0)
    }

    pub(super) fn traffic(&self) -> Traffic {
        let (records, leaders) = (self.records_per_s, self.brokers.min(self.partitions));
        let per_linger = records / self.producers * self.linger_s;
        let (requests, batches_each) = if self.is_sticky {
            (records / (per_linger + 0.5).max(1.0), 1.0)
        } else {
            // A request carries a batch for each partition of its broker that has a record.
            let (count, led) = (1.0 + per_linger / leaders, self.partitions / leaders);
            (records / count, led * (1.0 - (1.0 - 1.0 / led).powf(count)))
        };
        let lingered_batches = requests * batches_each;
        let batches = lingered_batches.max(records / self.records_per_full_batch());
        Traffic {
            bytes: records * self.record_bytes * self.compressed + batches * BATCH_HEADER_BYTES,
            requests: if self.is_sticky { batches } else { requests },
            batches,
            lingered_batches,
        }
    }

    pub(super) fn even_shares(&self) -> Shares {
        Shares { replica: self.replicas / self.brokers, leader: 1.0 / self.brokers }
    }

    /// The bytes and operations that Weir writes. With `is_peak` they cover all lower rates too,
    /// whose smaller batches can cost more because they pass through the journal.
    fn weir_writes(&self, sent: Traffic, share: f64, device: Device, is_peak: bool) -> [f64; 2] {
        let journaled = |bytes: f64| {
            // Requests that arrive during a write share the next one.
            let arrivals = sent.requests * share;
            let during_write = arrivals * device.write_ms / 1e3;
            let frames = arrivals / (during_write * during_write + 1.0).sqrt();
            // The tail cache collects less for each segment write when it holds many logs.
            let factor = (64.0 / (self.partitions * share + 1.0)).clamp(1.0, 4.0);
            let writes = bytes / (factor * JOURNALED_BYTES_MAX);
            [
                2.0 * bytes + frames * FRAME_OVERHEAD_BYTES + writes * BLOCK_BYTES,
                frames + frames.min(INODE_WRITES) + 2.0 * writes,
            ]
        };
        let (bytes, batches) = (sent.bytes * share, sent.batches * share);
        // A durable segment write also writes the file's inode and extent map.
        let direct = |batches: f64| {
            let frames = batches.min(IDLE_FRAMES);
            [bytes + (batches + frames) * BLOCK_BYTES, 3.0 * batches + 2.0 * frames]
        };
        let full_bytes = self.records_per_full_batch() * self.record_bytes * self.compressed;
        if is_peak && full_bytes + BATCH_HEADER_BYTES > JOURNALED_BYTES_MAX {
            let low = journaled(bytes.min(sent.lingered_batches * share * JOURNALED_BYTES_MAX));
            let high = direct(batches.min(bytes / JOURNALED_BYTES_MAX));
            return [low[0].max(high[0]), low[1].max(high[1])];
        }
        if bytes > batches * JOURNALED_BYTES_MAX { direct(batches) } else { journaled(bytes) }
    }

    pub(super) fn usage(
        &self,
        costs: &Costs,
        shares: Shares,
        device: Device,
        is_peak: bool,
    ) -> Usage {
        let (sent, factors) = (self.traffic(), costs.factors);
        let stored = sent.bytes * shares.replica;
        let [written, operations] = match costs.software {
            Software::Weir => self.weir_writes(sent, shares.replica, device, is_peak),
            Software::Kafka => {
                [stored, stored / device.io_bytes + self.partitions * shares.replica / WRITEBACK_S]
            }
        };
        let stream = sent.bytes
            + sent.requests * REQUEST_OVERHEAD_BYTES
            + sent.batches * BATCH_OVERHEAD_BYTES;
        let readers = self.fanout + self.replicas - 1.0;
        let uploaded = if self.is_tiered { sent.bytes } else { 0.0 };
        let (byte_s, request_s) = costs.software.cpu_s();
        let handling = request_s * sent.requests + BATCH_CPU_S * (sent.batches - sent.requests);
        let cores = IDLE_CORES
            + byte_s * sent.bytes * (shares.replica + shares.leader * readers)
            + handling * (shares.replica + shares.leader * self.fanout);
        let direct_followers = self.replicas - 1.0 - self.bucket_followers;
        Usage {
            cores: cores * factors.cpu,
            disk_bytes: costs
                .write_amplification
                .map_or(written * factors.disk_bytes, |by| by * stored),
            iops: (operations * factors.iops).max(written / device.io_bytes),
            network_in: stream * shares.replica * factors.network,
            network_out: (stream * readers + uploaded) * shares.leader * factors.network,
            from_brokers: stream * direct_followers * shares.leader * factors.network,
        }
    }

    /// The PUT or LIST requests and the GET requests per second of all brokers for replication
    /// through the bucket. Each of a follower's active `shards` downloads its own part of an upload.
    pub(super) fn transit_requests(&self, zones: f64, shards: f64) -> [f64; 2] {
        if self.bucket_followers == 0.0 {
            return [0.0; 2];
        }
        let leaders = self.brokers.min(self.partitions);
        let bytes = self.traffic().bytes * self.bucket_followers * TRANSIT_INTERVAL_S / leaders;
        let objects = (bytes / TRANSIT_OBJECT_BYTES).ceil();
        let fetchers = (self.brokers * (1.0 - 1.0 / zones) * shards)
            .min(self.partitions / leaders * self.bucket_followers);
        // A leader uploads nothing in an interval without a produce request.
        let uploads = (leaders / TRANSIT_INTERVAL_S).min(self.traffic().requests);
        [uploads * objects + self.brokers / TRANSIT_LISTING_S, uploads * (fetchers + objects - 1.0)]
    }
}
