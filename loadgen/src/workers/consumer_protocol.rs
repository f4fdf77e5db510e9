//! Group membership with the consumer protocol (KIP-848). Each heartbeat reports the member's
//! partitions, and the response carries its target assignment.

use super::member::{GroupError, Member, lost};
use model::{ErrorCode, TopicId};
use runtime::random;
use std::collections::BTreeMap;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    TopicIdPartitions,
};

/// The member epochs with which a heartbeat joins and leaves the group.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

impl Member {
    /// Joins the group, or acknowledges the revocation of partitions. Returns the partitions that
    /// the member may now consume, as indexes among all partitions of the run.
    pub(super) async fn try_join_consumer_protocol(&mut self) -> Result<Vec<usize>, GroupError> {
        if self.membership.member_id.is_empty() {
            self.membership.member_id = format!("{:016x}{:016x}", random::seed(), random::seed());
        }
        if self.heartbeat_state.topics.is_empty() {
            self.heartbeat_state.topics = self.topic_ids().await?;
        }
        if self.membership.generation_id <= JOIN_EPOCH {
            self.membership.generation_id = JOIN_EPOCH;
            self.heartbeat_state.slots.clear();
        }
        self.consumer_group_heartbeat().await?;
        Ok(self.heartbeat_state.slots.clone())
    }

    /// Sends one heartbeat. Returns true if the member's assignment changed.
    pub(super) async fn consumer_group_heartbeat(&mut self) -> Result<bool, GroupError> {
        let joins = self.membership.generation_id == JOIN_EPOCH;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: self.membership.member_id.clone(),
            member_epoch: self.membership.generation_id,
            rebalance_timeout_ms: joins.then_some(self.rebalance_timeout_ms),
            subscribed_topic_names: joins.then(|| self.subscription().to_vec()),
            topic_partitions: Some(self.owned()),
            ..Default::default()
        };
        let connection = self.coordinator().await?;
        let response: ConsumerGroupHeartbeatResponse =
            connection.request(&request).await.map_err(lost)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            // The member was removed or fenced, so it loses its partitions and rejoins.
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.membership.generation_id = JOIN_EPOCH;
                return Err(GroupError::Rejoin);
            }
            error => return Err(self.classify_error(error)),
        }
        self.membership.generation_id = response.member_epoch;
        self.heartbeat_state.interval_ms =
            u64::try_from(response.heartbeat_interval_ms).unwrap_or(0).max(1);
        let Some(assignment) = response.assignment else { return Ok(false) };
        let slots = self.slots_of(&assignment.topic_partitions);
        let has_changed = slots != self.heartbeat_state.slots;
        self.heartbeat_state.slots = slots;
        Ok(has_changed)
    }

    /// Leaves the group, so that the other members need not wait for the session timeout.
    pub(super) async fn leave_consumer_group(&mut self) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: std::mem::take(&mut self.membership.member_id),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        if let Some(mut connection) = self.coordinator.take() {
            let _ = connection.request::<_, ConsumerGroupHeartbeatResponse>(&request).await;
        }
    }

    /// Whether the group is `Stable`, which means that every member has its target assignment.
    pub(super) async fn is_group_stable(&mut self) -> bool {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![self.membership.group_id.clone()],
            ..Default::default()
        };
        let Ok(connection) = self.coordinator().await else { return false };
        let shown = connection.request::<_, ConsumerGroupDescribeResponse>(&request).await;
        shown.is_ok_and(|shown| shown.groups.iter().all(|group| group.group_state == "Stable"))
    }

    pub(super) async fn topic_ids(&mut self) -> Result<Vec<TopicId>, GroupError> {
        let named =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(self.layout.topics.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let connection = self.coordinator().await?;
        let response: MetadataResponse = connection.request(&request).await.map_err(lost)?;
        let id_of = |name: &String| {
            let found = response.topics.iter().find(|topic| topic.name.as_ref() == Some(name));
            found.map(|topic| topic.topic_id).filter(|id| *id != TopicId::ZERO)
        };
        let ids: Option<Vec<_>> = self.layout.topics.iter().map(id_of).collect();
        ids.ok_or_else(|| {
            GroupError::Lost("the broker does not report the ids of the topics".to_owned())
        })
    }

    fn owned(&self) -> Vec<TopicIdPartitions> {
        let mut owned: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for slot in &self.heartbeat_state.slots {
            let (name, partition) = self.layout.place(*slot);
            let number = self.layout.topics.iter().position(|topic| topic == name);
            let id = self.heartbeat_state.topics
                [number.expect("every slot belongs to a topic of the run")];
            owned.entry(id).or_default().push(partition);
        }
        let one = |(topic_id, partitions)| TopicIdPartitions { topic_id, partitions };
        owned.into_iter().map(one).collect()
    }

    pub(super) fn slots_of(&self, assigned: &[TopicIdPartitions]) -> Vec<usize> {
        let mut slots = Vec::new();
        for reported in assigned {
            let number = self.heartbeat_state.topics.iter().position(|id| *id == reported.topic_id);
            let Some(name) = number.map(|number| &self.layout.topics[number]) else { continue };
            slots.extend(reported.partitions.iter().filter_map(|p| self.layout.slot_of(name, *p)));
        }
        slots.sort_unstable();
        slots
    }
}
