//! Consumer group membership: join, heartbeat, commit and leave. This module joins with the classic
//! protocol, eager rebalancing and the range assignor.

use crate::options::args::{Args, GroupProtocol};
use crate::workers::layout::Layout;
use client::{ClientError, Membership};
use client::{Connection, Settings, committed_offsets, find_coordinator, open_any};
use model::{ErrorCode, TopicId};
use runtime::timer;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use wire::consumer_protocol::partitions_of;
use wire::messages::Message;
use wire::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse,
    OffsetCommitResponse, OffsetFetchTopic, SyncGroupResponse,
};

/// Kafka's name for the range assignor.
const RANGE: &str = "range";
/// The time that a JoinGroup or SyncGroup request may take beyond the rebalance timeout.
const JOIN_GRACE: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);

/// A group member and its connection to the group coordinator.
pub(crate) struct Member {
    pub(super) membership: Membership,
    protocol: GroupProtocol,
    pub(super) layout: Arc<Layout>,
    /// The indexes of the topics to which the member subscribes.
    topics: Range<usize>,
    bootstrap: String,
    settings: Settings,
    session_timeout_ms: i32,
    heartbeat_interval_ms: u64,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) coordinator: Option<Connection>,
    pub(super) heartbeat_state: HeartbeatState,
}

/// The additional member state of the KIP-848 consumer protocol.
#[derive(Default)]
pub(crate) struct HeartbeatState {
    /// The IDs of the run's topics, in the order of their names in `Layout::topics`.
    pub(super) topics: Vec<TopicId>,
    /// The partitions of the latest assignment from the coordinator, as indexes among all
    /// partitions of the run.
    pub(super) slots: Vec<usize>,
    /// The heartbeat interval that the coordinator requested.
    pub(super) interval_ms: u64,
}

/// The reason why a group operation failed.
pub(super) enum GroupError {
    /// The group is rebalancing or no longer knows the member, which must rejoin.
    Rejoin,
    /// The coordinator has moved or is unreachable.
    Lost(String),
    /// The error is not retriable.
    Fatal(String),
}

impl Member {
    pub(crate) fn new(
        args: &Args,
        bootstrap: String,
        group_id: String,
        layout: Arc<Layout>,
        topics: Range<usize>,
    ) -> Self {
        Self {
            membership: Membership::new(group_id),
            protocol: args.group_protocol,
            layout,
            topics,
            bootstrap,
            settings: args.client(),
            session_timeout_ms: args.session_timeout_ms,
            heartbeat_interval_ms: args.heartbeat_interval_ms,
            rebalance_timeout_ms: args.max_poll_interval_ms,
            coordinator: None,
            heartbeat_state: HeartbeatState::default(),
        }
    }

    pub(super) fn subscription(&self) -> &[String] {
        &self.layout.topics[self.topics.clone()]
    }

    /// The heartbeat interval. In the consumer and share protocols, the coordinator sets it.
    pub(crate) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(match self.protocol {
            GroupProtocol::Classic => self.heartbeat_interval_ms,
            GroupProtocol::Consumer | GroupProtocol::Share => self.heartbeat_state.interval_ms,
        })
    }

    /// Whether all members have their partitions. In the classic protocol, they all receive them at
    /// once.
    pub(crate) async fn is_settled(&mut self) -> bool {
        self.protocol == GroupProtocol::Classic || self.is_group_stable().await
    }

    pub(super) async fn coordinator(&mut self) -> Result<&mut Connection, GroupError> {
        if self.coordinator.as_ref().is_none_or(Connection::is_due_for_renewal) {
            let (mut first, server) =
                open_any(&self.bootstrap, &self.settings).await.map_err(lost)?;
            let found =
                find_coordinator(&mut first, &self.membership.group_id).await.map_err(lost)?;
            let address = found.map_err(|error| self.classify_error(error))?;
            self.coordinator = Some(match address == server {
                true => first,
                false => Connection::open(&address, &self.settings).await.map_err(lost)?,
            });
        }
        Ok(self.coordinator.as_mut().expect("the connection was opened above"))
    }

    pub(super) fn classify_error(&mut self, error: ErrorCode) -> GroupError {
        match error {
            _ if self.membership.must_rejoin_after(error) => {
                if error != ErrorCode::RebalanceInProgress {
                    self.membership.generation_id = -1;
                }
                GroupError::Rejoin
            }
            error if error.is_retriable() => GroupError::Lost(error.name().to_owned()),
            error => {
                let group = format!("group {}", self.membership.group_id);
                let refusal =
                    self.coordinator.as_ref().map(|c| c.refusal("Read", &group, error).into());
                GroupError::Fatal(refusal.unwrap_or_else(|| format!("{group}: {}", error.name())))
            }
        }
    }

    /// Retries the join until the member has an assignment, and counts retriable errors in
    /// `errors`. Returns `None` once `stopping` returns true.
    pub(crate) async fn join(
        &mut self,
        errors: &mut BTreeMap<String, u64>,
        stopping: impl Fn() -> bool,
    ) -> Result<Option<Vec<usize>>, String> {
        while !stopping() {
            let joined = match self.protocol {
                GroupProtocol::Classic => self.try_join().await,
                GroupProtocol::Consumer | GroupProtocol::Share => {
                    self.try_join_consumer_protocol().await
                }
            };
            match joined {
                Ok(slots) => return Ok(Some(slots)),
                Err(GroupError::Rejoin) => {}
                Err(GroupError::Lost(why)) => {
                    *errors.entry(why).or_default() += 1;
                    self.coordinator = None;
                    timer::sleep(RETRY).await;
                }
                Err(GroupError::Fatal(why)) => return Err(why),
            }
        }
        Ok(None)
    }

    /// Sends a request that the coordinator holds until the other members have sent theirs.
    async fn send_held<Q: Message, A: Message>(&mut self, request: &Q) -> Result<A, GroupError> {
        let limit = Duration::from_millis(self.rebalance_timeout_ms as u64) + JOIN_GRACE;
        let connection = self.coordinator().await?;
        let version = connection.version(Q::KEY, Q::KEY.api().version_max);
        let version = version.map_err(|why| GroupError::Fatal(why.into()))?;
        connection.request_in_version(request, version, limit).await.map_err(lost)
    }

    async fn try_join(&mut self) -> Result<Vec<usize>, GroupError> {
        let topics: Vec<&str> = self.subscription().iter().map(String::as_str).collect();
        let timeouts = (self.session_timeout_ms, self.rebalance_timeout_ms);
        let request = self.membership.join_request(&topics, &[RANGE], timeouts);
        let mut joined: JoinGroupResponse = self.send_held(&request).await?;
        match self.membership.on_joined(&joined) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => return Err(GroupError::Rejoin),
            error => return Err(self.classify_error(error)),
        }
        // A response before version 7 does not name the assignor.
        joined.protocol_name = Some(RANGE.to_owned());
        let count =
            |(number, topic): (usize, &String)| (topic.clone(), self.layout.span_of(number).1);
        let counts = self.topics.clone().zip(self.subscription()).map(count).collect();
        let request = self.membership.sync_request(joined, &counts);
        let synced: SyncGroupResponse = self.send_held(&request).await?;
        match ErrorCode::from_code(synced.error_code) {
            ErrorCode::None => {
                let assigned = partitions_of(&synced.assignment);
                let assigned = assigned
                    .ok_or_else(|| GroupError::Fatal("the assignment cannot be read".to_owned()))?;
                let layout = &self.layout;
                let slots = assigned.iter().flat_map(|(topic, partitions)| {
                    partitions.iter().filter_map(move |index| layout.slot_of(topic, *index))
                });
                Ok(slots.collect())
            }
            error => Err(self.classify_error(error)),
        }
    }

    /// The group's committed offsets for the partitions in `slots`, with -1 where it has none.
    pub(crate) async fn committed(&mut self, slots: &[usize]) -> Result<Vec<i64>, String> {
        let by_topic = by_topic(&self.layout, slots.iter().map(|slot| (*slot, ())));
        let requested = by_topic.into_iter().map(|(name, partitions)| OffsetFetchTopic {
            name: name.to_owned(),
            partition_indexes: partitions.into_iter().map(|(index, ())| index).collect(),
            ..Default::default()
        });
        let requested = Some(requested.collect());
        let group = self.membership.group_id.clone();
        let connection = self.coordinator().await.map_err(error_message)?;
        let found = committed_offsets(connection, &group, requested).await?;
        let topics = found.map_err(|error| format!("offset fetch {}", error.name()))?;
        let mut offsets: BTreeMap<usize, i64> = BTreeMap::new();
        for topic in &topics {
            for partition in &topic.partitions {
                if let Some(slot) = self.layout.slot_of(&topic.name, partition.partition_index) {
                    offsets.extend(partition.committed_offset.map(|offset| (slot, offset)));
                }
            }
        }
        Ok(slots.iter().map(|slot| offsets.get(slot).copied().unwrap_or(-1)).collect())
    }

    /// Commits these positions. An error is returned without a retry, because the next commit
    /// supersedes this one.
    pub(crate) async fn commit(&mut self, positions: &[(usize, i64)]) -> Result<(), String> {
        if positions.is_empty() {
            return Ok(());
        }
        let request =
            self.membership.commit_request(by_topic(&self.layout, positions.iter().copied()));
        let connection = self.coordinator().await.map_err(error_message)?;
        let response: OffsetCommitResponse = connection.request(&request).await?;
        let failed = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .find(|partition| partition.error_code != 0);
        match failed {
            None => Ok(()),
            Some(p) => Err(format!("offset commit {}", ErrorCode::from_code(p.error_code).name())),
        }
    }

    /// Sends a heartbeat. Returns false if the assignment is no longer valid.
    pub(crate) async fn heartbeat(&mut self) -> Result<bool, String> {
        let request = self.membership.heartbeat_request();
        let beat = match self.protocol {
            GroupProtocol::Classic => self.classic_heartbeat(&request).await,
            GroupProtocol::Consumer | GroupProtocol::Share => {
                self.consumer_group_heartbeat().await.map(|is_other| !is_other)
            }
        };
        match beat {
            Ok(is_valid) => Ok(is_valid),
            Err(GroupError::Rejoin) => Ok(false),
            Err(GroupError::Lost(why)) => {
                // The group session survives a lost connection.
                self.coordinator = None;
                Err(why)
            }
            Err(GroupError::Fatal(why)) => Err(why),
        }
    }

    async fn classic_heartbeat(&mut self, request: &HeartbeatRequest) -> Result<bool, GroupError> {
        let connection = self.coordinator().await?;
        let response: HeartbeatResponse = connection.request(request).await.map_err(lost)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(true),
            error => Err(self.classify_error(error)),
        }
    }

    /// Leaves the group, so that the other members need not wait for the session timeout.
    pub(crate) async fn leave(&mut self) {
        if self.protocol == GroupProtocol::Consumer {
            return self.leave_consumer_group().await;
        }
        let request = self.membership.leave_request();
        if let Some(mut connection) = self.coordinator.take() {
            let _ = connection.request::<_, LeaveGroupResponse>(&request).await;
        }
    }
}

pub(super) fn lost(why: ClientError) -> GroupError {
    GroupError::Lost(why.into())
}

fn error_message(stop: GroupError) -> String {
    match stop {
        GroupError::Rejoin => "the group rebalances".to_owned(),
        GroupError::Lost(why) | GroupError::Fatal(why) => why,
    }
}

/// Groups values by topic, and replaces each partition's index in the run with its partition
/// number.
fn by_topic<T>(
    layout: &Layout,
    slots: impl Iterator<Item = (usize, T)>,
) -> BTreeMap<&str, Vec<(i32, T)>> {
    let mut by_topic: BTreeMap<&str, Vec<(i32, T)>> = BTreeMap::new();
    for (slot, what) in slots {
        let (topic, partition) = layout.place(slot);
        by_topic.entry(topic).or_default().push((partition, what));
    }
    by_topic
}
