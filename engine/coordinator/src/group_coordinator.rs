//! The groups of one partition of `__consumer_offsets`: what the log says of them, when they are looked at, how they
//! end. What their protocols do is beside it, by protocol.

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

/// The bounds and delays of all groups.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct CoordinatorConfig {
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    pub initial_rebalance_delay_ms: u64,
    pub group_size_max: usize,
    /// Of one coordinator: of one partition of `__consumer_offsets`.
    pub groups_max: usize,
    pub offset_metadata_bytes_max: usize,
    pub offsets_retention_ms: i64,
    pub consumer: ConsumerGroupConfig,
    pub share: ShareGroupConfig,
    pub streams: StreamsGroupConfig,
}

/// An answer that had to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Answer {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
}

/// What a step brings about, besides what it returns. None of it leaves before the records are
/// durable.
#[derive(Debug, Default)]
pub struct Effects {
    /// To be appended, in this order.
    pub records: Vec<LogRecord>,
    /// To be appended as part of that producer's transaction.
    pub transactional: Vec<(Producer, LogRecord)>,
    /// Answers to joins and syncs, this step's own among them.
    pub answers: Vec<(Ticket, Answer)>,
    /// The rebalances that have started, for the operator's log.
    pub rebalances: Vec<RebalanceEvent>,
}

/// The groups of one partition.
pub struct GroupCoordinator {
    pub(crate) config: CoordinatorConfig,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) effects: Effects,
    /// Groups with offsets in a producer's open transaction.
    pub(crate) in_transactions: BTreeMap<ProducerId, BTreeSet<GroupId>>,
    /// How many offsets were committed: which of two came later.
    pub(crate) commits: u64,
    /// When which group is to be looked at. A heartbeat does not move it: that a member was heard
    /// of is found when its group is looked at.
    deadlines: BTreeSet<(u64, GroupId)>,
    /// Patterns that members of the consumer protocol want topics by.
    pub(crate) patterns: Patterns,
    pub(crate) topic_index: TopicIndex,
    random: u64,
}

impl GroupCoordinator {
    /// A coordinator that knows no group yet. `seed` makes its member ids.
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

    /// What the steps since the last call brought about.
    pub fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    /// Takes in a record that was read back from the log; `in_transaction` is its producer, if it
    /// was written with a transaction.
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
                place.pending_offsets.forget_before(&topic, partition, u64::MAX);
            }
            StoredRecord::Offset { group, topic, partition, value: None } => {
                if let Some(known) = self.groups.get_mut(group.as_str()) {
                    known.offsets.remove(&topic, partition);
                    known.pending_offsets.forget_before(&topic, partition, u64::MAX);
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

    /// Takes in a record of a consumer group.
    fn replay_consumer(&mut self, ConsumerRecord { key, value }: ConsumerRecord) {
        let place = self.groups.entry(GroupId::new(key.group()));
        let group = match place {
            Entry::Occupied(known) => known.into_mut(),
            // Nothing is left that could end.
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

    /// Takes in a record of a share group.
    fn replay_share(&mut self, ShareGroupRecord { group: id, key, value }: ShareGroupRecord) {
        let is_end = value.is_none() && key == ShareKey::Epoch;
        let group = match self.groups.entry(GroupId::new(&id)) {
            Entry::Occupied(known) => known.into_mut(),
            // Nothing is left that could end.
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

    /// Takes in a record of a streams group.
    fn replay_streams(&mut self, StreamsGroupRecord { group: id, key, value }: StreamsGroupRecord) {
        let is_end = value.is_none() && key == StreamsKey::Epoch;
        let group = match self.groups.entry(GroupId::new(&id)) {
            Entry::Occupied(known) => known.into_mut(),
            // Nothing is left that could end.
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

    /// The log has been read: members that it tells of have their session from now on.
    pub fn on_loaded(&mut self, now: Now, topics: &dyn Topics) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let CoordinatorConfig { consumer, share, streams, .. } = &self.config;
            let ms = |name, unless_set| {
                topics.set_on_group(&id, name).map_or(unless_set, |ms| ms as u64)
            };
            match &mut self.groups.get_mut(&id).expect("listed just now").kind {
                Kind::Classic(group) => group.begin_sessions(now),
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
            self.look_later(&id);
            if !matches!(self.groups[&id].kind, Kind::Classic(_)) {
                self.topic_index.assigned.insert(id);
            }
        }
    }

    /// The ids of all groups.
    pub fn group_ids(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(|id| &**id)
    }

    /// Everything a log must say to bring this group back.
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

    /// When `on_time` has something to do, if ever (monotonic milliseconds).
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Does what is due.
    pub fn on_time(&mut self, now: Now, topics: &dyn Topics) {
        while let Some((at, id)) = self.deadlines.first().cloned() {
            if at > now.ms {
                break;
            }
            self.deadlines.remove(&(at, id.clone()));
            if let Some(group) = self.groups.get_mut(&id) {
                group.next_look = None;
                match group.kind {
                    Kind::Classic(_) => self.look_at_classic(now, &id),
                    Kind::Consumer(_) => self.look_at_consumers(now, &id, topics),
                    Kind::Share(_) => self.look_at_share_group(now, &id, topics),
                    Kind::Streams(_) => self.look_at_streams_group(now, &id, topics),
                }
                if self.groups.get(&id).is_some_and(|group| !group.is_stored()) {
                    // Someone asked for a place and never took it: nothing is left to be known.
                    self.drop_if_nothing_is_left(&id);
                }
                self.look_later(&id);
            }
        }
    }

    /// Puts the group's next deadline into the list if it is earlier than what is there.
    pub(crate) fn look_later(&mut self, id: &str) {
        if let Some(at) = self.groups.get(id).and_then(Group::next_deadline) {
            self.look_by(id, at);
        }
    }

    /// Has a group looked at by then.
    pub(crate) fn look_by(&mut self, id: &str, at: u64) {
        let Some(group) = self.groups.get_mut(id) else { return };
        match group.next_look {
            Some(before) if before <= at => return,
            Some(before) => drop(self.deadlines.remove(&(before, GroupId::new(id)))),
            None => {}
        }
        group.next_look = Some(at);
        self.deadlines.insert((at, GroupId::new(id)));
    }

    pub(crate) fn forget(&mut self, id: &str) {
        if let Some(group) = self.groups.remove(id)
            && let Some(at) = group.next_look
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
            // With a longer name before it the id might not fit into the group's record.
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

    /// The group, if it is one of the classic protocol.
    pub(crate) fn find_classic(&self, id: &str) -> Option<&ClassicGroup> {
        match &self.groups.get(id)?.kind {
            Kind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The same, to change it.
    pub(crate) fn find_classic_mut(&mut self, id: &str) -> Option<&mut ClassicGroup> {
        match &mut self.groups.get_mut(id)?.kind {
            Kind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The classic group of this id; asked for by who knows that it is there.
    pub(crate) fn classic(&self, id: &str) -> &ClassicGroup {
        self.find_classic(id).expect("asked for by who has it")
    }

    /// The same, to change it.
    pub(crate) fn classic_mut(&mut self, id: &str) -> &mut ClassicGroup {
        self.find_classic_mut(id).expect("asked for by who has it")
    }

    /// The classic group of this id, made if it is not there.
    pub(crate) fn classic_or_new(&mut self, now: Now, id: &str) -> &mut ClassicGroup {
        self.groups.entry(GroupId::new(id)).or_insert_with(|| Group::new(now.unix_ms));
        self.classic_mut(id)
    }

    /// Whether this group is there or may be made. Names cost a client nothing.
    pub(crate) fn has_place_for(&self, id: &str) -> bool {
        self.groups.len() < self.config.groups_max || self.groups.contains_key(id)
    }

    /// Deletes a group without members, with its offsets.
    pub fn delete_group(&mut self, id: &str) -> ErrorCode {
        let Some(group) = self.groups.get(id) else { return ErrorCode::GroupIdNotFound };
        // Who was given an id and has not joined is no member.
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
