//! Runs in which a record is missing, with and without proof that the cluster lost it.

use super::scenario::{BatchFault, Cleanup, Cluster, Period, Scenario, Stalled};
use super::{check, plain_cluster, result_of, with};
use serde_json::{Value, json};
use wire::ApiKey;

fn lagging(replication_lag: f64) -> Cluster {
    Cluster { brokers: 3, replication_lag, ..plain_cluster() }
}

fn lost_and_causes(result: &Value) -> (u64, Vec<&str>) {
    let causes = result["verification"]["not_verified"].as_object().unwrap();
    (result["verification"]["lost"].as_u64().unwrap(), causes.keys().map(String::as_str).collect())
}

#[test]
fn records_above_the_high_watermark_are_not_lost() {
    for acks in ["0", "1"] {
        let (result, _) = check(1, &Scenario { acks, ..with(lagging(3.0)) });
        assert_eq!(result["verification"]["read_again"], false);
        let flags = "--rate 50 --drain-timeout 3s";
        let result = result_of(1, flags, &Scenario { acks, ..with(lagging(100.0)) });
        assert_eq!(result["verification"]["not_verified"], json!({"not_readable": 200}));
        assert_eq!(result["exit_code"], 4);
    }
}

#[test]
fn truncated_tail_is_lost_only_if_the_leader_reports_its_log_end() {
    for (acks, cause) in [("0", "unconfirmed"), ("1", "not_readable")] {
        let cluster = Cluster { election_at: Some(4.1), ..lagging(1.0) };
        assert_eq!(check(1, &Scenario { acks, ..with(cluster.clone()) }).0["exit_code"], 3);
        let hidden = Scenario { acks, ..with(Cluster { hides_log_end: true, ..cluster }) };
        let result = result_of(1, "--rate 50 --drain-timeout 5s", &hidden);
        assert_eq!((lost_and_causes(&result), &result["exit_code"]), ((0, vec![cause]), &json!(4)));
    }
}

#[test]
fn removed_records_are_not_verified_and_hide_no_loss() {
    for (cleanup, cause) in [(Cleanup::Compact, "compaction"), (Cleanup::Delete, "retention")] {
        for (batch_fault, exit_code) in [(None, 0), (Some(BatchFault::Lose), 3)] {
            let cluster = Cluster { cleanup: Some(cleanup), batch_fault, ..plain_cluster() };
            let other_flags = "--key uniform:20".to_owned();
            let (result, _) =
                check(1, &Scenario { late_after: Some(3.0), other_flags, ..with(cluster) });
            assert_eq!(lost_and_causes(&result).1, [cause]);
            assert_eq!(result["exit_code"], exit_code);
        }
    }
}

#[test]
fn removed_records_never_pass_if_the_topic_settings_are_unknown() {
    let run = |cleanup, denied, flags: &str| {
        let cluster = Cluster { cleanup, is_cleanup_a_fault: true, denied, ..plain_cluster() };
        let flags = format!("--rate 100 --key uniform:20 --assert lost==0 {flags}");
        result_of(1, &flags, &with(cluster))
    };
    let denied = &[ApiKey::DescribeConfigs][..];
    assert_eq!(run(None, denied, "--reread")["exit_code"], 0, "a healthy run needs no settings");
    for cleanup in [Some(Cleanup::Delete), Some(Cleanup::Compact)] {
        for flags in ["--late-groups 1 --late-after 3s", "--reread --consumer-delay 15ms"] {
            assert_eq!(run(cleanup, &[], flags)["exit_code"], 3);
            let result = run(cleanup, denied, flags);
            assert_eq!(lost_and_causes(&result), (0, vec!["unexplained"]));
            assert_eq!(result["objectives"][0]["outcome"], "INCONCLUSIVE");
            assert_eq!(result["exit_code"], 7);
        }
    }
}

#[test]
fn removed_foreign_records_hide_no_loss_that_a_group_has_seen() {
    let lossy = Cluster { batch_fault: Some(BatchFault::Lose), ..plain_cluster() };
    let cluster = Cluster { cleanup: Some(Cleanup::Delete), has_foreign: true, ..lossy };
    assert_eq!(check(1, &with(cluster)).0["verification"]["not_verified"], json!({}));
}

#[test]
fn groups_catch_up_with_a_compacted_backlog() {
    let compacted = with(Cluster { cleanup: Some(Cleanup::Compact), ..plain_cluster() });
    let result = result_of(1, "--rate 100 --key uniform:5 --backlog 20KB", &compacted);
    assert!(result["backlog"]["caught_up_s"].is_number(), "{}", result["backlog"]);
}

#[test]
fn group_that_retention_keeps_overtaking_has_a_growing_lag() {
    for (processing, trend) in [(0.02, "growing"), (0.001, "stable")] {
        let cluster = Cluster { cleanup: Some(Cleanup::Delete), ..plain_cluster() };
        let scenario = Scenario { processing, warmup: 2.0, ..with(cluster) };
        let result = result_of(1, "--rate 200 --max-partition-fetch-bytes 500", &scenario);
        assert_eq!(result["lag"]["groups"][0]["trend"], trend);
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn foreign_records_do_not_prolong_the_drain() {
    for acks in ["0", "1"] {
        let cluster = Cluster { has_foreign: true, ..lagging(0.5) };
        let busy = Scenario { acks, partitions: 3, consumers: 2, agents: 2, ..with(cluster) };
        assert_eq!(check(1, &busy).0["outcome"], "passed");
    }
}

#[test]
fn stored_records_that_a_group_never_received_are_undelivered() {
    let result = result_of(1, "--rate 10", &with(Cluster { withheld: 7, ..plain_cluster() }));
    assert_eq!(lost_and_causes(&result), (0, vec![]));
    assert_eq!([&result["verification"]["undelivered"], &result["exit_code"]], [7, 4]);
}

#[test]
fn records_that_a_hung_broker_has_not_read_are_not_lost_with_acks_0() {
    let stall = Some((Stalled::Produce, Period::once(3.0, 50.0)));
    let hung = Scenario { acks: "0", ..with(Cluster { stall, ..plain_cluster() }) };
    let result = result_of(1, "--rate 50 --drain-timeout 5s", &hung);
    assert_eq!(lost_and_causes(&result), (0, vec!["unconfirmed"]));
}

#[test]
fn records_that_wait_in_socket_buffers_do_not_meet_the_schedule_with_acks_0() {
    for (bandwidth, outcome) in [(None, "passed"), (Some(12_000.0), "overloaded")] {
        let cluster = Cluster { round_trip: 0.3, produce_bandwidth: bandwidth, ..plain_cluster() };
        let (result, _) = check(1, &Scenario { acks: "0", consumers: 0, ..with(cluster) });
        assert_eq!(result["outcome"], outcome);
    }
}

#[test]
fn maximum_lag_includes_the_peaks_between_samples() {
    let bursts = Scenario { has_bursts: true, lag_interval: 2.0, ..Scenario::plain() };
    check(1, &Scenario { processing: 0.003, ..bursts });
}
