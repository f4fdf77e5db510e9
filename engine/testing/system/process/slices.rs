//! Checks that work whose size a client controls is split into time slices. After each workload,
//! the tests read the number of long event loop turns from the broker's watchdog metrics.

use crate::common::{BrokerExt, Client, retry_up_to_three_times, start_broker};
use model::{BatchBuilder, Compression, Producer, ProducerId};
use runtime::random::Random;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use testkit::{HANG_TIMEOUT, eventually, free_address};
use wire::api_key::APIS;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition,
    AlterShareOffsetsTopic, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic,
    FindCoordinatorRequest, FindCoordinatorResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, Message, MetadataRequest, MetadataRequestTopic,
    MetadataResponse, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic, TxnOffsetCommitPartition, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, TxnOffsetCommitTopic, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// No event loop turn may take this long, even in a test build, which is several times slower. The
/// longest unsliced work is decoding a request of up to 4 MiB and encoding its response, about 50
/// ms in such a build.
const LONGEST_MS: u64 = 200;

/// Returns the number of event loop turns that took longer than `length_ms`.
fn turns_over(metrics: &str, length_ms: u64) -> u64 {
    let mut stream = TcpStream::connect(metrics).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let name = format!("weir_long_turns_total{{over_ms=\"{length_ms}\"}} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&name)).unwrap();
    line.parse().unwrap()
}

fn create(client: &mut Client, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let always = [("message.timestamp.before.max.ms", "9223372036854775807")];
    let configs = configs.iter().chain(&always);
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: Some(partitions),
        configs: configs.map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let response: CreateTopicsResponse = client.call(&request, 5);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Builds a batch of `count` small records with keys.
fn many_records(codec: Compression, count: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    for n in 0..count {
        builder.push(1_000 + n, Some(&(n as u32 % 5000).to_be_bytes()), Some(b"v"), &[]);
    }
    builder.finish(codec).to_vec()
}

/// Runs `work` and asserts that no iteration of the broker's event loop took longer than
/// `LONGEST_MS`. The work is attempted up to three times and receives the attempt number.
fn assert_no_long_turn(metrics: &str, what: &str, mut work: impl FnMut(usize)) {
    let lengths_ms = [10, 50, LONGEST_MS];
    retry_up_to_three_times(|number| {
        let before = lengths_ms.map(|length_ms| turns_over(metrics, length_ms));
        let began = Instant::now();
        work(number);
        let after = lengths_ms.map(|length_ms| turns_over(metrics, length_ms));
        let turns: Vec<u64> =
            after.iter().zip(before).map(|(after, before)| after - before).collect();
        let message =
            format!("{what}: {:?}, turns over {lengths_ms:?} ms: {turns:?}", began.elapsed());
        println!("{message}");
        if turns[2] == 0 { Ok(()) } else { Err(message) }
    });
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn expensive_requests_do_not_monopolize_shard() {
    let metrics = free_address();
    let broker = start_broker(&[
        "--weir.metrics.listen",
        &metrics,
        "--weir.shards",
        "2",
        "--log.cleaner.backoff.ms",
        "100",
        "--message.max.bytes",
        "20000000",
    ]);
    let mut client = broker.client();
    create(&mut client, "plain", 8, &[]);
    create(&mut client, "packed", 8, &[("compression.type", "gzip")]);
    let often = [("cleanup.policy", "compact"), ("segment.bytes", "8388608")];
    let dirty = [("min.cleanable.dirty.ratio", "0.01"), ("segment.ms", "100")];
    create(&mut client, "compacted", 2, &[often, dirty].concat());
    let ok = |results: Vec<(i32, i16, i64)>| {
        assert!(results.iter().all(|(_, error, _)| *error == 0), "{results:?}");
    };
    let produce = |client: &mut Client, topic: &str, batch: &[u8], partitions: i32| {
        let batches: Vec<(i32, &[u8])> = (0..partitions).map(|p| (p, batch)).collect();
        let frame = client.produce_frame(topic, 1, &batches);
        client.send(&frame);
        ok(client.read_produce_response().unwrap());
    };
    let loose = many_records(Compression::None, 400_000);
    assert_no_long_turn(&metrics, "records walked", |_| produce(&mut client, "plain", &loose, 8));
    let tight = many_records(Compression::Zstd, 400_000);
    assert_no_long_turn(&metrics, "recompressed", |_| produce(&mut client, "packed", &tight, 8));
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let tight = many_records(codec, 1_500_000);
        create(&mut client, codec.name(), 1, &[]);
        produce(&mut client, codec.name(), &tight, 1);
        assert_no_long_turn(&metrics, &format!("looked up in {}", codec.name()), |_| {
            let partition = ListOffsetsPartition {
                timestamp: 1_000 + 1_499_999,
                current_leader_epoch: None,
                ..Default::default()
            };
            let topic =
                ListOffsetsTopic { name: codec.name().to_owned(), partitions: vec![partition] };
            let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
            let response: ListOffsetsResponse = client.call(&request, 5);
            assert_eq!(response.topics[0].partitions[0].offset, 1_499_999);
        });
    }
    assert_no_long_turn(&metrics, "unpacked and compacted", |_| {
        let until = Instant::now() + HANG_TIMEOUT;
        let partitions = broker.data().join("partitions");
        // The cleaner checkpoint of each log.
        let cleaned = || -> BTreeMap<PathBuf, Vec<u8>> {
            let dirs = std::fs::read_dir(&partitions).unwrap().flatten();
            let files = dirs.map(|dir| dir.path().join("cleaned"));
            files.filter_map(|file| Some((file.clone(), std::fs::read(file).ok()?))).collect()
        };
        let before = cleaned();
        produce(&mut client, "compacted", &tight, 2);
        while cleaned().iter().filter(|(file, now)| before.get(*file) != Some(*now)).count() < 2 {
            assert!(Instant::now() < until, "the logs are compacted");
            std::thread::sleep(Duration::from_millis(150));
            produce(&mut client, "compacted", &many_records(Compression::Zstd, 10), 2);
        }
    });
    for name in ["many", "more"] {
        assert_no_long_turn(&metrics, "partitions made", |number| {
            create(&mut client, &format!("{name}{number}"), 10_000, &[]);
        });
    }
    assert_no_long_turn(&metrics, "metadata of all told", |_| {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let response: MetadataResponse = client.call(&request, 8);
        let most = response.topics.iter().map(|topic| topic.partitions.len()).max();
        assert_eq!(most, Some(10_000));
    });
}

/// Generates `count` distinct names in scrambled order.
fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|n| format!("{:06}{n:06}", n * 7919 % 1_000_000))
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn requests_with_many_entries_are_time_sliced() {
    let metrics = free_address();
    let args = ["--weir.metrics.listen", &metrics, "--weir.shards", "2"];
    let broker = start_broker(&[&args[..], &["--auto.create.topics.enable", "false"]].concat());
    let mut client = broker.client();
    client.create("t", 10);
    let many = 80_000;
    assert_no_long_turn(&metrics, "Metadata", |_| {
        let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let topics = Some(names(many).map(topic).collect());
        let request = MetadataRequest { topics, ..Default::default() };
        let response: MetadataResponse = client.call(&request, 9);
        assert_eq!(response.topics.len(), many);
    });
    assert_no_long_turn(&metrics, "FindCoordinator", |_| {
        let request = FindCoordinatorRequest {
            coordinator_keys: names(many).collect(),
            ..Default::default()
        };
        let response: FindCoordinatorResponse = client.call(&request, 4);
        assert_eq!(response.coordinators.len(), many);
    });
    assert_no_long_turn(&metrics, "DescribeGroups", |_| {
        let request = DescribeGroupsRequest { groups: names(many).collect(), ..Default::default() };
        let response: DescribeGroupsResponse = client.call(&request, 5);
        assert_eq!(response.groups.len(), many);
    });
    assert_no_long_turn(&metrics, "DeleteTopics", |_| {
        let request =
            DeleteTopicsRequest { topic_names: names(many).collect(), ..Default::default() };
        let response: DeleteTopicsResponse = client.call(&request, 5);
        assert_eq!(response.responses.len(), many);
    });
    assert_no_long_turn(&metrics, "DescribeConfigs", |_| {
        let resource = |resource_name| DescribeConfigsResource {
            resource_type: 2,
            resource_name,
            ..Default::default()
        };
        let resources = names(many / 2).map(resource).collect();
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let response: DescribeConfigsResponse = client.call(&request, 4);
        assert_eq!(response.results.len(), many / 2);
    });
    assert_no_long_turn(&metrics, "ListOffsets", |_| {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: -1,
            current_leader_epoch: None,
        };
        let partitions = (0..many as i32).map(partition).collect();
        let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions }];
        let request = ListOffsetsRequest { topics, ..Default::default() };
        let response: ListOffsetsResponse = client.call(&request, 6);
        assert_eq!(response.topics[0].partitions.len(), many);
    });
    let group = || "g".to_owned();
    assert_no_long_turn(&metrics, "OffsetCommit", |_| {
        let partition = |partition_index| OffsetCommitPartition {
            partition_index,
            committed_offset: 5,
            ..Default::default()
        };
        let partitions = (0..many as i32).map(partition).collect();
        let topics =
            vec![OffsetCommitTopic { name: "t".to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: group(),
            generation_id: -1,
            topics,
            ..Default::default()
        };
        let response: OffsetCommitResponse = client.call(&request, 8);
        assert_eq!(response.topics[0].partitions.len(), many);
    });
    assert_no_long_turn(&metrics, "OffsetFetch", |_| {
        let partition_indexes = (0..many as i32).collect();
        let topics = Some(vec![OffsetFetchTopic {
            name: "t".to_owned(),
            partition_indexes,
            ..Default::default()
        }]);
        let request = OffsetFetchRequest { group_id: group(), topics, ..Default::default() };
        let response: OffsetFetchResponse = client.call(&request, 7);
        assert_eq!(response.topics[0].partitions.len(), many);
    });
}

/// Requests that name only unknown topics touch no partition, so their handlers never wait and must
/// yield to the event loop explicitly.
#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn requests_for_many_unknown_topics_are_time_sliced() {
    fn ask<Q: Message, A: Message>(client: &mut Client, metrics: &str, request: &Q, version: i16) {
        let name = Q::KEY.api().name;
        assert_no_long_turn(metrics, name, |_| drop(client.call::<Q, A>(request, version)));
    }
    let metrics = free_address();
    let args = ["--weir.metrics.listen", &metrics, "--weir.shards", "2"];
    let broker = start_broker(&[&args[..], &["--auto.create.topics.enable", "false"]].concat());
    let client = &mut broker.client();
    client.create("t", 10);
    let many = || names(80_000);
    let (group_id, metrics) = ("g".to_owned(), metrics.as_str());
    let topic = |topic| OffsetForLeaderTopic {
        topic,
        partitions: vec![OffsetForLeaderPartition::default()],
    };
    let topics = many().map(topic).collect();
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    ask::<_, OffsetForLeaderEpochResponse>(client, metrics, &request, 4);
    let topic = |topic| ElectLeadersTopic { topic, partitions: vec![0] };
    let topic_partitions = Some(many().map(topic).collect());
    let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
    ask::<_, ElectLeadersResponse>(client, metrics, &request, 2);
    let topic = |name| AddPartitionsToTxnTopic { name, partitions: vec![0] };
    let topics = many().map(topic).collect();
    let request = AddPartitionsToTxnRequest { topics, ..Default::default() };
    ask::<_, AddPartitionsToTxnResponse>(client, metrics, &request, 3);
    let topic = |name| TxnOffsetCommitTopic {
        name,
        partitions: vec![TxnOffsetCommitPartition::default()],
        ..Default::default()
    };
    let topics = many().map(topic).collect();
    let request =
        TxnOffsetCommitRequest { group_id: group_id.clone(), topics, ..Default::default() };
    ask::<_, TxnOffsetCommitResponse>(client, metrics, &request, 3);
    let topic = |name| WritableTxnMarkerTopic { name, partition_indexes: vec![0] };
    let marker = WritableTxnMarker { topics: many().map(topic).collect(), ..Default::default() };
    let request = WriteTxnMarkersRequest { markers: vec![marker] };
    ask::<_, WriteTxnMarkersResponse>(client, metrics, &request, 1);
    let topic = |topic_name| AlterShareOffsetsTopic {
        topic_name,
        partitions: vec![AlterShareOffsetsPartition::default()],
    };
    let request = AlterShareGroupOffsetsRequest { group_id, topics: many().map(topic).collect() };
    ask::<_, AlterShareGroupOffsetsResponse>(client, metrics, &request, 0);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn small_batch_does_not_overtake_slow_batch_on_same_connection() {
    let broker = start_broker(&["--weir.shards", "2", "--message.max.bytes", "20000000"]);
    let mut client = broker.client();
    create(&mut client, "packed", 4, &[("compression.type", "lz4")]);
    let producer = Producer { id: ProducerId(77), epoch: 0 };
    let (mut sequence, mut sent) = (0, Vec::new());
    // Alternate large and small batches with consecutive sequence numbers. The broker would reject
    // a batch that overtook another.
    for count in [1, 200_000, 1, 1, 150_000, 1, 300_000, 3, 2, 1] {
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        builder.set_producer(producer, sequence, false);
        for n in 0..count {
            builder.push(1_000, Some(&i64::from(n).to_be_bytes()), Some(b"value"), &[]);
        }
        let batch = builder.finish(Compression::Zstd).to_vec();
        let batches: Vec<(i32, &[u8])> = (0..4).map(|p| (p, &batch[..])).collect();
        let frame = client.produce_frame("packed", 1, &batches);
        client.send(&frame);
        sent.push(i64::from(sequence));
        sequence += count;
    }
    for base in sent {
        let mut results = client.read_produce_response().unwrap();
        results.sort_unstable();
        let expected: Vec<_> = (0..4).map(|partition| (partition, 0, base)).collect();
        assert_eq!(results, expected);
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn acks_0_batches_are_stored_after_client_disconnects() {
    let broker = start_broker(&["--weir.shards", "2", "--message.max.bytes", "20000000"]);
    let mut client = broker.client();
    create(&mut client, "packed", 4, &[("compression.type", "gzip")]);
    let batch = many_records(Compression::Zstd, 150_000);
    let mut leaving = broker.client();
    for _ in 0..3 {
        let batches: Vec<(i32, &[u8])> = (0..4).map(|p| (p, &batch[..])).collect();
        let frame = leaving.produce_frame("packed", 0, &batches);
        leaving.send(&frame);
    }
    drop(leaving);
    let partition = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        current_leader_epoch: None,
    };
    let topic =
        ListOffsetsTopic { name: "packed".to_owned(), partitions: (0..4).map(partition).collect() };
    let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
    eventually("all batches are stored", || {
        let response: ListOffsetsResponse = client.call(&request, 5);
        let ends: Vec<i64> = response.topics[0].partitions.iter().map(|p| p.offset).collect();
        (ends == [450_000; 4]).then_some(()).ok_or(ends)
    });
}

/// Generates a random body that resembles a request. Small numbers pass for counts, lengths and
/// flags, and are sometimes followed by a large array of equal elements.
fn nearly_a_request(random: &mut Random) -> Vec<u8> {
    let mut body: Vec<u8> = (0..random.below(80))
        .map(|_| if random.below(3) == 0 { random.below(256) as u8 } else { random.below(4) as u8 })
        .collect();
    if random.below(2) == 0 {
        let (elements, bytes) = (random.below(60_000) as usize, 1 + random.below(12) as usize);
        match random.below(2) {
            0 => body.extend((elements as u32).to_be_bytes()),
            _ => wire::primitives::put_count(&mut body, Some(elements), true),
        }
        let element: Vec<u8> = (0..bytes).map(|_| random.below(3) as u8).collect();
        body.extend(element.repeat(elements));
    }
    body
}

#[test]
#[ignore = "compares times: cargo xtask check --long --parts timing"]
fn random_bodies_to_any_api_use_little_time_and_memory() {
    let metrics = free_address();
    let broker = start_broker(&["--weir.shards", "1", "--weir.metrics.listen", &metrics]);
    let mut innocent = broker.client();
    create(&mut innocent, "t", 3, &[]);
    let resident = || runtime::process::usage(broker.pid()).unwrap().resident_peak_bytes;
    let before = resident();
    // Set `WEIR_SEED` to try another seed.
    let seed = std::env::var("WEIR_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut random = Random::new(seed);
    for api in APIS {
        // Send three bodies per connection, or until it is closed. Responses are not read, because
        // a request may wait.
        let connections = (api.version_max - api.version_min + 1) * 10;
        let bodies: Vec<[Vec<u8>; 3]> = (0..connections)
            .map(|_| std::array::from_fn(|_| nearly_a_request(&mut random)))
            .collect();
        assert_no_long_turn(&metrics, api.name, |_| {
            for (number, bodies) in (0..).zip(&bodies) {
                let mut client = broker.client();
                client.stream.set_write_timeout(Some(Duration::from_secs(10))).unwrap();
                for body in bodies {
                    let version = api.version_min + number / 10;
                    let frame = client.frame(api.key, version, |out| out.extend(body));
                    if client.stream.write_all(&frame).is_err() {
                        break;
                    }
                }
            }
            let all = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
            let _: MetadataResponse = innocent.call(&all, 8);
        });
    }
    let grown = resident() - before;
    println!("grown by {} MB", grown / 1_000_000);
    assert!(grown < 150_000_000, "{grown}");
}
