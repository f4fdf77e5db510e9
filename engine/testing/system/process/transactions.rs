//! Protocol-level tests of idempotent producers, transactions and compaction in a broker process.
//! They cover KIP-890 clients, faulty or hostile clients, and SIGKILL.

// The test client waits on the real clock.

use crate::common::sharer::{ShareConsumer, acknowledgement, acquired, set_group_config};
use crate::common::transactional::Transactional;
use crate::common::{BrokerExt, Client, WEIR, start_broker};
use model::record_batch::BatchBuilder;
use model::{Compression, ErrorCode, Producer, ProducerId};
use testkit::eventually;
use wire::ApiKey;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    ApiVersionsRequest, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, Message,
    OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    TxnOffsetCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    TxnOffsetCommitTopic, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

fn batch(producer: Producer, sequence: i32, records: u8, transactional: bool) -> Vec<u8> {
    // Uses the current time, because an old timestamp would make a transaction marker roll the log.
    let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
    builder.begin(now);
    builder.set_producer(producer, sequence, transactional);
    (0..records).for_each(|n| builder.push(now, Some(b"k"), Some(&[n]), &[]));
    builder.finish(Compression::None).to_vec()
}

fn error(response: &EndTxnResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code)
}

#[test]
fn retried_batch_is_deduplicated_before_and_after_sigkill() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let producer = client.init(None).unwrap();
    assert_ne!(client.init(None).unwrap().id, producer.id);
    for sequence in [0, 5, 10] {
        let sent = client.produce("t", -1, &batch(producer, sequence, 5, false));
        assert_eq!(sent, Some((0, i64::from(sequence))));
    }
    let again = |client: &mut Client| {
        assert_eq!(client.produce("t", -1, &batch(producer, 5, 5, false)), Some((0, 5)));
        let gap = client.produce("t", -1, &batch(producer, 20, 5, false)).unwrap();
        assert_eq!(ErrorCode::from_code(gap.0), ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(client.end_offset(0, false), 15);
    };
    again(&mut client);
    broker.kill_and_restart();
    let mut client = broker.client();
    again(&mut client);
    // Producer IDs are not reused after a restart.
    assert_ne!(client.init(None).unwrap().id, producer.id);
    assert_eq!(client.produce("t", -1, &batch(producer, 15, 5, false)), Some((0, 15)));
}

#[test]
fn kip_890_is_advertised_and_bumps_epoch_with_each_transaction() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 2);
    let frame = client.frame(ApiKey::ApiVersions, 4, |out| {
        ApiVersionsRequest::default().encode(out, 4);
    });
    client.send(&frame);
    let payload = client.receive().unwrap();
    let feature = b"transaction.version";
    assert_eq!(payload.windows(feature.len()).filter(|w| w == feature).count(), 2);

    let mut producer = client.init(Some("x")).unwrap();
    for (round, commit) in [true, false, true].into_iter().enumerate() {
        for partition in [0, 1] {
            let sent = client.write(12, "x", partition, &batch(producer, 0, 3, true));
            assert_eq!(sent.0, ErrorCode::None, "round {round}");
        }
        assert!(client.end_offset(0, true) < client.end_offset(0, false));
        let ended = client.end(5, "x", producer, commit);
        assert_eq!((error(&ended), ended.producer_epoch), (ErrorCode::None, producer.epoch + 1));
        // A retried EndTxn gets the same response.
        let again = client.end(5, "x", producer, commit);
        assert_eq!((error(&again), again.producer_epoch), (ErrorCode::None, producer.epoch + 1));
        // A late batch from the previous transaction is fenced.
        let late = client.write(12, "x", 0, &batch(producer, 3, 3, true));
        assert_eq!(late.0, ErrorCode::InvalidProducerEpoch);
        producer.epoch += 1;
        // The markers are written before the EndTxn response is sent.
        assert_eq!(client.end_offset(0, true), client.end_offset(0, false));
    }
    assert_eq!((client.visible(0), client.visible(1)), (6, 6));
}

/// A standalone broker becomes the first node of a KRaft cluster and keeps its transaction state.
#[test]
fn transactions_survive_conversion_from_standalone_to_cluster() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 2);
    let mut producer = client.init(Some("x")).unwrap();
    for commit in [true, false] {
        assert_eq!(client.write(12, "x", 0, &batch(producer, 0, 3, true)).0, ErrorCode::None);
        producer.epoch = client.end(5, "x", producer, commit).producer_epoch;
    }
    assert_eq!(client.write(12, "x", 0, &batch(producer, 0, 3, true)).0, ErrorCode::None);
    assert_eq!((client.visible(0), client.end_offset(0, true)), (3, 8));
    let plain = client.init(None).unwrap();

    broker.kill_and_restart_with(&["--process.roles=broker,controller", "--node.id=1"]);
    let mut client = broker.client();
    // The new coordinator completes the transaction that was open, and its markers are not fenced.
    eventually("the transaction is committed", || {
        client.end(5, "x", producer, true).error_code == 0 && client.visible(0) == 6
    });
    assert_eq!((client.visible(0), client.end_offset(0, true)), (6, 12));
    assert!(client.init(None).unwrap().id > plain.id, "producer IDs are not reused");
    // A retry returns once the completion record is durable, so the next start resends no marker.
    eventually("the transaction is complete", || {
        client.end(5, "x", producer, true).error_code == 0
    });
    // On the second start as a cluster, no transaction state of the standalone broker is imported.
    broker.kill_and_restart();
    let mut client = broker.client();
    // The broker accepts requests shortly before it becomes the partition's leader.
    eventually("the broker leads", || client.visible(0) >= 6);
    assert_eq!((client.visible(0), client.end_offset(0, true)), (6, 12));
}

#[test]
fn open_transaction_and_its_pending_offsets_survive_sigkill() {
    let mut broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let producer = client.init(Some("x")).unwrap();
    assert_eq!(client.write(12, "x", 0, &batch(producer, 0, 3, true)).0, ErrorCode::None);
    let partition = TxnOffsetCommitPartition { committed_offset: 42, ..Default::default() };
    let topic = TxnOffsetCommitTopic {
        name: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        transactional_id: "x".to_owned(),
        group_id: "g".to_owned(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        topics: vec![topic],
        ..Default::default()
    };
    let kept: TxnOffsetCommitResponse = client.call(&request, 5);
    assert_eq!(kept.topics[0].partitions[0].error_code, 0);
    let committed = |client: &mut Client| {
        let topic = OffsetFetchTopic {
            name: "t".to_owned(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let group = OffsetFetchGroup {
            group_id: "g".to_owned(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request =
            OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let response: OffsetFetchResponse = client.call(&request, 8);
        let found = &response.groups[0].topics[0].partitions[0];
        (ErrorCode::from_code(found.error_code), found.committed_offset.unwrap_or(-1))
    };
    assert_eq!(committed(&mut client), (ErrorCode::UnstableOffsetCommit, -1));
    broker.kill_and_restart();
    let mut client = broker.client();
    assert_eq!(client.visible(0), 0);
    assert_eq!(committed(&mut client), (ErrorCode::UnstableOffsetCommit, -1));
    // Retry the same batch, then commit.
    assert_eq!(client.write(12, "x", 0, &batch(producer, 0, 3, true)), (ErrorCode::None, 0));
    assert_eq!(error(&client.end(5, "x", producer, true)), ErrorCode::None);
    assert_eq!((client.visible(0), client.end_offset(0, true)), (3, 4));
    assert_eq!(committed(&mut client), (ErrorCode::None, 42));
    broker.kill_and_restart();
    let mut client = broker.client();
    // If the completion record was not durable yet, the coordinator writes the marker again.
    assert!(matches!((client.visible(0), client.end_offset(0, true)), (3, 4 | 5)));
    assert_eq!(committed(&mut client), (ErrorCode::None, 42));
}

#[test]
fn open_transaction_is_aborted_by_new_producer_or_timeout() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let old = client.init(Some("x")).unwrap();
    assert_eq!(client.write(12, "x", 0, &batch(old, 0, 3, true)).0, ErrorCode::None);
    let new = client.init(Some("x")).unwrap();
    assert!(new.id == old.id && new.epoch > old.epoch);
    assert_eq!((client.visible(0), client.end_offset(0, true)), (0, 4));
    assert_eq!(
        client.write(12, "x", 0, &batch(old, 3, 3, true)).0,
        ErrorCode::InvalidProducerEpoch
    );
    assert_eq!(error(&client.end(5, "x", old, true)), ErrorCode::ProducerFenced);
    assert_eq!(error(&client.end(1, "x", old, true)), ErrorCode::InvalidProducerEpoch);

    let request = InitProducerIdRequest {
        transactional_id: Some("slow".to_owned()),
        transaction_timeout_ms: 300,
        ..Default::default()
    };
    let slow: InitProducerIdResponse = client.call(&request, 5);
    let slow = Producer { id: ProducerId(slow.producer_id), epoch: slow.producer_epoch };
    assert_eq!(client.write(12, "slow", 0, &batch(slow, 0, 3, true)).0, ErrorCode::None);
    eventually("the transaction is aborted", || {
        client.end_offset(0, true) >= client.end_offset(0, false)
    });
    assert_eq!(error(&client.end(3, "slow", slow, true)), ErrorCode::ProducerFenced);
    assert_eq!(client.visible(0), 0);
}

#[test]
fn invalid_transactional_requests_do_not_affect_other_transactions() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 2);
    let good = client.init(Some("good")).unwrap();
    assert_eq!(client.write(12, "good", 0, &batch(good, 0, 3, true)).0, ErrorCode::None);

    let none = client.init(Some("")).unwrap_err();
    assert_eq!(none, ErrorCode::InvalidRequest);
    // The cases are a partition that was never added (before KIP-890), an unknown transactional ID,
    // and a forged producer ID and epoch.
    let bad = client.init(Some("bad")).unwrap();
    let mut write =
        |version, id: &str, producer| client.write(version, id, 1, &batch(producer, 0, 3, true)).0;
    assert_eq!(write(11, "bad", bad), ErrorCode::TransactionAbortable);
    assert_eq!(write(10, "bad", bad), ErrorCode::InvalidTxnState);
    assert_eq!(write(12, "nobody", bad), ErrorCode::InvalidProducerIdMapping);
    assert_eq!(write(12, "good", bad), ErrorCode::InvalidProducerIdMapping);
    let forged = Producer { epoch: bad.epoch + 7, ..bad };
    assert_eq!(write(12, "bad", forged), ErrorCode::InvalidProducerEpoch);
    // Without a transactional ID in the request, the broker cannot verify the partition with a
    // coordinator.
    let bare = client.produce("t", -1, &batch(bad, 0, 3, true)).unwrap().0;
    assert_eq!(ErrorCode::from_code(bare), ErrorCode::InvalidTxnState);
    // If one topic is unknown, no partition is added.
    let topic = |name: &str| AddPartitionsToTxnTopic { name: name.to_owned(), partitions: vec![0] };
    let request = AddPartitionsToTxnRequest {
        transactional_id: "bad".to_owned(),
        producer_id: bad.id.0,
        producer_epoch: bad.epoch,
        topics: vec![topic("t"), topic("absent")],
        ..Default::default()
    };
    let added: AddPartitionsToTxnResponse = client.call(&request, 3);
    let codes: Vec<_> = added.results.iter().map(|t| t.partitions[0].error_code).collect();
    let expected = [ErrorCode::OperationNotAttempted, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(codes, expected.map(ErrorCode::code));
    for (version, commit) in [(3, true), (3, false), (5, true)] {
        assert_eq!(error(&client.end(version, "bad", bad, commit)), ErrorCode::InvalidTxnState);
    }
    assert_eq!(error(&client.end(5, "nobody", bad, true)), ErrorCode::InvalidProducerIdMapping);
    // A marker with a future coordinator epoch does not fence the real coordinator.
    let marker = WritableTxnMarker {
        producer_id: bad.id.0,
        producer_epoch: 0,
        topics: vec![
            WritableTxnMarkerTopic { name: "t".to_owned(), partition_indexes: vec![1] },
            WritableTxnMarkerTopic { name: "absent".to_owned(), partition_indexes: vec![0] },
        ],
        coordinator_epoch: i32::MAX,
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker] };
    let written: WriteTxnMarkersResponse = client.call(&request, 1);
    let codes = written.markers[0].topics.iter().map(|t| t.partitions[0].error_code);
    let expected = [ErrorCode::None, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(codes.collect::<Vec<_>>(), expected.map(ErrorCode::code));
    assert_eq!(client.write(12, "bad", 1, &batch(bad, 0, 3, true)).0, ErrorCode::None);
    assert_eq!(error(&client.end(5, "bad", bad, true)), ErrorCode::None);
    assert_eq!(client.visible(1), 3);

    // The valid transaction was not affected.
    assert_eq!(client.write(12, "good", 0, &batch(good, 3, 3, true)), (ErrorCode::None, 3));
    assert_eq!(error(&client.end(5, "good", good, true)), ErrorCode::None);
    assert_eq!(client.visible(0), 6);
}

#[test]
fn transaction_commands_list_describe_and_abort() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    let weir = |args: &[&str]| {
        let mut command = testkit::Command::new(WEIR);
        let output = command.args(args).args(["--bootstrap-server", &broker.address]).output();
        let output = output.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr);
        (output.status.success(), text)
    };
    for hangs in [false, true] {
        let producer = client.init(Some("x")).unwrap();
        let end = client.end_offset(0, false);
        assert_eq!(client.write(12, "x", 0, &batch(producer, 0, 3, true)).0, ErrorCode::None);
        let (_, listed) = weir(&["transaction", "list", "--state", "Ongoing"]);
        assert!(listed.contains('x') && listed.contains("Ongoing"), "{listed}");
        let (_, described) = weir(&["transaction", "describe", "x"]);
        assert!(described.contains("t-0"), "{described}");
        let (_, topic) = weir(&["topic", "describe", "t", "--format", "json"]);
        assert!(topic.contains(&format!("\"last_stable\": {end}")), "{topic}");
        let (_, open) = weir(&["transaction", "producers", "t", "--open"]);
        assert!(open.contains(&producer.id.0.to_string()), "{open}");
        let offset = end.to_string();
        let place = ["--topic", "t", "--partition", "0", "--start-offset", offset.as_str()];
        let abort: &[&str] = &["transaction", "abort"];
        let args = [abort, if hangs { &place[..] } else { &["x"] }].concat();
        let (done, message) = weir(&args);
        assert!(done, "{message}");
        assert_eq!(client.end_offset(0, true), end + 4, "{message}");
        assert_eq!(client.visible(0), 0);
    }
    let (done, message) = weir(&["transaction", "abort", "nobody"]);
    assert!(!done && message.contains("TRANSACTIONAL_ID_NOT_FOUND"), "{message}");
    let (done, message) = weir(&["transaction", "describe", "nobody"]);
    assert!(!done && message.contains("TRANSACTIONAL_ID_NOT_FOUND"), "{message}");
}

#[test]
fn compacted_topic_keeps_latest_value_of_each_key_across_sigkill() {
    let mut broker = start_broker(&["--log.cleaner.backoff.ms", "50"]);
    let mut client = broker.client();
    let config = |name: &str, value: &str| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let topic = CreatableTopic {
        name: "t".to_owned(),
        num_partitions: Some(1),
        configs: vec![config("cleanup.policy", "compact"), config("segment.bytes", "16384")],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let created: CreateTopicsResponse = client.call(&request, 7);
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    let mut next = 0u64;
    let mut round = |client: &mut Client| {
        for _ in 0..60 {
            let mut builder = BatchBuilder::default();
            builder.begin(1_000);
            for key in 0..50u8 {
                let value = [&next.to_be_bytes()[..], &[key; 100]].concat();
                builder.push(1_000, Some(&[key]), Some(&value), &[]);
                next += 1;
            }
            let sent = client.produce("t", 1, builder.finish(Compression::Lz4));
            assert_eq!(sent.unwrap().0, 0);
        }
        next
    };
    let found = |client: &mut Client| {
        let (batches, _) = crate::common::fetch_all_records(client);
        let mut newest = std::collections::BTreeMap::new();
        let mut offsets = Vec::new();
        for (offset, key, value) in batches {
            offsets.push(offset);
            newest.insert(key[0], u64::from_be_bytes(value[..8].try_into().unwrap()));
        }
        assert!(offsets.is_sorted());
        (offsets.len() as u64, newest)
    };
    for _ in 0..4 {
        let sent = round(&mut client);
        eventually("the topic is compacted", || {
            let (records, newest) = found(&mut client);
            let expected = |key: u8| sent - 50 + u64::from(key);
            assert!(newest.iter().all(|(key, value)| *value == expected(*key)), "{newest:?}");
            assert_eq!(newest.len(), 50);
            (records < sent / 2).then_some(()).ok_or((records, sent))
        });
        assert_eq!(client.end_offset(0, false), sent as i64);
        broker.kill_and_restart();
        client = broker.client();
    }
    // A compacted topic rejects a record without a key.
    let keyless = crate::common::batch(1, 10);
    let refused = client.produce("t", 1, &keyless).unwrap().0;
    assert_eq!(ErrorCode::from_code(refused), ErrorCode::InvalidRecord);
}

/// The broker filters out aborted records, because share consumers receive no list of aborted
/// transactions.
#[test]
fn read_committed_share_group_acquires_only_committed_records() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    for (name, value) in
        [("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")]
    {
        assert_eq!(set_group_config(&mut client, "g", name, value), 0);
    }
    let mut sequence = 0;
    let producer = client.init(Some("x")).unwrap();
    let mut write = |client: &mut Client, commit| {
        let written = client.write(12, "x", 0, &batch(producer, sequence, 3, true));
        assert_eq!(written.0, ErrorCode::None);
        sequence += 3;
        assert_eq!(error(&client.end(3, "x", producer, commit)), ErrorCode::None);
    };
    // The log is records 0 to 2, a marker, records 4 to 6, a marker, records 8 to 10, and a marker.
    [false, true, false].into_iter().for_each(|commit| write(&mut client, commit));
    assert_eq!(client.write(12, "x", 0, &batch(producer, 9, 3, true)).0, ErrorCode::None);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(4, 6, 1)]);
    assert_eq!(error(&client.end(3, "x", producer, true)), ErrorCode::None);
    assert_eq!(sharer.fetch(vec![acknowledgement(4, 6, 1)]), (vec![acquired(12, 14, 1)], 0));
}
