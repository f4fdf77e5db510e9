//! What the metrics port reports while a node starts, serves, fails and loses its quorum.

use crate::common::{BrokerExt, Client, batch, fetch_all, small_broker, start_broker};
use model::ErrorCode;
use std::collections::BTreeSet;
use std::net::TcpStream;
use testkit::{Broker, Cluster, eventually, free_address};
use wire::messages::*;

/// Sends an HTTP GET to the metrics endpoint. Returns the status and body of the response, or `None`
/// if the port is closed.
pub(crate) fn get(node: &Broker, path: &str) -> Option<(u16, String)> {
    let response = node.get(path).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head[9..12].parse().unwrap(), body.to_owned()))
}

/// Fetches a Prometheus metrics page, and asserts that every series follows its `# TYPE` line and
/// that none is repeated.
pub(crate) fn page(node: &Broker, path: &str) -> String {
    let (status, body) = get(node, path).unwrap();
    assert_eq!(status, 200, "{body}");
    let (mut seen, mut family) = (BTreeSet::new(), "no family");
    for line in body.lines().filter(|line| !line.starts_with("# HELP ")) {
        let (series, _) = line.rsplit_once(' ').unwrap();
        family = series.strip_prefix("# TYPE ").unwrap_or(family);
        assert!(series.contains(family) && seen.insert(series), "{line}");
    }
    body
}

/// The sum of the samples that start with `prefix`.
pub(crate) fn sum(page: &str, prefix: &str) -> f64 {
    let samples = page.lines().filter(|line| line.starts_with(prefix));
    samples.map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap()).sum()
}

fn standalone(settings: &[&str]) -> Broker {
    start_broker(&[&["--weir.metrics.listen=127.0.0.1:0", "--weir.shards", "2"], settings].concat())
}

/// Commits `offset` for the partitions of topic `t`, if this broker is the coordinator.
fn commit(client: &mut Client, group: &str, partitions: i32, offset: i64) -> Option<()> {
    let find = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
    let _: FindCoordinatorResponse = client.call(&find, 0);
    let partition = |partition_index| OffsetCommitPartition {
        partition_index,
        committed_offset: offset,
        ..Default::default()
    };
    let partitions = (0..partitions).map(partition).collect();
    let topics = vec![OffsetCommitTopic { name: "t".to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() };
    let response: OffsetCommitResponse = client.call(&request, 8);
    response.topics[0].partitions.iter().all(|one| one.error_code == 0).then_some(())
}

/// A stopped node whose metrics address is known before it listens.
fn node(roles: &str) -> Broker {
    small_broker(&[
        "--process.roles",
        roles,
        "--weir.metrics.listen",
        &free_address(),
        "--weir.shards=1",
    ])
}

fn await_readyz(node: &Broker, status: u16, reason: &str) {
    eventually(reason, || match get(node, "/readyz") {
        Some((code, body)) if code == status && body.contains(reason) => Ok(()),
        other => Err(other),
    });
    assert_eq!(get(node, "/livez").unwrap().0, 200);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn traffic_errors_and_latency_are_counted_by_topic_and_api() {
    let broker = standalone(&["--weir.metrics.names=kafka", "--message.max.bytes=2000"]);
    let (mut client, records) = (broker.client(), batch(3, 100));
    client.create("t", 1);
    assert_eq!(client.try_create("t", 1), ErrorCode::TopicAlreadyExists);
    for _ in 0..5 {
        assert_eq!(client.produce("t", -1, &records).unwrap().0, 0);
        // Each metrics scrape drains the shards' counters, and must not lose any count.
        page(&broker, "/metrics");
    }
    assert_ne!(client.produce("t", -1, &batch(3, 1000)).unwrap().0, 0);
    assert_ne!(client.produce("missing", -1, &records).unwrap().0, 0);
    assert_eq!(fetch_all(&mut client, 0, 0).0.len(), 5);
    assert_eq!(fetch_all(&mut client, 0, 99).1, ErrorCode::OffsetOutOfRange);
    let (metrics, bytes) = (page(&broker, "/metrics"), 5.0 * records.len() as f64);
    for (series, wanted) in [
        (r#"weir_topic_bytes_in_total{topic="t"}"#, bytes),
        (r#"weir_topic_bytes_out_total{topic="t"}"#, bytes),
        (r#"weir_topic_records_in_total{topic="t"}"#, 15.0),
        (r#"weir_topic_requests_total{topic="t",api="Produce"}"#, 6.0),
        (r#"weir_topic_failed_requests_total{topic="t""#, 2.0),
        (r#"weir_requests_failed_total{api="Produce"}"#, 2.0),
        (r#"weir_request_errors_total{api="Produce",error="MESSAGE_TOO_LARGE"}"#, 1.0),
        (r#"weir_request_errors_total{api="Fetch",error="OFFSET_OUT_OF_RANGE"}"#, 1.0),
        (r#"weir_request_errors_total{api="CreateTopics",error="TOPIC_ALREADY_EXISTS"}"#, 1.0),
        (r#"weir_request_seconds_count{api="Produce"}"#, 7.0),
        (r#"kafka_server_brokertopicmetrics_messagesin_total{topic="t"}"#, 15.0),
        ("kafka_controller_kafkacontroller_activecontrollercount ", 1.0),
        ("weir_listener_connections", 1.0),
        ("weir_partitions_led ", 1.0),
        ("weir_ready ", 1.0),
    ] {
        assert_eq!(sum(&metrics, series), wanted, "{series}");
    }
    assert!(sum(&metrics, "weir_shard_busy_seconds_total") > 0.0);
    assert!(!metrics.contains("missing"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn topics_beyond_the_first_thousand_share_one_series() {
    let broker = standalone(&[]);
    let mut client = broker.client();
    let names: Vec<String> = (0..1010).map(|number| format!("t{number}")).collect();
    let topic = |name: &String| CreatableTopic { name: name.clone(), ..Default::default() };
    let topics = names.iter().map(topic).collect();
    let create = CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    let _: CreateTopicsResponse = client.call(&create, 7);
    // A rejected batch still counts in its topic's metrics, and needs no disk write.
    names.iter().for_each(|name| assert_ne!(client.produce(name, 1, b"no batch").unwrap().0, 0));
    let metrics = page(&broker, "/metrics");
    assert_eq!(metrics.matches("\nweir_topic_bytes_in_total{").count(), 1001);
    assert_eq!(sum(&metrics, "weir_topic_requests_total{"), 1010.0);
    assert_eq!(sum(&metrics, "weir_topic_requests_total{topic=\"(other)\""), 10.0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn idle_connections_do_not_block_the_metrics_port_and_group_labels_are_escaped() {
    let broker = standalone(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    eventually("the commit succeeds", || commit(&mut client, "<b>\x1b[2J\"\n", 1, 0));

    let idle: Vec<_> =
        (0..1000).map(|_| TcpStream::connect(broker.metrics_address()).unwrap()).collect();
    assert_eq!(get(&broker, "/readyz").unwrap(), (200, "ok\n".to_owned()));
    assert!(sum(&page(&broker, "/metrics"), "process_open_fds") < 500.0);
    let groups = page(&broker, "/metrics/groups");
    assert!(groups.contains(r#"weir_group_epoch{group="<b>\\u{1b}[2J\"\n"}"#), "{groups}");
    drop(idle);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn metrics_port_responds_before_a_broker_is_ready_and_also_on_a_controller() {
    let mut cluster = Cluster::new(1..=2, |id| node(if id == 1 { "controller" } else { "broker" }));
    let [controller, broker] = &mut cluster.nodes[..] else { unreachable!() };
    broker.spawn().unwrap();
    await_readyz(broker, 503, "waiting for the active controller");
    let metrics = page(broker, "/metrics");
    assert!(metrics.contains("\nweir_ready 0\n") && metrics.contains("\nweir_broker_fenced 1\n"));
    page(broker, "/metrics/groups");
    controller.spawn().unwrap();
    await_readyz(controller, 200, "ok");
    await_readyz(broker, 200, "ok");
    let active = |page: &String| sum(page, "weir_cluster_brokers{state=\"active\"}") == 1.0;
    let metrics = eventually("the metrics have the expected values", || {
        Some(page(controller, "/metrics")).filter(active)
    });
    assert_eq!(sum(&metrics, "weir_controller_active "), 1.0);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.try_create("t", 1), ErrorCode::TopicAlreadyExists);
    let metrics = page(broker, "/metrics");
    assert_eq!(sum(&metrics, "weir_requests_failed_total{api=\"CreateTopics\"}"), 1.0);
    assert_eq!(sum(&metrics, "weir_controller_known "), 1.0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn cluster_metrics_report_the_lag_of_every_partition_and_a_lost_quorum() {
    let mut cluster = Cluster::new(1..=3, |_| node("broker,controller"));
    cluster.start();
    let mut nodes = cluster.nodes;
    nodes.iter().for_each(|node| await_readyz(node, 200, "ok"));
    let mut clients: Vec<Client> = nodes.iter().map(Broker::client).collect();
    let placed = |partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: vec![partition_index + 1],
    };
    let assignments = (0..3).map(placed).collect();
    let topics = vec![CreatableTopic { name: "t".to_owned(), assignments, ..Default::default() }];
    let _: CreateTopicsResponse =
        clients[0].call(&CreateTopicsRequest { topics, ..Default::default() }, 7);
    let mut builder = model::BatchBuilder::default();
    let an_hour_ago = runtime::clock::unix_ms() - 3_600_000;
    builder.begin(an_hour_ago);
    for _ in 0..10 {
        builder.push(an_hour_ago, None, Some(b"value"), &[]);
    }
    let records = builder.finish(model::Compression::None).to_vec();
    for (partition, client) in (0..).zip(&mut clients) {
        eventually("the leader accepts records", || {
            let frame = client.produce_frame("t", -1, &[(partition, &records)]);
            client.send(&frame);
            (client.read_produce_response()?[0].1 == 0).then_some(())
        });
    }
    eventually("the commit succeeds", || {
        clients.iter_mut().find_map(|client| commit(client, "g", 3, 4))
    });
    let of_all = |path| nodes.iter().map(|node| page(node, path)).collect::<String>();
    let is_dated = |pages: &String| sum(pages, "weir_group_lag_seconds{") >= 3.0 * 3600.0;
    let groups = eventually("the metrics have the expected values", || {
        Some(of_all("/metrics/groups")).filter(is_dated)
    });
    assert_eq!(groups.matches("\nweir_group_lag_records{").count(), 3);
    assert_eq!(sum(&groups, "weir_group_lag_records{group=\"g\""), 18.0);
    let metrics = of_all("/metrics");
    assert_eq!(
        (sum(&metrics, "weir_controller_active "), sum(&metrics, "weir_metadata_stale ")),
        (1.0, 0.0)
    );

    nodes.truncate(1);
    await_readyz(&nodes[0], 503, "metadata is stale");
    let wanted = [
        "metadata_stale 1",
        "broker_fenced 1",
        "controller_active 0",
        "controller_known 0",
        "ready 0",
    ];
    eventually("the metrics have the expected values", || {
        let metrics = page(&nodes[0], "/metrics");
        wanted.iter().all(|line| metrics.contains(&format!("\nweir_{line}\n"))).then_some(())
    });
}
