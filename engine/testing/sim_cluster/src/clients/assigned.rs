//! Members of groups in which the broker assigns, consumers (KIP-848) and threads of an application (KIP-1071): a
//! partition is worked on by one of them at a time, and what was committed never goes back.

use crate::clients::peer::Peer;
use crate::shared::{PLAIN, Phase, Shared, TOPICS, is_for_now, tick};
use model::{ErrorCode, TopicId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, InternalTopic,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TaskIds,
    TopicIdPartitions, Topology,
};

/// Of both kinds of groups, as the broker is set up.
pub(crate) const SESSION_MS: u64 = 1_500;
/// A broker's clock may run so much faster than the world's, in thousandths.
const DRIFT: u64 = 2;
const SUBTOPOLOGY: &str = "0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Streams,
}

/// Who works on a partition, and when it sent the last heartbeat that was answered.
struct Owner {
    member: String,
    heard_at: u64,
}

/// What the members of a group know together.
pub(crate) struct Group {
    protocol: Protocol,
    owners: RefCell<BTreeMap<i32, Owner>>,
    /// Of each partition: the highest offset whose commit was acknowledged.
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

    /// A member begins to work on a partition.
    fn take(&self, partition: i32, member: &str, heard_at: u64) {
        let owner = Owner { member: member.to_owned(), heard_at };
        let Some(before) = self.owners.borrow_mut().insert(partition, owner) else { return };
        let session = SESSION_MS * 1_000_000;
        let silent = tick() - before.heard_at;
        assert!(
            before.member == member || silent > session - session * DRIFT / 1000,
            "{partition} of {} is given to {member}, and {} works on it, heard of {} ms ago",
            self.name(),
            before.member,
            silent / 1_000_000
        );
    }

    /// A member does not work on partitions any more, but on those that it keeps.
    fn leave(&self, member: &str, kept: &BTreeSet<i32>) {
        let is_kept =
            |partition: &i32, owner: &Owner| owner.member != member || kept.contains(partition);
        self.owners.borrow_mut().retain(|partition, owner| is_kept(partition, owner));
    }

    fn on_heard(&self, member: &str, at: u64) {
        let mut owners = self.owners.borrow_mut();
        owners.values_mut().filter(|owner| owner.member == member).for_each(|o| o.heard_at = at);
    }
}

/// What an answer to a heartbeat says, in either protocol.
struct Told {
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
    /// What it works on, and where it is.
    positions: BTreeMap<i32, i64>,
    /// It says what it has with its next heartbeat.
    says_all: bool,
    topic: TopicId,
}

/// Takes part, reads and commits until all is committed.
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
        says_all: false,
        topic: TopicId::ZERO,
    };
    member.begin_anew();
    loop {
        let phase = member.shared.phase.get();
        if phase == Phase::Troubled && member.shared.one_in(60) {
            // Its process ends, and another begins.
            member.peer.close();
            member.group.leave(&member.id, &BTreeSet::new());
            member.begin_anew();
            member.shared.rest(100).await;
        }
        if member.beat().await.is_none() || member.read().await.is_none() {
            member.shared.rest(20).await;
        }
        if phase == Phase::Reading && member.all_is_committed().await == Some(true) {
            return;
        }
        member.shared.rest(60).await;
    }
}

impl Member {
    fn begin_anew(&mut self) {
        self.id = format!("member-{}-{}", self.process, self.shared.next_value());
        self.join_again();
    }

    fn join_again(&mut self) {
        self.group.leave(&self.id, &BTreeSet::new());
        self.positions.clear();
        (self.epoch, self.says_all) = (0, false);
    }

    async fn beat(&mut self) -> Option<()> {
        self.shared.does(self.process, format!("is in {}", self.group.name()));
        let sent_at = tick();
        let told = match self.group.protocol {
            Protocol::Consumer => self.beat_as_consumer().await,
            Protocol::Streams => self.beat_as_thread().await,
        };
        let Some(told) = told else {
            // Whether its words were heard is not known.
            self.says_all = true;
            return None;
        };
        match told.error {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => {
                self.join_again();
                return None;
            }
            error => {
                assert!(is_for_now(error), "{} refuses a heartbeat: {error:?}", self.group.name());
                return None;
            }
        }
        (self.epoch, self.says_all) = (told.epoch, false);
        self.group.on_heard(&self.id, sent_at);
        if let Some(assigned) = told.assigned {
            self.go_to(&assigned, sent_at).await;
        }
        Some(())
    }

    /// Gives up what it is not to have, and begins with what is new.
    async fn go_to(&mut self, assigned: &BTreeSet<i32>, heard_at: u64) {
        self.positions.retain(|partition, _| assigned.contains(partition));
        self.group.leave(&self.id, assigned);
        for partition in assigned {
            if !self.positions.contains_key(partition) {
                self.group.take(*partition, &self.id, heard_at);
                // Where it is to begin is asked before it reads.
                self.positions.insert(*partition, -1);
            }
        }
        self.says_all = true;
        self.shared.count(|outcome| outcome.assigned += 1);
    }

    fn has(&self) -> Vec<i32> {
        self.positions.keys().copied().collect()
    }

    async fn beat_as_consumer(&mut self) -> Option<Told> {
        let joins = self.epoch == 0;
        let owned = TopicIdPartitions { topic_id: self.topic, partitions: self.has() };
        let owned = if owned.partitions.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.name().to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: joins.then_some(5_000),
            subscribed_topic_names: joins.then(|| vec![PLAIN.to_owned()]),
            topic_partitions: (joins || self.says_all).then_some(owned),
            ..Default::default()
        };
        let answer: ConsumerGroupHeartbeatResponse = self.peer.ask(&request, 1).await?;
        let assigned = answer.assignment.map(|assignment| {
            // There is one topic, or none.
            let topic = assignment.topic_partitions.into_iter().next();
            self.topic = topic.as_ref().map_or(self.topic, |topic| topic.topic_id);
            topic.map(|topic| topic.partitions.into_iter().collect()).unwrap_or_default()
        });
        let error = ErrorCode::from_code(answer.error_code);
        Some(Told { error, epoch: answer.member_epoch, assigned })
    }

    async fn beat_as_thread(&mut self) -> Option<Told> {
        let joins = self.epoch == 0;
        let has = TaskIds { subtopology_id: SUBTOPOLOGY.to_owned(), partitions: self.has() };
        let has = if has.partitions.is_empty() { Vec::new() } else { vec![has] };
        let says = joins || self.says_all;
        let request = StreamsGroupHeartbeatRequest {
            group_id: self.group.name().to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: joins.then_some(5_000),
            topology: joins.then(topology),
            process_id: joins.then(|| format!("process-{}", self.process)),
            active_tasks: says.then_some(has),
            standby_tasks: says.then(Vec::new),
            warmup_tasks: says.then(Vec::new),
            ..Default::default()
        };
        let answer: StreamsGroupHeartbeatResponse = self.peer.ask(&request, 1).await?;
        let partitions = |tasks: Vec<TaskIds>| tasks.into_iter().flat_map(|task| task.partitions);
        let assigned = answer.active_tasks.map(|tasks| partitions(tasks).collect());
        let error = ErrorCode::from_code(answer.error_code);
        Some(Told { error, epoch: answer.member_epoch, assigned })
    }

    async fn read(&mut self) -> Option<()> {
        for partition in self.has() {
            if self.positions[&partition] >= 0 {
                continue;
            }
            let before = self.group.committed(partition);
            let (error, at) = self.peer.committed(self.group.name(), PLAIN, partition).await?;
            if error != ErrorCode::None {
                return None;
            }
            assert!(at >= before, "{before} was committed in {partition}, and {at} is told");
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

/// One task for each partition of the topic, with a state that has a topic of its own.
fn topology() -> Topology {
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
