//! The group coordinator for one partition of `__consumer_offsets`: log replay, the deadline queue
//! and group deletion. Each group protocol is implemented in its own module.

use crate::classic::group::ClassicGroup;
use crate::consumer::config::ConsumerGroupConfig;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::patterns::Patterns;
use crate::consumer::records::{ConsumerRecord, Key};
use crate::group::{Group, Kind};
use crate::log_record::LogRecord;
use crate::rebalance_event::RebalanceEvent;
use crate::records::{StoredRecord, offset_record};
use crate::share::config::ShareGroupConfig;
use crate::share::group::ShareGroup;
use crate::share::records::{Key as ShareKey, ShareGroupRecord};
use crate::step::{Now, Ticket, Topics};
use crate::streams::config::StreamsGroupConfig;
use crate::streams::group::StreamsGroup;
use crate::streams::records::{Key as StreamsKey, StreamsGroupRecord};
use crate::topic_index::TopicIndex;
use model::{ErrorCode, GroupId, Producer, ProducerId};
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use wire::messages::{JoinGroupResponse, SyncGroupResponse};

/// The limits and timeouts that apply to all groups.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct CoordinatorConfig {
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    pub initial_rebalance_delay_ms: u64,
    pub group_size_max: usize,
    /// The maximum number of groups in one partition of `__consumer_offsets`.
    pub groups_max: usize,
    pub offset_metadata_bytes_max: usize,
    pub offsets_retention_ms: i64,
    pub consumer: ConsumerGroupConfig,
    pub share: ShareGroupConfig,
    pub streams: StreamsGroupConfig,
}

/// A JoinGroup or SyncGroup response, which may be produced later than its request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum DelayedResponse {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
}

/// The side effects of coordinator calls. The caller must not send any response before these
/// records are durable.
#[derive(Debug, Default)]
pub struct Effects {
    /// The records to append, in this order.
    pub records: Vec<LogRecord>,
    /// The records to append as part of the given producer's transaction.
    pub transactional: Vec<(Producer, LogRecord)>,
    /// The JoinGroup and SyncGroup responses that are ready, including any for the current request.
    pub responses: Vec<(Ticket, DelayedResponse)>,
    /// The rebalances that have started, for the operator's log.
    pub rebalances: Vec<RebalanceEvent>,
}

/// The state machine for the groups of one partition of `__consumer_offsets`. It does no I/O: the
/// caller collects the records and responses with `take_effects`.
pub struct GroupCoordinator {
    pub(crate) config: CoordinatorConfig,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) effects: Effects,
    /// For each producer with an open transaction, the groups that have pending offsets in it.
    pub(crate) in_transactions: BTreeMap<ProducerId, BTreeSet<GroupId>>,
    /// A counter of transactional offset commits. It orders pending commits for the same partition.
    pub(crate) commits: u64,
    /// The time at which each group is next checked for timeouts. A heartbeat does not move the
    /// entry; the check finds the renewed session and reschedules itself.
    deadlines: BTreeSet<(u64, GroupId)>,
    /// The resolved regular expression subscriptions of all consumer groups.
    pub(crate) patterns: Patterns,
    pub(crate) topic_index: TopicIndex,
    random: u64,
}

impl GroupCoordinator {
    /// Creates a coordinator without groups. `seed` seeds the generator of member ids.
    #[must_use]
    pub fn new(config: CoordinatorConfig, seed: u64) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            effects: Effects::default(),
            in_transactions: BTreeMap::new(),
            commits: 0,
            deadlines: BTreeSet::new(),
            patterns: Patterns::default(),
            topic_index: TopicIndex::default(),
            random: seed,
        }
    }

    /// Returns and clears the effects accumulated since the last call.
    pub fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    /// Applies a record read from the log. `in_transaction` is the producer id if the record is
    /// transactional.
    pub fn replay(&mut self, record: StoredRecord, in_transaction: Option<ProducerId>) {
        let fresh = || Group::new(-1);
        match record {
            StoredRecord::Offset { group, topic, partition, value: Some(value) } => {
                if let Some(id) = in_transaction {
                    self.set_pending(-1, &group, id, (topic, partition), value);
                    return;
                }
                let place = self.groups.entry(GroupId::new(&group)).or_insert_with(fresh);
                place.offsets.set(&topic, partition, value);
                self.topic_index.on_commit(&topic, &group);
                place.pending_offsets.discard_before(&topic, partition, u64::MAX);
            }
            StoredRecord::Offset { group, topic, partition, value: None } => {
                if let Some(known) = self.groups.get_mut(group.as_str()) {
                    known.offsets.remove(&topic, partition);
                    known.pending_offsets.discard_before(&topic, partition, u64::MAX);
                    if !known.is_stored() && !known.has_offsets() {
                        self.groups.remove(group.as_str());
                    }
                }
            }
            StoredRecord::Group { group, value: Some(value) } => {
                let place = self.groups.entry(GroupId::new(&group)).or_insert_with(fresh);
                let mut classic = ClassicGroup::new(-1);
                classic.restore(value);
                classic.stored = Some(classic.value());
                place.kind = Kind::Classic(Box::new(classic));
            }
            StoredRecord::Group { group, value: None } => {
                if let Some(known) = self.groups.get_mut(group.as_str()) {
                    if known.has_offsets() {
                        known.kind = Kind::Classic(Box::new(ClassicGroup::new(-1)));
                    } else {
                        self.groups.remove(group.as_str());
                    }
                }
            }
            StoredRecord::Consumer(record) => self.replay_consumer(record),
            StoredRecord::Share(record) => self.replay_share(record),
            StoredRecord::Streams(record) => self.replay_streams(record),
            StoredRecord::Unknown { .. } => {}
        }
    }

    /// Replays a consumer group record.
    fn replay_consumer(&mut self, ConsumerRecord { key, value }: ConsumerRecord) {
        let place = self.groups.entry(GroupId::new(key.group()));
        let group = match place {
            Entry::Occupied(known) => known.into_mut(),
            // A tombstone for an unknown group has nothing to delete.
            Entry::Vacant(_) if value.is_none() => return,
            Entry::Vacant(place) => place.insert(Group::new(-1)),
        };
        match (&mut group.kind, value) {
            (Kind::Consumer(_), None) if matches!(&key, Key::Epoch { .. }) => {
                group.kind = Kind::Classic(Box::new(ClassicGroup::new(-1)));
                if !group.has_offsets() {
                    self.groups.remove(key.group());
                }
            }
            (Kind::Consumer(group), value) => group.replay(&key, value),
            (_, None) => {}
            (_, value) => {
                let mut consumers = ConsumerGroup::default();
                consumers.replay(&key, value);
                group.kind = Kind::Consumer(Box::new(consumers));
            }
        }
    }

    /// Replays a share group record.
    fn replay_share(&mut self, ShareGroupRecord { group: id, key, value }: ShareGroupRecord) {
        let is_end = value.is_none() && key == ShareKey::Epoch;
        let group = match self.groups.entry(GroupId::new(&id)) {
            Entry::Occupied(known) => known.into_mut(),
            // A tombstone for an unknown group has nothing to delete.
            Entry::Vacant(_) if value.is_none() => return,
            Entry::Vacant(place) => place.insert(Group::new(-1)),
        };
        match &mut group.kind {
            Kind::Share(_) if is_end => drop(self.groups.remove(id.as_str())),
            Kind::Share(group) => group.replay(key, value),
            _ if value.is_none() => {}
            other => {
                let mut share = ShareGroup::default();
                share.replay(key, value);
                *other = Kind::Share(Box::new(share));
            }
        }
    }

    /// Replays a streams group record.
    fn replay_streams(&mut self, StreamsGroupRecord { group: id, key, value }: StreamsGroupRecord) {
        let is_end = value.is_none() && key == StreamsKey::Epoch;
        let group = match self.groups.entry(GroupId::new(&id)) {
            Entry::Occupied(known) => known.into_mut(),
            // A tombstone for an unknown group has nothing to delete.
            Entry::Vacant(_) if value.is_none() => return,
            Entry::Vacant(place) => place.insert(Group::new(-1)),
        };
        match &mut group.kind {
            Kind::Streams(_) if is_end => {
                group.kind = Group::new(-1).kind;
                if !group.has_offsets() {
                    self.groups.remove(id.as_str());
                }
            }
            Kind::Streams(group) => group.replay(key, value),
            _ if value.is_none() => {}
            other => {
                let mut streams = StreamsGroup::default();
                streams.replay(key, value);
                *other = Kind::Streams(Box::new(streams));
            }
        }
    }

    /// Completes loading after replay. Every restored member starts a full session timeout.
    pub fn on_loaded(&mut self, now: Now, topics: &dyn Topics) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let CoordinatorConfig { consumer, share, streams, .. } = &self.config;
            let ms = |name, unless_set| {
                topics.group_config(&id, name).map_or(unless_set, |ms| ms as u64)
            };
            match &mut self.groups.get_mut(&id).expect("listed just now").kind {
                Kind::Classic(group) => group.start_sessions(now),
                Kind::Consumer(group) => {
                    group.on_loaded(
                        now,
                        ms("consumer.session.timeout.ms", consumer.session_timeout_ms),
                    );
                }
                Kind::Share(group) => {
                    group.on_loaded(now, ms("share.session.timeout.ms", share.session_timeout_ms));
                }
                Kind::Streams(group) => {
                    group.on_loaded(
                        now,
                        ms("streams.session.timeout.ms", streams.session_timeout_ms),
                    );
                }
            }
            self.schedule_check(&id);
            if !matches!(self.groups[&id].kind, Kind::Classic(_)) {
                self.topic_index.assigned.insert(id);
            }
        }
    }

    /// The ids of all groups.
    pub fn group_ids(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(|id| &**id)
    }

    /// The records that restore this group and its committed offsets. Pending transactional offsets
    /// are not included.
    #[must_use]
    pub fn records_of(&self, id: &str) -> Vec<LogRecord> {
        let Some(group) = self.groups.get(id) else { return Vec::new() };
        let stored = match &group.kind {
            Kind::Classic(group) => group.records(id),
            Kind::Consumer(group) => group.records(id),
            Kind::Share(group) => group.records(id),
            Kind::Streams(group) => group.records(id),
        };
        let offsets = group.offsets.iter();
        let offsets = offsets.map(|(t, p, value)| offset_record(id, t, p, Some(value)));
        stored.into_iter().chain(offsets).collect()
    }

    /// The time at which `on_time` must next be called, in monotonic milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Handles the timeouts of all groups whose deadline has passed.
    pub fn on_time(&mut self, now: Now, topics: &dyn Topics) {
        while let Some((at, id)) = self.deadlines.first().cloned() {
            if at > now.ms {
                break;
            }
            self.deadlines.remove(&(at, id.clone()));
            if let Some(group) = self.groups.get_mut(&id) {
                group.scheduled_check = None;
                match group.kind {
                    Kind::Classic(_) => self.check_classic_timeouts(now, &id),
                    Kind::Consumer(_) => self.check_consumer_timeouts(now, &id, topics),
                    Kind::Share(_) => self.check_share_timeouts(now, &id, topics),
                    Kind::Streams(_) => self.check_streams_timeouts(now, &id, topics),
                }
                if self.groups.get(&id).is_some_and(|group| !group.is_stored()) {
                    // The group was never persisted, for example because its only pending member
                    // never joined.
                    self.delete_group_if_unused(&id);
                }
                self.schedule_check(&id);
            }
        }
    }

    /// Schedules a timeout check at the group's next deadline, unless an earlier check is
    /// scheduled.
    pub(crate) fn schedule_check(&mut self, id: &str) {
        if let Some(at) = self.groups.get(id).and_then(Group::next_deadline) {
            self.schedule_check_by(id, at);
        }
    }

    /// Schedules a timeout check of the group no later than `at`.
    pub(crate) fn schedule_check_by(&mut self, id: &str, at: u64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        match group.scheduled_check {
            Some(before) if before <= at => return,
            Some(before) => drop(self.deadlines.remove(&(before, GroupId::new(id)))),
            None => {}
        }
        group.scheduled_check = Some(at);
        self.deadlines.insert((at, GroupId::new(id)));
    }

    pub(crate) fn forget(&mut self, id: &str) {
        if let Some(group) = self.groups.remove(id)
            && let Some(at) = group.scheduled_check
        {
            self.deadlines.remove(&(at, GroupId::new(id)));
        }
    }

    pub(crate) fn new_member_id(&mut self, prefix: &str) -> String {
        let mut next = || {
            self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut mixed = self.random;
            mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ mixed >> 31
        };
        let (high, low) = (next(), next());
        format!(
            // Limit the prefix, so that the id fits in the group's record.
            "{prefix:.1000}-{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
            high >> 32,
            high >> 16 & 0xffff,
            high & 0xfff,
            0x8000 | low >> 48 & 0x3fff,
            low & 0xffff_ffff_ffff
        )
    }

    /// Whether this is a share group.
    pub(crate) fn is_share_group(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| matches!(group.kind, Kind::Share(_)))
    }

    /// Whether this is a streams group.
    pub(crate) fn is_streams_group(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| matches!(group.kind, Kind::Streams(_)))
    }

    /// The classic group with this id, or `None` if the group is missing or has another type.
    pub(crate) fn find_classic(&self, id: &str) -> Option<&ClassicGroup> {
        match &self.groups.get(id)?.kind {
            Kind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The mutable form of `find_classic`.
    pub(crate) fn find_classic_mut(&mut self, id: &str) -> Option<&mut ClassicGroup> {
        match &mut self.groups.get_mut(id)?.kind {
            Kind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The classic group with this id. Panics if there is none.
    pub(crate) fn classic(&self, id: &str) -> &ClassicGroup {
        self.find_classic(id).expect("the caller has checked that it exists")
    }

    /// The mutable form of `classic`.
    pub(crate) fn classic_mut(&mut self, id: &str) -> &mut ClassicGroup {
        self.find_classic_mut(id).expect("the caller has checked that it exists")
    }

    /// The classic group with this id, which is created if the id is unused.
    pub(crate) fn classic_or_new(&mut self, now: Now, id: &str) -> &mut ClassicGroup {
        self.groups.entry(GroupId::new(id)).or_insert_with(|| Group::new(now.unix_ms));
        self.classic_mut(id)
    }

    /// Whether the group exists or can be created within `groups_max`. The limit is needed because
    /// clients can create group ids at no cost.
    pub(crate) fn has_capacity_for(&self, id: &str) -> bool {
        self.groups.len() < self.config.groups_max || self.groups.contains_key(id)
    }

    /// Deletes an empty group with its committed and pending offsets.
    pub fn delete_group(&mut self, id: &str) -> ErrorCode {
        let Some(group) = self.groups.get(id) else { return ErrorCode::GroupIdNotFound };
        // Pending members do not prevent the deletion.
        if !group.is_empty() {
            return ErrorCode::NonEmptyGroup;
        }
        let pending = group.pending_offsets.partitions();
        let committed = group.offsets.iter().map(|(topic, index, _)| (topic.to_owned(), index));
        for (topic, partition) in committed.chain(pending).collect::<BTreeSet<_>>() {
            self.effects.records.push(offset_record(id, &topic, partition, None));
        }
        self.effects.records.extend(group.tombstones(id));
        self.forget(id);
        ErrorCode::None
    }
}
