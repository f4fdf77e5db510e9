//! Tests of a broker with several listeners. Every response that names a broker must use the
//! advertised address of the listener that received the request. Also tests the connection rate
//! limit.

use crate::common::{BrokerExt, Client, small_broker, start_broker, temporary};
use model::LeaderEpoch;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use testkit::{StartError, free_address};
use wire::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, FindCoordinatorRequest, FindCoordinatorResponse, ListGroupsRequest,
    ListGroupsResponse, MetadataRequest, MetadataResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};

/// Returns the address that is advertised to this client, and asserts that all APIs agree on it.
fn advertised_address(client: &mut Client) -> String {
    let metadata: MetadataResponse =
        client.call(&MetadataRequest { topics: Some(vec![]), ..Default::default() }, 9);
    let broker = &metadata.brokers[0];
    let message = format!("{}:{}", broker.host, broker.port);
    let cluster: DescribeClusterResponse =
        client.call(&DescribeClusterRequest { endpoint_type: 1, ..Default::default() }, 1);
    assert_eq!(message, format!("{}:{}", cluster.brokers[0].host, cluster.brokers[0].port));
    let one = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    let found: FindCoordinatorResponse = client.call(&one, 3);
    assert_eq!(message, format!("{}:{}", found.host, found.port));
    let several =
        FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() };
    let found: FindCoordinatorResponse = client.call(&several, 4);
    let found = &found.coordinators[0];
    assert_eq!(message, format!("{}:{}", found.host, found.port));
    message
}

fn settings(client: &mut Client, names: &[&str]) -> Vec<String> {
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".to_owned(),
        configuration_keys: Some(names.iter().map(|name| (*name).to_owned()).collect()),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response: DescribeConfigsResponse = client.call(&request, 4);
    let of = |name: &&str| {
        let mut entries = response.results[0].configs.iter();
        entries.find(|entry| entry.name == **name).and_then(|entry| entry.value.clone()).unwrap()
    };
    names.iter().map(of).collect()
}

#[test]
fn each_listener_advertises_its_own_address() {
    let broker = small_broker(&[
        "--listeners",
        "INTERNAL://127.0.0.1:0,EXTERNAL://localhost:0,PLAINTEXT://127.0.0.1:0",
        "--advertised.listeners",
        "EXTERNAL://kafka.example:9094,INTERNAL://[::1]:9",
        "--listener.security.protocol.map",
        "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT",
        "--weir.shards",
        "2",
    ])
    .start();
    let addresses = [0, 1, 2].map(|index| broker.listener(index));
    assert_eq!(broker.stdout().lines().count(), 3);
    // Use several connections per listener, because any shard may accept them.
    for _ in 0..4 {
        let [internal, external, own] = [0, 1, 2]
            .map(|listener| advertised_address(&mut Client::connect(&addresses[listener])));
        assert_eq!([internal, external], ["::1:9", "kafka.example:9094"]);
        assert_eq!(own, addresses[2]);
    }
    let names = ["listeners", "advertised.listeners", "listener.security.protocol.map"];
    let found = settings(&mut Client::connect(&addresses[0]), &names);
    let port = |listener: usize| addresses[listener].rsplit_once(':').unwrap().1;
    let at = [port(0), port(1), port(2)];
    assert_eq!(
        found[0],
        format!(
            "INTERNAL://127.0.0.1:{},EXTERNAL://localhost:{},PLAINTEXT://127.0.0.1:{}",
            at[0], at[1], at[2]
        )
    );
    assert_eq!(
        found[1],
        format!("INTERNAL://[::1]:9,EXTERNAL://kafka.example:9094,PLAINTEXT://127.0.0.1:{}", at[2])
    );
    assert_eq!(found[2], "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT");
}

#[test]
#[ignore = "listens on every interface: cargo xtask check"]
fn listener_advertises_configured_host_or_machine_host_name() {
    let named = small_broker(&["--listeners", "localhost:0"]).start();
    let told_named = advertised_address(&mut named.client());
    assert!(told_named.starts_with("localhost:"), "{told_named}");
    let all = small_broker(&["--listeners", "PLAINTEXT://:0"]).start();
    let port = all.address.rsplit_once(':').unwrap().1;
    let told_all = advertised_address(&mut Client::connect(&format!("127.0.0.1:{port}")));
    let host = runtime::process::host_name().unwrap_or_else(|| "127.0.0.1".to_owned());
    assert_eq!(told_all, format!("{host}:{port}"));
}

#[test]
#[ignore = "binds an address beyond loopback: cargo xtask check"]
fn unusable_listener_fails_startup_with_reason() {
    let dir = temporary();
    let data = dir.path().join("data");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    for (listeners, code, message) in [
        (taken.as_str(), 1, "stop the process that uses this port"),
        ("203.0.113.5:9092", 1, "choose an address of this machine"),
        ("INTERNAL://127.0.0.1:0", 2, "listener.security.protocol.map"),
        ("SSL://127.0.0.1:0", 2, "ssl.keystore.location"),
    ] {
        let args = ["--data-dir", data.to_str().unwrap(), "--listeners", listeners];
        let StartError { code: exit, log: told } = small_broker(&args).try_start().unwrap_err();
        assert_eq!(exit, Some(code), "{listeners}: {told}");
        assert!(told.contains(message), "{listeners}: {told}");
        assert!(!data.exists(), "{listeners}: no directory is touched");
    }
}

#[test]
fn connection_creation_rate_is_limited() {
    let broker = start_broker(&["--max.connection.creation.rate", "10", "--weir.shards", "1"]);
    let began = Instant::now();
    for _ in 0..25 {
        let _ = advertised_address(&mut broker.client());
    }
    // The first ten are a burst, and the other fifteen are accepted at ten per second.
    assert!(began.elapsed() >= Duration::from_millis(1400), "{:?}", began.elapsed());
}

#[test]
fn killed_broker_restarts_immediately_on_same_port() {
    let mut broker =
        small_broker(&["--listeners", &free_address(), "--weir.metrics.listen", &free_address()]);
    for _ in 0..5 {
        broker.restart();
        // Open connections with pending I/O make the kernel's cleanup after the kill take longer.
        let mut clients: Vec<Client> = (0..50).map(|_| broker.client()).collect();
        clients.iter_mut().for_each(|client| drop(advertised_address(client)));
        broker.kill();
    }
}

/// Clients that connect to a partition's leader reach the shard that owns it. Requests that clients
/// send to every broker list each group and partition once.
#[test]
fn shards_advertised_as_brokers_own_the_partitions_they_lead() {
    let broker = small_broker(&[
        "--listeners",
        "PLAINTEXT://127.0.0.1:0",
        "--weir.shards",
        "2",
        "--weir.shards.as.brokers",
        "true",
    ])
    .start();
    let mut client = broker.client();
    client.create("t", 4);
    let request = MetadataRequest { topics: None, ..Default::default() };
    let metadata: MetadataResponse = client.call(&request, 9);
    let ids: Vec<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
    assert_eq!((ids, metadata.controller_id), (vec![1, 1001], 1));
    let leaders: Vec<i32> = metadata.topics[0].partitions.iter().map(|p| p.leader_id).collect();
    assert_eq!(leaders.iter().collect::<BTreeSet<_>>().len(), 2, "{leaders:?}");
    assert!(metadata.topics[0].partitions.iter().all(|p| p.replica_nodes == [p.leader_id]));
    let mut brokers: Vec<(i32, Client)> = metadata
        .brokers
        .iter()
        .map(|reported| {
            (reported.node_id, Client::connect(&format!("{}:{}", reported.host, reported.port)))
        })
        .collect();
    for number in 0..8 {
        let group = format!("g{number}");
        let find = FindCoordinatorRequest { key: group.clone(), ..Default::default() };
        let found: FindCoordinatorResponse = client.call(&find, 3);
        let (_, coordinator) =
            brokers.iter_mut().find(|(id, _)| *id == found.node_id).expect("an advertised broker");
        let partition = OffsetCommitPartition {
            partition_index: 0,
            committed_offset: 0,
            committed_leader_epoch: Some(LeaderEpoch(1)),
            committed_metadata: None,
        };
        let topic = OffsetCommitTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let commit =
            OffsetCommitRequest { group_id: group, topics: vec![topic], ..Default::default() };
        let committed: OffsetCommitResponse = coordinator.call(&commit, 7);
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    }
    let (mut groups, mut parts) = (Vec::new(), Vec::new());
    for (id, client) in &mut brokers {
        let listed: ListGroupsResponse = client.call(&ListGroupsRequest::default(), 4);
        groups.extend(listed.groups.into_iter().map(|group| group.group_id));
        let dirs: DescribeLogDirsResponse = client.call(&DescribeLogDirsRequest::default(), 4);
        let topics = dirs.results.into_iter().flat_map(|dir| dir.topics);
        let own: Vec<i32> = topics
            .filter(|topic| topic.name == "t")
            .flat_map(|topic| topic.partitions.into_iter().map(|p| p.partition_index))
            .collect();
        assert!(own.iter().all(|partition| leaders[*partition as usize] == *id), "{id}: {own:?}");
        parts.extend(own);
    }
    groups.sort();
    parts.sort_unstable();
    assert_eq!(groups, (0..8).map(|number| format!("g{number}")).collect::<Vec<_>>());
    assert_eq!(parts, [0, 1, 2, 3]);
}

#[test]
#[ignore = "listens on every interface: cargo xtask check"]
fn a_wildcard_listener_advertises_the_host_name() {
    let host = runtime::process::host_name().unwrap();
    for advertised in ["", "0.0.0.0:0", "PLAINTEXT://:0"] {
        let broker =
            small_broker(&["--listen", "0.0.0.0:0", "--advertised.listeners", advertised]).start();
        let (_, port) = broker.address.rsplit_once(':').unwrap();
        assert_eq!(
            advertised_address(&mut Client::connect(&format!("127.0.0.1:{port}"))),
            format!("{host}:{port}")
        );
    }
}
