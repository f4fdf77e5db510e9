"""Evaluates the unchanged rules with promtool, on series that are hard to cause on real nodes."""

import json
import subprocess

from prometheus import CONFIG, RULES

A, B = 'job="weir",instance="a"', 'job="weir",instance="b"'
PARTITION = f'{A},group="g",topic="t",partition="0"'
# A series has one sample a minute, and each case is evaluated after this number of minutes.
MINUTES = 120
ZERO, ONE = f"0x{MINUTES}", f"1x{MINUTES}"
KEY_FETCH_FAILURES = f'weir_oauth_key_fetch_failures_total{{{A},listener="SASL_SSL"}}'
CRL_EXPIRY = f'weir_crl_expiry_seconds{{{A},listener="broker-to-broker"}}'
UNUSABLE_FILE = f'weir_tls_file_unusable{{{A},listener="SSL"}}'
CUT_AGE = f"weir_remote_cut_age_seconds{{{A}}}"
UPLOAD_LAG = f"weir_remote_upload_lag_seconds{{{A}}}"
CORRUPT_OBJECTS = f"weir_remote_corrupt_objects_total{{{A}}}"
DELETED_UNREAD = f"weir_group_deleted_unread_records{{{PARTITION}}}"
SHARE_DELETED_UNREAD = f"weir_share_deleted_unread_total{{{PARTITION}}}"
STARTED_LONG_AGO = {f"process_start_time_seconds{{{A}}}": f"-86400x{MINUTES}"}


def rising(per_minute):
    return f"0+{per_minute}x{MINUTES}"


def requests(api, error, failed):
    """1,000 requests a minute."""
    return {
        f'weir_requests_total{{{A},api="{api}"}}': rising(1000),
        f'weir_requests_failed_total{{{A},api="{api}"}}': failed,
        f'weir_request_errors_total{{{A},api="{api}",error="{error}"}}': failed,
    }


def latency(api, slow):
    """Of 1,000 requests a minute, `slow` take between 2 and 4 seconds."""
    buckets = {"0.1": 1000 - slow, "2": 1000 - slow, "4": 1000, "+Inf": 1000}
    name = f'weir_request_seconds_bucket{{{A},api="{api}",le="%s"}}'
    return {name % bound: rising(count) for bound, count in buckets.items()}


def lag(seconds, records):
    return {
        f"weir_group_lag_seconds{{{PARTITION}}}": seconds,
        f"weir_group_lag_records{{{PARTITION}}}": f"{records}x{MINUTES}",
    }


def wide(members, **metrics):
    """A group with this number of members has the same series in each of 48 partitions."""
    labels = f'{A},group="g",topic="t"'
    return {f'weir_group_members{{{A},group="g"}}': f"{members}x{MINUTES}"} | {
        f'weir_group_{name}{{{labels},partition="{partition}"}}': values
        for name, values in metrics.items()
        for partition in range(48)
    }


def wide_lag(members, seconds, records):
    return wide(members, lag_seconds=seconds, lag_records=f"{records}x{MINUTES}")


def uncommitted(records, commits=True):
    """The group has no offset in partition 0. If it commits at all, it has one in partition 1."""
    other = {f'weir_group_offset{{{A},group="g",topic="t",partition="1"}}': ONE} if commits else {}
    return {f"weir_group_uncommitted_records{{{PARTITION}}}": records} | other


def trimmed(offsets, fetches_below_start):
    """The log start offset rose to 1,000 three minutes ago."""
    partition = f'{B},topic="t",partition="0"'
    return {
        f"weir_group_offset{{{PARTITION}}}": offsets,
        f"weir_partition_start_offset{{{partition}}}": "0x116 1000x3",
        f"weir_partition_fetches_below_start_total{{{partition}}}": fetches_below_start,
    }


def repaired(values):
    return {f"weir_refilled_bytes_total{{{A}}}": values}


def scrubbed(days_ago):
    return {
        f"weir_scrub_age_seconds{{{A}}}": f"{days_ago * 86400}x{MINUTES}",
        f"weir_scrub_interval_seconds{{{A}}}": f"{7 * 86400}x{MINUTES}",
    }


def uploads(failed):
    """100 uploads a minute."""
    return {
        f'weir_remote_requests_total{{{A},operation="put"}}': rising(100),
        f'weir_remote_request_errors_total{{{A},operation="put"}}': failed,
    }


def held(*gigabytes):
    pairs = zip([A, B], gigabytes, strict=True)
    return {f"weir_replica_bytes{{{at}}}": f"{size * 1e9:.0f}x{MINUTES}" for at, size in pairs}


def replicated(**megabytes_per_second):
    name = f'weir_remote_replication_bytes_total{{{A},path="%s"}}'
    return {name % path: rising(rate * 60_000_000) for path, rate in megabytes_per_second.items()}


def stalled(reason, values):
    return {f'weir_remote_partitions_stalled{{{A},reason="{reason}"}}': values}


# Each case has its series, and the only alert that fires, if any.
CASES = {
    "a node that never started": ({f"up{{{A}}}": ZERO}, "WeirNodeDown"),
    "a job of another name": (
        {'up{job="kafka",instance="a"}': "1x9 0x110", 'weir_build_info{job="kafka"}': "1x9"},
        "WeirNodeDown",
    ),
    "another product": ({'up{job="postgres",instance="a"}': ZERO}, None),
    "only the page of groups fails": (
        {f"up{{{A}}}": ONE, f'up{{{A},page="groups"}}': ZERO, f"weir_ready{{{A}}}": ONE},
        "WeirGroupMetricsIncomplete",
    ),
    "the page of groups is full": (
        {f"weir_group_samples_left_out{{{A}}}": ONE},
        "WeirGroupMetricsIncomplete",
    ),
    "a high watermark stays unknown": (
        {f"weir_group_lag_unknown_partitions{{{A}}}": ONE},
        "WeirGroupMetricsIncomplete",
    ),
    "a leader fails over": ({f"weir_group_lag_unknown_partitions{{{A}}}": "0x118 1x2"}, None),
    "standalone brokers share a job": (
        {f"weir_controller_active{{{A}}}": ONE, f"weir_controller_active{{{B}}}": ONE},
        None,
    ),
    "Apache Kafka has the controllers": (
        {f"weir_controller_active{{{A}}}": ZERO, f"weir_controller_known{{{A}}}": ONE},
        None,
    ),
    "a broker restarts": ({f"weir_partitions_under_replicated{{{A}}}": "0x114 9x5"}, None),
    "one rack": ({f"weir_partitions_rack_violations{{{A}}}": ONE}, "WeirRackViolations"),
    "an almost empty broker": (held(100, 1), "WeirBrokersImbalanced"),
    "similar brokers": (held(100, 80), None),
    "an almost empty cluster": (held(0.1, 0), None),
    "a repair": (STARTED_LONG_AGO | repaired("0x99 4096x20"), "WeirCorruptData"),
    "a repair before the first scrape": (
        {f"process_start_time_seconds{{{A}}}": "_x100 6000x20"} | repaired("_x100 4096x20"),
        "WeirCorruptData",
    ),
    "an old repair and a new Prometheus": (STARTED_LONG_AGO | repaired("_x100 4096x20"), None),
    "a corrupt index": ({f"weir_scrub_corruptions_total{{{A}}}": "0x99 1x20"}, "WeirCorruptData"),
    "a corrupt metadata log": (
        {f"weir_scrub_metadata_repairs_total{{{A}}}": "0x99 1x20"},
        "WeirCorruptData",
    ),
    "a finding remains": (
        {f"weir_scrub_corrupt_partitions{{{A}}}": ONE},
        "WeirCorruptDataUnrepaired",
    ),
    "a repair is in progress": ({f"weir_scrub_corrupt_partitions{{{A}}}": "0x117 1x2"}, None),
    "a scrub takes most of its interval": (scrubbed(13), None),
    "no scrub completes": (scrubbed(15), "WeirScrubOverdue"),
    "2% of fetches fail": (
        requests("Fetch", "KAFKA_STORAGE_ERROR", rising(20)),
        "WeirRequestsFailing",
    ),
    "0.5% of fetches fail": (requests("Fetch", "KAFKA_STORAGE_ERROR", rising(5)), None),
    "a leader change": (requests("Produce", "NOT_LEADER_OR_FOLLOWER", "0x115 900x4"), None),
    "version negotiation": (requests("ApiVersions", "UNSUPPORTED_VERSION", rising(500)), None),
    "quick transactions": (requests("Produce", "CONCURRENT_TRANSACTIONS", rising(500)), None),
    "slow fetches": (latency("Fetch", 20), "WeirRequestsSlow"),
    "rare slow fetches": (latency("Fetch", 5), None),
    "joins wait for a rebalance": (latency("JoinGroup", 1000), None),
    "a stopped group": (lag(rising(60), 500), "WeirConsumerLag"),
    "a fast group between commits": (lag(f"5x{MINUTES}", 5_000_000), None),
    "a group behind a transaction marker": (lag(rising(60), 1), None),
    "a dead group on a wide topic": (wide_lag(0, rising(60), 10), "WeirConsumerLag"),
    "a dead group on a wide, quiet topic": (wide_lag(0, rising(60), 2), "WeirConsumerLag"),
    "a stuck group on a wide topic": (wide_lag(4, rising(60), 10), "WeirConsumerLag"),
    "a finished job behind a marker in each partition": (wide_lag(0, rising(60), 1), None),
    "a group behind three markers in each partition": (wide_lag(4, rising(60), 3), None),
    "a fast group on a wide topic": (wide_lag(4, f"5x{MINUTES}", 5_000), None),
    "a group on a wide topic restarts": (wide_lag(0, "0x110 60+60x9", 10), None),
    "many partitions without a commit get a few records": (
        wide(0, uncommitted_records="0x90 5x30")
        | {f'weir_group_offset{{{A},group="g",topic="t",partition="48"}}': ONE},
        "WeirPartitionUncommitted",
    ),
    "a partition without a commit gets records": (
        uncommitted("0x90 500x30"),
        "WeirPartitionUncommitted",
    ),
    "a partition without a commit stays empty": (uncommitted(ZERO), None),
    "a consumer starts at the latest offset": (uncommitted("_x60 500x60"), None),
    "a consumer commits its first offset": (uncommitted("0x90 500x5 stale"), None),
    "a group never commits": (uncommitted(rising(100), commits=False), None),
    "retention passes a group": ({DELETED_UNREAD: "_x110 990x10"}, "WeirUnreadRecordsDeleted"),
    "retention deletes a transaction marker": ({DELETED_UNREAD: ONE}, None),
    "a share group skips": ({SHARE_DELETED_UNREAD: "_x117 990x3"}, "WeirUnreadRecordsDeleted"),
    "a share group skipped long ago": ({SHARE_DELETED_UNREAD: "0x9 990x110"}, None),
    "a consumer resets between scrapes": (
        trimmed("10x116 1000x3", "_x117 1x3"),
        "WeirUnreadRecordsDeleted",
    ),
    "a group moves on before the deletion": (trimmed("10x116 1000x3", ONE), None),
    "another consumer seeks to offset 0": (trimmed("1000x120", "_x117 1x3"), None),
    "the identity provider is down": ({KEY_FETCH_FAILURES: rising(6)}, "WeirOAuthKeyFetchFailing"),
    "the identity provider restarts": ({KEY_FETCH_FAILURES: "0x112 6 12x6"}, None),
    "the object store is down": (uploads(rising(100)), "WeirRemoteRequestsFailing"),
    "the object store rejects 2% of uploads": (uploads(rising(2)), None),
    "the object store restarts": (uploads("0x115 200x4"), None),
    "followers bypass the bucket": (replicated(direct=40), "WeirBucketReplicationBypassed"),
    "followers mostly use the bucket": (replicated(direct=5, bucket=95), None),
    "little traffic travels directly": (replicated(direct=1, bucket=0), None),
    "a fenced cluster": (stalled("fenced", ONE), "WeirRemotePartitionsStalled"),
    "a transaction of 15 minutes": (stalled("transaction", "0x104 1x15"), None),
    "uploads fall behind": ({UPLOAD_LAG: rising(30)}, "WeirRemoteUploadLag"),
    "uploads wait for a minute": ({UPLOAD_LAG: f"60x{MINUTES}"}, None),
    "a CRL has 23 hours left": ({CRL_EXPIRY: f"90000-60x{MINUTES}"}, "WeirCrlExpiring"),
    "a CRL has a week left": ({CRL_EXPIRY: f"604800-60x{MINUTES}"}, None),
    "a keystore stays unusable": ({UNUSABLE_FILE: ONE}, "WeirTlsFileUnusable"),
    "a keystore is being replaced": ({UNUSABLE_FILE: "0x118 1x1"}, None),
    "the cut stands still": ({CUT_AGE: f"3600+60x{MINUTES}"}, "WeirRemoteCutOld"),
    "the cut follows hourly uploads": ({CUT_AGE: f"4200x{MINUTES}"}, None),
    "a corrupt object": (
        STARTED_LONG_AGO | {CORRUPT_OBJECTS: "0x99 1x20"},
        "WeirRemoteObjectCorrupt",
    ),
    "a corrupt object before the first scrape": (
        {f"process_start_time_seconds{{{A}}}": "_x100 6000x20", CORRUPT_OBJECTS: "_x100 1x20"},
        "WeirRemoteObjectCorrupt",
    ),
    "a corrupt object long ago": (STARTED_LONG_AGO | {CORRUPT_OBJECTS: ONE}, None),
    "one mistyped password": (
        {f'weir_logins_failed_total{{{A},listener="SASL_SSL"}}': "0x115 1x4"},
        None,
    ),
}


def promtool_test(name, series, alert):
    query = 'group by (alertname) (ALERTS{alertstate="firing"})'
    samples = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    return {
        "name": name,
        "interval": "1m",
        "input_series": [{"series": key, "values": values} for key, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": f"{MINUTES}m", "exp_samples": samples}],
    }


def synthetic_series(site):
    tests = [promtool_test(name, *case) for name, case in CASES.items()]
    file = site.top / "cases.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    for args in (["check", "config", CONFIG], ["test", "rules", file]):
        done = subprocess.run(["promtool", *args], check=False, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
