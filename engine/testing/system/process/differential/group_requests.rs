//! Generates random requests for classic groups, committed offsets and transactions.

use super::Side;
use super::requests::{Generator, TestRequest, placeholder};
use model::LeaderEpoch;
use wire::messages::*;

/// A group that always has a committed offset. `Generator::ordinary` creates it.
pub(crate) const PAYERS: &str = "payers";

impl Generator {
    pub(crate) fn offset_commit(&mut self) -> TestRequest {
        let topics = self.named(
            2,
            |g| OffsetCommitTopic {
                partitions: g.named(
                    2,
                    |g| OffsetCommitPartition {
                        partition_index: g.partition(),
                        committed_offset: g.pick(&[0, 5, 77, -1, -2]),
                        committed_leader_epoch: g.pick(&[None, None, Some(LeaderEpoch(3))]),
                        committed_metadata: {
                            let long = "m".repeat(4097);
                            [None, Some(String::new()), Some("note".to_owned()), Some(long)]
                                [g.pick(&[0, 1, 2, 2, 2, 3])]
                            .clone()
                        },
                    },
                    |p| p.partition_index.to_string(),
                ),
                ..g.commit_topic()
            },
            |topic| topic.name.clone(),
        );
        let request = OffsetCommitRequest {
            group_id: self.group(),
            generation_id: self.pick(&[-1, -1, -1, 0, 1, 5]),
            member_id: self.pick(&["", "", "", "stranger", "own"]).to_owned(),
            group_instance_id: None,
            retention_time_ms: None,
            topics,
        };
        self.request_with_hooks::<OffsetCommitRequest, OffsetCommitResponse>(
            request,
            true,
            |request, side| {
                resolve_member(
                    &request.group_id,
                    &mut request.member_id,
                    &mut request.generation_id,
                    side,
                );
            },
            |_, _, _| {},
        )
    }

    /// Picks a topic, identified by name and, for newer versions, by ID.
    fn commit_topic(&mut self) -> OffsetCommitTopic {
        let name = self.topic();
        OffsetCommitTopic { topic_id: placeholder(&name), name, partitions: Vec::new() }
    }

    pub(crate) fn offset_topics(&mut self) -> Option<Vec<OffsetFetchTopic>> {
        (!self.one_in(3)).then(|| {
            let topic = |g: &mut Self| {
                let name = g.consumed_topic();
                let (topic_id, partition_indexes) = (placeholder(&name), g.partitions());
                OffsetFetchTopic { name, topic_id, partition_indexes }
            };
            self.named(2, topic, |topic| topic.name.clone())
        })
    }

    pub(crate) fn offset_fetch(&mut self) -> TestRequest {
        let groups = self.some(2, |g| OffsetFetchGroup {
            group_id: if g.one_in(5) { PAYERS.to_owned() } else { g.group() },
            member_id: None,
            member_epoch: -1,
            topics: g.offset_topics(),
        });
        let request = OffsetFetchRequest {
            group_id: self.group(),
            topics: self.offset_topics(),
            groups,
            require_stable: self.one_in(4),
        };
        let asked = self.plain::<_, OffsetFetchResponse>(request, false);
        // OffsetFetch v1 cannot encode a null topic list.
        if asked.version == 1 { self.offset_fetch() } else { asked }
    }

    pub(crate) fn offset_delete(&mut self) -> TestRequest {
        let topic = |g: &mut Self| OffsetDeleteTopic {
            name: g.topic(),
            partitions: g
                .partitions()
                .into_iter()
                .map(|partition_index| OffsetDeletePartition { partition_index })
                .collect(),
        };
        let topics = self.named(2, topic, |topic| topic.name.clone());
        let request = OffsetDeleteRequest { group_id: self.group(), topics };
        self.plain::<_, OffsetDeleteResponse>(request, true)
    }

    pub(crate) fn delete_groups(&mut self) -> TestRequest {
        let request = DeleteGroupsRequest { groups_names: self.some(2, Self::group) };
        self.plain::<_, DeleteGroupsResponse>(request, true)
    }

    pub(crate) fn describe_groups(&mut self) -> TestRequest {
        let request = DescribeGroupsRequest {
            groups: self.some(3, Self::group),
            include_authorized_operations: self.one_in(3),
        };
        self.plain::<_, DescribeGroupsResponse>(request, false)
    }

    pub(crate) fn list_groups(&mut self) -> TestRequest {
        let states = ["Empty", "Stable", "empty", "Dead", "NoSuchState"];
        let types = ["classic", "Classic", "consumer", "nosuchtype"];
        let request = ListGroupsRequest {
            rewinds: Vec::new(),
            states_filter: self.some(2, |g| g.pick(&states).to_owned()),
            types_filter: self.some(2, |g| g.pick(&types).to_owned()),
        };
        self.plain::<_, ListGroupsResponse>(request, false)
    }

    pub(crate) fn find_coordinator(&mut self) -> TestRequest {
        let request = FindCoordinatorRequest {
            key: self.group(),
            key_type: self.pick(&[0, 0, 1, 1, 3]),
            coordinator_keys: self.some(2, Self::group),
        };
        self.plain::<_, FindCoordinatorResponse>(request, false)
    }

    /// Generates a join, some requests during the rebalance, and the SyncGroup request that ends it.
    /// A rebalance that stayed open would time out between different requests in each run.
    pub(crate) fn rebalance(&mut self) -> Vec<TestRequest> {
        let group_id = self.group();
        let mut steps = vec![self.join_group(group_id.clone())];
        let during =
            [Self::sync_group, Self::heartbeat, Self::offset_commit, Self::describe_groups];
        steps.extend(self.some(3, |g| g.pick(&during)(g)));
        let member_id = "own".to_owned();
        let sync = SyncGroupRequest { group_id, generation_id: 1, member_id, ..Default::default() };
        // From v5 on, the request would have to name the protocol.
        self.next_version = Some(4);
        steps.push(self.request_with_hooks::<_, SyncGroupResponse>(
            sync,
            true,
            resolve_sync,
            |_, _, _| {},
        ));
        steps
    }

    fn join_group(&mut self, group_id: String) -> TestRequest {
        let protocol = |g: &mut Self| JoinGroupProtocol {
            name: g.pick(&["range", "roundrobin"]).to_owned(),
            metadata: vec![0, 1],
        };
        // A Kafka group never recovers from a join that lists a protocol twice, so the names are
        // distinct.
        let mut protocols = self.named(2, protocol, |protocol| protocol.name.clone());
        protocols.truncate(self.pick(&[2, 2, 2, 2, 0]));
        // In v0, a rebalance would wait for the session timeout.
        self.next_version = Some(self.version(wire::ApiKey::JoinGroup).max(1));
        let request = JoinGroupRequest {
            group_id,
            session_timeout_ms: self.pick(&[1_800_000, 1_800_000, 1_800_000, 100, 3_000_000, -1]),
            // A rebalance waits this long for earlier members that do not rejoin.
            rebalance_timeout_ms: 5_000,
            member_id: self.pick(&["", "", "own", "own", "stranger"]).to_owned(),
            group_instance_id: None,
            protocol_type: self
                .pick(&["consumer", "consumer", "consumer", "connect", ""])
                .to_owned(),
            protocols,
            reason: None,
        };
        self.request_with_hooks::<JoinGroupRequest, JoinGroupResponse>(
            request,
            true,
            |request, side| {
                let mut generation = 0;
                resolve_member(&request.group_id, &mut request.member_id, &mut generation, side);
            },
            record_member,
        )
    }

    pub(crate) fn sync_group(&mut self) -> TestRequest {
        let request = SyncGroupRequest {
            group_id: self.group(),
            generation_id: self.pick(&[-1, 1, 5]),
            member_id: self.pick(&["", "own", "own", "own", "stranger"]).to_owned(),
            group_instance_id: None,
            protocol_type: self.pick(&[None, Some("consumer"), Some("connect")]).map(str::to_owned),
            protocol_name: self.pick(&[None, Some("range"), Some("other")]).map(str::to_owned),
            assignments: vec![SyncGroupAssignment {
                member_id: "own".to_owned(),
                assignment: vec![1, 2, 3],
            }],
        };
        self.request_with_hooks::<SyncGroupRequest, SyncGroupResponse>(
            request,
            true,
            resolve_sync,
            |_, _, _| {},
        )
    }

    pub(crate) fn heartbeat(&mut self) -> TestRequest {
        let request = HeartbeatRequest {
            group_id: self.group(),
            generation_id: self.pick(&[-1, 1, 5]),
            member_id: self.pick(&["", "own", "own", "stranger"]).to_owned(),
            group_instance_id: None,
        };
        self.request_with_hooks::<HeartbeatRequest, HeartbeatResponse>(
            request,
            true,
            |request, side| {
                resolve_member(
                    &request.group_id,
                    &mut request.member_id,
                    &mut request.generation_id,
                    side,
                );
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn leave_group(&mut self) -> TestRequest {
        let request = LeaveGroupRequest {
            group_id: self.group(),
            member_id: self.pick(&["", "own", "own", "stranger"]).to_owned(),
            members: self.some(2, |g| LeavingMember {
                member_id: g.pick(&["", "own", "own", "stranger"]).to_owned(),
                group_instance_id: g.one_in(5).then(|| "instance".to_owned()),
                reason: None,
            }),
        };
        self.request_with_hooks::<LeaveGroupRequest, LeaveGroupResponse>(
            request,
            true,
            |request, side| {
                // Kafka alone starts a rebalance when a pending member leaves a stable group.
                let is_pending = side.members.get(&request.group_id).is_some_and(|own| own.1 < 0);
                if !is_pending || side.group_state(&request.group_id) != Some("Stable") {
                    resolve_leave(request, side);
                }
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn transactional_id(&mut self) -> String {
        self.pick(&["t1", "t2", "t1", "t2", "unknown", ""]).to_owned()
    }

    pub(crate) fn init_producer_id(&mut self) -> TestRequest {
        let request = InitProducerIdRequest {
            transactional_id: self
                .pick(&[None, Some("t1"), Some("t2"), Some("t1"), Some("")])
                .map(str::to_owned),
            // No transaction may expire, because Kafka notices that up to 10 s later than Weir.
            transaction_timeout_ms: self.pick(&[900_000, 900_000, 900_000, 0, -1, 900_001]),
            producer_id: None,
            producer_epoch: self.pick(&[None, None, None, Some(0)]),
        };
        self.request_with_hooks::<InitProducerIdRequest, InitProducerIdResponse>(
            request,
            true,
            |_, _| {},
            record_producer,
        )
    }

    pub(crate) fn add_partitions_to_txn(&mut self) -> TestRequest {
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id: self.pick(&[-7, -7, -7, 12345]),
            producer_epoch: self.pick(&[-7, -7, -7, 9]),
            topics: {
                let topic = |g: &mut Self| AddPartitionsToTxnTopic {
                    name: g.topic(),
                    partitions: g.partitions(),
                };
                self.named(2, topic, |topic| topic.name.clone())
            },
            ..Default::default()
        };
        self.request_with_hooks::<AddPartitionsToTxnRequest, AddPartitionsToTxnResponse>(
            request,
            true,
            |r, side| {
                resolve_producer(
                    &r.transactional_id,
                    &mut r.producer_id,
                    &mut r.producer_epoch,
                    side,
                );
                // From v4 on, the same fields are in a list. Kafka never responds to an empty one.
                r.transactions = vec![AddPartitionsToTxnTransaction {
                    transactional_id: r.transactional_id.clone(),
                    producer_id: r.producer_id,
                    producer_epoch: r.producer_epoch,
                    verify_only: false,
                    topics: r.topics.clone(),
                }];
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn add_offsets_to_txn(&mut self) -> TestRequest {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id: self.pick(&[-7, -7, -7, 12345]),
            producer_epoch: self.pick(&[-7, -7, -7, 9]),
            group_id: self.group(),
        };
        self.request_with_hooks::<AddOffsetsToTxnRequest, AddOffsetsToTxnResponse>(
            request,
            true,
            |r, side| {
                resolve_producer(
                    &r.transactional_id,
                    &mut r.producer_id,
                    &mut r.producer_epoch,
                    side,
                )
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn txn_offset_commit(&mut self) -> TestRequest {
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id(),
            group_id: self.group(),
            producer_id: self.pick(&[-7, -7, -7, 12345]),
            producer_epoch: self.pick(&[-7, -7, -7, 9]),
            generation_id: self.pick(&[-1, -1, 5]),
            member_id: self.pick(&["", "", "stranger"]).to_owned(),
            group_instance_id: None,
            topics: self.named(
                2,
                |g| TxnOffsetCommitTopic {
                    name: g.topic(),
                    partitions: g.named(
                        2,
                        |g| TxnOffsetCommitPartition {
                            partition_index: g.partition(),
                            committed_offset: g.pick(&[0, 9, -1]),
                            committed_leader_epoch: None,
                            committed_metadata: None,
                        },
                        |p| p.partition_index.to_string(),
                    ),
                    ..Default::default()
                },
                |topic| topic.name.clone(),
            ),
        };
        self.request_with_hooks::<TxnOffsetCommitRequest, TxnOffsetCommitResponse>(
            request,
            true,
            |r, side| {
                // Weir removes a group whose only offsets are aborted, at a time that no request
                // reveals. Kafka keeps it.
                if side.group_state(&r.group_id) != Some("Stable") {
                    PAYERS.clone_into(&mut r.group_id);
                }
                for topic in &mut r.topics {
                    topic.topic_id = placeholder(&topic.name);
                }
                resolve_producer(
                    &r.transactional_id,
                    &mut r.producer_id,
                    &mut r.producer_epoch,
                    side,
                )
            },
            |_, _, _| {},
        )
    }

    pub(crate) fn end_txn(&mut self) -> TestRequest {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id: self.pick(&[-7, -7, -7, 12345]),
            producer_epoch: self.pick(&[-7, -7, -7, 9]),
            committed: self.one_in(2),
        };
        self.request_with_hooks::<EndTxnRequest, EndTxnResponse>(
            request,
            true,
            |r, side| {
                resolve_producer(
                    &r.transactional_id,
                    &mut r.producer_id,
                    &mut r.producer_epoch,
                    side,
                )
            },
            |response, request, side| {
                if response.error_code == 0 && response.producer_id >= 0 {
                    let producer = (response.producer_id, response.producer_epoch);
                    side.producers.insert(request.transactional_id.clone(), producer);
                }
            },
        )
    }
}

pub(crate) fn record_member(
    response: &mut JoinGroupResponse,
    request: &JoinGroupRequest,
    side: &mut Side,
) {
    if matches!(response.error_code, 0 | 79) {
        let member = (response.member_id.clone(), response.generation_id);
        side.members.insert(request.group_id.clone(), member);
    }
}

pub(crate) fn resolve_sync(request: &mut SyncGroupRequest, side: &Side) {
    for assigned in &mut request.assignments {
        resolve_member(&request.group_id, &mut assigned.member_id, &mut 0, side);
    }
    resolve_member(&request.group_id, &mut request.member_id, &mut request.generation_id, side);
}

pub(crate) fn resolve_leave(request: &mut LeaveGroupRequest, side: &Side) {
    resolve_member(&request.group_id, &mut request.member_id, &mut 0, side);
    for member in &mut request.members {
        resolve_member(&request.group_id, &mut member.member_id, &mut 0, side);
    }
}

pub(crate) fn record_producer(
    response: &mut InitProducerIdResponse,
    request: &InitProducerIdRequest,
    side: &mut Side,
) {
    if let (0, Some(id)) = (response.error_code, &request.transactional_id) {
        side.producers.insert(id.clone(), (response.producer_id, response.producer_epoch));
    }
}

/// Replaces the placeholder member ID "own" with the ID that this cluster assigned, and its
/// generation 1 with the current generation.
pub(crate) fn resolve_member(group: &str, member: &mut String, generation: &mut i32, side: &Side) {
    if member == "own"
        && let Some((own, current)) = side.members.get(group)
    {
        own.clone_into(member);
        if *generation == 1 {
            *generation = *current;
        }
    }
}

/// Replaces the placeholder -7 with the producer ID or epoch that this cluster assigned.
pub(crate) fn resolve_producer(id: &str, producer: &mut i64, epoch: &mut i16, side: &Side) {
    let (own, current) = side.producers.get(id).copied().unwrap_or((4_000_000, 0));
    if *producer == -7 {
        *producer = own;
    }
    if *epoch == -7 {
        *epoch = current;
    }
}
