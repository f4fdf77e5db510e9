//! Protocol-level tests of share groups in a broker process: acquired records, rejected requests,
//! and the state that survives SIGKILL.

use crate::common::sharer::{
    ShareConsumer, acknowledgement, acquired, set_group_config, set_topic_config,
};
use crate::common::{BrokerExt, Client, batch, start_broker, visit_all};
use model::{BatchBuilder, Compression, ErrorCode};
use std::time::{Duration, Instant};
use testkit::{Broker, eventually};
use wire::fetch::FetchPosition;
use wire::messages::*;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Starts a broker with ten records in topic `t`, and sets group `g` to start at the earliest
/// offset.
fn broker_with_ten_records(args: &[&str]) -> Broker {
    let broker = start_broker(args);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(10, 10)).unwrap().0, 0);
    assert_eq!(set_group_config(&mut client, "g", "share.auto.offset.reset", "earliest"), 0);
    broker
}

#[test]
fn only_unfinished_records_are_redelivered_after_sigkill() {
    let mut broker = broker_with_ten_records(&[]);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]), (vec![acquired(0, 9, 1)], 0));
    let all = vec![
        acknowledgement(0, 2, ACCEPT),
        acknowledgement(3, 3, REJECT),
        acknowledgement(5, 5, ACCEPT),
        acknowledgement(6, 6, RELEASE),
    ];
    assert_eq!(sharer.fetch(all), (vec![acquired(6, 6, 2)], 0));
    broker.kill_and_restart();
    let mut sharer = ShareConsumer::join(broker.client(), "g", "b", "t");
    // Acquisition locks do not survive the restart, but delivery counts do.
    assert_eq!(sharer.fetch(vec![]).0, [acquired(4, 4, 2), acquired(6, 6, 3), acquired(7, 9, 2)]);
    assert_eq!(
        sharer.fetch(vec![acknowledgement(4, 4, ACCEPT), acknowledgement(6, 9, ACCEPT)]),
        (vec![], 0)
    );
    broker.kill_and_restart();
    let mut sharer = ShareConsumer::join(broker.client(), "g", "c", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
}

#[test]
fn records_of_disconnected_member_are_redelivered() {
    let broker = broker_with_ten_records(&[]);
    let mut first = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(first.fetch(vec![]).0, [acquired(0, 9, 1)]);
    let mut second = ShareConsumer::join(broker.client(), "g", "b", "t");
    assert_eq!(second.fetch(vec![]).0, []);
    // A member cannot acknowledge records that another member has acquired.
    assert_eq!(
        second.fetch(vec![acknowledgement(0, 1, ACCEPT)]).1,
        ErrorCode::InvalidRecordState.code()
    );
    // Leave a response unread, so that the connection is reset instead of closed cleanly.
    let refused = first.client.produce_frame("t", 1, &[(9, &batch(1, 10))]);
    first.client.send(&refused);
    first.client.stream.peek(&mut [0]).unwrap();
    drop(first);
    let found = eventually("the lock ends with its connection", || {
        Some(second.fetch(vec![]).0).filter(|found| !found.is_empty())
    });
    assert_eq!(found, [acquired(0, 9, 2)]);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn locks_expire_unless_renewed_and_delivery_limit_applies() {
    let broker = broker_with_ten_records(&["--group.share.record.lock.duration.ms", "3000"]);
    let mut client = broker.client();
    assert_eq!(set_group_config(&mut client, "g", "share.delivery.count.limit", "2"), 0);
    let mut first = ShareConsumer::join(broker.client(), "g", "a", "t");
    let mut second = ShareConsumer::join(broker.client(), "g", "b", "t");
    assert_eq!(first.fetch(vec![]).0, [acquired(0, 9, 1)]);
    let renewed_until = Instant::now() + Duration::from_millis(7_500);
    while Instant::now() < renewed_until {
        assert_eq!(first.fetch(vec![acknowledgement(0, 4, RENEW)]).1, 0);
        let others = second.fetch(vec![]).0;
        let is_expired = (5..=9).any(|offset| others == [acquired(offset, offset, 2)]);
        assert!(others.is_empty() || is_expired, "{others:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(first.fetch(vec![acknowledgement(0, 4, ACCEPT)]).1, 0);
    // The other records reached the delivery limit of two without an acknowledgement, so they are
    // archived.
    wait_for_start_and_lag(&mut client, (10, 0));
    assert_eq!(second.fetch(vec![]).0, []);
}

/// A group that starts at the latest offset consumes a newly added partition from its start,
/// including records produced before the first fetch.
#[test]
fn added_partition_is_consumed_from_first_record() {
    let broker = start_broker(&["--group.share.heartbeat.interval.ms", "100"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(10, 10)).unwrap().0, 0);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
    let topic = CreatePartitionsTopic { name: "t".to_owned(), count: 2, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    let grown: CreatePartitionsResponse = client.call(&request, 3);
    assert_eq!(grown.results[0].error_code, 0);
    let records = batch(5, 10);
    let frame = client.produce_frame("t", -1, &[(1, &records)]);
    client.send(&frame);
    assert_eq!(client.read_produce_response().unwrap()[0].1, 0);
    eventually("the new partition is assigned", || sharer.heartbeat() >= 2);
    sharer.partition = 1;
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 4, 1)]);
}

/// Waits until group `g` has the expected start offset and lag.
fn wait_for_start_and_lag(client: &mut Client, expected: (i64, i64)) {
    eventually(&format!("the start offset and the lag are {expected:?}"), || {
        let group = ShareOffsetsGroup { group_id: "g".to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group], with_counts: false };
        let response: DescribeShareGroupOffsetsResponse = client.call(&request, 1);
        let partition = &response.groups[0].topics[0].partitions[0];
        let found = (partition.start_offset, partition.lag);
        (found == expected).then_some(()).ok_or(found)
    });
}

/// Returns the value and the `name=value` headers of each record in the dead letter queue.
fn dead_letters(client: &mut Client) -> Vec<(Vec<u8>, Vec<String>)> {
    let (mut found, mut scratch) = (Vec::new(), Vec::new());
    visit_all(client, "dlq.g", FetchPosition { partition: 0, offset: 0 }, |batch, _| {
        for record in batch.records(&mut scratch).unwrap().map(Result::unwrap) {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let headers = record.headers().map(Result::unwrap);
            let headers =
                headers.map(|(name, value)| format!("{}={}", text(name), text(value.unwrap())));
            found.push((record.value.unwrap_or_default().to_vec(), headers.collect()));
        }
    });
    found
}

#[test]
fn archived_records_reach_dead_letter_queue_with_origin_headers() {
    let mut broker =
        broker_with_ten_records(&["--errors.deadletterqueue.auto.create.topics.enable", "true"]);
    let mut client = broker.client();
    for (name, value) in [
        ("errors.deadletterqueue.topic.name", "dlq.g"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ] {
        assert_eq!(set_group_config(&mut client, "g", name, value), 0);
    }
    // The producer's headers are kept, except those that the dead letter queue sets itself.
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    let theirs = [("trace", Some(&b"7"[..])), ("__dlq.errors.offset", Some(b"0"))];
    builder.push(1_000, Some(b"k"), Some(b"eleventh"), &theirs);
    let eleventh = builder.finish(Compression::Zstd).to_vec();
    assert_eq!(client.produce("t", -1, &eleventh).unwrap().0, 0);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 10, 1)]);
    let all = vec![
        acknowledgement(0, 1, ACCEPT),
        acknowledgement(2, 2, REJECT),
        acknowledgement(3, 4, RELEASE),
        acknowledgement(5, 9, ACCEPT),
        acknowledgement(10, 10, REJECT),
    ];
    assert_eq!(sharer.fetch(all), (vec![acquired(3, 3, 2)], 0));
    assert_eq!(sharer.fetch(vec![]), (vec![acquired(4, 4, 2)], 0));
    assert_eq!(sharer.fetch(vec![acknowledgement(3, 4, RELEASE)]), (vec![], 0));
    // Acknowledgements are durable once the response is sent, including pending dead letter writes.
    broker.kill_and_restart();
    let mut sharer = ShareConsumer::join(broker.client(), "g", "b", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
    let mut client = broker.client();
    wait_for_start_and_lag(&mut client, (11, 0));
    let letter = |offset: u8, tries: u8, why: &str| {
        let own = [
            "topic=t".to_owned(),
            "partition=0".to_owned(),
            format!("offset={offset}"),
            "group=g".to_owned(),
            format!("delivery.count={tries}"),
            format!("message={why}"),
        ];
        let own = own.map(|header| format!("__dlq.errors.{header}"));
        match offset {
            10 => (b"eleventh".to_vec(), [&["trace=7".to_owned()][..], &own].concat()),
            _ => (vec![offset; 10], own.to_vec()),
        }
    };
    let expected = [
        letter(2, 1, "Offset rejected by client."),
        letter(3, 2, "Offset delivery count exceeded the threshold."),
        letter(4, 2, "Offset delivery count exceeded the threshold."),
        letter(10, 1, "Offset rejected by client."),
    ];
    let mut found = dead_letters(&mut client);
    // The kill may fall between writing a dead letter and recording that it was written, so
    // duplicates are allowed.
    found.sort();
    found.dedup();
    assert_eq!(found, expected);
}

#[test]
fn unusable_dead_letter_queue_does_not_block_group() {
    let broker = broker_with_ten_records(&[]);
    let mut client = broker.client();
    assert_eq!(set_group_config(&mut client, "g", "errors.deadletterqueue.topic.name", "dlq.g"), 0);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 9, 1)]);
    assert_eq!(sharer.fetch(vec![acknowledgement(0, 9, REJECT)]).1, 0);
    wait_for_start_and_lag(&mut client, (10, 0));
    // The topic now exists, but it is not enabled as a dead letter queue.
    client.create("dlq.g", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 10)).unwrap().0, 0);
    assert_eq!(sharer.fetch(vec![]).0, [acquired(10, 10, 1)]);
    assert_eq!(sharer.fetch(vec![acknowledgement(10, 10, REJECT)]).1, 0);
    wait_for_start_and_lag(&mut client, (11, 0));
    assert_eq!(dead_letters(&mut client), []);
}

/// A group that consumes its own dead letter queue must not loop forever on a rejected record.
#[test]
fn group_consuming_own_dead_letter_queue_does_not_loop() {
    let broker = broker_with_ten_records(&["--errors.deadletterqueue.topic.name.prefix", ""]);
    let mut client = broker.client();
    assert_eq!(set_group_config(&mut client, "g", "errors.deadletterqueue.topic.name", "t"), 0);
    assert_eq!(
        set_topic_config(&mut client, "t", "errors.deadletterqueue.group.enable", "true"),
        0
    );
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 9, 1)]);
    assert_eq!(sharer.fetch(vec![acknowledgement(0, 9, REJECT)]), (vec![], 0));
    wait_for_start_and_lag(&mut client, (10, 0));
}

#[test]
fn invalid_share_requests_are_rejected_without_effect() {
    let broker = broker_with_ten_records(&[]);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    let error = |response: &ShareFetchResponse| ErrorCode::from_code(response.error_code);
    sharer.session_epoch = 3;
    assert_eq!(error(&sharer.share_fetch(vec![])), ErrorCode::ShareSessionNotFound);
    sharer.session_epoch = 0;
    assert_eq!(
        error(&sharer.share_fetch(vec![acknowledgement(0, 0, ACCEPT)])),
        ErrorCode::InvalidRequest
    );
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 9, 1)]);
    for wrong in [
        vec![acknowledgement(0, 10, ACCEPT)],
        vec![acknowledgement(3, 2, ACCEPT)],
        vec![acknowledgement(0, i64::MAX, ACCEPT)],
        vec![acknowledgement(i64::MIN, i64::MAX, ACCEPT)],
        vec![acknowledgement(0, 3, 5)],
        vec![acknowledgement(4, 5, ACCEPT), acknowledgement(0, 1, ACCEPT)],
        vec![AcknowledgementBatch { acknowledge_types: vec![], ..acknowledgement(0, 3, ACCEPT) }],
    ] {
        let found = sharer.fetch(wrong.clone());
        assert_eq!(found, (vec![], ErrorCode::InvalidRequest.code()), "{wrong:?}");
    }
    sharer.session_epoch -= 1;
    assert_eq!(error(&sharer.share_fetch(vec![])), ErrorCode::InvalidShareSessionEpoch);
    sharer.session_epoch += 1;
    assert_eq!(sharer.fetch(vec![acknowledgement(0, 9, ACCEPT)]), (vec![], 0));
    // A fetch for an unknown group creates no state.
    let partition = ShareFetchPartition { partition_index: 0, ..Default::default() };
    let request = ShareFetchRequest {
        group_id: Some("nobody-s".to_owned()),
        member_id: Some("x".to_owned()),
        max_records: 1,
        topics: vec![ShareFetchTopic { topic_id: sharer.topic, partitions: vec![partition] }],
        ..Default::default()
    };
    let response: ShareFetchResponse = sharer.client.call(&request, 2);
    let refused = response.responses[0].partitions[0].error_code;
    assert_eq!(refused, ErrorCode::GroupIdNotFound.code());
    for (name, value) in [("share.delivery.count.limit", "1"), ("retention.ms", "1")] {
        let refused = set_group_config(&mut sharer.client, "g", name, value);
        assert_eq!(refused, ErrorCode::InvalidConfig.code(), "{name}");
    }
}

#[test]
fn released_record_removed_by_compaction_does_not_block_group() {
    let broker = start_broker(&["--log.cleaner.backoff.ms", "50"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(set_group_config(&mut client, "g", "share.auto.offset.reset", "earliest"), 0);
    let write = |client: &mut Client| {
        let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
        builder.begin(now);
        builder.push(now, Some(b"k"), Some(b"v"), &[]);
        client.produce("t", -1, builder.finish(Compression::None)).unwrap().1
    };
    write(&mut client);
    let mut first = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(first.fetch(vec![]).0, [acquired(0, 0, 1)]);
    drop(first);
    for (name, value) in
        [("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0"), ("cleanup.policy", "compact")]
    {
        assert_eq!(set_topic_config(&mut client, "t", name, value), 0);
    }
    let mut last = 0;
    let has_first = |client: &mut Client| {
        let mut has = false;
        visit_all(client, "t", FetchPosition { partition: 0, offset: 0 }, |batch, _| {
            has |= batch.base_offset().0 == 0
        });
        has
    };
    eventually("the first record is compacted", || {
        last = write(&mut client);
        !has_first(&mut client)
    });
    let mut second = ShareConsumer::join(broker.client(), "g", "b", "t");
    let mut done = Vec::new();
    eventually("the last record is delivered", || {
        let given = second.fetch(std::mem::take(&mut done)).0;
        done.extend(
            given.iter().map(|one| acknowledgement(one.first_offset, one.last_offset, ACCEPT)),
        );
        given.last().is_some_and(|one| one.last_offset >= last)
    });
    assert_eq!(second.fetch(done), (vec![], 0));
    wait_for_start_and_lag(&mut client, (last + 1, 0));
}

#[test]
fn partition_removed_from_a_share_session_accepts_final_acks_and_acquires_nothing() {
    let broker = broker_with_ten_records(&[]);
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(0, 9, 1)]);
    sharer.forgets_partition = true;
    assert_eq!(
        sharer.fetch(vec![acknowledgement(0, 4, ACCEPT), acknowledgement(5, 9, RELEASE)]),
        (vec![], 0)
    );
    assert_eq!(sharer.fetch(vec![]), (vec![], 0));
    let mut other = ShareConsumer::join(broker.client(), "g", "b", "t");
    assert_eq!(other.fetch(vec![]).0, [acquired(5, 9, 2)]);
}

#[test]
fn offset_reset_by_duration_selects_start_offset() {
    let broker = start_broker(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    for hours in [3, 1] {
        let (mut builder, at) =
            (BatchBuilder::default(), runtime::clock::unix_ms() - hours * 3_600_000);
        builder.begin(at);
        builder.push(at, None, Some(b"v"), &[]);
        assert_eq!(client.produce("t", -1, builder.finish(Compression::None)).unwrap().0, 0);
    }
    assert_eq!(
        set_group_config(&mut client, "g", "share.auto.offset.reset", "by_duration:PT2H"),
        0
    );
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [acquired(1, 1, 1)]);
}

/// Tests the requests that partition leaders on other brokers send to the share coordinator.
#[test]
fn share_state_write_with_stale_leader_or_state_epoch_is_fenced() {
    let mut broker = broker_with_ten_records(&[]);
    let (topic_id, group_id) =
        (ShareConsumer::join(broker.client(), "g", "a", "t").topic, "h".to_owned());
    let read = |client: &mut Client| {
        let partitions = vec![ReadStatePartition { partition: 0, leader_epoch: 4 }];
        let (group_id, topics) = (group_id.clone(), vec![ReadStateTopic { topic_id, partitions }]);
        let response: ReadShareGroupStateResponse =
            client.call(&ReadShareGroupStateRequest { group_id, topics }, 0);
        let reported = &response.results[0].partitions[0];
        (ErrorCode::from_code(reported.error_code), reported.start_offset)
    };
    let mut client = broker.client();
    assert_eq!(read(&mut client).0, ErrorCode::InvalidRequest, "not initialized");
    let partitions =
        vec![InitializeStatePartition { partition: 0, state_epoch: 2, start_offset: 1 }];
    let topics = vec![InitializeStateTopic { topic_id, partitions }];
    let begin = InitializeShareGroupStateRequest { group_id: group_id.clone(), topics };
    let _: InitializeShareGroupStateResponse = client.call(&begin, 0);
    for (state_epoch, leader_epoch, start_offset, error) in [
        (2, 4, 5, ErrorCode::None),
        (2, 3, 6, ErrorCode::FencedLeaderEpoch),
        (1, 4, 7, ErrorCode::FencedStateEpoch),
    ] {
        let state =
            WriteStatePartition { state_epoch, leader_epoch, start_offset, ..Default::default() };
        let topics = vec![WriteStateTopic { topic_id, partitions: vec![state] }];
        let write = WriteShareGroupStateRequest { group_id: group_id.clone(), topics };
        let response: WriteShareGroupStateResponse = client.call(&write, 1);
        assert_eq!(response.results[0].partitions[0].error_code, error.code());
    }
    broker.kill_and_restart();
    assert_eq!(read(&mut broker.client()), (ErrorCode::None, 5));
}

#[test]
fn last_attempt_is_alone_in_a_response_for_several_partitions() {
    let broker = start_broker(&["--weir.shards", "2", "--weir.metrics.listen", "127.0.0.1:0"]);
    let mut client = broker.client();
    client.create("t", 3);
    assert_eq!(set_group_config(&mut client, "g", "share.auto.offset.reset", "earliest"), 0);
    let records = batch(4, 10);
    let frame = client.produce_frame("t", -1, &[(0, &records), (1, &records), (2, &records)]);
    client.send(&frame);
    client.read_produce_response().unwrap();
    let mut sharer = ShareConsumer::join(broker.client(), "g", "a", "t");
    let (mut held, mut last_attempts) = ([vec![], vec![], vec![]], 0);
    for turn in 0..300 {
        // The partitions release at different rates, so that their delivery counts differ.
        sharer.partition = [0, 0, 1, 0, 2, 1][turn % 6];
        let response = sharer.share_fetch(std::mem::take(&mut held[sharer.partition as usize]));
        sharer.session_epoch += 1;
        let mut counts = Vec::new();
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let held = &mut held[partition.partition_index as usize];
            for one in &partition.acquired_records {
                counts.extend((one.first_offset..=one.last_offset).map(|_| one.delivery_count));
                held.push(acknowledgement(one.first_offset, one.last_offset, RELEASE));
            }
            held.sort_by_key(|one| one.first_offset);
        }
        assert!(counts == [5] || !counts.contains(&5), "{counts:?}");
        last_attempts += usize::from(counts == [5]);
    }
    assert_eq!(last_attempts, 12);
    broker.wait_for_log(&["Archived a record", "group=g", "partition=t-1"]);
    let page = broker.get("/metrics/groups").unwrap();
    let sample = r#"weir_share_archived_total{group="g",topic="t",partition="1"} 4"#;
    assert!(page.contains(sample), "{page}");
}
