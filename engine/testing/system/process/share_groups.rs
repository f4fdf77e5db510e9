//! Share groups of the real program, byte by byte: what members are given, what they are refused, and what is left after
//! kill -9.

use crate::common::sharer::{Sharer, given, said, set_on_group, set_on_topic};
use crate::common::{Broker, Client, batch, visit_all};
use model::{BatchBuilder, Compression, ErrorCode};
use std::time::{Duration, Instant};
use wire::fetch::FetchAsk;
use wire::messages::*;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A broker with ten records of a topic, for a group that begins with them.
fn with_ten(args: &[&str]) -> Broker {
    let broker = Broker::start(args);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(10, 10)).unwrap().0, 0);
    assert_eq!(set_on_group(&mut client, "g", "share.auto.offset.reset", "earliest"), 0);
    broker
}

#[test]
fn what_was_accepted_never_comes_again_and_the_rest_does() {
    let mut broker = with_ten(&[]);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]), (vec![given(0, 9, 1)], 0));
    let all = vec![said(0, 2, ACCEPT), said(3, 3, REJECT), said(5, 5, ACCEPT), said(6, 6, RELEASE)];
    assert_eq!(sharer.fetch(all), (vec![given(6, 6, 2)], 0));
    broker.kill_and_start_again();
    let mut sharer = Sharer::join(broker.client(), "g", "b", "t");
    // Locks ended with the broker. What was given once more counts as that.
    assert_eq!(sharer.fetch(vec![]).0, [given(4, 4, 2), given(6, 6, 3), given(7, 9, 2)]);
    assert_eq!(sharer.fetch(vec![said(4, 4, ACCEPT), said(6, 9, ACCEPT)]), (vec![], 0));
    broker.kill_and_start_again();
    let mut sharer = Sharer::join(broker.client(), "g", "c", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
}

#[test]
fn others_get_the_records_of_who_is_gone() {
    let broker = with_ten(&[]);
    let mut first = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(first.fetch(vec![]).0, [given(0, 9, 1)]);
    let mut second = Sharer::join(broker.client(), "g", "b", "t");
    assert_eq!(second.fetch(vec![]).0, []);
    // Of what others work on it can say nothing.
    assert_eq!(second.fetch(vec![said(0, 1, ACCEPT)]).1, ErrorCode::InvalidRecordState.code());
    // An answer that it never read: the connection is reset, and not closed in order.
    let refused = first.client.produce_frame("t", 1, &[(9, &batch(1, 10))]);
    first.client.send(&refused);
    std::thread::sleep(Duration::from_millis(300));
    drop(first);
    let until = Instant::now() + Duration::from_secs(10);
    loop {
        let found = second.fetch(vec![]).0;
        if !found.is_empty() {
            assert_eq!(found, [given(0, 9, 2)]);
            break;
        }
        assert!(Instant::now() < until, "the lock outlives its connection");
    }
}

#[test]
fn locks_run_out_unless_they_are_renewed_and_tries_are_counted() {
    let broker = with_ten(&["--group.share.record.lock.duration.ms", "3000"]);
    let mut client = broker.client();
    assert_eq!(set_on_group(&mut client, "g", "share.delivery.count.limit", "2"), 0);
    let mut first = Sharer::join(broker.client(), "g", "a", "t");
    let mut second = Sharer::join(broker.client(), "g", "b", "t");
    assert_eq!(first.fetch(vec![]).0, [given(0, 9, 1)]);
    let renewed_until = Instant::now() + Duration::from_millis(7_500);
    while Instant::now() < renewed_until {
        assert_eq!(first.fetch(vec![said(0, 4, RENEW)]).1, 0);
        let others = second.fetch(vec![]).0;
        assert!(others.is_empty() || others == [given(5, 9, 2)], "{others:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(first.fetch(vec![said(0, 4, ACCEPT)]).1, 0);
    // The others were given twice, and nobody did them: they are given up.
    until_start_and_lag_are(&mut client, (10, 0));
    assert_eq!(second.fetch(vec![]).0, []);
}

/// A group that begins at the end has all of a partition that comes later: what was sent before its first fetch, too.
#[test]
fn a_partition_that_comes_later_is_worked_on_from_its_first_record() {
    let broker = Broker::start(&["--group.share.heartbeat.interval.ms", "100"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", -1, &batch(10, 10)).unwrap().0, 0);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
    let topic = CreatePartitionsTopic { name: "t".to_owned(), count: 2, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    let grown: CreatePartitionsResponse = client.ask(&request, 3);
    assert_eq!(grown.results[0].error_code, 0);
    let records = batch(5, 10);
    let frame = client.produce_frame("t", -1, &[(1, &records)]);
    client.send(&frame);
    assert_eq!(client.produced().unwrap()[0].1, 0);
    let until = Instant::now() + Duration::from_secs(10);
    while sharer.beat() < 2 {
        assert!(Instant::now() < until, "the group does not hear of the new partition");
        std::thread::sleep(Duration::from_millis(20));
    }
    sharer.partition = 1;
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 4, 1)]);
}

/// A group's start and lag are these soon.
fn until_start_and_lag_are(client: &mut Client, expected: (i64, i64)) {
    let until = Instant::now() + Duration::from_secs(20);
    loop {
        let group = ShareOffsetsGroup { group_id: "g".to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group], with_counts: false };
        let answer: DescribeShareGroupOffsetsResponse = client.ask(&request, 1);
        let partition = &answer.groups[0].topics[0].partitions[0];
        if (partition.start_offset, partition.lag) == expected {
            return;
        }
        assert!(Instant::now() < until, "{partition:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// What a dead letter has: its value, and its headers as `name=value`.
fn letters(client: &mut Client) -> Vec<(Vec<u8>, Vec<String>)> {
    let (mut found, mut scratch) = (Vec::new(), Vec::new());
    visit_all(client, "dlq.g", FetchAsk { partition: 0, offset: 0 }, |batch, _| {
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
fn what_is_given_up_comes_to_the_dead_letter_queue_with_where_it_was() {
    let mut broker = with_ten(&["--errors.deadletterqueue.auto.create.topics.enable", "true"]);
    let mut client = broker.client();
    for (name, value) in [
        ("errors.deadletterqueue.topic.name", "dlq.g"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ] {
        assert_eq!(set_on_group(&mut client, "g", name, value), 0);
    }
    // A producer's headers stay, but for those that a letter has itself.
    let mut builder = BatchBuilder::default();
    builder.begin(1_000);
    let theirs = [("trace", Some(&b"7"[..])), ("__dlq.errors.offset", Some(b"0"))];
    builder.push(1_000, Some(b"k"), Some(b"eleventh"), &theirs);
    let eleventh = builder.finish(Compression::Zstd).to_vec();
    assert_eq!(client.produce("t", -1, &eleventh).unwrap().0, 0);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 10, 1)]);
    let all = vec![
        said(0, 1, ACCEPT),
        said(2, 2, REJECT),
        said(3, 4, RELEASE),
        said(5, 9, ACCEPT),
        said(10, 10, REJECT),
    ];
    assert_eq!(sharer.fetch(all), (vec![given(3, 4, 2)], 0));
    assert_eq!(sharer.fetch(vec![said(3, 4, RELEASE)]), (vec![], 0));
    // What is answered is kept, also what is still to be written to the queue.
    broker.kill_and_start_again();
    let mut sharer = Sharer::join(broker.client(), "g", "b", "t");
    assert_eq!(sharer.fetch(vec![]).0, []);
    let mut client = broker.client();
    until_start_and_lag_are(&mut client, (11, 0));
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
    let mut found = letters(&mut client);
    // The kill may have come between a letter and the note that it was written.
    found.sort();
    found.dedup();
    assert_eq!(found, expected);
}

#[test]
fn a_dead_letter_queue_that_takes_nothing_does_not_hold_up_the_group() {
    let broker = with_ten(&[]);
    let mut client = broker.client();
    assert_eq!(set_on_group(&mut client, "g", "errors.deadletterqueue.topic.name", "dlq.g"), 0);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 9, 1)]);
    assert_eq!(sharer.fetch(vec![said(0, 9, REJECT)]).1, 0);
    until_start_and_lag_are(&mut client, (10, 0));
    // It is there now, but nobody has said that it may be such a queue.
    client.create("dlq.g", 1);
    assert_eq!(client.produce("t", -1, &batch(1, 10)).unwrap().0, 0);
    assert_eq!(sharer.fetch(vec![]).0, [given(10, 10, 1)]);
    assert_eq!(sharer.fetch(vec![said(10, 10, REJECT)]).1, 0);
    until_start_and_lag_are(&mut client, (11, 0));
    assert_eq!(letters(&mut client), []);
}

/// Who works on the letters themselves and rejects one does not get it again, and again.
#[test]
fn a_group_that_works_on_its_own_dead_letter_queue_comes_to_an_end() {
    let broker = with_ten(&["--errors.deadletterqueue.topic.name.prefix", ""]);
    let mut client = broker.client();
    assert_eq!(set_on_group(&mut client, "g", "errors.deadletterqueue.topic.name", "t"), 0);
    assert_eq!(set_on_topic(&mut client, "t", "errors.deadletterqueue.group.enable", "true"), 0);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 9, 1)]);
    assert_eq!(sharer.fetch(vec![said(0, 9, REJECT)]), (vec![], 0));
    until_start_and_lag_are(&mut client, (10, 0));
}

#[test]
fn what_no_member_can_mean_is_refused_and_changes_nothing() {
    let broker = with_ten(&[]);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    let error = |answer: &ShareFetchResponse| ErrorCode::from_code(answer.error_code);
    sharer.session_epoch = 3;
    assert_eq!(error(&sharer.ask(vec![])), ErrorCode::ShareSessionNotFound);
    sharer.session_epoch = 0;
    assert_eq!(error(&sharer.ask(vec![said(0, 0, ACCEPT)])), ErrorCode::InvalidRequest);
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 9, 1)]);
    for wrong in [
        vec![said(0, 10, ACCEPT)],
        vec![said(3, 2, ACCEPT)],
        vec![said(0, i64::MAX, ACCEPT)],
        vec![said(i64::MIN, i64::MAX, ACCEPT)],
        vec![said(0, 3, 5)],
        vec![said(4, 5, ACCEPT), said(0, 1, ACCEPT)],
        vec![AcknowledgementBatch { acknowledge_types: vec![], ..said(0, 3, ACCEPT) }],
    ] {
        let found = sharer.fetch(wrong.clone());
        assert_eq!(found, (vec![], ErrorCode::InvalidRequest.code()), "{wrong:?}");
    }
    sharer.session_epoch -= 1;
    assert_eq!(error(&sharer.ask(vec![])), ErrorCode::InvalidShareSessionEpoch);
    sharer.session_epoch += 1;
    assert_eq!(sharer.fetch(vec![said(0, 9, ACCEPT)]), (vec![], 0));
    // Who is in no group leaves nothing behind.
    let partition = ShareFetchPartition { partition_index: 0, ..Default::default() };
    let request = ShareFetchRequest {
        group_id: Some("nobody-s".to_owned()),
        member_id: Some("x".to_owned()),
        max_records: 1,
        topics: vec![ShareFetchTopic { topic_id: sharer.topic, partitions: vec![partition] }],
        ..Default::default()
    };
    let answer: ShareFetchResponse = sharer.client.ask(&request, 2);
    let refused = answer.responses[0].partitions[0].error_code;
    assert_eq!(refused, ErrorCode::GroupIdNotFound.code());
    for (name, value) in [("share.delivery.count.limit", "1"), ("retention.ms", "1")] {
        let refused = set_on_group(&mut sharer.client, "g", name, value);
        assert_eq!(refused, ErrorCode::InvalidConfig.code(), "{name}");
    }
}

#[test]
fn a_record_that_was_given_back_and_compacted_away_holds_up_nobody() {
    let broker = Broker::start(&["--log.cleaner.backoff.ms", "50"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(set_on_group(&mut client, "g", "share.auto.offset.reset", "earliest"), 0);
    let write = |client: &mut Client| {
        let (mut builder, now) = (BatchBuilder::default(), runtime::clock::unix_ms());
        builder.begin(now);
        builder.push(now, Some(b"k"), Some(b"v"), &[]);
        client.produce("t", -1, builder.finish(Compression::None)).unwrap().1
    };
    write(&mut client);
    let mut first = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(first.fetch(vec![]).0, [given(0, 0, 1)]);
    drop(first);
    for (name, value) in
        [("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0"), ("cleanup.policy", "compact")]
    {
        assert_eq!(set_on_topic(&mut client, "t", name, value), 0);
    }
    let (until, mut last) = (Instant::now() + Duration::from_secs(30), 0);
    let has_first = |client: &mut Client| {
        let mut has = false;
        visit_all(client, "t", FetchAsk { partition: 0, offset: 0 }, |batch, _| {
            has |= batch.base_offset().0 == 0
        });
        has
    };
    while has_first(&mut client) {
        assert!(Instant::now() < until, "it is not compacted");
        last = write(&mut client);
        std::thread::sleep(Duration::from_millis(20));
    }
    let mut second = Sharer::join(broker.client(), "g", "b", "t");
    let mut done = Vec::new();
    while done.last().is_none_or(|one: &AcknowledgementBatch| one.last_offset < last) {
        assert!(Instant::now() < until, "{done:?}");
        let given = second.fetch(done).0;
        done = given.iter().map(|one| said(one.first_offset, one.last_offset, ACCEPT)).collect();
    }
    assert_eq!(second.fetch(done), (vec![], 0));
    until_start_and_lag_are(&mut client, (last + 1, 0));
}

#[test]
fn who_has_lost_a_partition_says_its_last_word_and_is_given_nothing() {
    let broker = with_ten(&[]);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [given(0, 9, 1)]);
    sharer.forgets = true;
    assert_eq!(sharer.fetch(vec![said(0, 4, ACCEPT), said(5, 9, RELEASE)]), (vec![], 0));
    assert_eq!(sharer.fetch(vec![]), (vec![], 0));
    let mut other = Sharer::join(broker.client(), "g", "b", "t");
    assert_eq!(other.fetch(vec![]).0, [given(5, 9, 2)]);
}

#[test]
fn a_group_begins_so_long_ago_as_it_is_told() {
    let broker = Broker::start(&[]);
    let mut client = broker.client();
    client.create("t", 1);
    for hours in [3, 1] {
        let (mut builder, at) =
            (BatchBuilder::default(), runtime::clock::unix_ms() - hours * 3_600_000);
        builder.begin(at);
        builder.push(at, None, Some(b"v"), &[]);
        assert_eq!(client.produce("t", -1, builder.finish(Compression::None)).unwrap().0, 0);
    }
    assert_eq!(set_on_group(&mut client, "g", "share.auto.offset.reset", "by_duration:PT2H"), 0);
    let mut sharer = Sharer::join(broker.client(), "g", "a", "t");
    assert_eq!(sharer.fetch(vec![]).0, [given(1, 1, 1)]);
}

/// What the leaders of other brokers ask of the share coordinator.
#[test]
fn a_state_is_kept_only_for_its_latest_leader_and_epoch() {
    let mut broker = with_ten(&[]);
    let (topic_id, group_id) = (Sharer::join(broker.client(), "g", "a", "t").topic, "h".to_owned());
    let read = |client: &mut Client| {
        let partitions = vec![ReadStatePartition { partition: 0, leader_epoch: 4 }];
        let (group_id, topics) = (group_id.clone(), vec![ReadStateTopic { topic_id, partitions }]);
        let told: ReadShareGroupStateResponse =
            client.ask(&ReadShareGroupStateRequest { group_id, topics }, 0);
        let told = &told.results[0].partitions[0];
        (ErrorCode::from_code(told.error_code), told.start_offset)
    };
    let mut client = broker.client();
    assert_eq!(read(&mut client).0, ErrorCode::InvalidRequest, "none was begun");
    let partitions =
        vec![InitializeStatePartition { partition: 0, state_epoch: 2, start_offset: 1 }];
    let topics = vec![InitializeStateTopic { topic_id, partitions }];
    let begin = InitializeShareGroupStateRequest { group_id: group_id.clone(), topics };
    let _: InitializeShareGroupStateResponse = client.ask(&begin, 0);
    for (state_epoch, leader_epoch, start_offset, error) in [
        (2, 4, 5, ErrorCode::None),
        (2, 3, 6, ErrorCode::FencedLeaderEpoch),
        (1, 4, 7, ErrorCode::FencedStateEpoch),
    ] {
        let state =
            WriteStatePartition { state_epoch, leader_epoch, start_offset, ..Default::default() };
        let topics = vec![WriteStateTopic { topic_id, partitions: vec![state] }];
        let write = WriteShareGroupStateRequest { group_id: group_id.clone(), topics };
        let told: WriteShareGroupStateResponse = client.ask(&write, 1);
        assert_eq!(told.results[0].partitions[0].error_code, error.code());
    }
    broker.kill_and_start_again();
    assert_eq!(read(&mut broker.client()), (ErrorCode::None, 5));
}
