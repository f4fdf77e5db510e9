//! Puts the same groups before `weir group lag`, `weir group describe`, the console and the metrics,
//! which must agree.

use crate::common::{BrokerExt, default_broker};
use crate::console::fixture::Console;
use crate::monitoring::{page, sum};
use crate::produce_consume::{Running, numbers, text};
use crate::three_nodes::three_nodes;
use serde_json::{Value, json};
use testkit::{Broker, eventually};
use wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

/// The name of a group and its topic, whose partition 0 has 20 records; the commands that follow;
/// and the expected lag, uncommitted records and progress. `@` stands for the name.
type Case = (&'static str, &'static [&'static str], Option<i64>, i64, &'static str);

const COMMIT_EMPTY: &str = "group reset-offsets @ --topic @:1 --to-latest --execute";
const CASES: [Case; 6] = [
    ("all", &["group reset-offsets @ --topic @ --to-latest --execute"], Some(0), 0, "current"),
    ("empty", &["group reset-offsets @ --topic @:0 --to-latest --execute"], Some(0), 0, "current"),
    ("trimmed", &[COMMIT_EMPTY, "topic delete-records @ -p 0 -o 20"], Some(0), 0, "current"),
    (
        "late",
        &["group reset-offsets @ --topic @:0 --to-offset 5 --execute"],
        Some(15),
        0,
        "stalled",
    ),
    ("uncommitted", &[COMMIT_EMPTY], Some(0), 20, "unknown"),
    // This group has a member, and has never committed.
    ("joined", &[], None, 20, "unknown"),
];

fn rows(at: &str, command: &str) -> Vec<Value> {
    let output = Running::start(at, &format!("{command} --format json")).finish(b"");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn group_metrics(nodes: &[Broker]) -> String {
    nodes.iter().map(|node| page(node, "/metrics/groups")).collect()
}

fn expect(expected: Value, found: impl Fn() -> Value) {
    eventually(&expected.to_string(), || match found() {
        found if found == expected => Ok(()),
        found => Err(found.to_string()),
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn commands_console_and_metrics_agree_on_the_lag_of_each_group() {
    let mut nodes = three_nodes(&["--offsets.topic.num.partitions=1"]).nodes;
    let at = &nodes[0].address.clone();
    for (name, commands, ..) in CASES {
        text(at, &format!("topic create {name} -p 3 -r 1"), "");
        text(at, &format!("produce {name} -p 0"), &numbers(0..20));
        commands.iter().for_each(|command| _ = text(at, &command.replace('@', name), ""));
    }
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "joined".to_owned(),
        member_id: "one".to_owned(),
        rebalance_timeout_ms: Some(60_000),
        subscribed_topic_names: Some(vec!["joined".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joins = |node: &Broker| {
        node.client().call::<_, ConsumerGroupHeartbeatResponse>(&join, 1).error_code == 0
    };
    eventually("the member joins", || nodes.iter().any(joins));
    let console = Console::start(at);
    for (name, _, lag, uncommitted, progress) in CASES.into_iter().rev() {
        expect(json!([vec![(lag, uncommitted); 4], progress]), || {
            let shown = console.json(&format!("/api/group?name={name}"));
            let metrics = group_metrics(&nodes);
            let of_metrics = ["lag", "uncommitted"].map(|metric| {
                let series = format!("weir_group_{metric}_records{{group=\"{name}\"");
                metrics.contains(&series).then(|| sum(&metrics, &series) as i64)
            });
            let [by_topic, by_partition] =
                ["lag", "describe"].map(|verb| rows(at, &format!("group {verb} {name}")));
            let sums = |rows: &[Value]| {
                let values = |field| rows.iter().filter_map(move |row| row[field].as_i64());
                ["lag", "uncommitted_records"].map(|field| values(field).reduce(|a, b| a + b))
            };
            let of_metrics = [of_metrics[0], of_metrics[1].or(Some(0))];
            json!([
                [
                    sums(&by_topic),
                    sums(&by_partition),
                    sums(std::slice::from_ref(&shown)),
                    of_metrics
                ],
                shown["progress"]
            ])
        });
    }
    assert_eq!(rows(at, "group describe empty").len(), 1, "an empty partition adds no row");
    let row = &rows(at, "group lag empty")[0];
    assert_eq!([&row["partitions"], &row["unassigned"], &row["uncommitted"]], [3, 3, 2]);
    assert_eq!(sum(&group_metrics(&nodes), "weir_group_lag_unknown_partitions"), 0.0);

    // The coordinator stays, so it still has the last high watermark of the stopped broker.
    let coordinator = rows(at, "group list")[0]["coordinator"].clone();
    nodes.remove(if coordinator == 3 { 1 } else { 2 }).stop();
    expect(json!([[null], null, "unknown", 2, true]), || {
        let (shown, metrics) = (console.json("/api/group?name=all"), group_metrics(&nodes));
        json!([
            Vec::from_iter(rows(at, "group lag all").iter().map(|row| row["lag"].clone())),
            shown["lag"],
            shown["progress"],
            metrics.matches("weir_group_lag_records{group=\"all\"").count(),
            sum(&metrics, "weir_group_lag_unknown_partitions") > 0.0,
        ])
    });
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn console_shows_no_group_as_up_to_date_while_the_acls_hide_a_topic() {
    let authorizer =
        ["--authorizer.class.name=StandardAuthorizer", "--allow.everyone.if.no.acl.found=true"];
    let broker = default_broker(&authorizer).start();
    let at = &broker.address;
    for (topic, position) in [("open", "latest"), ("payroll", "earliest")] {
        text(at, &format!("topic create {topic} -p 1"), "");
        text(at, &format!("produce {topic}"), &numbers(0..20));
        text(at, &format!("group reset-offsets g --topic {topic} --to-{position} --execute"), "");
    }
    let shown = |console: &Console| {
        let group = console.json("/api/group?name=g");
        json!([group["lag"], group["progress"], group.to_string().contains("ACLs hide")])
    };
    text(at, "acl allow User:other read --topic payroll", "");
    let console = Console::start(at);
    expect(json!([0, "unknown", true]), || shown(&console));

    // No group consumes an internal topic, so hiding one changes no verdict.
    text(at, "acl remove --principal User:other --topic payroll --yes", "");
    text(at, "acl allow User:other read --topic __consumer_offsets", "");
    text(at, "group reset-offsets g --topic payroll --to-latest --execute", "");
    let console = Console::start(at);
    expect(json!([0, "current", false]), || shown(&console));
}
