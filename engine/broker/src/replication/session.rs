//! The replica fetcher's side of a fetch session (KIP-227).

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::replication::source::{FetcherId, Source};
use crate::shard::shard::Shard;
use model::{LeaderEpoch, Offset, TopicName, TopicPartition};
use partition::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use wire::fetch::next_session_epoch;

/// A partition that the fetcher replicates.
pub(crate) struct FetchTarget {
    pub(crate) id: TopicPartition,
    pub(crate) topic: TopicName,
    pub(crate) hosted: Rc<HostedPartition>,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
}

impl FetchTarget {
    /// Returns the partition if it belongs to that fetcher and this shard's replica is able to fetch.
    pub(crate) fn of(
        shard: &Shard,
        source: &Source,
        fetcher: FetcherId,
        id: TopicPartition,
    ) -> Option<Self> {
        let led = source.partitions.get(&id).filter(|one| one.fetcher() == fetcher)?;
        let hosted = shard.replica(id)?;
        let is_held = hosted.awaits_repair() || hosted.is_rebuilding.get();
        let can_fetch = hosted.role() != Role::Leader && !hosted.log.is_offline() && !is_held;
        let (topic, leader_epoch) = (led.topic.clone(), led.leader_epoch);
        let waits = leader_epoch.is_some_and(|epoch| shard.awaits_bootstrap(&hosted, epoch));
        (can_fetch && !waits).then_some(Self { id, topic, hosted, leader_epoch })
    }

    pub(crate) fn position(&self) -> Position {
        let (id, leader_epoch, log) = (self.id, self.leader_epoch, &self.hosted.log);
        let (start, end, latest_epoch) = (log.log_start(), log.log_end(), log.latest_epoch());
        Position { id, leader_epoch, start, end, latest_epoch }
    }

    /// The local end offset of the largest leader epoch up to `epoch`.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        self.hosted.log.end_of_epoch(epoch).1
    }

    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.id.partition)
    }
}

/// A partition in the fetch session with the leader. Its reference to the replica is weak, so that
/// the partition can move to another shard while a fetch waits.
pub(crate) struct SessionPartition {
    pub(crate) topic: TopicName,
    hosted: Weak<HostedPartition>,
    pub(crate) from: Offset,
    /// The log start offset that is reported to the leader. With tiered storage it can be below the
    /// local log start offset in `at`.
    pub(crate) log_start: Offset,
    /// The replica's position at the time of the request. A response applies only if the log still
    /// ends there.
    pub(crate) at: Position,
    /// Whether the request only asks for the high watermark, with the smallest size limit.
    pub(crate) is_probe: bool,
}

impl SessionPartition {
    /// The partition, if this shard still has it.
    pub(crate) fn target(&self) -> Option<FetchTarget> {
        let (Position { id, leader_epoch, .. }, topic) = (self.at, self.topic.clone());
        Some(FetchTarget { id, topic, hosted: self.hosted.upgrade()?, leader_epoch })
    }
}

/// The partitions that the next fetch request adds, updates or removes.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) updated: Vec<Rc<SessionPartition>>,
    pub(crate) forgotten: Vec<TopicPartition>,
}

/// The fetcher's record of what the leader's session holds, so that requests carry only changes.
#[derive(Default)]
pub(crate) struct Session {
    /// The session ID, or 0 if the leader has assigned none.
    pub(crate) id: i32,
    /// The epoch of the next request. Epoch 0 is a full fetch that opens a new session.
    pub(crate) epoch: i32,
    pub(crate) partitions: BTreeMap<TopicPartition, Rc<SessionPartition>>,
    /// The partitions whose state may differ from what the leader's session holds.
    pub(crate) touched: BTreeSet<TopicPartition>,
    /// The partitions' leaders as of the last fetch request. The next two fields hold the shard's
    /// count of partition changes and the number of failed log directories at that time.
    source: Rc<Source>,
    hosted_changes: u64,
    failed_dirs: usize,
}

impl Session {
    /// Returns the partitions whose leader or local replica has changed since the last fetch
    /// request, or `None` if the fetch session must start again. The leader assumes that a
    /// partition that a request omits is unchanged, so the next request must update every replica
    /// that was truncated, dropped or lost.
    pub(crate) fn advance(
        &mut self,
        shard: &Shard,
        source: &Rc<Source>,
    ) -> Option<BTreeSet<TopicPartition>> {
        let failed_dirs = shard.node.dirs.iter().filter(|dir| dir.health.is_offline()).count();
        let is_usable = self.epoch > 0 && self.failed_dirs == failed_dirs;
        let changed = is_usable.then(|| shard.hosted_changes.since(self.hosted_changes)).flatten();
        let changed = changed.map(|ids| {
            ids.into_iter().chain(source.changes(&self.source).map(|(id, _)| id)).collect()
        });
        if changed.is_none() {
            *self = Self { id: self.id, failed_dirs, ..Self::default() };
        }
        (self.source, self.hosted_changes) = (Rc::clone(source), shard.hosted_changes.count());
        changed
    }

    /// Adds a partition to the next request, unless the leader's session already has the same
    /// position. The first request of a new replica is a probe, because its backlog would delay the
    /// in-sync partitions.
    pub(crate) fn update(
        &mut self,
        one: FetchTarget,
        from: Offset,
        is_new_replica: bool,
        changes: &mut Changes,
    ) {
        let is_probe = is_new_replica && !self.partitions.contains_key(&one.id);
        let (at, log_start) = (one.position(), one.hosted.log_start());
        let is_same = |old: &Rc<SessionPartition>| {
            (old.from, old.at, old.log_start, old.is_probe) == (from, at, log_start, is_probe)
                && old.hosted.as_ptr() == Rc::as_ptr(&one.hosted)
        };
        if !self.partitions.get(&one.id).is_some_and(is_same) {
            let hosted = Rc::downgrade(&one.hosted);
            let entry = Rc::new(SessionPartition {
                topic: one.topic,
                hosted,
                from,
                log_start,
                at,
                is_probe,
            });
            self.partitions.insert(one.id, Rc::clone(&entry));
            changes.updated.push(entry);
        }
    }

    pub(crate) fn forget(&mut self, id: TopicPartition, changes: &mut Changes) {
        changes.forgotten.extend(self.partitions.remove(&id).map(|_| id));
    }

    /// Advances the session after a response with this session ID.
    pub(crate) fn on_response(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == 0 { 0 } else { next_session_epoch(self.epoch) };
    }

    /// Makes the next request a full fetch, because the leader's session may differ from this
    /// record.
    pub(crate) fn reset(&mut self) {
        self.epoch = 0;
    }
}
