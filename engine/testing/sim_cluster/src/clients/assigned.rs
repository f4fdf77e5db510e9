//! Members of groups with broker-side assignment: consumer groups (KIP-848) and streams groups
//! (KIP-1071). They check that a partition has one owner at a time, and that committed offsets
//! never decrease.

use crate::clients::peer::Peer;
use crate::shared::{PLAIN, Phase, Shared, TOPICS, is_transient_error, tick};
use model::{ErrorCode, TopicId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, InternalTopic,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TaskIds,
    TopicIdPartitions, Topology,
};

/// The session timeout that the broker is configured with, for both group types.
pub(crate) const SESSION_MS: u64 = 1_500;
/// The tolerated drift of a broker's clock, in thousandths.
const DRIFT: u64 = 2;
const SUBTOPOLOGY: &str = "0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Streams,
}

/// The member that owns a partition, and the send time of its last successful heartbeat.
struct Owner {
    member: String,
    heard_at: u64,
}

/// The state that the members of a group share for checking.
pub(crate) struct Group {
    protocol: Protocol,
    owners: RefCell<BTreeMap<i32, Owner>>,
    /// For each partition, the highest offset whose commit was acknowledged.
    committed: RefCell<BTreeMap<i32, i64>>,
}

impl Group {
    pub(crate) fn new(protocol: Protocol) -> Rc<Self> {
        Rc::new(Self { protocol, owners: RefCell::default(), committed: RefCell::default() })
    }

    fn name(&self) -> &'static str {
        match self.protocol {
            Protocol::Consumer => "consumers",
            Protocol::Streams => "application",
        }
    }

    fn committed(&self, partition: i32) -> i64 {
        self.committed.borrow().get(&partition).copied().unwrap_or(0)
    }

    /// Records a partition's new owner. Any previous owner's session must have expired.
    fn take(&self, partition: i32, member: &str, heard_at: u64) {
        let owner = Owner { member: member.to_owned(), heard_at };
        let Some(before) = self.owners.borrow_mut().insert(partition, owner) else { return };
        let session = SESSION_MS * 1_000_000;
        let silent = tick() - before.heard_at;
        assert!(
            before.member == member || silent > session - session * DRIFT / 1000,
            "{partition} of {} is assigned to {member}, but {} owns it; heartbeat {} ms ago",
            self.name(),
            before.member,
            silent / 1_000_000
        );
    }

    /// Releases all partitions of a member except `kept`.
    fn leave(&self, member: &str, kept: &BTreeSet<i32>) {
        let is_kept =
            |partition: &i32, owner: &Owner| owner.member != member || kept.contains(partition);
        self.owners.borrow_mut().retain(|partition, owner| is_kept(partition, owner));
    }

    fn on_heartbeat(&self, member: &str, at: u64) {
        let mut owners = self.owners.borrow_mut();
        owners.values_mut().filter(|owner| owner.member == member).for_each(|o| o.heard_at = at);
    }
}

/// The fields of a heartbeat response that both protocols have.
struct HeartbeatResult {
    error: ErrorCode,
    epoch: i32,
    assigned: Option<BTreeSet<i32>>,
}

struct Member {
    shared: Rc<Shared>,
    group: Rc<Group>,
    peer: Peer,
    process: u64,
    id: String,
    epoch: i32,
    /// The member's partitions and its position in each.
    positions: BTreeMap<i32, i64>,
    /// Whether the next heartbeat reports the owned partitions.
    reports_owned: bool,
    topic: TopicId,
}

/// Runs a member that consumes and commits until all records are committed.
pub(crate) async fn take_part(shared: Rc<Shared>, group: Rc<Group>, process: u64) {
    let peer = Peer::new(&shared);
    let mut member = Member {
        shared,
        group,
        peer,
        process,
        id: String::new(),
        epoch: 0,
        positions: BTreeMap::new(),
        reports_owned: false,
        topic: TopicId::ZERO,
    };
    member.restart();
    loop {
        let phase = member.shared.phase.get();
        if phase == Phase::Faults && member.shared.one_in(60) {
            // Simulate a restart of the client process.
            member.peer.close();
            member.group.leave(&member.id, &BTreeSet::new());
            member.restart();
            member.shared.sleep_up_to(100).await;
        }
        if member.heartbeat().await.is_none() || member.read().await.is_none() {
            member.shared.sleep_up_to(20).await;
        }
        if phase == Phase::Reading && member.all_is_committed().await == Some(true) {
            return;
        }
        member.shared.sleep_up_to(60).await;
    }
}

impl Member {
    fn restart(&mut self) {
        self.id = format!("member-{}-{}", self.process, self.shared.next_value());
        self.join_again();
    }

    fn join_again(&mut self) {
        self.group.leave(&self.id, &BTreeSet::new());
        self.positions.clear();
        (self.epoch, self.reports_owned) = (0, false);
    }

    async fn heartbeat(&mut self) -> Option<()> {
        self.shared.set_activity(self.process, format!("is in {}", self.group.name()));
        let sent_at = tick();
        let reported = match self.group.protocol {
            Protocol::Consumer => self.consumer_heartbeat().await,
            Protocol::Streams => self.streams_heartbeat().await,
        };
        let Some(reported) = reported else {
            // The coordinator may or may not have received the heartbeat.
            self.reports_owned = true;
            return None;
        };
        match reported.error {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => {
                self.join_again();
                return None;
            }
            error => {
                assert!(
                    is_transient_error(error),
                    "{} refuses a heartbeat: {error:?}",
                    self.group.name()
                );
                return None;
            }
        }
        (self.epoch, self.reports_owned) = (reported.epoch, false);
        self.group.on_heartbeat(&self.id, sent_at);
        if let Some(assigned) = reported.assigned {
            self.apply_assignment(&assigned, sent_at).await;
        }
        Some(())
    }

    /// Revokes the partitions that are no longer assigned, and takes the new ones.
    async fn apply_assignment(&mut self, assigned: &BTreeSet<i32>, heard_at: u64) {
        self.positions.retain(|partition, _| assigned.contains(partition));
        self.group.leave(&self.id, assigned);
        for partition in assigned {
            if !self.positions.contains_key(partition) {
                self.group.take(*partition, &self.id, heard_at);
                // The committed offset is fetched before the first read.
                self.positions.insert(*partition, -1);
            }
        }
        self.reports_owned = true;
        self.shared.count(|outcome| outcome.assigned += 1);
    }

    fn owned_partitions(&self) -> Vec<i32> {
        self.positions.keys().copied().collect()
    }

    async fn consumer_heartbeat(&mut self) -> Option<HeartbeatResult> {
        let joins = self.epoch == 0;
        let owned = TopicIdPartitions { topic_id: self.topic, partitions: self.owned_partitions() };
        let owned = if owned.partitions.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.name().to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: joins.then_some(5_000),
            subscribed_topic_names: joins.then(|| vec![PLAIN.to_owned()]),
            topic_partitions: (joins || self.reports_owned).then_some(owned),
            ..Default::default()
        };
        let response: ConsumerGroupHeartbeatResponse = self.peer.request(&request, 1).await?;
        let assigned = response.assignment.map(|assignment| {
            // The assignment has at most one topic.
            let topic = assignment.topic_partitions.into_iter().next();
            self.topic = topic.as_ref().map_or(self.topic, |topic| topic.topic_id);
            topic.map(|topic| topic.partitions.into_iter().collect()).unwrap_or_default()
        });
        let error = ErrorCode::from_code(response.error_code);
        Some(HeartbeatResult { error, epoch: response.member_epoch, assigned })
    }

    async fn streams_heartbeat(&mut self) -> Option<HeartbeatResult> {
        let joins = self.epoch == 0;
        let has =
            TaskIds { subtopology_id: SUBTOPOLOGY.to_owned(), partitions: self.owned_partitions() };
        let has = if has.partitions.is_empty() { Vec::new() } else { vec![has] };
        let reports = joins || self.reports_owned;
        let request = StreamsGroupHeartbeatRequest {
            group_id: self.group.name().to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: joins.then_some(5_000),
            topology: joins.then(topology),
            process_id: joins.then(|| format!("process-{}", self.process)),
            active_tasks: reports.then_some(has),
            standby_tasks: reports.then(Vec::new),
            warmup_tasks: reports.then(Vec::new),
            ..Default::default()
        };
        let response: StreamsGroupHeartbeatResponse = self.peer.request(&request, 1).await?;
        let partitions = |tasks: Vec<TaskIds>| tasks.into_iter().flat_map(|task| task.partitions);
        let assigned = response.active_tasks.map(|tasks| partitions(tasks).collect());
        let error = ErrorCode::from_code(response.error_code);
        Some(HeartbeatResult { error, epoch: response.member_epoch, assigned })
    }

    async fn read(&mut self) -> Option<()> {
        for partition in self.owned_partitions() {
            if self.positions[&partition] >= 0 {
                continue;
            }
            let before = self.group.committed(partition);
            let (error, at) = self.peer.committed(self.group.name(), PLAIN, partition).await?;
            if error != ErrorCode::None {
                return None;
            }
            assert!(
                at >= before,
                "{before} was committed in {partition}, but OffsetFetch returns {at}"
            );
            self.positions.insert(partition, at);
        }
        let from: Vec<(i32, i64)> = self.positions.iter().map(|(p, at)| (*p, *at)).collect();
        if from.is_empty() {
            return Some(());
        }
        for got in self.peer.fetch(PLAIN, &from, false, 4096).await? {
            if got.error == ErrorCode::None && got.next > self.positions[&got.partition] {
                self.commit(got.partition, got.next).await?;
                self.positions.insert(got.partition, got.next);
            }
        }
        Some(())
    }

    async fn commit(&mut self, partition: i32, offset: i64) -> Option<()> {
        let before = self.group.committed(partition);
        let who = (self.group.name(), &*self.id, self.epoch);
        self.peer.commit(who, (PLAIN, partition), offset, 9).await?;
        assert!(offset >= before, "{offset} is committed in {partition} after {before}");
        let mut committed = self.group.committed.borrow_mut();
        let at = committed.entry(partition).or_insert(0);
        *at = offset.max(*at);
        self.shared.count(|outcome| outcome.commits += 1);
        Some(())
    }

    async fn all_is_committed(&mut self) -> Option<bool> {
        let ends = crate::clients::sessions::ends_of(&mut self.peer, TOPICS[2]).await?;
        Some(ends.iter().all(|(partition, end)| self.group.committed(*partition) == *end))
    }
}

/// A topology with one task per partition of the topic, and a state store with a changelog topic.
pub(super) fn topology() -> Topology {
    let changelog =
        InternalTopic { name: "application-changelog".to_owned(), ..Default::default() };
    let subtopology = Subtopology {
        subtopology_id: SUBTOPOLOGY.to_owned(),
        source_topics: vec![PLAIN.to_owned()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![subtopology] }
}
