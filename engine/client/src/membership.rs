//! The state and the requests of a member of a classic consumer group, without I/O.
//!
//! [`crate::GroupMember`] and loadgen's consumers share it. Each sends the requests with its own
//! connections and retries.

use crate::assignors::{Assignment, assign};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::consumer_protocol::{assignment, subscription, topics_of};
use wire::messages::{
    HeartbeatRequest, JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeavingMember, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
    SyncGroupAssignment, SyncGroupRequest,
};

const PROTOCOL_TYPE: &str = "consumer";

/// The identity of a member in its group.
pub struct Membership {
    /// The group.
    pub group_id: String,
    /// The id that the coordinator assigned. It is empty before the first join.
    pub member_id: String,
    /// The generation of the last join, or -1. In the consumer protocol it is the member epoch.
    pub generation_id: i32,
}

impl Membership {
    /// A member that has not joined yet.
    #[must_use]
    pub fn new(group_id: String) -> Self {
        Self { group_id, member_id: String::new(), generation_id: -1 }
    }

    /// The request that subscribes to these topics and offers these assignors.
    #[must_use]
    pub fn join_request(
        &self,
        topics: &[&str],
        assignors: &[&str],
        (session_timeout_ms, rebalance_timeout_ms): (i32, i32),
    ) -> JoinGroupRequest {
        let protocol = |name: &&str| JoinGroupProtocol {
            name: (*name).to_owned(),
            metadata: subscription(topics),
        };
        JoinGroupRequest {
            group_id: self.group_id.clone(),
            session_timeout_ms,
            rebalance_timeout_ms,
            member_id: self.member_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: assignors.iter().map(protocol).collect(),
            ..Default::default()
        }
    }

    /// Adopts the member id and the generation of a response, and returns its error code.
    pub fn on_joined(&mut self, response: &JoinGroupResponse) -> ErrorCode {
        let error = ErrorCode::from_code(response.error_code);
        if matches!(error, ErrorCode::None | ErrorCode::MemberIdRequired) {
            self.member_id.clone_from(&response.member_id);
        }
        if error == ErrorCode::None {
            self.generation_id = response.generation_id;
        }
        error
    }

    /// Whether this member must compute the assignment of the generation.
    #[must_use]
    pub fn must_assign(&self, joined: &JoinGroupResponse) -> bool {
        joined.leader == self.member_id && !joined.skip_assignment
    }

    /// The request that completes a join. The group leader assigns the partitions of the topics in
    /// `partition_counts` to their subscribers.
    #[must_use]
    pub fn sync_request(
        &self,
        mut joined: JoinGroupResponse,
        partition_counts: &BTreeMap<String, usize>,
    ) -> SyncGroupRequest {
        if !self.must_assign(&joined) {
            joined.members.clear();
        }
        let members = &mut joined.members;
        members.sort_by_key(|one| (one.group_instance_id.clone(), one.member_id.clone()));
        let subscriptions: Vec<_> =
            members.iter().map(|one| topics_of(&one.metadata).unwrap_or_default()).collect();
        let assignor = joined.protocol_name.as_deref().unwrap_or_default();
        let member_ids = members.drain(..).map(|one| one.member_id);
        let encode = |(member_id, own): (String, Assignment)| SyncGroupAssignment {
            member_id,
            assignment: assignment(&own),
        };
        let assignments = member_ids.zip(assign(assignor, &subscriptions, partition_counts));
        SyncGroupRequest {
            group_id: self.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: None,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            assignments: assignments.map(encode).collect(),
            protocol_name: joined.protocol_name,
        }
    }

    /// The request that keeps the session alive.
    #[must_use]
    pub fn heartbeat_request(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            group_id: self.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: None,
        }
    }

    /// The request that commits the offset of each partition, by topic.
    #[must_use]
    pub fn commit_request(&self, offsets: BTreeMap<&str, Vec<(i32, i64)>>) -> OffsetCommitRequest {
        let partition = |(partition_index, committed_offset)| OffsetCommitPartition {
            partition_index,
            committed_offset,
            committed_metadata: Some(String::new()),
            ..Default::default()
        };
        let topic = |(name, offsets): (&str, Vec<_>)| OffsetCommitTopic {
            name: name.to_owned(),
            partitions: offsets.into_iter().map(partition).collect(),
            ..Default::default()
        };
        OffsetCommitRequest {
            group_id: self.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            topics: offsets.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    /// Forgets the member id, and returns the request that tells the coordinator.
    pub fn leave_request(&mut self) -> LeaveGroupRequest {
        let member_id = std::mem::take(&mut self.member_id);
        let members = vec![LeavingMember { member_id: member_id.clone(), ..Default::default() }];
        LeaveGroupRequest { group_id: self.group_id.clone(), member_id, members }
    }

    /// Applies an error code, and returns whether another join resolves it.
    pub fn must_rejoin_after(&mut self, error: ErrorCode) -> bool {
        match error {
            ErrorCode::UnknownMemberId => self.member_id.clear(),
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {}
            _ => return false,
        }
        true
    }
}
