//! Compares the Fetch codec with an independent one.

use super::*;
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable};

const LEADER: LeaderHint<'_> = LeaderHint {
    id: BrokerId(9),
    epoch: LeaderEpoch(4),
    host: "nine",
    port: 9092,
    rack: Some("east"),
};

const WHOLE: FetchHead<'_> = FetchHead { error: ErrorCode::None, session_id: 0, included: None };
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 1 << 20,
    partition_max_bytes: 9,
    read_committed: true,
};

#[test]
fn requests_and_responses_agree_with_an_independent_codec() {
    let id = TopicId::from_random([3; 16]);
    for version in 4..=18 {
        let requests =
            [FetchPosition { partition: 3, offset: 70 }, FetchPosition { partition: 1, offset: 0 }];
        let mut ours = Vec::new();
        put_request(&mut ours, version, LIMITS, "topic", id, &requests);
        let request = theirs::FetchRequest::decode(&mut &ours[..], version).unwrap();
        let mut bytes = Vec::new();
        request.encode(&mut bytes, version).unwrap();
        assert_eq!(bytes, ours, "v{version}");

        let request = FetchRequest::read(Reader::new(&ours), version).unwrap();
        assert_eq!((request.replica_id, request.max_wait_ms, request.min_bytes), (-1, 500, 1));
        let seen: Vec<_> = request.partitions().collect();
        assert_eq!((seen[0].partition, seen[0].fetch_offset), (3, 70));
        let named = TopicRef::Name("topic");
        assert_eq!(seen[1].topic, if version >= 13 { TopicRef::Id(id) } else { named });

        let results = [
            FetchResult {
                error: ErrorCode::None,
                high_watermark: 9,
                last_stable_offset: 7,
                log_start_offset: 2,
                diverging: None,
                preferred_read_replica: Some(BrokerId(4)),
                records_bytes: 5,
            },
            FetchResult::refused(ErrorCode::FencedLeaderEpoch),
        ];
        let (mut head, mut cuts) = (Vec::new(), Vec::new());
        let gone = [1, 2].map(|n| AbortedTransaction { producer_id: n, first_offset: n * 3 });
        let aborted = |index: usize| &gone[..2 - index * 2];
        let leaders = LeaderHints::new(|_, partition| (partition == 1).then_some(LEADER));
        put_response(&mut head, version, &request, WHOLE, results, aborted, leaders, |at| {
            cuts.push(at);
        });
        assert_eq!(cuts.len(), 2);
        let ours = [&head[..cuts[0]], b"batch", &head[cuts[0]..]].concat();
        let response = theirs::FetchResponse::decode(&mut &ours[..], version).unwrap();
        let preferred = response.responses[0].partitions[0].preferred_read_replica;
        assert_eq!(preferred, if version >= 11 { 4 } else { -1 }, "v{version}");
        let hint = &response.responses[0].partitions[1].current_leader;
        let nodes = response.node_endpoints.len();
        let expected = if version >= 16 { (9, 4, 1) } else { (-1, -1, 0) };
        assert_eq!((hint.leader_id.0, hint.leader_epoch, nodes), expected, "v{version}");
        let mut bytes = Vec::new();
        response.encode(&mut bytes, version).unwrap();
        assert_eq!(bytes, ours, "v{version}");
        let mut seen = Vec::new();
        read_response(Reader::new(&ours), version, |f| {
            let aborted: Vec<_> = f.aborted.collect();
            seen.push((f.partition, f.error, f.records, f.last_stable_offset, aborted));
        })
        .unwrap();
        assert_eq!(seen[0], (3, ErrorCode::None, &b"batch"[..], 7, gone.to_vec()));
        assert_eq!((seen[1].1, seen[1].4.len()), (ErrorCode::FencedLeaderEpoch, 0));
    }
}

#[test]
fn follower_identity_and_diverging_epoch_round_trip() {
    let ask = FetchPartition {
        last_fetched_epoch: Some(LeaderEpoch(4)),
        log_start_offset: 6,
        ..FetchPartition::of_consumer(
            TopicRef::Id(TopicId([3; 16])),
            FetchPosition { partition: 3, offset: 70 },
            9,
        )
    };
    for version in 13..=18 {
        let mut ours = Vec::new();
        let one = std::iter::once(ask);
        let gone = [(1, 2), (1, 3), (4, 0)].map(|(topic, index)| TopicPartition {
            topic_id: TopicId([topic; 16]),
            partition: model::PartitionIndex(index),
        });
        let forgotten = if version >= BY_ID { &gone[..] } else { &[] };
        let replica = Replica {
            id: 5,
            epoch: 77,
            session_id: 8,
            session_epoch: 9,
            forgotten,
            offers_download: false,
        };
        put_partitions_request(&mut ours, version, LIMITS, Some(replica), one);
        let request = theirs::FetchRequest::decode(&mut &ours[..], version).unwrap();
        assert_eq!((request.session_id, request.session_epoch), (8, 9));
        let read = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions);
        assert!(read.eq(forgotten.iter().map(|id| &id.partition.0)), "v{version}");
        let mut bytes = Vec::new();
        request.encode(&mut bytes, version).unwrap();
        assert_eq!(bytes, ours, "v{version}");
        let request = FetchRequest::read(Reader::new(&ours), version).unwrap();
        let epoch = if version >= 15 { 77 } else { -1 };
        assert_eq!((request.replica_id, request.replica_epoch), (5, epoch));
        let seen = request.partitions().next().unwrap();
        assert_eq!((seen.last_fetched_epoch, seen.log_start_offset), (Some(LeaderEpoch(4)), 6));
        let diverging = Some(EpochEnd { epoch: 3, end_offset: 50 });
        let result = FetchResult { diverging, ..FetchResult::refused(ErrorCode::None) };
        let mut ours = Vec::new();
        put_response(
            &mut ours,
            version,
            &request,
            WHOLE,
            [result],
            |_| &[],
            LeaderHints::none(),
            |_| {},
        );
        let response = theirs::FetchResponse::decode(&mut &ours[..], version).unwrap();
        let mut bytes = Vec::new();
        response.encode(&mut bytes, version).unwrap();
        assert_eq!(bytes, ours, "v{version}");
        let mut seen = None;
        read_response(Reader::new(&ours), version, |f| seen = f.diverging).unwrap();
        assert_eq!(seen, diverging);
    }
}

#[test]
fn corrupt_request_never_panics() {
    for version in [4, 11, 12, 15, 18] {
        let mut bytes = Vec::new();
        let requests = [FetchPosition { partition: 3, offset: 70 }];
        put_request(&mut bytes, version, LIMITS, "topic", TopicId::ZERO, &requests);
        for at in 0..bytes.len() {
            for value in [0, 1, 2, 0x7f, 0x80, 0xff] {
                let mut corrupt = bytes.clone();
                corrupt[at] = value;
                let Ok(request) = FetchRequest::read(Reader::new(&corrupt), version) else {
                    continue;
                };
                let results = request.partitions().map(|_| FetchResult::refused(ErrorCode::None));
                let out = &mut Vec::new();
                put_response(
                    out,
                    version,
                    &request,
                    WHOLE,
                    results,
                    |_| &[],
                    LeaderHints::none(),
                    |_| {},
                );
            }
        }
    }
}
