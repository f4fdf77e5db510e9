//! Tests that the broker enforces client quotas. The quota windows are an hour long, so the results
//! do not depend on elapsed time.

use crate::common::sharer::{ShareConsumer, set_group_config};
use crate::common::{BrokerExt, Client, batch, body, fetch_all, serve, start_broker, temporary};
use model::{ErrorCode, RecordBatch, TopicRef};
use std::net::Shutdown;
use std::time::Duration;
use testkit::{eventually, free_address};
use wire::fetch::{self, FetchLimits, FetchPartition, FetchPosition, Replica};
use wire::messages::*;
use wire::{ApiKey, produce, throttle};

/// Broker flags for quota windows of one hour, with which a quota of 1 per second allows a burst of
/// 36,000.
const SLOW_WINDOWS: [&str; 4] = ["--weir.shards", "2", "--quota.window.size.seconds", "3600"];

/// Sets a quota, or removes it if there is no value.
fn set(admin: &mut Client, (kind, name): (&str, Option<&str>), key: &str, value: Option<f64>) {
    let entity = QuotaEntity { entity_type: kind.to_owned(), entity_name: name.map(str::to_owned) };
    let value_bits = value.unwrap_or(0.0).to_bits() as i64;
    let ops = vec![QuotaOp { key: key.to_owned(), value_bits, remove: value.is_none() }];
    let entries = vec![QuotaAlteration { entity: vec![entity], ops }];
    let response: AlterClientQuotasResponse =
        admin.call(&AlterClientQuotasRequest { entries, validate_only: false }, 1);
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

/// Sends a batch of 10 kB under a client id of four characters.
fn send(client: &mut Client, id: &str, partition: i32, acks: i16) {
    let mut frame = client.produce_frame("t", acks, &[(partition, &batch(1, 10_000))]);
    frame[14..18].copy_from_slice(id.as_bytes());
    client.send(&frame);
}

/// The throttle time of the next produce response, which must report success.
fn produced(client: &mut Client) -> i32 {
    let payload = client.receive().expect("a response");
    let succeeded = |_, _, error, _| assert_eq!(error, ErrorCode::None);
    produce::read_response(body(&payload, ApiKey::Produce, 9), 9, succeeded).unwrap()
}

fn is_throttled(client: &mut Client, id: &str, partition: i32) -> bool {
    send(client, id, partition, -1);
    produced(client) > 0
}

fn is_muted(client: &Client) -> bool {
    client.is_silent_for(Duration::from_millis(600))
}

fn metric(page: &str, series: &str) -> f64 {
    let value = page.lines().find_map(|line| line.strip_prefix(series));
    value.unwrap_or_else(|| panic!("no {series} in {page}")).trim().parse().unwrap()
}

#[test]
fn connections_on_all_shards_share_a_produce_quota() {
    let dir = temporary();
    let options = [&SLOW_WINDOWS[..], &["--weir.shards.active.min", "2"]].concat();
    let mut broker = serve(dir.path(), &options).start();
    let mut admin = broker.client();
    admin.create("t", 4);
    // This connection exists before the quota does.
    let mut first = broker.client();
    assert!(!is_throttled(&mut first, "team", 0));
    set(&mut admin, ("client-id", None), "producer_byte_rate", Some(1.0));
    let mut others = [1, 2, 3].map(|partition| (broker.client(), partition));
    assert!(others.iter_mut().all(|(client, at)| !is_throttled(client, "team", *at)));
    assert!(is_throttled(&mut first, "team", 0), "the fourth batch exceeds the burst");
    assert!(!is_throttled(&mut broker.client(), "solo", 0), "a default applies to each id");

    send(&mut first, "solo", 0, -1);
    assert!(is_muted(&first), "a client that ignores its throttle time is not read");
    assert_eq!(fetch_all(&mut admin, 0, 0).0.len(), 3, "the throttled batch is stored");
    let page = broker.metrics();
    assert_eq!(metric(&page, "weir_quota_throttled_total{quota=\"producer_byte_rate\"}"), 1.0);
    let team = "{quota=\"producer_byte_rate\",user=\"\",client_id=\"team\",ip=\"\"}";
    assert!(metric(&page, &format!("weir_client_throttle_seconds_total{team}")) > 1000.0);
    assert!(metric(&page, &format!("weir_client_quota_usage_ratio{team}")) > 1.0);

    // The new user quota overrides the client ID quota, and ends the connection's throttle time.
    set(&mut admin, ("user", Some("ANONYMOUS")), "producer_byte_rate", Some(1e9));
    assert_eq!(produced(&mut first), 0);
    set(&mut admin, ("user", Some("ANONYMOUS")), "producer_byte_rate", None);
    assert!(is_throttled(&mut first, "team", 0));
    send(&mut first, "team", 0, -1);
    broker.stop();
}

#[test]
fn a_pipeline_of_produce_requests_cannot_exceed_the_quota_and_loses_no_batch() {
    let mut broker = start_broker(&SLOW_WINDOWS);
    broker.client().create("t", 1);
    set(&mut broker.client(), ("user", None), "producer_byte_rate", Some(1.0));
    broker.kill_and_restart();
    let (mut admin, mut producer) = (broker.client(), broker.client());
    (0..6).for_each(|_| send(&mut producer, "test", 0, 0));
    producer.stream.shutdown(Shutdown::Write).unwrap();
    let until_stored = |admin: &mut Client, batches| {
        let count = eventually("the batches are stored", || {
            Some(fetch_all(admin, 0, 0).0.len()).filter(|count| *count >= batches)
        });
        assert_eq!(count, batches);
    };
    until_stored(&mut admin, 4);
    assert!(is_muted(&producer));
    until_stored(&mut admin, 4);
    set(&mut admin, ("user", None), "producer_byte_rate", None);
    until_stored(&mut admin, 6);
}

/// A consumer with a fetch session.
struct Consumer {
    client: Client,
    session: (i32, i32),
    offset: i64,
}

impl Consumer {
    /// Sends the next Fetch request of the session. Returns the throttle time in milliseconds, and
    /// the number of partitions in the response.
    fn fetch(&mut self, partition_max_bytes: i32) -> (i32, usize) {
        let (session_id, session_epoch) = self.session;
        let session = Replica {
            id: -1,
            epoch: -1,
            session_id,
            session_epoch,
            forgotten: &[],
            offers_download: false,
        };
        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 8 << 20,
            partition_max_bytes,
            read_committed: false,
        };
        let request = FetchPosition { partition: 0, offset: self.offset };
        let partition =
            FetchPartition::of_consumer(TopicRef::Name("t"), request, partition_max_bytes);
        let frame = self.client.frame(ApiKey::Fetch, 12, |out| {
            fetch::put_partitions_request(out, 12, limits, Some(session), [partition].into_iter());
        });
        self.client.send(&frame);
        let (payload, mut partitions) = (self.client.receive().expect("a response"), 0);
        let error = fetch::read_response(body(&payload, ApiKey::Fetch, 12), 12, |fetched| {
            partitions += 1;
            let mut rest = fetched.records;
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                assert_eq!(batch.base_offset().0, self.offset);
                (self.offset, rest) = (batch.last_offset().0 + 1, tail);
            }
        });
        assert_eq!(error, Ok(ErrorCode::None));
        let mut head = body(&payload, ApiKey::Fetch, 12);
        let (throttle_ms, _, id) = (head.i32().unwrap(), head.i16(), head.i32().unwrap());
        self.session = (id, if id == 0 { 0 } else { session_epoch + 1 });
        (throttle_ms, partitions)
    }
}

#[test]
fn a_fetch_over_the_quota_is_empty_and_its_session_continues() {
    let broker = start_broker(&SLOW_WINDOWS);
    let mut admin = broker.client();
    admin.create("t", 1);
    (0..8).for_each(|_| assert!(!is_throttled(&mut admin, "test", 0)));
    set(&mut admin, ("client-id", Some("test")), "consumer_byte_rate", Some(1.0));
    let new = || Consumer { client: broker.client(), session: (0, 0), offset: 0 };
    let mut consumer = new();
    assert_eq!(consumer.fetch(1 << 20), (0, 1));
    assert_eq!(consumer.offset, 3, "a response is limited to what the quota can admit");
    let session_id = consumer.session.0;
    let (throttle_ms, partitions) = consumer.fetch(1 << 20);
    assert!(throttle_ms > 0 && partitions == 0 && consumer.session.0 == session_id);
    let mut second = new();
    assert!(matches!(second.fetch(1 << 20), (1.., 0)) && second.session.0 == 0);

    // Twice the quota admits three more batches only if the empty responses were not counted.
    set(&mut admin, ("client-id", Some("test")), "consumer_byte_rate", Some(2.0));
    assert_eq!((consumer.fetch(35_000), consumer.offset), ((0, 1), 6));
    set(&mut admin, ("client-id", Some("test")), "consumer_byte_rate", None);
    assert_eq!((consumer.fetch(1 << 20), consumer.offset), ((0, 1), 8));
    assert_eq!(consumer.session.0, session_id);
}

#[test]
fn batch_larger_than_the_quota_burst_still_reaches_consumers_and_share_groups() {
    let broker = start_broker(&SLOW_WINDOWS);
    let mut admin = broker.client();
    admin.create("t", 1);
    assert_eq!(set_group_config(&mut admin, "g", "share.auto.offset.reset", "earliest"), 0);
    assert_eq!(admin.produce("t", -1, &batch(1, 50_000)), Some((0, 0)));
    let mut member = ShareConsumer::join(broker.client(), "g", "m", "t");
    set(&mut admin, ("user", None), "consumer_byte_rate", Some(1.0));
    let mut consumer = Consumer { client: broker.client(), session: (0, 0), offset: 0 };
    assert!(matches!(consumer.fetch(1 << 20), (1.., 1)) && consumer.offset == 1);
    let response = member.share_fetch(Vec::new());
    assert!(response.throttle_time_ms > 0, "{}", response.error_code);
    assert_eq!(response.responses[0].partitions[0].acquired_records.len(), 1);
}

#[test]
fn request_percentage_quota_throttles_any_api_for_at_most_one_quota_window() {
    let broker = start_broker(&["--weir.shards", "2", "--quota.window.size.seconds", "2"]);
    let mut admin = broker.client();
    admin.create("t", 1);
    set(&mut admin, ("user", None), "request_percentage", Some(1e9));
    assert!(!is_throttled(&mut admin, "test", 0), "a client within its quota is not throttled");
    set(&mut admin, ("user", None), "request_percentage", Some(1e-9));
    let ask = |key, version, encode: &dyn Fn(&mut Vec<u8>)| {
        let mut client = broker.client();
        let frame = client.frame(key, version, encode);
        client.send(&frame);
        throttle::time_ms(&client.receive().unwrap(), key, version)
    };
    assert_eq!(ask(ApiKey::Metadata, 9, &|out| MetadataRequest::default().encode(out, 9)), 2000);
    assert_eq!(ask(ApiKey::Metadata, 1, &|out| MetadataRequest::default().encode(out, 1)), 0);
    let versions = ApiVersionsRequest::default();
    assert_eq!(ask(ApiKey::ApiVersions, 2, &|out| versions.encode(out, 2)), 2000);
    let mut producer = broker.client();
    let started = std::time::Instant::now();
    for _ in 0..2 {
        send(&mut producer, "test", 0, 1);
        assert_eq!(produced(&mut producer), 2000);
    }
    assert!(started.elapsed() >= Duration::from_secs(2), "the connection was not muted");
}

#[test]
fn connections_from_an_ip_above_its_connection_creation_rate_quota_are_closed() {
    let broker = start_broker(&["--quota.window.num", "3", "--quota.window.size.seconds", "3"]);
    let mut admin = broker.client();
    let is_served = || {
        let mut client = broker.client();
        let request = ApiVersionsRequest::default();
        let frame = client.frame(ApiKey::ApiVersions, 0, |out| request.encode(out, 0));
        let _ = std::io::Write::write_all(&mut client.stream, &frame);
        client.receive().is_some()
    };
    set(&mut admin, ("ip", None), "connection_creation_rate", Some(1.0));
    let served = (0..1000).take_while(|_| is_served()).count();
    assert!((6..1000).contains(&served), "{served}");
    set(&mut admin, ("ip", Some("127.0.0.1")), "connection_creation_rate", Some(1e6));
    assert!((0..50).all(|_| is_served()));
}

#[test]
fn a_cluster_enforces_quotas_on_clients_but_not_on_followers() {
    let controller = free_address();
    let servers = format!("--controller.quorum.bootstrap.servers={controller}");
    let start = |options: &[&str]| {
        let common = [&servers, "--default.replication.factor=2", "--min.insync.replicas=2"];
        start_broker(&[options, &common, &SLOW_WINDOWS].concat())
    };
    let listeners = format!("127.0.0.1:0,CONTROLLER://{controller}");
    let first = start(&["--process.roles=broker,controller", "--listeners", &listeners]);
    let second = start(&["--process.roles=broker", "--node.id=2", "--listeners", "127.0.0.1:0"]);
    let mut admin = first.client();
    set(&mut admin, ("user", None), "consumer_byte_rate", Some(1.0));
    set(&mut admin, ("user", None), "producer_byte_rate", Some(3.0));
    let assignments =
        vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2, 1] }];
    let topic = CreatableTopic { name: "t".to_owned(), assignments, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let mut producer = second.client();
    eventually("the topic is created", || {
        producer.call::<_, CreateTopicsResponse>(&request, 7).topics[0].error_code == 0
    });
    // With acks=all, each response proves that the follower has fetched the batch.
    let mut is_throttled = || {
        let records = batch(1, 10_000);
        let frame = producer.frame(ApiKey::Produce, 9, |out| {
            let batches = [(0, &records[..])].into_iter();
            produce::put_request(out, 9, -1, 20_000, TopicRef::Name("t"), batches);
        });
        producer.send(&frame);
        produced(&mut producer) > 0
    };
    assert_eq!((0..20).position(|_| is_throttled()), Some(10));
}

#[test]
fn the_members_of_a_share_group_acquire_only_what_their_common_quota_has_left() {
    let broker = start_broker(&SLOW_WINDOWS);
    let mut admin = broker.client();
    admin.create("t", 1);
    assert_eq!(set_group_config(&mut admin, "g", "share.auto.offset.reset", "earliest"), 0);
    assert!((0..40).all(|_| admin.produce("t", -1, &batch(1, 10_000)).unwrap().0 == 0));
    let join = |id: usize| ShareConsumer::join(broker.client(), "g", &format!("m{id}"), "t");
    let mut members: Vec<_> = (0..8).map(join).collect();
    set(&mut admin, ("user", None), "consumer_byte_rate", Some(1.0));
    let responses = members.iter_mut().map(|member| member.share_fetch(Vec::new()));
    let partitions = responses.flat_map(|one| one.responses).flat_map(|topic| topic.partitions);
    let acquired = partitions.flat_map(|partition| partition.acquired_records);
    let records: i64 = acquired.map(|range| range.last_offset - range.first_offset + 1).sum();
    assert_eq!(records, 4, "the burst has 36,000 bytes");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn idle_throttled_connection_is_closed_and_similar_client_ids_get_distinct_metrics() {
    let dir = temporary();
    let flags = [&SLOW_WINDOWS[..], &["--connections.max.idle.ms=1500"]].concat();
    let broker = serve(dir.path(), &flags).start();
    broker.client().create("t", 1);
    set(&mut broker.client(), ("client-id", None), "producer_byte_rate", Some(1.0));
    for (id, requests) in [("\x1b", 2), ("\\u{1b}", 2), ("silent", 1)] {
        let mut client = broker.client();
        let frame = client.produce_frame("t", 0, &[(0, &batch(1, 50_000))]);
        let payload =
            [&frame[4..12], &(id.len() as i16).to_be_bytes(), id.as_bytes(), &frame[18..]].concat();
        client
            .send(&[&(payload.len() as i32).to_be_bytes(), &payload[..]].concat().repeat(requests));
        if requests > 1 {
            client.stream.shutdown(Shutdown::Write).unwrap();
        }
        let is_reset = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionReset;
        assert!(client.stream.peek(&mut [0]).map_or_else(is_reset, |bytes| bytes == 0));
    }
    let page = broker.metrics();
    let series: Vec<_> = page
        .lines()
        .filter(|line| line.contains("{1b}"))
        .map(|line| line.split(' ').next())
        .collect();
    assert!(
        !series.is_empty() && series.len() == std::collections::BTreeSet::from_iter(&series).len(),
        "{series:?}"
    );
}
