//! An admin command that fails in part exits with an error. It changes nothing, and shows the rest.

use crate::common::start_broker;
use crate::produce_consume::{Running, failure, numbers, rows, text};
use crate::three_nodes::three_nodes;
use crate::tiered_broker::TieredBroker;
use testkit::eventually;

fn committed(at: &str) -> Vec<i64> {
    let offset = |row: &serde_json::Value| row["current_offset"].as_i64();
    rows(at, "group describe g").iter().filter_map(offset).collect()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn offset_reset_commits_nothing_if_its_timestamp_lookup_fails_in_the_object_store() {
    let mut broker = TieredBroker::with_topic();
    let now = runtime::clock::unix_ms();
    (0..40).for_each(|batch| _ = broker.write_at(now - 400_000 + batch * 10_000));
    broker.await_eviction();
    let at = &broker.process.address;
    text(at, "group reset-offsets g --topic t --to-offset 150 --execute", "");
    for (_, path) in broker.objects() {
        std::fs::write(path, "unreadable").unwrap();
    }
    let reset = format!("group reset-offsets g --to-datetime {} --execute", now - 300_005);
    let error = failure(at, &format!("{reset} --timeout 3s"), "");
    assert!(error.contains("t-0") && error.contains("no offset was changed"), "{error}");
    assert_eq!(committed(at), [150]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn leaderless_partition_fails_an_offset_reset_and_is_named_by_group_describe() {
    let mut cluster = three_nodes(&["--offsets.topic.num.partitions=1"]);
    let at = &cluster.nodes[0].address.clone();
    text(at, "topic create spread -p 3 -r 1", "");
    (0..3).for_each(|index| _ = text(at, &format!("produce spread -p {index}"), "a\nb\n"));
    text(at, "group reset-offsets g --topic spread --to-offset 1 --execute", "");
    cluster.kill(2);
    text(at, "produce t --timeout 2m", "after the election\n");
    for target in ["--to-earliest", "--to-latest", "--shift-by 1", "--to-datetime 1000"] {
        let reset = format!("group reset-offsets g {target} --execute --timeout 2s");
        assert!(!failure(at, &reset, "").is_empty());
    }
    assert!(failure(at, "cluster directories", "").contains("broker 3"));
    let shown = Running::start(at, "group describe g").finish(b"");
    assert!(String::from_utf8_lossy(&shown.stderr).contains("spread-"), "{shown:?}");
    cluster.nodes[2].restart();
    text(at, "consume spread --from-beginning -n 6 --timeout 2m", "");
    assert_eq!(committed(at), [1, 1, 1]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn deleting_topics_or_groups_deletes_nothing_if_one_name_does_not_exist() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    text(at, "group reset-offsets g --topic t --to-earliest --execute", "");
    for command in ["topic delete t missing", "group delete g missing"] {
        let error = failure(at, command, "");
        assert!(error.contains("missing") && error.contains("nothing was changed"), "{error}");
    }
    assert_eq!(committed(at), [0]);
}

#[test]
fn cluster_partitions_shows_the_other_topics_if_one_does_not_exist() {
    let broker = start_broker(&[]);
    text(&broker.address, "topic create orders -p 2", "");
    let shown = Running::start(&broker.address, "cluster partitions missing orders").finish(b"");
    assert_eq!(String::from_utf8_lossy(&shown.stdout).matches("orders").count(), 2, "{shown:?}");
    assert!(String::from_utf8_lossy(&shown.stderr).contains("missing"), "{shown:?}");
    assert_eq!(shown.status.code(), Some(1));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn transaction_describe_reports_each_id_while_a_coordinator_does_not_respond() {
    let mut cluster = three_nodes(&["--broker.session.timeout.ms=600000"]);
    let (at, ids) = (cluster.nodes[0].address.clone(), "a b c d e f g h i j k l");
    let errors = || failure(&at, &format!("transaction describe {ids} --timeout 4s"), "");
    let not_found = || errors().matches("TRANSACTIONAL_ID_NOT_FOUND").count();
    eventually("every coordinator responds", || not_found() == 12);
    cluster.nodes[2].process().signal("STOP").unwrap();
    eventually("the other coordinators are reported", || (1..12).contains(&not_found()));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn lag_includes_records_that_were_deleted_before_the_group_read_them() {
    let broker = start_broker(&[]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    text(at, "produce t", &numbers(0..100));
    text(at, "group reset-offsets g --topic t --to-offset 10 --execute", "");
    text(at, "topic delete-records t -p 0 -o 100", "");
    for command in ["group describe g", "group lag g"] {
        let row = &rows(at, command)[0];
        assert_eq!([&row["lag"], &row["deleted_unread"]], [90, 90], "{row}");
    }
}

#[test]
fn connection_whose_response_timed_out_returns_an_error_when_it_is_used_again() {
    let broker = crate::common::small_broker(&[]).start();
    let used_again = runtime::Runtime::new(runtime::Io::Host).unwrap().block_on(async {
        let settings = client::Settings::default();
        let mut connection = client::Connection::open(&broker.address, &settings).await.unwrap();
        let limit = std::time::Duration::from_millis(1);
        assert!(client::within(limit, connection.receive()).await.is_none());
        connection.receive().await
    });
    assert!(used_again.unwrap().is_err());
}

#[test]
fn denied_or_missing_group_fails_alone_and_the_others_keep_their_order() {
    let broker = start_broker(&[
        "--authorizer.class.name=StandardAuthorizer",
        "--allow.everyone.if.no.acl.found=true",
    ]);
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    for group in ["a", "b", "denied"] {
        text(at, &format!("group reset-offsets {group} --topic t --to-earliest --execute"), "");
    }
    text(at, "acl allow User:other read --group denied", "");
    for verb in ["lag", "describe"] {
        let command = format!("group {verb} b missing denied a --format json");
        let output = Running::start(at, &command).finish(b"");
        let shown: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(Vec::from_iter(shown.iter().map(|row| &row["group"])), ["b", "a"]);
        let errors = String::from_utf8(output.stderr).unwrap();
        let [missing, denied] = errors.lines().collect::<Vec<_>>()[..] else { panic!("{errors}") };
        assert!(missing.contains("missing: GROUP_ID_NOT_FOUND"), "{errors}");
        assert!(denied.contains("denied: GROUP_AUTHORIZATION_FAILED"), "{errors}");
        assert_eq!(output.status.code(), Some(1));
    }
    assert_eq!(text(at, "group delete b a b", ""), "b: deleted\na: deleted\n");
}
