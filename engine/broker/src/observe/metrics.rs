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

const fn gauge(name: &'static str, labels: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "gauge", labels, help }
}

const fn counter(name: &'static str, labels: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "counter", labels, help }
}

const fn histogram(name: &'static str, labels: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "histogram", labels, help }
}

/// All metrics that a node exports.
pub const METRICS: &[Metric] = &[
    // Node.
    gauge(
        "weir_build_info",
        "version,io",
        "Always 1. The labels give the broker's version and I/O back end.",
    ),
    gauge(
        "weir_node_info",
        "node_id,roles",
        "Always 1. The roles are those of process.roles, or standalone.",
    ),
    gauge("weir_ready", "", "1 if /readyz succeeds, otherwise 0."),
    gauge(
        "weir_broker_fenced",
        "",
        "1 if the broker is fenced or its session with the controller has expired, otherwise 0.",
    ),
    gauge(
        "weir_metadata_age_seconds",
        "",
        "Time since the broker last had all committed metadata. It is about 1 in a healthy \
         cluster.",
    ),
    gauge(
        "weir_metadata_stale",
        "",
        "1 if the metadata is older than broker.session.timeout.ms, so that the partition \
         gauges may be wrong.",
    ),
    // Controller.
    gauge(
        "weir_controller_active",
        "",
        "1 on the active controller and on a standalone broker, otherwise 0.",
    ),
    gauge("weir_controller_known", "", "1 if this node knows an active controller, otherwise 0."),
    gauge(
        "weir_quorum_epoch",
        "",
        "Epoch of the controller quorum, which increases with each controller election.",
    ),
    gauge(
        "weir_quorum_leader",
        "",
        "Node ID of the active controller, or -1 if this controller knows none.",
    ),
    gauge(
        "weir_quorum_high_watermark",
        "",
        "High watermark of the metadata log on this controller.",
    ),
    gauge("weir_quorum_end_offset", "", "End offset of the metadata log on this controller."),
    gauge(
        "weir_cluster_brokers",
        "state",
        "Registered brokers that are active or fenced. Only the active controller reports it.",
    ),
    gauge(
        "weir_cluster_partitions_offline",
        "",
        "Offline partitions. Only the active controller or a standalone broker reports it.",
    ),
    counter(
        "weir_elections_total",
        "kind",
        "Clean and unclean partition leader elections by this controller.",
    ),
    // Requests and traffic.
    counter("weir_requests_total", "api", "Requests received, by API."),
    counter(
        "weir_requests_failed_total",
        "api",
        "Requests whose response had at least one error, or that closed their connection.",
    ),
    counter(
        "weir_request_errors_total",
        "api,error",
        "Error codes in responses; each failed partition counts. A series appears with its \
         first error.",
    ),
    histogram(
        "weir_request_seconds",
        "api",
        "Time from the start of a request until its response is ready. A fetch is measured \
         without its wait for records.",
    ),
    histogram(
        "weir_stage_seconds",
        "stage",
        "Latency of each request stage: shard_queue, append, write, sync, produce, \
         fetch_wake_up and send.",
    ),
    counter(
        "weir_fetches_lingered_total",
        "",
        "Fetches that waited up to weir.fetch.linger.ms for more batches.",
    ),
    counter(
        "weir_topic_bytes_in_total",
        "topic",
        "Bytes of accepted batches. Topics beyond the first 1,000 are summed as (other) in all \
         topic metrics.",
    ),
    counter(
        "weir_topic_bytes_out_total",
        "topic",
        "Bytes of batches sent to consumers, without replication.",
    ),
    counter("weir_topic_records_in_total", "topic", "Records in accepted batches."),
    counter(
        "weir_topic_requests_total",
        "topic,api",
        "Produce and Fetch requests of clients that included the topic. Share fetches count as \
         Fetch.",
    ),
    counter(
        "weir_topic_failed_requests_total",
        "topic,api",
        "Those of these requests in which a partition of the topic had an error.",
    ),
    gauge(
        "weir_transaction_oldest_seconds",
        "",
        "Age of the oldest open transaction that this broker coordinates, or 0.",
    ),
    counter("weir_dead_letters_total", "", "Records written to dead letter queues."),
    counter(
        "weir_dead_letters_lost_total",
        "",
        "Archived records that could not be written to their dead letter queue.",
    ),
    // Connections and security.
    gauge("weir_connections", "", "Number of open client connections."),
    gauge("weir_connections_max", "", "Maximum number of client connections."),
    gauge(
        "weir_listener_connections",
        "listener",
        "Number of open client connections, by listener.",
    ),
    counter(
        "weir_logins_failed_total",
        "listener",
        "Failed TLS handshakes and SASL authentications.",
    ),
    counter(
        "weir_requests_denied_total",
        "api",
        "Requests in which the authorizer denied at least one operation.",
    ),
    counter("weir_audit_events_total", "", "Events written to the audit log."),
    counter(
        "weir_audit_events_dropped_total",
        "",
        "Audit events that were lost because the destination was too slow or failed.",
    ),
    gauge(
        "weir_crl_expiry_seconds",
        "listener",
        "Seconds until an expiring CRL rejects peers; negative once it does. Outgoing connections \
         have names such as broker-to-broker.",
    ),
    gauge(
        "weir_tls_file_unusable",
        "listener",
        "1 while a changed keystore, truststore or CRL is unusable, so that its previous content applies.",
    ),
    gauge(
        "weir_certificate_expiry_seconds",
        "listener",
        "Time until the first certificate in the listener's chain expires; negative afterwards.",
    ),
    gauge("weir_oauth_keys", "listener", "Keys with which the listener verifies OAuth tokens."),
    counter(
        "weir_oauth_key_fetches_total",
        "listener",
        "Fetches of the listener's OAuth key set, including failed ones.",
    ),
    counter(
        "weir_oauth_key_fetch_failures_total",
        "listener",
        "Fetches of the listener's OAuth key set that failed or returned no usable key.",
    ),
    // Partitions and replication.
    gauge("weir_partitions", "", "Replicas that are assigned to this broker."),
    gauge("weir_partitions_led", "", "Partitions that this broker leads (Kafka's LeaderCount)."),
    gauge(
        "weir_partitions_under_replicated",
        "",
        "Partitions led by this broker with a replica outside the ISR (Kafka's \
         UnderReplicatedPartitions).",
    ),
    gauge(
        "weir_partitions_under_min_in_sync",
        "",
        "Partitions led by this broker whose ISR is below min.insync.replicas (Kafka's \
         UnderMinIsrPartitionCount).",
    ),
    gauge(
        "weir_partitions_at_min_in_sync",
        "",
        "Partitions led by this broker whose ISR has exactly min.insync.replicas members.",
    ),
    gauge(
        "weir_partitions_with_unsynced_copies",
        "",
        "Partitions led by this broker whose ISR includes an Apache Kafka broker, which \
         acknowledges without fsync.",
    ),
    gauge(
        "weir_partitions_rack_violations",
        "",
        "Partitions led by this broker whose replicas use fewer racks than they could.",
    ),
    gauge(
        "weir_replica_bytes",
        "",
        "Size of all replicas on this broker's disks. A standalone broker does not report it.",
    ),
    gauge(
        "weir_partitions_leaderless",
        "",
        "Offline partitions: those with a replica on this broker and no leader.",
    ),
    gauge(
        "weir_partitions_refused",
        "",
        "Replicas on this broker whose log could not be opened or is offline.",
    ),
    counter(
        "weir_in_sync_changes_total",
        "direction",
        "ISR changes of the partitions that this broker leads: shrink or expand.",
    ),
    gauge(
        "weir_replica_lag_records_max",
        "",
        "Largest lag of a fetching follower of a partition that this broker leads.",
    ),
    counter(
        "weir_refilled_bytes_total",
        "",
        "Corrupt bytes repaired from another replica or from the bucket.",
    ),
    counter(
        "weir_given_up_records_total",
        "",
        "Committed records truncated because the leader did not have them.",
    ),
    counter(
        "weir_shadow_records_total",
        "",
        "Records that a shadow replicated from its source cluster.",
    ),
    counter(
        "weir_shadow_bytes_total",
        "",
        "Bytes that a shadow replicated from its source cluster.",
    ),
    gauge(
        "weir_shadow_lag_records",
        "",
        "Records by which a shadow lags its source cluster. A partition that is not being \
         replicated counts as at least 1.",
    ),
    // Scrubbing.
    gauge(
        "weir_scrub_interval_seconds",
        "",
        "The value of weir.scrub.interval.ms. With 0, a broker has no weir_scrub metrics.",
    ),
    gauge(
        "weir_scrub_age_seconds",
        "",
        "Time since the broker last completed a scrub of all its replicas, or started its first.",
    ),
    gauge(
        "weir_scrub_corrupt_partitions",
        "",
        "Replicas in which a scrub has found corrupt batches that are not repaired yet.",
    ),
    counter("weir_scrub_passes_total", "", "Completed scrubs of all replicas of this broker."),
    counter("weir_scrub_bytes_total", "", "Bytes that the scrubber has read."),
    counter(
        "weir_scrub_corruptions_total",
        "",
        "Corrupt offset ranges and indexes that the scrubber has found, whether repaired or not.",
    ),
    counter(
        "weir_scrub_metadata_repairs_total",
        "",
        "Corrupt files of the metadata log that this controller has rewritten from memory.",
    ),
    // Tiered storage.
    counter(
        "weir_remote_requests_total",
        "operation",
        "Requests to the object store. Only a broker with a store has the weir_remote metrics.",
    ),
    counter(
        "weir_remote_request_errors_total",
        "operation",
        "Failed requests to the object store.",
    ),
    counter("weir_remote_bytes_total", "operation", "Bytes sent to or received from the store."),
    gauge(
        "weir_remote_upload_lag_bytes",
        "",
        "Bytes of the led tiered partitions that are not in the bucket yet.",
    ),
    gauge(
        "weir_remote_upload_lag_seconds",
        "",
        "Longest time for which an upload has been due without one succeeding.",
    ),
    gauge(
        "weir_remote_partitions_stalled",
        "reason",
        "Replicas whose tiering is paused, by the store, an open transaction, fencing, or a \
         mismatch between the bucket and the log.",
    ),
    gauge(
        "weir_remote_snapshot_lag_seconds",
        "",
        "Time for which this broker has failed to upload a snapshot of the metadata or of offsets.",
    ),
    gauge(
        "weir_remote_cut_age_seconds",
        "",
        "Age of the stored cut. A restore keeps at least the transactions up to that time.",
    ),
    gauge("weir_remote_stored_bytes", "", "Size of the led partitions' objects in the bucket."),
    gauge("weir_remote_cache_bytes", "", "Memory of cached and downloading remote records."),
    counter("weir_remote_corrupt_objects_total", "", "Reads that found a corrupt object."),
    counter(
        "weir_remote_replication_bytes_total",
        "path",
        "Bytes that this follower fetched from other racks for topics with weir.remote.replication.enable, through the bucket or directly.",
    ),
    counter("weir_remote_bootstraps_total", "", "Replicas that started from the bucket."),
    // Quotas.
    counter(
        "weir_quota_throttled_total",
        "quota",
        "Requests that got a throttle time, or connections that were rejected, by quota.",
    ),
    counter("weir_quota_throttle_seconds_total", "quota", "Sum of the throttle times, by quota."),
    gauge(
        "weir_quota_clients",
        "",
        "Allowances that the broker tracks: one for each quota and the clients that share it.",
    ),
    counter(
        "weir_client_throttle_seconds_total",
        "quota,user,client_id,ip",
        "Sum of the throttle times of one allowance, for the 100 most throttled. A label is empty \
         if the quota does not distinguish clients by it.",
    ),
    gauge(
        "weir_client_quota_usage_ratio",
        "quota,user,client_id,ip",
        "Measured rate of the same allowances, divided by their quota.",
    ),
    // Disks, shards and the process.
    gauge(
        "weir_directory_offline",
        "dir",
        "1 if the log directory is offline after a failure, otherwise 0.",
    ),
    gauge("weir_directory_total_bytes", "dir", "Size of the log directory's file system."),
    gauge(
        "weir_directory_free_bytes",
        "dir",
        "Usable free space on the log directory's file system.",
    ),
    gauge(
        "weir_directory_preallocated_bytes",
        "dir",
        "Space that the log directory's segments have allocated ahead of their records.",
    ),
    gauge(
        "weir_directory_full",
        "dir",
        "1 if a write has found the log directory's disk full, until twice the reserve is free.",
    ),
    gauge(
        "weir_directory_write_limit",
        "dir,limit",
        "1 if the log directory's disk has been saturated for the last seconds, and its writes waited \
         for this limit: `bandwidth`, `iops` or `flushes`.",
    ),
    gauge(
        "weir_directory_journaled_ratio",
        "dir",
        "Part of the log directory's most recently flushed bytes that went through the journal, from 0 to 1.",
    ),
    gauge(
        "weir_directory_journal_threshold_bytes",
        "dir",
        "Size up to which a flush goes through the journal. `weir.journal.flush.bytes.max` pins it.",
    ),
    gauge(
        "weir_directory_byte_cost_seconds",
        "dir",
        "Estimated disk time for writing one byte; the journal writes each byte twice. It is 0 until \
         writes queue, and while the threshold is pinned.",
    ),
    gauge(
        "weir_directory_direct_flush_cost_seconds",
        "dir",
        "Estimated further disk time for one flush that goes directly to its log segment. It is near 0 \
         while the disk has IOPS to spare.",
    ),
    gauge(
        "weir_directory_quarantined_bytes",
        "dir",
        "Size of the `.doubtful` files in the quarantine: last writes that were invalid after a crash, and may have been acknowledged.",
    ),
    gauge("weir_shards", "", "Number of shards."),
    gauge(
        "weir_shards_active",
        "",
        "Number of shards over which partitions and client connections are spread now.",
    ),
    counter(
        "weir_shard_busy_seconds_total",
        "shard",
        "Time for which the shard's thread ran or waited for a CPU. Its rate is the shard's \
         utilization.",
    ),
    counter(
        "weir_partition_handovers_total",
        "",
        "Partitions handed over to another shard because the load changed.",
    ),
    counter(
        "weir_partition_handover_failures_total",
        "",
        "Attempts to hand a partition over that failed because it was busy or offline.",
    ),
    counter(
        "weir_handover_pause_seconds_total",
        "",
        "Time for which the requests of moving partitions were paused.",
    ),
    counter("weir_shard_hops_total", "", "Messages sent between shards."),
    counter(
        "weir_connections_moved_total",
        "",
        "Connections handed over to an active shard, or to the shard that owns their work.",
    ),
    counter(
        "weir_long_turns_total",
        "over_ms",
        "Event loop stalls: iterations that blocked a shard for more than over_ms milliseconds.",
    ),
    counter("weir_io_submissions_total", "", "Operations submitted to the I/O back end."),
    counter("weir_io_enters_total", "", "Calls of io_uring_enter or epoll_wait."),
    counter("weir_io_writes_total", "", "File write operations."),
    counter("weir_io_written_bytes_total", "", "Bytes written to files."),
    counter("weir_io_syncs_total", "", "File fsync operations, including synchronous writes."),
    counter(
        "weir_io_read_bytes_total",
        "",
        "Bytes copied into memory from the disk or the page cache.",
    ),
    counter("weir_io_spliced_bytes_total", "", "Bytes sent from the page cache without a copy."),
    gauge("process_start_time_seconds", "", "Start time of the process since the Unix epoch."),
    gauge("process_open_fds", "", "Number of open file descriptors."),
    gauge("process_max_fds", "", "Maximum number of open file descriptors."),
    counter("process_cpu_seconds_total", "", "User and system CPU time of the process."),
    gauge("process_resident_memory_bytes", "", "Resident memory of the process."),
    // The remaining metrics are served at `/metrics/groups`.
    gauge(
        "weir_partition_end_offset",
        "topic,partition",
        "High watermark of a partition that this broker leads.",
    ),
    gauge(
        "weir_partition_start_offset",
        "topic,partition",
        "Log start offset of a partition that this broker leads.",
    ),
    gauge("weir_partition_bytes", "topic,partition", "Size of a replica on this broker."),
    counter(
        "weir_partition_fetches_below_start_total",
        "topic,partition",
        "Fetches of consumers for records that were already deleted. The series is absent at 0.",
    ),
    gauge("weir_group_members", "group,type,state", "Number of members in the group."),
    gauge(
        "weir_group_epoch",
        "group",
        "Group epoch or generation, which increases with each rebalance.",
    ),
    gauge(
        "weir_group_offset",
        "group,topic,partition",
        "Committed offset of a consumer group, or start offset of a share group.",
    ),
    gauge(
        "weir_group_lag_records",
        "group,topic,partition",
        "Consumer lag in records: high watermark minus committed offset. Exactly one broker \
         reports each series.",
    ),
    gauge(
        "weir_group_lag_seconds",
        "group,topic,partition",
        "Consumer lag in time: the estimated age of the record at the committed offset, or 0 \
         without lag.",
    ),
    gauge(
        "weir_group_deleted_unread_records",
        "group,topic,partition",
        "Records that were deleted before the group read them: log start offset minus committed \
         offset. The series is absent at 0.",
    ),
    gauge(
        "weir_group_uncommitted_records",
        "group,topic,partition",
        "Records in a partition of a group's topics that has no committed offset, and so no lag: \
         high watermark minus log start offset.",
    ),
    gauge(
        "weir_group_lag_unknown_partitions",
        "",
        "Partitions of groups whose current high watermark is unknown. Their lag series are lower \
         bounds, and absent at 0.",
    ),
    gauge(
        "weir_share_in_flight_records",
        "group,topic,partition",
        "Records that share group members have acquired and not yet acknowledged.",
    ),
    counter(
        "weir_share_delivered_total",
        "group,topic,partition",
        "Records delivered to share group members, including redeliveries.",
    ),
    counter(
        "weir_share_accepted_total",
        "group,topic,partition",
        "Records that share group members accepted.",
    ),
    counter(
        "weir_share_released_total",
        "group,topic,partition",
        "Records released for redelivery.",
    ),
    counter(
        "weir_share_rejected_total",
        "group,topic,partition",
        "Records that share group members rejected.",
    ),
    counter(
        "weir_share_archived_total",
        "group,topic,partition",
        "Records that were archived because they reached the delivery count limit.",
    ),
    counter(
        "weir_share_deleted_unread_total",
        "group,topic,partition",
        "Records that a share group skipped because they were deleted before their delivery.",
    ),
    gauge(
        "weir_group_samples_left_out",
        "",
        "Samples omitted because /metrics/groups reached its size limit.",
    ),
];

/// A second name of a metric, which `weir.metrics.names=kafka` adds.
#[derive(Clone, Copy, Debug)]
pub struct KafkaAlias {
    /// The name that Strimzi's dashboards or kafka_exporter use.
    pub name: &'static str,
    /// The metric in [`METRICS`] whose samples it repeats.
    pub of: &'static str,
    /// If not empty, it repeats only the samples whose last label is this, without that label.
    pub only: &'static str,
}

const fn alias(name: &'static str, of: &'static str, only: &'static str) -> KafkaAlias {
    KafkaAlias { name, of, only }
}

/// The Kafka-style second names of Weir's metrics. In their samples, the label `group` is called
/// `consumergroup`.
pub const KAFKA_ALIASES: &[KafkaAlias] = &[
    alias("kafka_server_brokertopicmetrics_bytesin_total", "weir_topic_bytes_in_total", ""),
    alias("kafka_server_brokertopicmetrics_bytesout_total", "weir_topic_bytes_out_total", ""),
    alias("kafka_server_brokertopicmetrics_messagesin_total", "weir_topic_records_in_total", ""),
    alias(
        "kafka_server_brokertopicmetrics_totalproducerequests_total",
        "weir_topic_requests_total",
        "api=\"Produce\"",
    ),
    alias(
        "kafka_server_brokertopicmetrics_totalfetchrequests_total",
        "weir_topic_requests_total",
        "api=\"Fetch\"",
    ),
    alias(
        "kafka_server_brokertopicmetrics_failedproducerequests_total",
        "weir_topic_failed_requests_total",
        "api=\"Produce\"",
    ),
    alias(
        "kafka_server_brokertopicmetrics_failedfetchrequests_total",
        "weir_topic_failed_requests_total",
        "api=\"Fetch\"",
    ),
    alias("kafka_server_replicamanager_leadercount", "weir_partitions_led", ""),
    alias("kafka_server_replicamanager_partitioncount", "weir_partitions", ""),
    alias(
        "kafka_server_replicamanager_underreplicatedpartitions",
        "weir_partitions_under_replicated",
        "",
    ),
    alias(
        "kafka_server_replicamanager_underminisrpartitioncount",
        "weir_partitions_under_min_in_sync",
        "",
    ),
    alias(
        "kafka_server_replicamanager_isrshrinks_total",
        "weir_in_sync_changes_total",
        "direction=\"shrink\"",
    ),
    alias(
        "kafka_server_replicamanager_isrexpands_total",
        "weir_in_sync_changes_total",
        "direction=\"expand\"",
    ),
    alias("kafka_cluster_partition_underminisr", "weir_partitions_under_min_in_sync", ""),
    alias("kafka_cluster_partition_atminisr", "weir_partitions_at_min_in_sync", ""),
    alias("kafka_controller_kafkacontroller_activecontrollercount", "weir_controller_active", ""),
    alias(
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "weir_cluster_partitions_offline",
        "",
    ),
    alias(
        "kafka_controller_kafkacontroller_activebrokercount",
        "weir_cluster_brokers",
        "state=\"active\"",
    ),
    alias(
        "kafka_controller_kafkacontroller_fencedbrokercount",
        "weir_cluster_brokers",
        "state=\"fenced\"",
    ),
    alias(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "weir_elections_total",
        "kind=\"unclean\"",
    ),
    alias("kafka_server_raftmetrics_current_epoch", "weir_quorum_epoch", ""),
    alias("kafka_server_raftmetrics_current_leader", "weir_quorum_leader", ""),
    alias("kafka_server_raftmetrics_high_watermark", "weir_quorum_high_watermark", ""),
    alias("kafka_server_raftmetrics_log_end_offset", "weir_quorum_end_offset", ""),
    alias("kafka_server_socket_server_metrics_connection_count", "weir_listener_connections", ""),
    alias("kafka_log_log_size", "weir_partition_bytes", ""),
    alias("kafka_topic_partition_current_offset", "weir_partition_end_offset", ""),
    alias("kafka_topic_partition_oldest_offset", "weir_partition_start_offset", ""),
    alias("kafka_consumergroup_current_offset", "weir_group_offset", ""),
    alias("kafka_consumergroup_lag", "weir_group_lag_records", ""),
    alias("kafka_consumergroup_members", "weir_group_members", ""),
];

/// Escapes a text for use as a label value. Control characters are shown as text, because pages are
/// also read in terminals. Different texts get different labels.
pub(crate) fn label(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        match character {
            '\\' if text[at + 1..].starts_with("u{") => escaped.push_str("\\\\u{5c}"),
            '\\' | '"' => escaped.extend(['\\', character]),
            '\n' => escaped.push_str("\\n"),
            control if model::text::is_unprintable(control) => {
                let _ = write!(escaped, "\\\\u{{{:x}}}", u32::from(control));
            }
            other => escaped.push(other),
        }
    }
    escaped
}

/// Writes the `# HELP` and `# TYPE` lines of a metric in [`METRICS`].
pub(crate) fn put_header(out: &mut String, name: &str) {
    let metric = METRICS.iter().find(|metric| metric.name == name);
    // A release build, which aborts on a panic, omits the header instead.
    assert!(metric.is_some() || cfg!(panic = "abort"), "{name} is not declared in METRICS");
    if let Some(Metric { kind, help, .. }) = metric {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }
}

/// Writes the header and the only sample of a metric without labels.
pub(crate) fn put_metric(out: &mut String, name: &str, value: impl Display) {
    put_header(out, name);
    let _ = writeln!(out, "{name} {value}");
}
