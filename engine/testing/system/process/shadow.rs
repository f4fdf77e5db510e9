//! Tests of a shadow broker. It must mirror the source cluster's batches at the same offsets
//! despite kills of either side, and remain usable after it is promoted to an ordinary broker.

// The test client waits on the real clock.

use crate::common::{
    BrokerExt, Client, batch, failure_log, fetch_all, is_single_node_cluster, small_broker,
    start_broker,
};
use model::ErrorCode;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use testkit::{eventually, free_address};
use wire::messages::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, DeleteRecordsPartition,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic, DeleteTopicState,
    DeleteTopicsRequest, DeleteTopicsResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataRequest, MetadataResponse,
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
};

fn both(client: &mut Client) -> [(BTreeMap<i64, u32>, ErrorCode); 2] {
    [0, 1].map(|partition| fetch_all(client, partition, 0))
}

fn topics(client: &mut Client) -> Vec<String> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response: MetadataResponse = client.call(&request, 12);
    response.topics.into_iter().filter_map(|topic| topic.name).collect()
}

fn commit(client: &mut Client, offset: i64) -> i16 {
    let partition = OffsetCommitPartition { committed_offset: offset, ..Default::default() };
    let topics = vec![OffsetCommitTopic {
        name: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: "g".to_owned(),
        generation_id: -1,
        topics,
        ..Default::default()
    };
    let response: OffsetCommitResponse = client.call(&request, 7);
    response.topics[0].partitions[0].error_code
}

fn committed(client: &mut Client) -> Option<i64> {
    let topic =
        OffsetFetchTopic { name: "t".to_owned(), partition_indexes: vec![0], ..Default::default() };
    let request = OffsetFetchRequest {
        group_id: "g".to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let response: OffsetFetchResponse = client.call(&request, 7);
    (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset).flatten()
}

/// Whether the metrics at this address report a nonzero shadow lag.
fn lags(metrics: &str) -> bool {
    let (mut stream, mut text) = (TcpStream::connect(metrics).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    stream.read_to_string(&mut text).unwrap();
    text.lines().find_map(|line| line.strip_prefix("weir_shadow_lag_records ")).unwrap() != "0"
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn shadow_mirrors_batches_at_same_offsets_and_can_be_promoted() {
    let mut source = start_broker(&["--weir.shards", "2"]);
    // Restart the source, so that its leader epochs exceed those that the shadow's own restarts
    // would produce.
    (0..5).for_each(|_| source.kill_and_restart());
    let mut there = source.client();
    there.create("t", 2);
    for records in 1..20 {
        there.produce("t", -1, &batch(records, 300)).unwrap();
    }
    eventually("a commit", || commit(&mut there, 7) == 0);
    let mut shadow = start_broker(&["--weir.shadow.of", &source.address, "--weir.shards", "3"]);
    let is_copied = |there: &mut Client, here: &mut Client| both(there) == both(here);
    eventually("the first copy", || is_copied(&mut there, &mut shadow.client()));
    assert_eq!(fetch_all(&mut there, 0, 0).0.len(), 19);

    // Kill the shadow while it is mirroring and more records are being produced.
    for records in 1..100 {
        there.produce("t", 1, &batch(records, 3_000)).unwrap();
        if records == 50 {
            shadow.kill_and_restart();
        }
    }
    eventually("the rest", || is_copied(&mut there, &mut shadow.client()));

    // The shadow applies DeleteRecords from the source, but keeps a topic that the source deletes.
    let partition = DeleteRecordsPartition { partition_index: 0, offset: 100 };
    let topics_with =
        vec![DeleteRecordsTopic { name: "t".to_owned(), partitions: vec![partition] }];
    let request = DeleteRecordsRequest { topics: topics_with, timeout_ms: 60_000 };
    let deleted: DeleteRecordsResponse = there.call(&request, 2);
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    there.produce("t", 1, &batch(1, 10)).unwrap();
    let begins = |client: &mut Client| fetch_all(client, 0, 0).1 == ErrorCode::OffsetOutOfRange;
    eventually("the deletion", || begins(&mut shadow.client()));
    there.create("gone", 1);
    eventually("another topic", || topics(&mut shadow.client()).contains(&"gone".to_owned()));
    let state = DeleteTopicState { name: Some("gone".to_owned()), ..Default::default() };
    let request = DeleteTopicsRequest { topics: vec![state], ..Default::default() };
    let deleted: DeleteTopicsResponse = there.call(&request, 6);
    assert_eq!(deleted.responses[0].error_code, 0);

    // The shadow rejects writes, and cannot start as an ordinary broker without `weir.shadow.of`.
    let refused = ErrorCode::PolicyViolation.code();
    assert_eq!(shadow.client().produce("t", 1, &batch(1, 10)), Some((refused, -1)));
    let last = fetch_all(&mut there, 0, 100);
    eventually("the last record", || fetch_all(&mut shadow.client(), 0, 100) == last);
    shadow.kill();
    let dir = shadow.data().to_owned();
    let why = failure_log(small_broker(&[]).log_dirs(&dir));
    assert!(why.contains("is a shadow of cluster") && why.contains("copy-of"), "{why}");
    drop(source);

    // After the source is lost, the promoted shadow has the source's records and committed offsets.
    std::fs::remove_file(dir.join("copy-of")).unwrap();
    let why = failure_log(
        small_broker(&["--weir.shadow.of", "127.0.0.1:1", "--weir.shards", "0"]).log_dirs(&dir),
    );
    assert!(why.contains("topics of its own"), "{why}");
    let alone = small_broker(&[]).log_dirs(&dir).start();
    let mut client = alone.client();
    assert_eq!(fetch_all(&mut client, 0, 100), last);
    assert!(topics(&mut client).contains(&"gone".to_owned()));
    eventually("the committed offset", || committed(&mut client) == Some(7));
    // Metadata reports the promoted broker's current leader epoch, which is higher than any
    // mirrored epoch.
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response: MetadataResponse = client.call(&request, 12);
    let of_t = response.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap();
    for partition in &of_t.partitions {
        let partition = ListOffsetsPartition {
            partition_index: partition.partition_index,
            current_leader_epoch: partition.leader_epoch,
            timestamp: -1,
        };
        let topic = ListOffsetsTopic { name: "t".to_owned(), partitions: vec![partition] };
        let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
        let answer: ListOffsetsResponse = client.call(&request, 7);
        assert_eq!(answer.topics[0].partitions[0].error_code, 0, "{answer:?}");
    }
    let end = *last.0.last_key_value().unwrap().0;
    let (error, base) = client.produce("t", -1, &batch(2, 10)).unwrap();
    assert_eq!((error, base), (0, end + 1));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn shadow_ignores_different_cluster_at_source_address() {
    let controller = if is_single_node_cluster() { ",CONTROLLER://127.0.0.1:0" } else { "" };
    let listeners = ["--listeners", &format!("{}{controller}", free_address())];
    let source = start_broker(&listeners);
    let mut there = source.client();
    there.create("t", 2);
    (0..20).for_each(|_| assert_eq!(there.produce("t", -1, &batch(3, 100)).unwrap().0, 0));
    let (address, all) = (source.address.clone(), both(&mut there));
    let metrics = free_address();
    let of =
        ["--weir.shadow.of", &address, "--weir.shards", "2", "--weir.metrics.listen", &metrics];
    let mut shadow = start_broker(&of);
    eventually("the copy", || both(&mut shadow.client()) == all && !lags(&metrics));
    let before = topics(&mut shadow.client());
    // Pause the shadow until the new cluster has a topic with the same name and leader epoch.
    runtime::process::pause(shadow.pid());
    drop((there, source));
    let stranger = start_broker(&listeners);
    let mut there = stranger.client();
    there.create("t", 2);
    assert_eq!(there.produce("t", -1, &batch(3, 100)).unwrap().0, 0);
    runtime::process::resume(shadow.pid());
    eventually("the shadow reports a lag", || lags(&metrics));
    // The shadow polls its source at least every five seconds.
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(topics(&mut shadow.client()), before);
    assert!(both(&mut shadow.client()) == all && lags(&metrics));
    shadow.kill_and_restart();
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(topics(&mut shadow.client()), before);
    assert!(both(&mut shadow.client()) == all && lags(&metrics));
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn shadow_lag_is_nonzero_while_mirroring_is_impaired() {
    const TOPIC: i8 = 2;
    const DENY: i8 = 2;
    const ALLOW: i8 = 3;
    const ALL: i8 = 2;
    const READ: i8 = 3;
    let authorizer =
        ["--authorizer.class.name=StandardAuthorizer", "--allow.everyone.if.no.acl.found=true"];
    let source = start_broker(&authorizer);
    let mut there = source.client();
    there.create("t", 2);
    assert_eq!(there.produce("t", -1, &batch(3, 100)).unwrap().0, 0);
    let (metrics, disks) = (free_address(), source.home().join("of-shadow"));
    let dirs = format!("--override=log.dirs={0}/1,{0}/2", disks.display());
    let of = format!("--weir.shadow.of={}", source.address);
    let flags = [&of, &dirs, "--weir.shards=2", "--weir.metrics.listen", &metrics];
    let mut shadow = start_broker(&[&flags[..], &authorizer].concat());
    eventually("the copy", || !lags(&metrics));

    // The source stops responding, but its connections stay open.
    let silent_at = Instant::now();
    runtime::process::pause(source.pid());
    eventually("silence", || lags(&metrics));
    assert!(silent_at.elapsed() < Duration::from_secs(25), "lag shows before the 30 s timeout");
    runtime::process::resume(source.pid());
    eventually("an answer", || !lags(&metrics));

    // One of the shadow's log directories is missing.
    shadow.kill();
    std::fs::rename(disks.join("2"), disks.join("away")).unwrap();
    shadow.kill_and_restart();
    std::thread::sleep(Duration::from_secs(2));
    assert!(lags(&metrics));
    shadow.kill();
    let _ = std::fs::remove_dir_all(disks.join("2"));
    std::fs::rename(disks.join("away"), disks.join("2")).unwrap();
    shadow.kill_and_restart();
    eventually("both disks", || !lags(&metrics));

    // The shadow may describe the topic but not read it.
    let rule = |(permission_type, operation)| AclCreation {
        resource_type: TOPIC,
        resource_name: "t".to_owned(),
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation,
        permission_type,
        ..Default::default()
    };
    let creations = [(ALLOW, ALL), (DENY, READ)].map(rule).to_vec();
    let created: CreateAclsResponse = there.call(&CreateAclsRequest { creations }, 3);
    assert!(created.results.iter().all(|result| result.error_code == 0));
    eventually("a refusal", || lags(&metrics));
}
