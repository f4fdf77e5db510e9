//! A member of a consumer group in the classic protocol: it joins, sends heartbeats and commits.

use crate::assignors::{ASSIGNORS, Assignment};
use crate::cluster::Cluster;
use crate::error::{ClientError, ErrorKind};
use crate::membership::Membership;
use crate::routes::BACKOFF;
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::ApiKey;
use wire::consumer_protocol::{partitions_of, topics_of};
use wire::messages::{
    HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, Message, OffsetCommitResponse,
    OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic, SyncGroupResponse,
};

/// Kafka's defaults of `session.timeout.ms` and `max.poll.interval.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The group leader checks at this interval whether a subscribed topic has new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(10);

/// A group member that subscribes to a fixed list of topics. It has no background task: the caller calls
/// `heartbeat` often, and `join` whenever `must_join` is true. Every method may be cancelled.
pub struct GroupMember {
    cluster: Cluster,
    membership: Membership,
    topics: Vec<String>,
    coordinator: Option<String>,
    must_join: bool,
    heartbeat_at: Nanos,
    /// The partition counts behind the current assignment, if this member computed it.
    assigned_counts: Option<BTreeMap<String, usize>>,
    metadata_at: Nanos,
}

impl GroupMember {
    /// A member that has not joined yet.
    #[must_use]
    pub fn new(cluster: Cluster, group: &str, topics: &[String]) -> Self {
        Self {
            cluster,
            membership: Membership::new(group.to_owned()),
            topics: topics.to_vec(),
            coordinator: None,
            must_join: true,
            heartbeat_at: clock::now(),
            assigned_counts: None,
            metadata_at: clock::now(),
        }
    }

    /// Whether the assignment has ended. The caller then commits and calls `join`.
    #[must_use]
    pub fn must_join(&self) -> bool {
        self.must_join
    }

    /// Takes part in a rebalance, and returns the assigned partitions of each topic.
    ///
    /// # Errors
    /// The group rejects the member, or its coordinator is unavailable until the timeout.
    pub async fn join(&mut self) -> Result<BTreeMap<String, Vec<i32>>, ClientError> {
        let timeouts = (SESSION_TIMEOUT.as_millis() as i32, REBALANCE_TIMEOUT.as_millis() as i32);
        loop {
            let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
            let request = self.membership.join_request(&topics, &ASSIGNORS, timeouts);
            let (joined, _) = self.call(&request, |r: &JoinGroupResponse| r.error_code).await?;
            let error = self.membership.on_joined(&joined);
            if error == ErrorCode::MemberIdRequired {
                continue;
            }
            if self.is_accepted(error)?
                && let Some(partitions) = self.sync(joined).await?
            {
                self.must_join = false;
                return Ok(partitions);
            }
            timer::sleep(BACKOFF).await;
        }
    }

    /// The assigned partitions, or `None` if another rebalance has started.
    async fn sync(&mut self, joined: JoinGroupResponse) -> Result<Option<Assignment>, ClientError> {
        self.assigned_counts = None;
        if self.membership.must_assign(&joined) {
            let subscriptions = joined.members.iter().filter_map(|one| topics_of(&one.metadata));
            let topics = subscriptions.flatten().collect();
            self.assigned_counts = Some(self.partition_counts(topics).await?);
        }
        let counts = self.assigned_counts.clone().unwrap_or_default();
        let request = self.membership.sync_request(joined, &counts);
        let (synced, error) = self.call(&request, |r: &SyncGroupResponse| r.error_code).await?;
        if !self.is_accepted(error)? {
            return Ok(None);
        }
        let mut assigned = partitions_of(&synced.assignment).ok_or_else(|| {
            ErrorKind::Malformed
                .with(format!("group {}: the assignment is malformed", self.membership.group_id))
        })?;
        let subscribed = BTreeSet::from_iter(&self.topics);
        assigned.retain(|topic, partitions| subscribed.contains(topic) && !partitions.is_empty());
        Ok(Some(assigned))
    }

    async fn partition_counts(
        &mut self,
        topics: BTreeSet<String>,
    ) -> Result<BTreeMap<String, usize>, ClientError> {
        self.metadata_at = clock::now() + METADATA_INTERVAL;
        let metadata = self.cluster.metadata(Some(topics.into_iter().collect())).await?;
        let topics = metadata.topics.into_iter();
        Ok(topics.filter_map(|topic| Some((topic.name?, topic.partitions.len()))).collect())
    }

    /// Sends a heartbeat if one is due.
    ///
    /// # Errors
    /// As `join`.
    pub async fn heartbeat(&mut self) -> Result<(), ClientError> {
        if self.membership.member_id.is_empty() || clock::now() < self.heartbeat_at {
            return Ok(());
        }
        let request = self.membership.heartbeat_request();
        let (_, error) = self.call(&request, |r: &HeartbeatResponse| r.error_code).await?;
        self.heartbeat_at = clock::now() + HEARTBEAT_INTERVAL;
        if self.is_accepted(error)?
            && clock::now() >= self.metadata_at
            && let Some(assigned) = self.assigned_counts.clone()
            && let Ok(current) = self.partition_counts(assigned.keys().cloned().collect()).await
        {
            self.must_join |= current != assigned;
        }
        Ok(())
    }

    /// The committed offsets of these partitions, by topic. Partitions without one are omitted.
    ///
    /// # Errors
    /// As `join`.
    pub async fn committed(
        &mut self,
        partitions: &BTreeMap<String, Vec<i32>>,
    ) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
        let topic = |(name, indexes): (&String, &Vec<i32>)| OffsetFetchTopic {
            name: name.clone(),
            partition_indexes: indexes.clone(),
            ..Default::default()
        };
        let topics = Some(Vec::from_iter(partitions.iter().map(topic)));
        let group_id = self.membership.group_id.clone();
        let group = OffsetFetchGroup {
            group_id: group_id.clone(),
            topics: topics.clone(),
            ..Default::default()
        };
        let request =
            OffsetFetchRequest { group_id, topics, groups: vec![group], require_stable: true };
        let results = |response: &OffsetFetchResponse| -> Vec<_> {
            let topics = response.groups.iter().flat_map(|group| &group.topics);
            let topics = topics.chain(&response.topics);
            topics
                .flat_map(|topic| {
                    topic.partitions.iter().map(|one| (topic.name.clone(), one.clone()))
                })
                .collect()
        };
        let error_of = |response: &OffsetFetchResponse| {
            let groups = response.groups.iter().map(|group| group.error_code);
            let partitions = results(response).into_iter().map(|(_, result)| result.error_code);
            first_error(groups.chain([response.error_code]).chain(partitions))
        };
        let (response, error) = self.call(&request, error_of).await?;
        if error != ErrorCode::None {
            return Err(self.failure(error));
        }
        let results = results(&response).into_iter();
        Ok(results
            .filter_map(|(topic, one)| Some(((topic, one.partition_index), one.committed_offset?)))
            .collect())
    }

    /// Commits offsets, by topic. Returns false if a rebalance has taken the partitions from this member.
    ///
    /// # Errors
    /// As `join`.
    pub async fn commit(
        &mut self,
        offsets: BTreeMap<&str, Vec<(i32, i64)>>,
    ) -> Result<bool, ClientError> {
        let request = self.membership.commit_request(offsets);
        let error_of = |response: &OffsetCommitResponse| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            first_error(partitions.map(|result| result.error_code))
        };
        let (_, error) = self.call(&request, error_of).await?;
        self.is_accepted(error)
    }

    /// Leaves the group, so that the other members take over at once. If the request fails, the
    /// coordinator removes the member after the session timeout.
    pub async fn leave(&mut self) {
        let request = self.membership.leave_request();
        if let Some(address) = self.coordinator.take().filter(|_| !request.member_id.is_empty()) {
            let _ = self.cluster.request_at::<_, LeaveGroupResponse>(&address, &request).await;
        }
    }

    /// Whether a request succeeded. An error that a rebalance resolves sets `must_join`.
    fn is_accepted(&mut self, error: ErrorCode) -> Result<bool, ClientError> {
        if error == ErrorCode::None {
            return Ok(true);
        }
        if !self.membership.must_rejoin_after(error) {
            return Err(self.failure(error));
        }
        self.must_join = true;
        Ok(false)
    }

    fn failure(&self, error: ErrorCode) -> ClientError {
        let remedy = match error {
            ErrorCode::InconsistentGroupProtocol => {
                " The other members must be consumers that offer the range or roundrobin assignor."
            }
            _ => "",
        };
        ErrorKind::Broker(error).with(format!(
            "group {}: {} ({}{remedy})",
            self.membership.group_id,
            error.name(),
            error.meaning()
        ))
    }

    /// Sends a request to the coordinator. Retries transient failures until the timeout.
    async fn call<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        error_of: impl Fn(&A) -> i16,
    ) -> Result<(A, ErrorCode), ClientError> {
        let timeout = self.cluster.settings().timeout();
        let mut deadline = None;
        loop {
            let why = match self.attempt(request).await {
                Ok(Ok(response)) => match ErrorCode::from_code(error_of(&response)) {
                    error if error.is_retriable() => self.failure(error),
                    error => return Ok((response, error)),
                },
                Ok(Err(error)) if error.is_retriable() => self.failure(error),
                Ok(Err(error)) => return Err(self.failure(error)),
                Err(why) => why.context(format_args!("group {}", self.membership.group_id)),
            };
            self.coordinator = None;
            if clock::now() >= *deadline.get_or_insert(clock::now() + timeout) {
                return Err(why);
            }
            timer::sleep(BACKOFF).await;
        }
    }

    /// The inner error is that of the coordinator lookup.
    async fn attempt<Q: Message, A: Message>(
        &mut self,
        request: &Q,
    ) -> Result<Result<A, ErrorCode>, ClientError> {
        let address = match self.coordinator.clone() {
            Some(address) => address,
            None => match self.cluster.look_up_coordinator(&self.membership.group_id).await? {
                Ok(address) => self.coordinator.insert(address).clone(),
                Err(error) => return Ok(Err(error)),
            },
        };
        // The coordinator holds these two requests until the other members have sent theirs.
        let held = match Q::KEY {
            ApiKey::JoinGroup => REBALANCE_TIMEOUT,
            ApiKey::SyncGroup => SESSION_TIMEOUT,
            _ => Duration::ZERO,
        };
        let limit = self.cluster.settings().timeout() + held;
        self.cluster.request_within(&address, request, limit).await.map(Ok)
    }
}

fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}
