//! Group membership with the consumer protocol (KIP-848). Each heartbeat reports the member's
//! partitions, and the response carries its target assignment.

use super::member::{Member, Stop, lost};
use model::{ErrorCode, TopicId};
use runtime::random;
use std::collections::BTreeMap;
use wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    TopicIdPartitions,
};

/// The epoch of who joins, and of who leaves.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;

impl Member {
    /// Joins, or says that it has given up what it was to; returns what it may use now.
    pub(super) async fn try_join_led(&mut self) -> Result<Vec<usize>, Stop> {
        if self.membership.member_id.is_empty() {
            self.membership.member_id = format!("{:016x}{:016x}", random::seed(), random::seed());
        }
        if self.led.topics.is_empty() {
            self.led.topics = self.topic_ids().await?;
        }
        if self.membership.generation_id <= JOINS {
            self.membership.generation_id = JOINS;
            self.led.slots.clear();
        }
        self.beat_led().await?;
        Ok(self.led.slots.clone())
    }

    /// One heartbeat. True if what the member may use is something else now.
    pub(super) async fn beat_led(&mut self) -> Result<bool, Stop> {
        let joins = self.membership.generation_id == JOINS;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: self.membership.member_id.clone(),
            member_epoch: self.membership.generation_id,
            rebalance_timeout_ms: joins.then_some(self.rebalance_timeout_ms),
            subscribed_topic_names: joins.then(|| self.layout.topics.clone()),
            topic_partitions: Some(self.owned()),
            ..Default::default()
        };
        let connection = self.coordinator().await?;
        let answer: ConsumerGroupHeartbeatResponse =
            connection.ask(&request).await.map_err(lost)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            // It is out, or was taken for out: it has nothing any more, and joins anew.
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.membership.generation_id = JOINS;
                return Err(Stop::Rejoin);
            }
            error => return Err(self.stop(error)),
        }
        self.membership.generation_id = answer.member_epoch;
        self.led.interval_ms = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0).max(1);
        let Some(assignment) = answer.assignment else { return Ok(false) };
        let slots = self.slots_of(&assignment.topic_partitions);
        let is_other = slots != self.led.slots;
        self.led.slots = slots;
        Ok(is_other)
    }

    /// Leaves, so that the others need not wait for the session to end.
    pub(super) async fn leave_led(&mut self) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: std::mem::take(&mut self.membership.member_id),
            member_epoch: LEAVES,
            ..Default::default()
        };
        if let Some(mut connection) = self.coordinator.take() {
            let _ = connection.ask::<_, ConsumerGroupHeartbeatResponse>(&request).await;
        }
    }

    /// Whether every member has what it is to have.
    pub(super) async fn is_group_stable(&mut self) -> bool {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![self.membership.group_id.clone()],
            ..Default::default()
        };
        let Ok(connection) = self.coordinator().await else { return false };
        let shown = connection.ask::<_, ConsumerGroupDescribeResponse>(&request).await;
        shown.is_ok_and(|shown| shown.groups.iter().all(|group| group.group_state == "Stable"))
    }

    pub(super) async fn topic_ids(&mut self) -> Result<Vec<TopicId>, Stop> {
        let named =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(self.layout.topics.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let connection = self.coordinator().await?;
        let answer: MetadataResponse = connection.ask(&request).await.map_err(lost)?;
        let id_of = |name: &String| {
            let found = answer.topics.iter().find(|topic| topic.name.as_ref() == Some(name));
            found.map(|topic| topic.topic_id).filter(|id| *id != TopicId::ZERO)
        };
        let ids: Option<Vec<_>> = self.layout.topics.iter().map(id_of).collect();
        ids.ok_or_else(|| Stop::Lost("the broker does not report the ids of the topics".to_owned()))
    }

    fn owned(&self) -> Vec<TopicIdPartitions> {
        let mut owned: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for slot in &self.led.slots {
            let (name, partition) = self.layout.place(*slot);
            let number = self.layout.topics.iter().position(|topic| topic == name);
            let id = self.led.topics[number.expect("a slot is of one of the topics")];
            owned.entry(id).or_default().push(partition);
        }
        let one = |(topic_id, partitions)| TopicIdPartitions { topic_id, partitions };
        owned.into_iter().map(one).collect()
    }

    pub(super) fn slots_of(&self, assigned: &[TopicIdPartitions]) -> Vec<usize> {
        let mut slots = Vec::new();
        for told in assigned {
            let number = self.led.topics.iter().position(|id| *id == told.topic_id);
            let Some(name) = number.map(|number| &self.layout.topics[number]) else { continue };
            slots.extend(told.partitions.iter().filter_map(|p| self.layout.slot_of(name, *p)));
        }
        slots.sort_unstable();
        slots
    }
}
