//! One consumer of each kind of group, which reads partition 0 of `PLAIN` when it is told to.
//!
//! A member keeps its position until its coordinator removes it, and does not validate leader
//! epochs. It therefore skips records unless the broker makes it return.

use crate::clients::assigned::topology;
use crate::clients::leaders::{GROUP_KEY, Leaders};
use crate::clients::peer::Peer;
use crate::shared::PLAIN;
use model::{ErrorCode, TopicId};
use runtime::timer;
use std::collections::BTreeSet;
use std::time::Duration;
use wire::messages::{
    AcknowledgementBatch, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    HeartbeatRequest, HeartbeatResponse, JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
    ShareFetchPartition, ShareFetchRequest, ShareFetchResponse, ShareFetchTopic,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse,
};

const SESSION_MS: i32 = 600_000;
const ACCEPT: i8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It commits offsets without joining its group.
    Simple,
    Classic,
    Consumer,
    Streams,
    Share,
}

pub(crate) struct Application {
    pub(crate) kind: Kind,
    /// The offsets that it has received since this was last cleared.
    pub(crate) received: BTreeSet<i64>,
    group: String,
    member: String,
    /// The generation or the member epoch, which is 0 until it has joined.
    epoch: i32,
    position: Option<i64>,
    topic: Option<TopicId>,
}

impl Application {
    pub(crate) fn of_each_kind() -> Vec<Self> {
        let new = |kind| Self {
            kind,
            received: BTreeSet::new(),
            group: format!("{kind:?}"),
            member: "member".to_owned(),
            epoch: 0,
            position: None,
            topic: None,
        };
        [Kind::Simple, Kind::Classic, Kind::Consumer, Kind::Streams, Kind::Share].map(new).into()
    }

    /// Reads to the end of the partition, and commits or acknowledges that.
    pub(crate) async fn catch_up(&mut self, leaders: &mut Leaders) {
        while self.try_to_catch_up(leaders).await.is_none() {
            leaders.forget(PLAIN, 0);
            timer::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn try_to_catch_up(&mut self, leaders: &mut Leaders) -> Option<()> {
        let (error, epoch) =
            self.heartbeat(leaders.coordinator_of(GROUP_KEY, &self.group).await?).await?;
        match ErrorCode::from_code(error) {
            ErrorCode::None => self.epoch = epoch,
            error if error.is_retriable() => return None,
            _ => {
                (self.epoch, self.position) = (0, None);
                return None;
            }
        }
        let end = leaders.end_of(PLAIN, 0).await;
        if self.kind == Kind::Share {
            return self.acquire_all(leaders.of(PLAIN, 0).await?).await;
        }
        let coordinator = leaders.coordinator_of(GROUP_KEY, &self.group).await?;
        let committed = coordinator.committed(&self.group, PLAIN, 0).await?;
        let is_member = self.kind != Kind::Simple;
        let position = self.position.filter(|_| is_member);
        let mut position = position.or((committed.0 == ErrorCode::None).then_some(committed.1))?;
        while position < end {
            let got = leaders.fetch_while_there(PLAIN, position).await?;
            self.received.extend(got.records.iter().map(|(offset, _)| *offset));
            position = got.next;
        }
        self.position = Some(position);
        let (member, epoch) = if is_member { (&*self.member, self.epoch) } else { ("", -1) };
        let coordinator = leaders.coordinator_of(GROUP_KEY, &self.group).await?;
        coordinator.commit((&self.group, member, epoch), (PLAIN, 0), position, 9).await
    }

    /// Joins the group or stays in it. Returns the error code and the member's epoch.
    async fn heartbeat(&mut self, peer: &mut Peer) -> Option<(i16, i32)> {
        let (group_id, member_id, member_epoch) =
            (self.group.clone(), self.member.clone(), self.epoch);
        let joins = member_epoch == 0;
        let subscribed_topic_names = joins.then(|| vec![PLAIN.to_owned()]);
        let rebalance_timeout_ms = joins.then_some(SESSION_MS);
        match self.kind {
            Kind::Simple => Some((0, 0)),
            Kind::Classic if joins => self.join_classic(peer).await,
            Kind::Classic => {
                let request = HeartbeatRequest {
                    group_id,
                    generation_id: member_epoch,
                    member_id,
                    ..Default::default()
                };
                let response: HeartbeatResponse = peer.request(&request, 3).await?;
                Some((response.error_code, member_epoch))
            }
            Kind::Consumer => {
                let topic_partitions = joins.then(Vec::new);
                let request = ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    rebalance_timeout_ms,
                    subscribed_topic_names,
                    topic_partitions,
                    ..Default::default()
                };
                let response: ConsumerGroupHeartbeatResponse = peer.request(&request, 1).await?;
                Some((response.error_code, response.member_epoch))
            }
            Kind::Streams => self.streams_heartbeat(peer).await,
            Kind::Share => {
                let request = ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    rack_id: None,
                    subscribed_topic_names,
                };
                let response: ShareGroupHeartbeatResponse = peer.request(&request, 1).await?;
                let assigned = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
                self.topic = assigned.map(|topic| topic.topic_id).next().or(self.topic);
                Some((response.error_code, response.member_epoch))
            }
        }
    }

    async fn streams_heartbeat(&self, peer: &mut Peer) -> Option<(i16, i32)> {
        let joins = self.epoch == 0;
        let request = StreamsGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: joins.then_some(SESSION_MS),
            topology: joins.then(topology),
            process_id: joins.then(|| "process".to_owned()),
            active_tasks: joins.then(Vec::new),
            standby_tasks: joins.then(Vec::new),
            warmup_tasks: joins.then(Vec::new),
            ..Default::default()
        };
        let response: StreamsGroupHeartbeatResponse = peer.request(&request, 1).await?;
        Some((response.error_code, response.member_epoch))
    }

    async fn join_classic(&mut self, peer: &mut Peer) -> Option<(i16, i32)> {
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: 300,
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupProtocol { name: "p".to_owned(), metadata: Vec::new() }],
            ..Default::default()
        };
        let joined: JoinGroupResponse = peer.request(&request, 3).await?;
        self.member = (joined.error_code == 0).then_some(joined.member_id)?;
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.member.clone(),
            ..Default::default()
        };
        let synced: SyncGroupResponse = peer.request(&request, 3).await?;
        Some((synced.error_code, joined.generation_id))
    }

    /// Accepts records in a new share session until none are left.
    async fn acquire_all(&mut self, peer: &mut Peer) -> Option<()> {
        let (topic_id, mut acknowledgement_batches) = (self.topic?, Vec::new());
        for share_session_epoch in 0.. {
            let partitions =
                vec![ShareFetchPartition { partition_index: 0, acknowledgement_batches }];
            let request = ShareFetchRequest {
                group_id: Some(self.group.clone()),
                member_id: Some(self.member.clone()),
                share_session_epoch,
                max_wait_ms: 100,
                min_bytes: 1,
                max_bytes: 1 << 20,
                max_records: 500,
                batch_size: 500,
                topics: vec![ShareFetchTopic { topic_id, partitions }],
                ..Default::default()
            };
            let response: ShareFetchResponse = peer.request(&request, 2).await?;
            let results = Vec::from_iter(response.responses.iter().flat_map(|it| &it.partitions));
            let errors = results.iter().flat_map(|it| [it.error_code, it.acknowledge_error_code]);
            errors.chain([response.error_code]).all(|code| code == 0).then_some(())?;
            let accept = |acquired: &wire::messages::AcquiredRecords| {
                self.received.extend(acquired.first_offset..=acquired.last_offset);
                let (first_offset, last_offset) = (acquired.first_offset, acquired.last_offset);
                AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![ACCEPT] }
            };
            acknowledgement_batches =
                results.iter().flat_map(|it| &it.acquired_records).map(accept).collect();
            if acknowledgement_batches.is_empty() {
                break;
            }
        }
        Some(())
    }
}
