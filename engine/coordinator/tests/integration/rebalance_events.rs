//! Each group type reports the start of a rebalance once, with its reason.

use coordinator::{
    Client, ConsumerGroupConfig, CoordinatorConfig, DelayedResponse, GroupCoordinator, Now,
    RebalanceEvent, ShareGroupConfig, StreamsGroupConfig, Ticket,
};
use model::TopicId;
use std::collections::BTreeMap;
use wire::messages::*;

type Topics = BTreeMap<String, (TopicId, i32)>;

const NOW: Now = Now { ms: 1, unix_ms: 1 };
const MUCH_LATER: Now = Now { ms: 1_000_000, unix_ms: 1_000_000 };

fn coordinator() -> GroupCoordinator {
    let config = CoordinatorConfig {
        session_timeout_ms_min: 1_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay_ms: 0,
        groups_max: 10,
        group_size_max: 10,
        offset_metadata_bytes_max: 100,
        offsets_retention_ms: 60_000,
        consumer: ConsumerGroupConfig::default(),
        share: ShareGroupConfig::default(),
        streams: StreamsGroupConfig::default(),
    };
    GroupCoordinator::new(config, 1)
}

fn topics(partitions: i32) -> Topics {
    Topics::from([("t".to_owned(), (TopicId([1; 16]), partitions))])
}

fn only_rebalance(coordinator: &mut GroupCoordinator) -> RebalanceEvent {
    let [event] = coordinator.take_effects().rebalances.try_into().expect("one rebalance");
    event
}

#[test]
fn a_classic_rebalance_is_reported_once_with_the_reason_of_the_client() {
    let mut groups = coordinator();
    let join = |groups: &mut GroupCoordinator, ticket| {
        let request = JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 10_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupProtocol { name: "range".to_owned(), metadata: Vec::new() }],
            ..Default::default()
        };
        groups.join(NOW, 3, &request, &Client::default(), &topics(1), Ticket(ticket));
        groups.take_effects()
    };
    let first = join(&mut groups, 1);
    let DelayedResponse::Join(joined) = &first.responses[0].1 else { panic!("{first:?}") };
    let event = &first.rebalances[0];
    assert_eq!((event.reason, event.epoch), ("a member joined", joined.generation_id));

    let reason = Some("consumer poll timeout has expired.".to_owned());
    let member_id = joined.member_id.clone();
    let members = vec![LeavingMember { member_id, reason: reason.clone(), ..Default::default() }];
    let leave = LeaveGroupRequest { group_id: "g".to_owned(), members, ..Default::default() };
    groups.leave(NOW, 5, &leave, &topics(1));
    let event = only_rebalance(&mut groups);
    assert_eq!((event.reason, event.client_reason), ("a member left", reason));
    assert_eq!(event.member.as_ref(), Some(&joined.member_id));

    // The third member arrives during the rebalance that the second one started.
    assert_eq!([2, 3, 4].map(|ticket| join(&mut groups, ticket).rebalances.len()), [1, 1, 0]);
}

/// Sends a heartbeat of member `m` of group `g` in an epoch, and returns its new epoch.
fn heartbeat(groups: &mut GroupCoordinator, group_type: &str, member_epoch: i32) -> i32 {
    let (group_id, member_id, joins) = ("g".to_owned(), "m".to_owned(), member_epoch == 0);
    let (client, topics) = (Client::default(), topics(1));
    let subscribed_topic_names = joins.then(|| vec!["t".to_owned()]);
    let rebalance_timeout_ms = joins.then_some(60_000);
    match group_type {
        "consumer" => {
            let request = ConsumerGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                subscribed_topic_names,
                rebalance_timeout_ms,
                topic_partitions: joins.then(Vec::new),
                ..Default::default()
            };
            groups.consumer_heartbeat(NOW, 1, &request, &client, &topics).member_epoch
        }
        "share" => {
            let rack_id = None;
            let request = ShareGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                rack_id,
                subscribed_topic_names,
            };
            groups.share_heartbeat(NOW, &request, &client, &topics).member_epoch
        }
        _ => {
            let (subtopology_id, source_topics) = ("0".to_owned(), vec!["t".to_owned()]);
            let part = Subtopology { subtopology_id, source_topics, ..Default::default() };
            let request = StreamsGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                rebalance_timeout_ms,
                topology: joins.then(|| Topology { epoch: 0, subtopologies: vec![part] }),
                process_id: joins.then(|| "p".to_owned()),
                active_tasks: Some(Vec::new()),
                standby_tasks: Some(Vec::new()),
                warmup_tasks: Some(Vec::new()),
                ..Default::default()
            };
            groups.streams_heartbeat(NOW, &request, &client, &topics).0.member_epoch
        }
    }
}

#[test]
fn the_newer_group_types_report_joins_leaves_timeouts_and_topic_changes() {
    for group_type in ["consumer", "share", "streams"] {
        let mut groups = coordinator();
        let expect = |groups: &mut GroupCoordinator, reason: &str, member: Option<&str>| {
            let event = only_rebalance(groups);
            assert_eq!((event.group_type, event.reason), (group_type, reason));
            assert_eq!((event.group.as_str(), event.member.as_deref()), ("g", member));
        };
        let epoch = heartbeat(&mut groups, group_type, 0);
        expect(&mut groups, "a member joined", Some("m"));
        heartbeat(&mut groups, group_type, epoch);
        assert_eq!(groups.take_effects().rebalances, []);
        heartbeat(&mut groups, group_type, -1);
        expect(&mut groups, "a member left", Some("m"));
        heartbeat(&mut groups, group_type, 0);
        expect(&mut groups, "a member joined", Some("m"));
        groups.on_topics(&topics(2));
        expect(&mut groups, "the subscribed topics or their partitions changed", None);
        groups.on_time(MUCH_LATER, &topics(2));
        expect(&mut groups, "a member's session timed out", Some("m"));
    }
}
