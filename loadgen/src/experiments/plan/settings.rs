//! The broker, topic and client settings that a design assumes.

use super::conditions::{DEFAULTS, Software};
use super::design::Design;
use crate::options::args::Args;
use model::io_sizes::{TAIL_CACHE_BYTES_MAX, WRITE_BEHIND_BYTES};
use model::limits::SLAB_BYTES;

/// The place of the settings of Kafka's Java producer.
pub(super) const JAVA_PRODUCERS: &str = "producers";

pub(super) fn min_insync_replicas(run: &Args, replicas: f64) -> f64 {
    let given = |setting: &String| setting.strip_prefix("min.insync.replicas=")?.parse().ok();
    run.topic_config.iter().rev().find_map(given).unwrap_or(if replicas >= 3.0 { 2.0 } else { 1.0 })
}

fn lines<const N: usize>(all: [(bool, &str); N]) -> Vec<String> {
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()).collect()
}

impl Design<'_> {
    fn broker_settings(&self) -> Vec<String> {
        let (workload, layout) = (&self.question.workload, self.layout);
        let is_managed = self.question.offers.is_msk();
        let kafka_tiers = layout.tiering && self.software() == Software::Kafka && !is_managed;
        // Internal topics have three replicas by default.
        let (is_small, brokers) = (layout.brokers < 3.0, layout.brokers);
        let mut all = lines([
            (workload.zones > 1.0 && !is_managed, "broker.rack=ZONE"),
            (
                layout.follower_fetching,
                "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
            ),
            (kafka_tiers, "remote.log.storage.system.enable=true"),
            (kafka_tiers, "remote.log.storage.manager.class.name=PLUGIN_CLASS"),
            (kafka_tiers, "remote.log.metadata.manager.listener.name=PLAINTEXT"),
            (
                kafka_tiers && is_small,
                &format!("rlmm.config.remote.log.metadata.topic.replication.factor={brokers}"),
            ),
            (kafka_tiers && brokers < 2.0, "rlmm.config.remote.log.metadata.topic.min.isr=1"),
            (is_small, &format!("offsets.topic.replication.factor={brokers}")),
            (is_small, &format!("transaction.state.log.replication.factor={brokers}")),
            (is_small, "transaction.state.log.min.isr=1"),
            (true, &format!("default.replication.factor={}", layout.replicas.ceil())),
        ]);
        all.extend(
            (self.software() == Software::Weir).then(|| self.weir_settings()).into_iter().flatten(),
        );
        all
    }

    fn weir_settings(&self) -> Vec<String> {
        let (store, layout, remote) =
            (&self.question.workload.store, self.layout, &DEFAULTS.remote);
        let (bytes, interval_s) = (self.usage.traffic.bytes, self.mean.transit_interval_s);
        // A size that is set does not grow with the partitions.
        let for_logs =
            self.mean.partitions * self.shares.replica * (WRITE_BEHIND_BYTES.1 + SLAB_BYTES) as f64;
        let (cache, is_bucket) = (bytes * self.shares.replica, layout.bucket_replication);
        let cache_min =
            for_logs.min(TAIL_CACHE_BYTES_MAX as f64).max(DEFAULTS.tail_cache_bytes as f64);
        lines([
            (layout.tiering || is_bucket, "weir.remote.storage.url=s3://BUCKET/PREFIX"),
            (
                layout.tiering && store.object_size != remote.object_bytes as f64,
                &format!("weir.remote.object.bytes={:.0}", store.object_size),
            ),
            (
                layout.tiering && store.upload_interval != remote.upload_interval.as_secs_f64(),
                &format!("weir.remote.upload.interval.ms={:.0}", store.upload_interval * 1e3),
            ),
            (is_bucket, &format!("weir.remote.replication.interval.ms={:.0}", interval_s * 1e3)),
            // The bill pays for an upload in every interval, so small topics must use it too.
            (is_bucket, "weir.remote.replication.min.bytes=0"),
            (cache > cache_min, &format!("weir.tail.cache.bytes={cache:.0}")),
        ])
    }

    /// The settings of the Java client and of librdkafka, whose names and limits differ.
    fn producer_settings(&self, run: &Args, batch_bytes: f64) -> [Vec<String>; 2] {
        let (mean, is_bucket) = (&self.mean, self.layout.bucket_replication);
        let codec = run.compression_type.name();
        let both = lines([
            (true, &format!("acks={}", run.acks.code()).replace("-1", "all")),
            (mean.batches.is_none(), &format!("linger.ms={:.0}", mean.linger_s * 1e3)),
            (mean.batches.is_none(), &format!("batch.size={}", mean.batch_bytes)),
            (codec != "none", &format!("compression.type={codec}")),
            (
                mean.max_in_flight != 5.0,
                &format!("max.in.flight.requests.per.connection={}", mean.max_in_flight),
            ),
            (mean.max_in_flight > 5.0, "enable.idempotence=false"),
        ]);
        let request_bytes = batch_bytes.max(8_388_608.0);
        let java = lines([
            (batch_bytes > 1_048_576.0 || is_bucket, &format!("max.request.size={request_bytes}")),
            (
                is_bucket || request_bytes > 3e7,
                &format!("buffer.memory={}", (4.0 * request_bytes).max(134_217_728.0)),
            ),
            (self.layout.rack_aware_producers, "client.rack=ZONE"),
            (self.layout.rack_aware_producers, "partitioner.rack.aware=true"),
        ]);
        let librdkafka = lines([
            (batch_bytes > 1e6, &format!("message.max.bytes={batch_bytes}")),
            (is_bucket && mean.is_sticky, "sticky.partitioning.linger.ms=1000"),
        ]);
        [java, librdkafka].map(|own| [&both[..], &own].concat())
    }

    /// The settings as `KEY=VALUE` lines, by the place where they belong.
    pub(super) fn settings(&self, run: &Args) -> Vec<(&'static str, Vec<String>)> {
        let (workload, layout) = (&self.question.workload, self.layout);
        let local_s = workload.store.local_retention_s().min(workload.retention_s);
        let batch_bytes = self.mean.batch_bytes.max(self.mean.record_bytes + 1024.0).ceil();
        let is_tiered = layout.tiering && !self.question.offers.is_express();
        let is_large = batch_bytes > 1_048_576.0;
        // Kafka cannot tier a compacted topic, so the bill keeps it on the brokers' disks.
        let has_compacted = self.question.classes.iter().any(|one| one.retention.is_compacted);
        let local_retention = format!("local.retention.ms={:.0}", local_s * 1e3);
        let tiering = |applies: bool| {
            lines([(applies, "remote.storage.enable=true"), (applies, &local_retention)])
        };
        let topics = lines([
            (is_large, &format!("max.message.bytes={batch_bytes}")),
            (true, &format!("min.insync.replicas={}", min_insync_replicas(run, layout.replicas))),
            (
                !self.question.has_topics(),
                &format!("retention.ms={:.0}", workload.retention_s * 1e3),
            ),
            (true, &format!("segment.bytes={:.0}", workload.store.segment_size)),
            (self.question.fixed.skips_fsync, "weir.durability=os"),
            (layout.bucket_replication, "weir.remote.replication.enable=true"),
        ]);
        let [java, librdkafka] = self.producer_settings(run, batch_bytes);
        let consumers = lines([(layout.follower_fetching, "client.rack=ZONE")]);
        let all = [
            ("brokers", self.broker_settings()),
            ("topics", [topics, tiering(is_tiered && !has_compacted)].concat()),
            ("topics without compaction", tiering(is_tiered && has_compacted)),
            (JAVA_PRODUCERS, java),
            ("librdkafka producers", librdkafka),
            ("consumers", consumers),
        ];
        all.into_iter().filter(|(_, lines)| !lines.is_empty()).collect()
    }
}
