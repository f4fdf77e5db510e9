//! Share group consumers (KIP-932), which share partitions and acknowledge each record.
//! Verification requires that no record is lost and that only redelivered records arrive twice.

use super::consumer::{Consumer, ConsumerOutcome};
use super::leaders::KnownLeaders;
use super::member::{GroupError, Member, lost};
use crate::options::args::Isolation;
use client::Connection;
use model::{ErrorCode, TopicId};
use runtime::notify::Notify;
use runtime::{clock, random, timer};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::messages::{
    AcknowledgementBatch, AcquiredRecords, AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition, AlterShareOffsetsTopic,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig,
    IncrementalConfigsResource, ShareFetchPartition, ShareFetchRequest, ShareFetchResponse,
    ShareFetchTopic, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicIdPartitions,
};

const RETRY: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The member epochs that join and leave the group. The same values open and close a share session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
const ACCEPT: i8 = 1;
const RESOURCE_GROUP: i8 = 32;
/// The number of records per request, as the Java client's default `max.poll.records`.
const RECORDS_MAX: i32 = 500;
const BYTES_MAX: i32 = 50 * 1024 * 1024;

/// The member state that its fetch tasks share.
struct FetcherState {
    leaders: KnownLeaders,
    /// A request failed in a way that suggests a new leader.
    is_stale: Cell<bool>,
    /// The partitions that are assigned to the member.
    slots: RefCell<Vec<usize>>,
    stop: Cell<bool>,
    running: Cell<usize>,
    changed: Notify,
}

/// The state of a share session with one leader.
#[derive(Default)]
struct ShareSession {
    epoch: i32,
    /// The partitions that the share session on the leader contains.
    slots: Vec<usize>,
    /// The records that were acquired but not yet acknowledged.
    acquired: Vec<(usize, AcquiredRecords)>,
}

impl Consumer {
    /// Joins the share group, and consumes and acknowledges records until `over` returns true.
    pub(super) async fn work_in_share_group(
        self: &Rc<Self>,
        mut member: Member,
        outcome: &Rc<RefCell<ConsumerOutcome>>,
        over: impl Fn() -> bool,
    ) {
        while let Err(stop) = member.begin_share_group(self).await {
            if !self.should_retry(stop, &mut member, outcome).await || over() {
                return;
            }
        }
        let working = Rc::new(FetcherState {
            leaders: self.known_leaders(),
            is_stale: Cell::new(false),
            slots: RefCell::default(),
            stop: Cell::new(false),
            running: Cell::new(0),
            changed: Notify::default(),
        });
        let (mut is_ready, mut started) = (false, BTreeSet::new());
        while !over() {
            match member.share_group_heartbeat().await {
                Ok(true) => {
                    working.slots.replace(member.heartbeat_state.slots.clone());
                    outcome.borrow_mut().rebalances += 1;
                }
                Ok(false) => {}
                Err(stop) => {
                    if !self.should_retry(stop, &mut member, outcome).await {
                        break;
                    }
                    continue;
                }
            }
            if !is_ready && !member.heartbeat_state.slots.is_empty() {
                is_ready = true;
                self.progress.members_ready.fetch_add(1, Relaxed);
            }
            self.start_share_fetchers(&member, &working, &mut started, outcome);
            let beat_at = clock::now() + member.heartbeat_interval();
            while clock::now() < beat_at && !over() {
                timer::sleep(POLL_INTERVAL).await;
                if working.is_stale.take() && !working.leaders.refresh().await.is_empty() {
                    self.start_share_fetchers(&member, &working, &mut started, outcome);
                }
            }
        }
        working.stop.set(true);
        working.changed.until(|| (working.running.get() == 0).then_some(())).await;
        self.progress.members_ready.fetch_sub(u64::from(is_ready), Relaxed);
        member.leave_share_group().await;
    }

    /// Starts a fetch task for each leader of an assigned partition, unless that leader is already
    /// in `started`.
    fn start_share_fetchers(
        self: &Rc<Self>,
        member: &Member,
        working: &Rc<FetcherState>,
        started: &mut BTreeSet<String>,
        outcome: &Rc<RefCell<ConsumerOutcome>>,
    ) {
        for slot in &member.heartbeat_state.slots {
            let leader = working.leaders.by_slot()[*slot].clone();
            if !started.insert(leader.clone()) {
                continue;
            }
            let (me, outcome) = (Rc::clone(self), Rc::clone(outcome));
            let (working, topics) = (Rc::clone(working), member.heartbeat_state.topics.clone());
            let (group, id) =
                (member.membership.group_id.clone(), member.membership.member_id.clone());
            working.running.set(working.running.get() + 1);
            runtime::spawn(async move {
                me.share_fetch_loop(&leader, (&group, &id), &topics, &working, &outcome).await;
                working.running.set(working.running.get() - 1);
                working.changed.notify();
            });
        }
    }

    /// Handles a group error, and returns whether to retry. A lost coordinator causes a backoff
    /// first.
    async fn should_retry(
        &self,
        stop: GroupError,
        member: &mut Member,
        outcome: &RefCell<ConsumerOutcome>,
    ) -> bool {
        match stop {
            GroupError::Rejoin => true,
            GroupError::Lost(why) => {
                outcome.borrow_mut().count(why);
                member.coordinator = None;
                timer::sleep(RETRY).await;
                true
            }
            GroupError::Fatal(why) => {
                self.progress.refuse(|| why.clone());
                outcome.borrow_mut().count(why);
                false
            }
        }
    }

    /// Fetches from one leader. Each request acknowledges the records of the previous response.
    async fn share_fetch_loop(
        &self,
        leader: &str,
        member: (&str, &str),
        topics: &[TopicId],
        working: &FetcherState,
        outcome: &RefCell<ConsumerOutcome>,
    ) {
        let mut connection: Option<Connection> = None;
        let (mut session, mut scratch) = (ShareSession::default(), Vec::new());
        loop {
            let is_last = working.stop.get();
            let mut slots: Vec<usize> = working.slots.borrow().clone();
            slots.retain(|slot| working.leaders.by_slot()[*slot] == leader);
            let is_idle = slots.is_empty() && session.slots.is_empty();
            if !is_last && (is_idle || self.progress.consumers_are_held()) {
                timer::sleep(POLL_INTERVAL).await;
                continue;
            }
            let mut acknowledged: Vec<usize> = session.acquired.iter().map(|one| one.0).collect();
            acknowledged.sort_unstable();
            if is_last {
                // The last request accepts all acquired records.
                self.process_until(clock::Nanos(u64::MAX), outcome);
            }
            let request = self.share_fetch(member, topics, &mut session, slots, is_last);
            let fetched = async {
                if connection.as_ref().is_none_or(Connection::is_due_for_renewal) {
                    connection = Some(Connection::open(leader, &self.args.client()).await?);
                }
                let connection = connection.as_mut().expect("the connection was opened above");
                connection.request::<_, ShareFetchResponse>(&request).await
            };
            let result =
                self.committing(&acknowledged, fetched).await.map_err(String::from).and_then(
                    |response| {
                        self.on_share_response(
                            response,
                            topics,
                            &mut session,
                            &mut scratch,
                            working,
                            outcome,
                        )
                    },
                );
            if is_last {
                return;
            }
            match result {
                Ok(busy_until) => {
                    while busy_until > clock::now() && !working.stop.get() {
                        timer::sleep_until(busy_until.min(clock::now() + RETRY)).await;
                    }
                    self.process_until(clock::now(), outcome);
                }
                Err(why) => {
                    // The share session ends with its connection, and its unacknowledged records
                    // are redelivered.
                    (connection, session) = (None, ShareSession::default());
                    outcome.borrow_mut().count(why);
                    working.is_stale.set(true);
                    timer::sleep(RETRY).await;
                }
            }
        }
    }

    fn share_fetch(
        &self,
        (group, id): (&str, &str),
        topics: &[TopicId],
        session: &mut ShareSession,
        slots: Vec<usize>,
        is_last: bool,
    ) -> ShareFetchRequest {
        let place = |slot: usize| {
            let (name, partition) = self.layout.place(slot);
            let number = self.layout.topics.iter().position(|topic| topic == name);
            (topics[number.expect("every slot belongs to a topic of the run")], partition)
        };
        let mut named: BTreeMap<(TopicId, i32), Vec<AcknowledgementBatch>> = BTreeMap::new();
        for slot in slots.iter().filter(|slot| !session.slots.contains(slot)) {
            named.entry(place(*slot)).or_default();
        }
        for (slot, given) in session.acquired.drain(..) {
            named.entry(place(slot)).or_default().push(AcknowledgementBatch {
                first_offset: given.first_offset,
                last_offset: given.last_offset,
                acknowledge_types: vec![ACCEPT],
            });
        }
        let mut fetched: Vec<ShareFetchTopic> = Vec::new();
        for ((topic_id, partition_index), acknowledgement_batches) in named {
            let partition = ShareFetchPartition { partition_index, acknowledgement_batches };
            match fetched.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => fetched.push(ShareFetchTopic { topic_id, partitions: vec![partition] }),
            }
        }
        let gone =
            session.slots.iter().filter(|slot| !slots.contains(slot)).map(|slot| place(*slot));
        let forgotten = gone.map(|(topic_id, partition)| TopicIdPartitions {
            topic_id,
            partitions: vec![partition],
        });
        let forgotten_topics_data = forgotten.collect();
        session.slots = slots;
        ShareFetchRequest {
            group_id: Some(group.to_owned()),
            member_id: Some(id.to_owned()),
            share_session_epoch: if is_last { FINAL_EPOCH } else { session.epoch },
            max_wait_ms: self.args.fetch_max_wait_ms,
            min_bytes: self.args.fetch_min_bytes,
            max_bytes: BYTES_MAX,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            topics: fetched,
            forgotten_topics_data,
            ..Default::default()
        }
    }

    /// Processes the acquired records of a response, and returns when the next request may be sent.
    fn on_share_response(
        &self,
        response: ShareFetchResponse,
        topics: &[TopicId],
        session: &mut ShareSession,
        scratch: &mut Vec<u8>,
        working: &FetcherState,
        outcome: &RefCell<ConsumerOutcome>,
    ) -> Result<clock::Nanos, String> {
        if response.error_code != 0 {
            return Err(format!(
                "share fetch {}",
                ErrorCode::from_code(response.error_code).name()
            ));
        }
        session.epoch = if session.epoch == i32::MAX { 1 } else { session.epoch + 1 };
        let outcome = &mut *outcome.borrow_mut();
        outcome.fetches += 1;
        let (now, window) = (clock::now(), self.progress.window());
        let mut next_at = outcome.throttle.record(response.throttle_time_ms, now, now, window);
        let mut taker = self.record_processor(scratch);
        let mut has_records = false;
        for topic in response.responses {
            let number = topics.iter().position(|id| *id == topic.topic_id);
            let Some(name) = number.map(|number| &self.layout.topics[number]) else { continue };
            for part in topic.partitions {
                for (what, code) in
                    [("fetch", part.error_code), ("acknowledge", part.acknowledge_error_code)]
                {
                    if code != 0 {
                        let error = ErrorCode::from_code(code).name();
                        outcome.count(format!("share {what} {error}"));
                        working.is_stale.set(true);
                    }
                }
                let Some(slot) = self.layout.slot_of(name, part.partition_index) else { continue };
                has_records |= !part.acquired_records.is_empty();
                taker.take_acquired(slot, &part.records, &part.acquired_records, outcome);
                session.acquired.extend(part.acquired_records.into_iter().map(|one| (slot, one)));
            }
        }
        if working.is_stale.get() && !has_records {
            next_at = next_at.max(now + RETRY);
        }
        drop(taker);
        Ok(next_at.max(self.application.borrow().busy_until))
    }
}

impl Member {
    /// Sets the group's start offsets to those of the run. If the group is not empty, another
    /// member has already done so.
    async fn begin_share_group(&mut self, consumer: &Consumer) -> Result<(), GroupError> {
        if self.heartbeat_state.topics.is_empty() {
            self.heartbeat_state.topics = self.topic_ids().await?;
        }
        if consumer.args.isolation_level == Isolation::ReadCommitted {
            let config = IncrementalConfig {
                name: "share.isolation.level".to_owned(),
                config_operation: 0,
                value: Some("read_committed".to_owned()),
            };
            let resource = IncrementalConfigsResource {
                resource_type: RESOURCE_GROUP,
                resource_name: self.membership.group_id.clone(),
                configs: vec![config],
            };
            let request =
                IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
            let connection = self.coordinator().await?;
            let response: IncrementalAlterConfigsResponse =
                connection.request(&request).await.map_err(lost)?;
            if let Some(refused) = response.responses.iter().find(|one| one.error_code != 0) {
                return Err(self.classify_error(ErrorCode::from_code(refused.error_code)));
            }
        }
        let topic = |name: &String| {
            let partitions = (0..self.layout.slots()).filter_map(|slot| {
                let (topic, partition_index) = self.layout.place(slot);
                let start_offset = consumer.starts.get(slot).copied().unwrap_or(0);
                let partition = AlterShareOffsetsPartition { partition_index, start_offset };
                (topic == name).then_some(partition)
            });
            AlterShareOffsetsTopic { topic_name: name.clone(), partitions: partitions.collect() }
        };
        let request = AlterShareGroupOffsetsRequest {
            group_id: self.membership.group_id.clone(),
            topics: self.subscription().iter().map(topic).collect(),
        };
        let connection = self.coordinator().await?;
        let response: AlterShareGroupOffsetsResponse =
            connection.request(&request).await.map_err(lost)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None | ErrorCode::NonEmptyGroup => Ok(()),
            error => Err(self.classify_error(error)),
        }
    }

    /// Sends one heartbeat. Returns true if the member's assignment changed.
    async fn share_group_heartbeat(&mut self) -> Result<bool, GroupError> {
        if self.membership.member_id.is_empty() {
            self.membership.member_id = format!("{:016x}{:016x}", random::seed(), random::seed());
            self.membership.generation_id = INITIAL_EPOCH;
        }
        let joins = self.membership.generation_id == INITIAL_EPOCH;
        let request = ShareGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: self.membership.member_id.clone(),
            member_epoch: self.membership.generation_id,
            rack_id: None,
            subscribed_topic_names: joins.then(|| self.subscription().to_vec()),
        };
        let connection = self.coordinator().await?;
        let response: ShareGroupHeartbeatResponse =
            connection.request(&request).await.map_err(lost)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.membership.generation_id = INITIAL_EPOCH;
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

    async fn leave_share_group(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.membership.group_id.clone(),
            member_id: std::mem::take(&mut self.membership.member_id),
            member_epoch: FINAL_EPOCH,
            ..Default::default()
        };
        if let Some(mut connection) = self.coordinator.take() {
            let _ = connection.request::<_, ShareGroupHeartbeatResponse>(&request).await;
        }
    }
}
