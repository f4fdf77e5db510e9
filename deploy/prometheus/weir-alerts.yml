# Prometheus alert rules for Weir. The job label identifies a cluster.
# Each runbook_url is relative to the top of Weir's repository.
groups:
  - name: weir-availability
    rules:
      # A job belongs to Weir if its name says so, or if it recently had Weir's metrics.
      - alert: WeirNodeDown
        expr: |
          max by (job, instance) (up) == 0
          and on (job)
          (up{job=~".*weir.*"} or last_over_time(weir_build_info[1d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} does not respond to scrapes."
          runbook_url: docs/operations/alerts.md#weirnodedown

      - alert: WeirNodeNotReady
        expr: weir_ready == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} is running, but is not ready."
          runbook_url: docs/operations/alerts.md#weirnodenotready

      # Brokers that follow Apache Kafka controllers are healthy without an active one in their job.
      - alert: WeirNoActiveController
        expr: |
          max by (job) (weir_controller_active) == 0
          and on (job)
          (weir_quorum_epoch or weir_controller_known == 0 or weir_metadata_stale == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} has no active controller."
          runbook_url: docs/operations/alerts.md#weirnoactivecontroller

      # Each standalone broker is its own controller, and has no quorum.
      - alert: WeirMultipleActiveControllers
        expr: sum by (job) (weir_controller_active and on (job, instance) weir_quorum_epoch) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} report that they are the active controller."
          runbook_url: docs/operations/alerts.md#weirmultipleactivecontrollers

      - alert: WeirMetadataStale
        expr: weir_metadata_stale == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} receives no metadata from a controller."
          runbook_url: docs/operations/alerts.md#weirmetadatastale

  - name: weir-replication
    rules:
      # Each replica's broker reports a leaderless partition, so a sum would count it repeatedly.
      - alert: WeirPartitionsOffline
        expr: max by (job) (weir_cluster_partitions_offline or weir_partitions_leaderless) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions of {{ $labels.job }} have no leader (at least {{ $value }})."
          runbook_url: docs/operations/alerts.md#weirpartitionsoffline

      - alert: WeirUnderMinIsr
        expr: sum by (job) (weir_partitions_under_min_in_sync) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions of {{ $labels.job }} are below min.insync.replicas and reject acks=all ({{ $value }})."
          runbook_url: docs/operations/alerts.md#weirunderminisr

      - alert: WeirUnderReplicated
        expr: sum by (job) (weir_partitions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Partitions of {{ $labels.job }} have a replica outside the ISR ({{ $value }})."
          runbook_url: docs/operations/alerts.md#weirunderreplicated

      # In this rule and the other rules on rare events, the second clause finds an event that
      # happened between the start of the process and its first scrape.
      - alert: WeirUncleanElection
        expr: |
          increase(weir_elections_total{kind="unclean"}[1h]) > 0
          or
          (weir_elections_total{kind="unclean"} > 0 and on (job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} elected an out-of-sync replica, and may have lost records."
          runbook_url: docs/operations/alerts.md#weiruncleanelection

      - alert: WeirRecordsTruncated
        expr: |
          increase(weir_given_up_records_total[1h]) > 0
          or
          (weir_given_up_records_total > 0 and on (job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "Broker {{ $labels.instance }} of {{ $labels.job }} truncated committed records."
          runbook_url: docs/operations/alerts.md#weirrecordstruncated

      - alert: WeirRackViolations
        expr: sum by (job) (weir_partitions_rack_violations) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Partitions of {{ $labels.job }} use fewer racks than they could ({{ $value }})."
          runbook_url: docs/operations/alerts.md#weirrackviolations

      # The margin is twice the balancer's, and a cluster with little data is ignored.
      - alert: WeirBrokersImbalanced
        expr: |
          abs(weir_replica_bytes / on (job) group_left avg by (job) (weir_replica_bytes) - 1) > 0.3
          and on (job)
          avg by (job) (weir_replica_bytes) > 1e9
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The bytes on broker {{ $labels.instance }} of {{ $labels.job }} are {{ $value | humanizePercentage }} from the mean."
          runbook_url: docs/operations/alerts.md#weirbrokersimbalanced

  - name: weir-storage
    rules:
      - alert: WeirLogDirectoryOffline
        expr: weir_directory_offline == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Log directory {{ $labels.dir }} on {{ $labels.instance }} is offline."
          runbook_url: docs/operations/alerts.md#weirlogdirectoryoffline

      - alert: WeirReplicasOffline
        expr: weir_partitions_refused > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Replicas on {{ $labels.instance }} are offline after a storage error ({{ $value }})."
          runbook_url: docs/operations/alerts.md#weirreplicasoffline

      - alert: WeirDiskSpaceLow
        expr: weir_directory_free_bytes / weir_directory_total_bytes < 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Log directory {{ $labels.dir }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free space."
          runbook_url: docs/operations/alerts.md#weirdiskspacelow

      - alert: WeirDiskFillingUp
        expr: |
          weir_directory_free_bytes / weir_directory_total_bytes < 0.4
          and
          predict_linear(weir_directory_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "Log directory {{ $labels.dir }} on {{ $labels.instance }} will be full within 4 hours at its current rate."
          runbook_url: docs/operations/alerts.md#weirdiskfillingup

      - alert: WeirCorruptData
        expr: |
          increase(weir_refilled_bytes_total[1h]) > 0
          or
          (weir_refilled_bytes_total > 0 and on (job, instance) time() - process_start_time_seconds < 3600)
          or
          increase(weir_scrub_corruptions_total[1h]) > 0
          or
          increase(weir_scrub_metadata_repairs_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} found corrupt data on its disk."
          runbook_url: docs/operations/alerts.md#weircorruptdata

      - alert: WeirCorruptDataUnrepaired
        expr: weir_scrub_corrupt_partitions > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Broker {{ $labels.instance }} of {{ $labels.job }} cannot repair corrupt batches in {{ $value }} partitions."
          runbook_url: docs/operations/alerts.md#weircorruptdataunrepaired

      - alert: WeirScrubOverdue
        expr: weir_scrub_age_seconds > 2 * weir_scrub_interval_seconds
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.instance }} of {{ $labels.job }} last verified all its data {{ $value | humanizeDuration }} ago."
          runbook_url: docs/operations/alerts.md#weirscruboverdue

  - name: weir-tiered-storage
    rules:
      - alert: WeirRemoteRequestsFailing
        expr: |
          sum by (job, instance, operation) (rate(weir_remote_request_errors_total[5m]))
            / sum by (job, instance, operation) (rate(weir_remote_requests_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.operation }} requests from {{ $labels.instance }} to the object store fail."
          runbook_url: docs/operations/alerts.md#weirremoterequestsfailing

      # The default transaction.max.timeout.ms lets a healthy transaction stay open for 15 minutes.
      - alert: WeirRemotePartitionsStalled
        expr: sum by (job, reason) (weir_remote_partitions_stalled) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "Partitions of {{ $labels.job }} cannot upload ({{ $value }}, reason: {{ $labels.reason }})."
          runbook_url: docs/operations/alerts.md#weirremotepartitionsstalled

      - alert: WeirRemoteUploadLag
        expr: weir_remote_upload_lag_seconds > 900
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An upload of {{ $labels.instance }} of {{ $labels.job }} has been due for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/alerts.md#weirremoteuploadlag

      # With the default weir.remote.upload.interval.ms, a healthy cut is up to about an hour old.
      - alert: WeirRemoteCutOld
        expr: min by (job) (weir_remote_cut_age_seconds) > 7200
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A restore of {{ $labels.job }} would drop the transactions of the last {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/alerts.md#weirremotecutold

      - alert: WeirRemoteObjectCorrupt
        expr: |
          increase(weir_remote_corrupt_objects_total[1h]) > 0
          or
          (weir_remote_corrupt_objects_total > 0 and on (job, instance) time() - process_start_time_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "Broker {{ $labels.instance }} of {{ $labels.job }} read a corrupt object from the object store."
          runbook_url: docs/operations/alerts.md#weirremoteobjectcorrupt

      # Small amounts travel directly on purpose, so the rule ignores less than 4 MB/s.
      - alert: WeirBucketReplicationBypassed
        expr: |
          sum by (job) (rate(weir_remote_replication_bytes_total{path="direct"}[10m]))
          / sum by (job) (rate(weir_remote_replication_bytes_total[10m])) > 0.2
          and
          sum by (job) (rate(weir_remote_replication_bytes_total{path="direct"}[10m])) > 4e6
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "In {{ $labels.job }}, {{ $value | humanizePercentage }} of the replication that should use the bucket crosses racks directly."
          runbook_url: docs/operations/alerts.md#weirbucketreplicationbypassed

  - name: weir-clients
    rules:
      # Transaction markers can leave a caught-up group a few offsets behind in every partition, so
      # the sums omit three offsets of each partition, or one if the group has no members.
      - alert: WeirConsumerLag
        expr: |
          max by (job, group, topic) (weir_group_lag_seconds > 300)
          and
          (
            max by (job, group, topic) (weir_group_lag_records and weir_group_lag_seconds > 300) > 10
            or
            sum by (job, group, topic) (weir_group_lag_records - 3 > 0 and weir_group_lag_seconds > 300) > 10
            or
            (
              sum by (job, group, topic) (weir_group_lag_records - 1 > 0 and weir_group_lag_seconds > 300) > 10
              unless on (job, group) weir_group_members > 0
            )
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind on topic {{ $labels.topic }} of {{ $labels.job }}."
          runbook_url: docs/operations/alerts.md#weirconsumerlag

      # Only new records count, because a consumer may start at the latest offset. The last term
      # ignores groups that keep their offsets outside Kafka.
      - alert: WeirPartitionUncommitted
        expr: |
          sum by (job, group, topic) (
            max by (job, group, topic, partition) (weir_group_uncommitted_records)
            - min by (job, group, topic, partition) (min_over_time(weir_group_uncommitted_records[1d]))
          ) > 10
          and on (job, group, topic) weir_group_offset
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} has committed no offset in partitions of {{ $labels.topic }} of {{ $labels.job }} that have {{ $value }} new records."
          runbook_url: docs/operations/alerts.md#weirpartitionuncommitted

      # One offset can be a transaction marker. The last term finds a consumer that has reset its
      # offset between two scrapes. "X unless X == X offset" also matches a series that is new.
      - alert: WeirUnreadRecordsDeleted
        expr: |
          group by (job, group, topic) (
            weir_group_deleted_unread_records > 1
            or
            (
              weir_share_deleted_unread_total > 1
              unless weir_share_deleted_unread_total == weir_share_deleted_unread_total offset 10m
            )
            or
            (
              (weir_group_offset offset 5m >= 0) + 1
              < on (job, topic, partition) group_left ()
              max by (job, topic, partition) (weir_partition_start_offset)
              and on (job, topic, partition) (
                weir_partition_fetches_below_start_total
                unless weir_partition_fetches_below_start_total == weir_partition_fetches_below_start_total offset 5m
              )
            )
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Records of topic {{ $labels.topic }} of {{ $labels.job }} were deleted before group {{ $labels.group }} read them."
          runbook_url: docs/operations/alerts.md#weirunreadrecordsdeleted

      - alert: WeirGroupMetricsIncomplete
        expr: |
          max by (job, instance) (weir_group_samples_left_out) > 0
          or
          max by (job, instance) (weir_group_lag_unknown_partitions) > 0
          or
          (max by (job, instance) (up{page="groups"}) == 0 and on (job, instance) weir_ready == 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The group metrics of {{ $labels.instance }} are incomplete, so consumer lag can go unnoticed."
          runbook_url: docs/operations/alerts.md#weirgroupmetricsincomplete

      # Other APIs, and the excluded errors, are part of normal handshakes and retries.
      # `for` exceeds the range, so that the burst of errors after a leader change does not fire.
      - alert: WeirRequestsFailing
        expr: |
          sum by (job, api) (rate(weir_requests_failed_total{
            api=~"Produce|Fetch|ListOffsets|OffsetCommit|TxnOffsetCommit|EndTxn|ShareFetch|ShareAcknowledge"
          }[5m]))
            / sum by (job, api) (rate(weir_requests_total[5m])) > 0.01
          and
          sum by (job, api) (rate(weir_request_errors_total{
            error!~"CONCURRENT_TRANSACTIONS|REBALANCE_IN_PROGRESS|STALE_MEMBER_EPOCH"
          }[5m]))
            / sum by (job, api) (rate(weir_requests_total[5m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.api }} requests to {{ $labels.job }} fail."
          runbook_url: docs/operations/alerts.md#weirrequestsfailing

      - alert: WeirRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, api, le) (
            rate(weir_request_seconds_bucket{api=~"Produce|Fetch"}[5m])
          )) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 latency of {{ $labels.api }} requests on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/alerts.md#weirrequestsslow

  - name: weir-security
    rules:
      - alert: WeirCertificateExpiring
        expr: weir_certificate_expiry_seconds < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days, or has expired."
          runbook_url: docs/operations/alerts.md#weircertificateexpiring

      - alert: WeirCrlExpiring
        expr: weir_crl_expiry_seconds < 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A CRL for the {{ $labels.listener }} connections of {{ $labels.instance }} expires within a day, or has expired."
          runbook_url: docs/operations/alerts.md#weircrlexpiring

      - alert: WeirTlsFileUnusable
        expr: weir_tls_file_unusable == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A keystore, truststore or CRL for the {{ $labels.listener }} connections of {{ $labels.instance }} cannot be loaded."
          runbook_url: docs/operations/alerts.md#weirtlsfileunusable

      - alert: WeirOAuthKeyFetchFailing
        expr: rate(weir_oauth_key_fetch_failures_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the OAuth key set of listener {{ $labels.listener }}."
          runbook_url: docs/operations/alerts.md#weiroauthkeyfetchfailing

      - alert: WeirAuthenticationFailing
        expr: sum by (job, listener) (rate(weir_logins_failed_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Clients keep failing to authenticate on listener {{ $labels.listener }} of {{ $labels.job }}."
          runbook_url: docs/operations/alerts.md#weirauthenticationfailing
