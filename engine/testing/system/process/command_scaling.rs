//! Runs every admin command with N and with 10 N elements, and compares the requests that the
//! broker receives. Each connection starts with an ApiVersions request, so connections count too.

use crate::common::sharer::ShareConsumer;
use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, small_broker};
use crate::groups::word_count_topology;
use crate::produce_consume::{Running, text};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use testkit::{Broker, temp_dir};
use wire::messages::*;

const N: usize = 3;
/// A request may be repeated this often by chance, for example while a change propagates. A request
/// for each element would add 9 N.
const RETRIES_MAX: u64 = N as u64;

/// The commands, in an order in which each succeeds. The words between `[` and `]` are repeated for
/// each element, with its number for `#`. `DIR` is the directory of the files.
const MEASURED: &[&str] = &[
    "produce t --format json --file DIR/records",
    "topic produce t --format json --file DIR/records",
    "consume t",
    "consume t --from-time 1h --format json",
    "consume t --offset -1",
    "consume [t#]",
    "consume [t#] --from-time 1h",
    "consume t [t#] --group reader",
    "topic consume t [t#] --group reader",
    "topic list",
    "topic describe",
    "topic describe t [t#]",
    "topic create new -p COUNT",
    "topic alter t0 -p COUNT",
    "group list",
    "group lag",
    "group lag [classic# consumer# share# streams#]",
    "group describe reader [classic# consumer# share# streams#]",
    "group describe --members [classic# consumer# share# streams#]",
    "group describe --deliveries [share#]",
    "group members [classic# consumer# share# streams#]",
    "group reset-offsets reader --to-earliest --execute",
    "group reset-offsets reader --topic t [--topic t#] --to-datetime 1h --execute",
    "group reset-offsets reader [--topic t:#] --shift-by 1 --execute",
    "group reset-offsets reader --from-file DIR/offsets --execute",
    "group delete-offsets reader --topic t [--topic t#]",
    "group delete [classic#]",
    "transaction list",
    "transaction describe [id#]",
    "transaction producers t",
    "cluster health",
    "cluster describe",
    "cluster brokers",
    "cluster partitions",
    "cluster partitions --under-min-isr",
    "cluster partitions [t#]",
    "cluster directories",
    "cluster balance",
    "cluster balance --status",
    "cluster reassign plan --brokers 1 [--topic t#]",
    "cluster reassign execute DIR/plan --throttle 1MB",
    "cluster reassign verify DIR/plan",
    "cluster reassign cancel DIR/plan",
    "cluster restart-check 1 --allow-downtime",
    "cluster elect-leaders [t#]",
    "cluster move 1 DIR/second --topic t",
    "user list",
    "user delete user0",
    "acl allow User:ANONYMOUS all [--topic t# --group g#]",
    "acl deny User:other read [--topic t#]",
    "acl list",
    "acl list [--topic t# --group g#]",
    "acl remove [--topic t#] --yes",
    "quota list",
    "quota effective --user user0 --client-id a",
    "quota set --user user0 consumer_byte_rate=1MB",
    "quota delete --user user0",
    "topic delete [t#]",
];

/// The commands that neither take nor read a list that grows with the cluster's contents.
const WITHOUT_LIST: [(&str, &str); 16] = [
    ("topic delete-records", "it names one partition"),
    ("config describe", "it names one resource"),
    ("config set", "it names one resource"),
    ("config unset", "it names one resource"),
    ("transaction abort", "it names one transaction"),
    ("cluster controllers", "it reads the quorum"),
    ("cluster add-controller", "it names one controller"),
    ("cluster remove-controller", "it names one controller"),
    ("cluster unregister", "it names one broker, and reads what `cluster health` reads"),
    ("feature list", "the features are fixed"),
    ("feature upgrade", "the features are fixed"),
    ("user set", "it names one user"),
    ("profile list", "it sends no request"),
    ("profile set", "it sends no request"),
    ("profile use", "it sends no request"),
    ("profile delete", "it sends no request"),
];

fn leaves(command: &clap::Command, path: &str) -> Vec<String> {
    let below = |one: &clap::Command| leaves(one, &format!("{path} {}", one.get_name()));
    match command.has_subcommands() {
        true => command.get_subcommands().flat_map(below).collect(),
        false => vec![path.trim().to_owned()],
    }
}

#[test]
fn every_admin_command_is_measured_or_has_no_list() {
    let all = BTreeSet::from_iter(leaves(&admin::augment(clap::Command::new("weir")), ""));
    let is_measured = |name: &&String| {
        MEASURED.iter().any(|line| format!("{line} ").starts_with(&format!("{name} ")))
    };
    let rest = all.iter().filter(|name| !is_measured(name)).map(String::as_str);
    assert_eq!(BTreeSet::from_iter(rest), BTreeSet::from(WITHOUT_LIST.map(|(name, _)| name)));
}

/// Replaces the part of `template` in brackets with one copy for each element.
fn expand(template: &str, count: usize) -> String {
    let template = template.replace("COUNT", &count.to_string());
    let Some((before, rest)) = template.split_once('[') else { return template };
    let (repeated, after) = rest.split_once(']').unwrap();
    let copies = (0..count).map(|number| repeated.replace('#', &number.to_string()));
    format!("{before}{}{after}", Vec::from_iter(copies).join(" "))
}

/// Creates `count` of each kind of element, and the topic `t` with `count` partitions.
fn populate(broker: &Broker, count: usize) {
    let mut client = broker.client();
    let topic = |name: String, partitions| CreatableTopic {
        name,
        num_partitions: Some(partitions),
        ..Default::default()
    };
    let topics = (0..count).map(|number| topic(format!("t{number}"), 1));
    let others = [topic("t".to_owned(), count as i32), topic("words".to_owned(), 1)];
    let request =
        CreateTopicsRequest { topics: topics.chain(others).collect(), ..Default::default() };
    let created: CreateTopicsResponse = client.call(&request, 7);
    assert!(created.topics.iter().all(|topic| topic.error_code == 0), "{created:?}");
    // This waits until the coordinator is ready.
    text(&broker.address, "group reset-offsets classic0 --topic t0 --to-earliest --execute", "");
    for number in 0..count {
        let name = format!("t{number}");
        let partitions = vec![OffsetCommitPartition::default()];
        let commit = OffsetCommitRequest {
            group_id: format!("classic{number}"),
            topics: vec![OffsetCommitTopic {
                name: name.clone(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let committed: OffsetCommitResponse = client.call(&commit, 8);
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        let consumer = ConsumerGroupHeartbeatRequest {
            group_id: format!("consumer{number}"),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: Some(60_000),
            subscribed_topic_names: Some(vec![name.clone()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        assert_eq!(client.call::<_, ConsumerGroupHeartbeatResponse>(&consumer, 1).error_code, 0);
        let streams = StreamsGroupHeartbeatRequest {
            group_id: format!("streams{number}"),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: Some(60_000),
            topology: Some(word_count_topology(1)),
            process_id: Some("process".to_owned()),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        assert_eq!(client.call::<_, StreamsGroupHeartbeatResponse>(&streams, 1).error_code, 0);
        client = ShareConsumer::join(client, &format!("share{number}"), "member", &name).client;
        client.init(Some(&format!("id{number}"))).unwrap();
    }
    let users = || (0..count).map(|number| format!("user{number}"));
    let credential = |name| ScramUpsertion {
        name,
        mechanism: 1,
        iterations: 4096,
        salt: vec![1; 16],
        salted_password: vec![1; 32],
    };
    let upsertions = users().map(credential).collect();
    let request = AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions };
    let altered: AlterUserScramCredentialsResponse = client.call(&request, 0);
    assert!(altered.results.iter().all(|user| user.error_code == 0), "{altered:?}");
    let quota = |name| QuotaAlteration {
        entity: vec![QuotaEntity { entity_type: "user".to_owned(), entity_name: Some(name) }],
        ops: vec![QuotaOp {
            key: "producer_byte_rate".to_owned(),
            value_bits: 1e6_f64.to_bits().cast_signed(),
            remove: false,
        }],
    };
    let request =
        AlterClientQuotasRequest { entries: users().map(quota).collect(), validate_only: false };
    let altered: AlterClientQuotasResponse = client.call(&request, 1);
    assert!(altered.entries.iter().all(|entity| entity.error_code == 0), "{altered:?}");
}

fn write_files(dir: &std::path::Path, count: usize) {
    let lines = |line: fn(usize) -> String| (0..count).map(line).collect::<String>();
    let records = lines(|index| format!("{}\n", json!({"partition": index, "value": "a"})));
    let offsets = lines(|number| format!("t{number},0,0\nt,{number},0\n"));
    let moves = (0..count).flat_map(|number| [(format!("t{number}"), 0), ("t".to_owned(), number)]);
    let moves =
        moves.map(|(topic, index)| json!({"topic": topic, "partition": index, "replicas": [1]}));
    let plan = json!({"version": 1, "partitions": Vec::from_iter(moves)}).to_string();
    for (name, content) in [("records", records), ("offsets", offsets), ("plan", plan)] {
        std::fs::write(dir.join(name), content).unwrap();
    }
}

type RequestsByApi = BTreeMap<String, u64>;

fn requests_received(broker: &Broker) -> RequestsByApi {
    let sample = |line: &str| {
        let (api, count) = line.strip_prefix("weir_requests_total{api=\"")?.split_once("\"} ")?;
        Some((api.to_owned(), count.parse().unwrap()))
    };
    broker.metrics().lines().filter_map(sample).collect()
}

/// The requests of each command in `MEASURED`.
fn measure(count: usize) -> Vec<RequestsByApi> {
    let home = temp_dir();
    let dir = home.path().display().to_string();
    let broker = small_broker(&[
        "--node.id=1",
        &format!("--log.dirs={dir}/first,{dir}/second"),
        "--weir.metrics.listen=127.0.0.1:0",
        "--authorizer.class.name=StandardAuthorizer",
        "--super.users=User:ANONYMOUS",
        "--group.initial.rebalance.delay.ms=0",
        "--offsets.topic.num.partitions=2",
        "--transaction.state.log.num.partitions=2",
        "--share.coordinator.state.topic.num.partitions=2",
    ])
    .start();
    populate(&broker, count);
    write_files(home.path(), count);
    let mut before = requests_received(&broker);
    let run = |template: &&str| {
        let line = expand(template, count).replace("DIR", &dir);
        let output = Running::start(&broker.address, &line).finish(b"");
        // The health check also judges the free space of the machine.
        let is_verdict = line.starts_with("cluster health") && !output.stdout.is_empty();
        assert!(output.status.success() || is_verdict, "{line}: {output:?}");
        let mut sent = requests_received(&broker);
        let earlier = std::mem::replace(&mut before, sent.clone());
        sent.iter_mut().for_each(|(api, count)| *count -= earlier[api]);
        assert!(sent["ApiVersions"] > 0, "{line}: the broker counts the connections");
        sent
    };
    MEASURED.iter().map(run).collect()
}

#[test]
fn admin_commands_send_no_more_requests_for_ten_times_the_elements() {
    let (few, many) = std::thread::scope(|scope| {
        let many = scope.spawn(|| measure(10 * N));
        (measure(N), many.join().unwrap())
    });
    let mut growing = Vec::new();
    for ((line, few), many) in MEASURED.iter().zip(few).zip(many) {
        let grown = many.iter().filter(|(api, count)| **count > few[*api] + RETRIES_MAX);
        growing.extend(grown.map(|(api, count)| format!("{line}: {api} {} -> {count}", few[api])));
    }
    assert!(growing.is_empty(), "the requests grow with the elements:\n{}", growing.join("\n"));
}
