//! Every metric, declared once for the Prometheus endpoints and the metrics reference.

use std::fmt::{Display, Write as _};

/// The declaration of one metric family. Dashboards depend on its name and labels.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The Prometheus name.
    pub name: &'static str,
    /// The Prometheus type: `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The label names, separated by commas.
    pub labels: &'static str,
    /// The text of the `# HELP` line.
    pub help: &'static str,
}

/// All metrics that a broker exports.
pub const METRICS: &[Metric] = &[
    Metric {
        name: "weir_build_info",
        kind: "gauge",
        labels: "version,io",
        help: "Always 1. The labels give the broker's version and I/O back end.",
    },
    Metric {
        name: "weir_connections",
        kind: "gauge",
        labels: "",
        help: "Number of open client connections.",
    },
    Metric {
        name: "weir_connections_max",
        kind: "gauge",
        labels: "",
        help: "Maximum number of client connections.",
    },
    Metric {
        name: "weir_directory_offline",
        kind: "gauge",
        labels: "dir",
        help: "1 if the log directory is offline after a failure, otherwise 0.",
    },
    Metric {
        name: "weir_directory_total_bytes",
        kind: "gauge",
        labels: "dir",
        help: "Size of the log directory's file system.",
    },
    Metric {
        name: "weir_directory_free_bytes",
        kind: "gauge",
        labels: "dir",
        help: "Usable free space on the log directory's file system.",
    },
    Metric {
        name: "weir_requests_total",
        kind: "counter",
        labels: "api",
        help: "Requests received, by API.",
    },
    Metric { name: "weir_shards", kind: "gauge", labels: "", help: "Number of shards." },
    Metric {
        name: "weir_shards_active",
        kind: "gauge",
        labels: "",
        help: "Number of shards over which partitions and client connections are spread now.",
    },
    Metric {
        name: "weir_partition_handovers_total",
        kind: "counter",
        labels: "",
        help: "Partitions handed over to another shard because the load changed.",
    },
    Metric {
        name: "weir_handover_pause_seconds_total",
        kind: "counter",
        labels: "",
        help: "Time for which requests were paused to hand partitions over.",
    },
    Metric {
        name: "weir_shard_hops_total",
        kind: "counter",
        labels: "",
        help: "Messages sent between shards.",
    },
    Metric {
        name: "weir_connections_moved_total",
        kind: "counter",
        labels: "",
        help: "Connections handed over to an active shard, or to the shard that owns their work.",
    },
    Metric {
        name: "weir_fetches_lingered_total",
        kind: "counter",
        labels: "",
        help: "Fetches that waited up to weir.fetch.linger.ms for more batches.",
    },
    Metric {
        name: "weir_stage_seconds",
        kind: "histogram",
        labels: "stage",
        help: "Latency of each request stage: shard_queue, append, write, sync, produce, \
               fetch_wake_up and send.",
    },
    Metric {
        name: "weir_long_turns_total",
        kind: "counter",
        labels: "over_ms",
        help: "Event loop stalls: iterations that blocked a shard for more than over_ms \
               milliseconds.",
    },
    Metric {
        name: "weir_io_submissions_total",
        kind: "counter",
        labels: "",
        help: "Operations submitted to the I/O back end.",
    },
    Metric {
        name: "weir_io_enters_total",
        kind: "counter",
        labels: "",
        help: "Calls of io_uring_enter or epoll_wait.",
    },
    Metric {
        name: "weir_io_writes_total",
        kind: "counter",
        labels: "",
        help: "File write operations.",
    },
    Metric {
        name: "weir_io_written_bytes_total",
        kind: "counter",
        labels: "",
        help: "Bytes written to files.",
    },
    Metric {
        name: "weir_io_syncs_total",
        kind: "counter",
        labels: "",
        help: "File fsync operations, including synchronous writes.",
    },
    Metric {
        name: "weir_partitions_led",
        kind: "gauge",
        labels: "",
        help: "Partitions that this broker leads (Kafka's LeaderCount). Clusters only.",
    },
    Metric {
        name: "weir_partitions_under_replicated",
        kind: "gauge",
        labels: "",
        help: "Partitions led by this broker with a replica outside the ISR (Kafka's \
               UnderReplicatedPartitions). Clusters only.",
    },
    Metric {
        name: "weir_partitions_under_min_in_sync",
        kind: "gauge",
        labels: "",
        help: "Partitions led by this broker whose ISR is below min.insync.replicas (Kafka's \
               UnderMinIsrPartitionCount). Clusters only.",
    },
    Metric {
        name: "weir_partitions_with_unsynced_copies",
        kind: "gauge",
        labels: "",
        help: "Partitions led by this broker whose ISR includes an Apache Kafka broker, which \
               acknowledges without fsync. Clusters only.",
    },
    Metric {
        name: "weir_partitions_leaderless",
        kind: "gauge",
        labels: "",
        help: "Offline partitions: those with a replica on this broker and no leader. Clusters \
               only.",
    },
    Metric {
        name: "weir_refilled_bytes_total",
        kind: "counter",
        labels: "",
        help: "Corrupt bytes repaired from another replica. Clusters only.",
    },
    Metric {
        name: "weir_given_up_records_total",
        kind: "counter",
        labels: "",
        help: "Committed records truncated because the leader did not have them. Clusters only.",
    },
    Metric {
        name: "weir_shadow_records_total",
        kind: "counter",
        labels: "",
        help: "Records that a shadow replicated from its source cluster.",
    },
    Metric {
        name: "weir_shadow_bytes_total",
        kind: "counter",
        labels: "",
        help: "Bytes that a shadow replicated from its source cluster.",
    },
    Metric {
        name: "weir_shadow_lag_records",
        kind: "gauge",
        labels: "",
        help: "Records by which a shadow lags its source cluster. A partition that is not being \
               replicated counts as at least 1.",
    },
    Metric {
        name: "weir_dead_letters_total",
        kind: "counter",
        labels: "",
        help: "Records written to dead letter queues.",
    },
    Metric {
        name: "weir_dead_letters_lost_total",
        kind: "counter",
        labels: "",
        help: "Archived records that could not be written to their dead letter queue.",
    },
    Metric {
        name: "weir_logins_failed_total",
        kind: "counter",
        labels: "listener",
        help: "Failed TLS handshakes and SASL authentications.",
    },
    Metric {
        name: "weir_requests_denied_total",
        kind: "counter",
        labels: "api",
        help: "Requests in which the authorizer denied at least one operation.",
    },
    Metric {
        name: "weir_certificate_expiry_seconds",
        kind: "gauge",
        labels: "listener",
        help: "Time until the first certificate in the listener's chain expires; negative afterwards.",
    },
    Metric {
        name: "weir_quorum_epoch",
        kind: "gauge",
        labels: "",
        help: "Epoch of the controller quorum, which increases with each controller election.",
    },
    Metric {
        name: "weir_quorum_leader",
        kind: "gauge",
        labels: "",
        help: "Node ID of the active controller, or -1 if this controller knows none.",
    },
    Metric {
        name: "weir_quorum_high_watermark",
        kind: "gauge",
        labels: "",
        help: "High watermark of the metadata log on this controller.",
    },
    Metric {
        name: "weir_quorum_end_offset",
        kind: "gauge",
        labels: "",
        help: "End offset of the metadata log on this controller.",
    },
    Metric {
        name: "weir_cluster_brokers",
        kind: "gauge",
        labels: "state",
        help: "Registered brokers that are active or fenced. Only the active controller reports it.",
    },
    Metric {
        name: "weir_cluster_partitions_offline",
        kind: "gauge",
        labels: "",
        help: "Partitions without a leader. Only the active controller reports it.",
    },
    Metric {
        name: "weir_elections_total",
        kind: "counter",
        labels: "kind",
        help: "Clean and unclean partition leader elections by this controller.",
    },
    Metric {
        name: "process_start_time_seconds",
        kind: "gauge",
        labels: "",
        help: "Start time of the process since the Unix epoch.",
    },
    Metric {
        name: "process_open_fds",
        kind: "gauge",
        labels: "",
        help: "Number of open file descriptors.",
    },
    Metric {
        name: "process_max_fds",
        kind: "gauge",
        labels: "",
        help: "Maximum number of open file descriptors.",
    },
    Metric {
        name: "process_cpu_seconds_total",
        kind: "counter",
        labels: "",
        help: "User and system CPU time of the process.",
    },
    Metric {
        name: "process_resident_memory_bytes",
        kind: "gauge",
        labels: "",
        help: "Resident memory of the process.",
    },
    // The remaining metrics are served at `/metrics/groups`.
    Metric {
        name: "weir_partition_end_offset",
        kind: "gauge",
        labels: "topic,partition",
        help: "High watermark of a partition that this broker leads.",
    },
    Metric {
        name: "weir_group_members",
        kind: "gauge",
        labels: "group,type,state",
        help: "Number of members in the group.",
    },
    Metric {
        name: "weir_group_epoch",
        kind: "gauge",
        labels: "group",
        help: "Group epoch or generation, which increases with each rebalance.",
    },
    Metric {
        name: "weir_group_offset",
        kind: "gauge",
        labels: "group,topic,partition",
        help: "Committed offset of a consumer group, or start offset of a share group.",
    },
    Metric {
        name: "weir_group_lag_records",
        kind: "gauge",
        labels: "group,topic,partition",
        help: "Consumer lag in records: high watermark minus committed offset. Reported only for \
               partitions that this broker leads.",
    },
    Metric {
        name: "weir_share_in_flight_records",
        kind: "gauge",
        labels: "group,topic,partition",
        help: "Records that share group members have acquired and not yet acknowledged.",
    },
    Metric {
        name: "weir_share_delivered_total",
        kind: "counter",
        labels: "group,topic,partition",
        help: "Records delivered to share group members, including redeliveries.",
    },
    Metric {
        name: "weir_share_accepted_total",
        kind: "counter",
        labels: "group,topic,partition",
        help: "Records that share group members accepted.",
    },
    Metric {
        name: "weir_share_released_total",
        kind: "counter",
        labels: "group,topic,partition",
        help: "Records released for redelivery.",
    },
    Metric {
        name: "weir_share_rejected_total",
        kind: "counter",
        labels: "group,topic,partition",
        help: "Records that share group members rejected.",
    },
    Metric {
        name: "weir_group_samples_left_out",
        kind: "gauge",
        labels: "",
        help: "Samples omitted because /metrics/groups reached its size limit.",
    },
];

/// Writes the `# HELP` and `# TYPE` lines of a metric in [`METRICS`].
pub(crate) fn put_header(out: &mut String, name: &str) {
    let metric = METRICS.iter().find(|metric| metric.name == name);
    debug_assert!(metric.is_some(), "{name} is not declared in METRICS");
    if let Some(Metric { kind, help, .. }) = metric {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }
}

/// Writes the header and the only sample of a metric without labels.
pub(crate) fn put_metric(out: &mut String, name: &str, value: impl Display) {
    put_header(out, name);
    let _ = writeln!(out, "{name} {value}");
}
