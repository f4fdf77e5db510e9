//! Generates random requests for consumer, share and streams groups, from both well-behaved and
//! misbehaving members.

use super::Side;
use super::requests::{Generator, TestRequest};
use model::TopicId;
use wire::messages::*;

const CONSUMERS: &str = "consumers";
pub(crate) const SHARERS: &str = "sharers";
const STREAMS: &str = "streams";
/// The topics that members subscribe to. No random request changes them, because Weir applies such
/// a change at once and Kafka at the next heartbeat, after which their epochs differ.
pub(crate) const FIXED_TOPICS: [&str; 2] = ["fixed-a", "fixed-b"];
/// The source topic of streams groups. All assignors give one task to the same of two members.
pub(crate) const ONE_PARTITION: &str = "fixed-one";

/// Placeholders for the member's current epoch and for its previous epoch.
const CURRENT_EPOCH: i32 = -7;
const PREVIOUS_EPOCH: i32 = -8;
/// Placeholder for the member's whole current assignment.
const OWN_PARTITIONS: TopicId = TopicId([0xdd; 16]);
/// Long enough that no member is removed from its group during the test.
const REBALANCE_TIMEOUT_MS: i32 = 1_800_000;

/// The epoch and assignment that a cluster last returned to a member.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberState {
    epoch: i32,
    /// The member epoch before the current one.
    previous_epoch: i32,
    partitions: Vec<TopicIdPartitions>,
    tasks: Vec<TaskIds>,
}

fn resolve_epoch(group: &str, member: &str, epoch: &mut i32, side: &Side) {
    let reported = side.member_states.get(&(group.to_owned(), member.to_owned()));
    match *epoch {
        CURRENT_EPOCH => *epoch = reported.map_or(0, |reported| reported.epoch),
        PREVIOUS_EPOCH => *epoch = reported.map_or(-1, |reported| reported.previous_epoch),
        _ => {}
    }
}

/// Records a member's new epoch and returns its state. A negative epoch means that the member left,
/// and removes it.
fn record_epoch<'s>(
    (group, member): (&str, &str),
    (requested, epoch): (i32, i32),
    side: &'s mut Side,
) -> Option<&'s mut MemberState> {
    let key = (group.to_owned(), member.to_owned());
    if epoch < 0 {
        side.member_states.remove(&key);
        return None;
    }
    let reported = side.member_states.entry(key).or_default();
    if requested == 0 {
        // No client sends an epoch from before its last join.
        (reported.previous_epoch, reported.epoch) = (epoch, epoch);
    } else if reported.epoch != epoch {
        (reported.previous_epoch, reported.epoch) = (reported.epoch, epoch);
    }
    Some(reported)
}

/// Removes the partitions that have neither records nor an error. Whether Kafka lists one depends on
/// whether it has loaded the partition's state in time.
pub(crate) fn drop_idle(response: &mut ShareFetchResponse, _: &ShareFetchRequest, _: &mut Side) {
    for topic in &mut response.responses {
        topic.partitions.retain(|one| {
            (one.error_code, one.acknowledge_error_code) != (0, 0)
                || !one.acquired_records.is_empty()
        });
    }
    response.responses.retain(|topic| !topic.partitions.is_empty());
}

impl Generator {
    /// Picks a group ID, usually that of the group with the requested type.
    fn group_of(&mut self, kind: &str) -> String {
        let others = [CONSUMERS, SHARERS, STREAMS, "another", ""];
        if self.one_in(12) { self.pick(&others).to_owned() } else { kind.to_owned() }
    }

    fn member(&mut self) -> String {
        self.pick(&["m1", "m1", "m1", "m2", "m2", "m2", "m3", "stranger", ""]).to_owned()
    }

    fn epoch(&mut self) -> i32 {
        self.pick(&[
            0,
            0,
            0,
            CURRENT_EPOCH,
            CURRENT_EPOCH,
            CURRENT_EPOCH,
            CURRENT_EPOCH,
            CURRENT_EPOCH,
            PREVIOUS_EPOCH,
            -1,
            -2,
            -3,
            9999,
        ])
    }

    /// Picks a topic that a member may have subscribed to, or any other.
    pub(crate) fn consumed_topic(&mut self) -> String {
        if self.one_in(3) { self.pick(&FIXED_TOPICS).to_owned() } else { self.topic() }
    }

    fn subscription(&mut self) -> Option<Vec<String>> {
        let [a, b] = FIXED_TOPICS;
        let names: [Option<&[&str]>; 6] =
            [Some(&[a]), Some(&[a, b]), Some(&[b]), Some(&["missing"]), Some(&[]), None];
        let names = names[self.below(names.len())];
        names.map(|names| names.iter().map(|name| (*name).to_owned()).collect())
    }

    pub(crate) fn consumer_heartbeat(&mut self) -> TestRequest {
        let member_epoch = self.epoch();
        let joins = member_epoch == 0 && !self.one_in(6);
        let all = TopicIdPartitions { topic_id: OWN_PARTITIONS, partitions: Vec::new() };
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group_of(CONSUMERS),
            member_id: self.member(),
            member_epoch,
            instance_id: self
                .pick(&[None, None, None, None, None, None, Some("i"), Some("")])
                .map(str::to_owned),
            rack_id: self.pick(&[None, None, None, None, Some("r"), Some("")]).map(str::to_owned),
            rebalance_timeout_ms: joins.then_some(REBALANCE_TIMEOUT_MS),
            subscribed_topic_names: if joins || self.one_in(5) {
                self.subscription()
            } else {
                None
            },
            subscribed_topic_regex: None,
            server_assignor: self
                .pick(&[Some("range"), Some("range"), Some("range"), None, Some("nosuch")])
                .map(str::to_owned),
            topic_partitions: match joins {
                true => Some(Vec::new()),
                false => self.pick(&[true, true, true, false]).then(|| vec![all]),
            },
        };
        // A client is static either always or never.
        if member_epoch == 0 && request.instance_id.as_deref() != Some("") {
            request.instance_id = (request.member_id == "m3").then(|| "i".to_owned());
        }
        // Weir raises the group epoch for a new member without topics, and Kafka does not.
        if member_epoch == 0 && request.subscribed_topic_names.as_ref().is_some_and(Vec::is_empty) {
            request.subscribed_topic_names = Some(vec!["missing".to_owned()]);
        }
        // Only the range assignor prescribes which member gets which partition.
        if joins {
            request.server_assignor.get_or_insert_with(|| "range".to_owned());
        }
        // In v0 the broker would generate the ID, whose random order decides the assignment.
        self.next_version = request.member_id.is_empty().then_some(1);
        self.request_with_hooks::<ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse>(
            request,
            true,
            |request, side| {
                let (group, member) = (&request.group_id, &request.member_id);
                resolve_epoch(group, member, &mut request.member_epoch, side);
                // Kafka refuses a static member that rejoins under its own member ID. Weir admits it,
                // because a fenced member does that.
                let is_member = side.member_states.contains_key(&(group.clone(), member.clone()));
                request
                    .instance_id
                    .take_if(|id| is_member && request.member_epoch == 0 && !id.is_empty());
                let is_own = |all: &Vec<TopicIdPartitions>| {
                    all.first().is_some_and(|first| first.topic_id == OWN_PARTITIONS)
                };
                if request.topic_partitions.as_ref().is_some_and(is_own) {
                    let reported = side.member_states.get(&(group.clone(), member.clone()));
                    request.topic_partitions = reported.map(|reported| reported.partitions.clone());
                }
            },
            |response, request, side| {
                if response.error_code == 0 {
                    let member = response.member_id.as_ref().unwrap_or(&request.member_id);
                    let reported = record_epoch(
                        (&request.group_id, member),
                        (request.member_epoch, response.member_epoch),
                        side,
                    );
                    if let (Some(reported), Some(assigned)) = (reported, &response.assignment) {
                        reported.partitions.clone_from(&assigned.topic_partitions);
                    }
                }
            },
        )
    }

    pub(crate) fn share_heartbeat(&mut self) -> TestRequest {
        let member_epoch = self.epoch();
        let joins = member_epoch == 0 && !self.one_in(6);
        let mut request = ShareGroupHeartbeatRequest {
            group_id: self.group_of(SHARERS),
            member_id: self.member(),
            member_epoch,
            rack_id: self.pick(&[None, None, None, None, Some("r"), Some("")]).map(str::to_owned),
            subscribed_topic_names: if joins || self.one_in(5) {
                self.subscription()
            } else {
                None
            },
        };
        // Kafka assigns a topic that is new to the group at a heartbeat that depends on timing, and
        // each assignor divides a topic among several members in its own way.
        let own = ["m1", "m2"].iter().position(|member| *member == request.member_id);
        let own = own.filter(|_| request.group_id == SHARERS).map(|at| FIXED_TOPICS[at]);
        for topic in request.subscribed_topic_names.iter_mut().flatten() {
            if Some(topic.as_str()) != own {
                topic.insert_str(0, "missing-");
            }
        }
        self.request_with_hooks::<ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse>(
            request,
            true,
            |request, side| {
                let (group, member) = (&request.group_id, &request.member_id);
                resolve_epoch(group, member, &mut request.member_epoch, side);
            },
            |response, request, side| {
                if response.error_code == 0 {
                    let epochs = (request.member_epoch, response.member_epoch);
                    record_epoch((&request.group_id, &request.member_id), epochs, side);
                }
            },
        )
    }

    pub(crate) fn streams_heartbeat(&mut self) -> TestRequest {
        let member_epoch = self.epoch();
        let joins = member_epoch == 0 && !self.one_in(6);
        let subtopology = Subtopology {
            subtopology_id: "0".to_owned(),
            source_topics: vec![ONE_PARTITION.to_owned()],
            ..Default::default()
        };
        let epoch = self.pick(&[0, 0, 0, 0, -1]);
        let tasks = |has: bool| has.then(Vec::new);
        let request = StreamsGroupHeartbeatRequest {
            group_id: self.group_of(STREAMS),
            member_id: if joins {
                self.pick(&["m1", "m1", "m2", "m2", ""]).to_owned()
            } else {
                self.member()
            },
            member_epoch,
            rebalance_timeout_ms: joins.then_some(REBALANCE_TIMEOUT_MS),
            topology: joins.then(|| Topology { epoch, subtopologies: vec![subtopology] }),
            active_tasks: tasks(joins || self.one_in(2)),
            standby_tasks: tasks(joins || self.one_in(2)),
            warmup_tasks: tasks(joins || self.one_in(2)),
            process_id: joins.then(|| "p".to_owned()),
            client_tags: joins.then(Vec::new),
            ..Default::default()
        };
        self.request_with_hooks::<StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse>(
            request,
            true,
            |request, side| {
                let (group, member) = (&request.group_id, &request.member_id);
                resolve_epoch(group, member, &mut request.member_epoch, side);
                let reported = side.member_states.get(&(group.clone(), member.clone()));
                if let (Some(reported), true, Some(tasks)) =
                    (reported, request.member_epoch > 0, &mut request.active_tasks)
                {
                    tasks.clone_from(&reported.tasks);
                }
            },
            |response, request, side| {
                if response.error_code == 0 {
                    let (group, member) = (&request.group_id, &request.member_id);
                    let reported = record_epoch(
                        (group, member),
                        (request.member_epoch, response.member_epoch),
                        side,
                    );
                    if let (Some(reported), Some(tasks)) = (reported, &response.active_tasks) {
                        reported.tasks.clone_from(tasks);
                    }
                }
            },
        )
    }

    pub(crate) fn describe_newer_groups(&mut self) -> TestRequest {
        let kind = self.pick(&[CONSUMERS, SHARERS, STREAMS]);
        let group_ids = self.some(2, |g| g.group_of(kind));
        let include_authorized_operations = self.one_in(4);
        match kind {
            CONSUMERS => self.plain::<_, ConsumerGroupDescribeResponse>(
                ConsumerGroupDescribeRequest { group_ids, include_authorized_operations },
                false,
            ),
            SHARERS => self.plain::<_, ShareGroupDescribeResponse>(
                ShareGroupDescribeRequest { group_ids, include_authorized_operations },
                false,
            ),
            _ => self.plain::<_, StreamsGroupDescribeResponse>(
                StreamsGroupDescribeRequest {
                    group_ids,
                    include_authorized_operations,
                    ..Default::default()
                },
                false,
            ),
        }
    }

    /// Generates an OffsetCommit or OffsetFetch request from a consumer group member, with a valid
    /// or invalid epoch.
    pub(crate) fn offsets_of_members(&mut self) -> TestRequest {
        let (group_id, member_id) = (self.group_of(CONSUMERS), self.member());
        let epoch =
            self.pick(&[CURRENT_EPOCH, CURRENT_EPOCH, CURRENT_EPOCH, PREVIOUS_EPOCH, -1, 0, 9999]);
        if self.one_in(2) {
            let topics = self.offset_topics();
            let group = OffsetFetchGroup {
                group_id,
                member_id: Some(member_id),
                member_epoch: epoch,
                topics,
            };
            let request = OffsetFetchRequest {
                group_id: group.group_id.clone(),
                topics: group.topics.clone().or_else(|| Some(Vec::new())),
                groups: vec![group],
                ..Default::default()
            };
            return self.request_with_hooks::<OffsetFetchRequest, OffsetFetchResponse>(
                request,
                true,
                |request, side| {
                    for group in &mut request.groups {
                        let member = group.member_id.clone().unwrap_or_default();
                        resolve_epoch(&group.group_id, &member, &mut group.member_epoch, side);
                    }
                },
                |_, _, _| {},
            );
        }
        let partition = OffsetCommitPartition {
            partition_index: self.partition(),
            committed_offset: self.pick(&[0, 5, 77]),
            committed_leader_epoch: None,
            committed_metadata: None,
        };
        let name = self.consumed_topic();
        let topic_id = super::requests::placeholder(&name);
        let topic = OffsetCommitTopic { name, topic_id, partitions: vec![partition] };
        let request = OffsetCommitRequest {
            group_id,
            generation_id: epoch,
            member_id,
            topics: vec![topic],
            ..Default::default()
        };
        self.request_with_hooks::<OffsetCommitRequest, OffsetCommitResponse>(
            request,
            true,
            |request, side| {
                let (group, member) = (&request.group_id, &request.member_id);
                resolve_epoch(group, member, &mut request.generation_id, side);
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn share_offsets(&mut self) -> TestRequest {
        let group_id = self.group_of(SHARERS);
        match self.below(4) {
            0 => {
                let topic = |g: &mut Self| AlterShareOffsetsTopic {
                    topic_name: g.topic(),
                    partitions: g.named(
                        2,
                        |g| AlterShareOffsetsPartition {
                            // Kafka fails the whole request on a negative partition.
                            partition_index: g.partition().max(0),
                            start_offset: g.pick(&[0, 1, 5]),
                        },
                        |partition| partition.partition_index.to_string(),
                    ),
                };
                let topics = self.named(2, topic, |topic| topic.topic_name.clone());
                let request = AlterShareGroupOffsetsRequest { group_id, topics };
                self.plain::<_, AlterShareGroupOffsetsResponse>(request, true)
            }
            1 => {
                let topic = |g: &mut Self| DeleteShareOffsetsTopic { topic_name: g.topic() };
                let topics = self.named(2, topic, |topic| topic.topic_name.clone());
                let request = DeleteShareGroupOffsetsRequest { group_id, topics };
                self.plain::<_, DeleteShareGroupOffsetsResponse>(request, true)
            }
            _ => {
                let topic = |g: &mut Self| ShareOffsetsTopic {
                    topic_name: g.consumed_topic(),
                    // Kafka never responds if an existing topic lacks the partition.
                    partitions: vec![g.pick(&[0, 0, 0, -1])],
                };
                let topics = self.named(2, topic, |topic| topic.topic_name.clone());
                let topics = (!self.one_in(3)).then_some(topics);
                let group = ShareOffsetsGroup { group_id, topics };
                let request =
                    DescribeShareGroupOffsetsRequest { groups: vec![group], with_counts: false };
                self.plain::<_, DescribeShareGroupOffsetsResponse>(request, false)
            }
        }
    }

    /// Generates share session requests, including acknowledgements of records that were never
    /// acquired.
    pub(crate) fn share_session(&mut self) -> TestRequest {
        // Kafka reports a partition without state at a fetch that depends on timing, so the
        // partitions either have state or do not exist.
        let (group_id, member_id) = (Some(SHARERS.to_owned()), Some(self.member()));
        let share_session_epoch = self.pick(&[0, 0, 1, 2, -1, -2, 7]);
        let describe = |g: &mut Self| AcknowledgementBatch {
            first_offset: g.pick(&[0, 3, -1]),
            last_offset: g.pick(&[0, 3, 900]),
            acknowledge_types: g.pick(&[&[1][..], &[2], &[9], &[], &[1, 1]]).to_vec(),
        };
        let has_said = self.one_in(2);
        let partition = ShareFetchPartition {
            partition_index: self.partition(),
            acknowledgement_batches: if has_said { vec![describe(self)] } else { Vec::new() },
        };
        let topic = self.pick(&[FIXED_TOPICS[0], FIXED_TOPICS[1], "missing"]);
        let topics = vec![ShareFetchTopic {
            topic_id: super::requests::placeholder(topic),
            partitions: vec![partition],
        }];
        if self.one_in(2) {
            let request = ShareAcknowledgeRequest {
                group_id,
                member_id,
                share_session_epoch,
                topics,
                ..Default::default()
            };
            return self.plain::<_, ShareAcknowledgeResponse>(request, true);
        }
        let request = ShareFetchRequest {
            group_id,
            member_id,
            share_session_epoch,
            max_records: 1,
            batch_size: 1,
            share_acquire_mode: 1,
            topics,
            ..Default::default()
        };
        self.request_with_hooks(request, true, |_, _| {}, drop_idle)
    }
}
