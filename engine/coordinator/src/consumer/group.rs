//! The state of a consumer group (KIP-848): its members, epochs, target assignment and partition
//! ownership.

use super::admission::change_instance;
use super::assignors::{Assignor, Subscriber};
use super::member::{CurrentAssignment, Member, MemberMetadata};
use super::partitions::{Held, Partitions, each};
use super::patterns::Patterns;
use super::records::{self, Key, Value};
use crate::classic::group::GROUP_BYTES_MAX;
use crate::consumer::admission::JOIN_EPOCH;
use crate::log_record::LogRecord;
use crate::offsets::OffsetExpiry;
use crate::step::{Now, Topics};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The first OffsetCommit version that consumer-protocol members may use.
const COMMIT_SINCE: i16 = 9;
/// The limit on the resolved regular expressions that are written with each target assignment. If
/// the group moves to Apache Kafka, members whose pattern did not fit revoke their partitions once.
const PATTERN_BYTES_MAX: usize = 64 * 1024;

/// A consumer group. A partition is assigned to a member only while no other member owns it or is
/// still revoking it.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    /// The group epoch. It increases when the members, their subscriptions or the subscribed topics
    /// change.
    pub(crate) epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub(crate) assignment_epoch: i32,
    /// A hash of the ids and partition counts of the subscribed topics, used to detect changes.
    pub(crate) topics_hash: i64,
    pub(crate) members: BTreeMap<String, Member>,
    /// Member ids by instance id.
    pub(crate) static_members: BTreeMap<String, String>,
    /// The target assignment by member id. A member with an empty target has no entry.
    target: BTreeMap<String, Partitions>,
    /// The partitions that are assigned to a member or pending revocation. `set_current` and
    /// `remove` update the set, and `on_loaded` rebuilds it.
    taken: BTreeSet<(TopicId, i32)>,
    /// The total size of the members' metadata, which `GROUP_BYTES_MAX` limits.
    bytes: usize,
    /// The earliest monotonic time at which a heartbeat may compute the next target assignment. It
    /// rate-limits assignments in large groups.
    pub(crate) next_assignment_at: u64,
    /// When the last member left, in milliseconds since the Unix epoch. It is not persisted, so
    /// loading the group resets it.
    pub(crate) empty_since: i64,
    /// The keys of the group's records that Weir does not use but Apache Kafka does. They get
    /// tombstones when the group is deleted.
    pub(crate) foreign: BTreeSet<Vec<u8>>,
}

/// The state of a consumer group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerGroupState {
    Empty,
    /// The group epoch is ahead of the assignment epoch, so a new target assignment is due.
    Assigning,
    /// At least one member has not reached its target assignment.
    Reconciling,
    Stable,
}

impl ConsumerGroupState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

impl ConsumerGroup {
    /// Creates an empty group whose group epoch and assignment epoch are `epoch`.
    pub(crate) fn new(epoch: i32, unix_ms: i64) -> Self {
        Self { epoch, assignment_epoch: epoch, empty_since: unix_ms, ..Self::default() }
    }

    pub(crate) fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch > self.assignment_epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().all(|m| m.current.is_at(self.assignment_epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// The member's target assignment.
    pub(crate) fn target_of(&self, member_id: &str) -> &Partitions {
        static NONE: Partitions = Partitions::new();
        self.target.get(member_id).unwrap_or(&NONE)
    }

    pub(crate) fn set_target(&mut self, member_id: &str, target: Partitions) {
        if target.is_empty() {
            self.target.remove(member_id);
        } else {
            self.target.insert(member_id.to_owned(), target);
        }
    }

    pub(crate) fn is_free(&self, topic: TopicId, partition: i32) -> bool {
        !self.taken.contains(&(topic, partition))
    }

    /// Whether the group stays within `GROUP_BYTES_MAX` if this member has this metadata.
    pub(crate) fn has_capacity_for(&self, member_id: &str, metadata: &MemberMetadata) -> bool {
        let own = self.members.get(member_id).map_or(0, |member| member.bytes);
        self.bytes - own + member_id.len() + metadata.bytes() <= GROUP_BYTES_MAX
    }

    /// Adds a member, or replaces its metadata.
    pub(crate) fn set_metadata(&mut self, member_id: &str, metadata: MemberMetadata) {
        let member = self.members.entry(member_id.to_owned()).or_default();
        self.bytes -= member.bytes;
        member.bytes = member_id.len() + metadata.bytes();
        self.bytes += member.bytes;
        let before = std::mem::replace(&mut member.metadata, metadata).instance_id;
        let now = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, before.as_ref(), now);
    }

    /// Replaces the member's current assignment and updates partition ownership.
    pub(crate) fn set_current(&mut self, member_id: &str, current: CurrentAssignment) {
        let member =
            self.members.get_mut(member_id).expect("the caller has checked that it exists");
        for one in each(&member.current.assigned).chain(each(&member.current.revoking)) {
            self.taken.remove(&one);
        }
        self.taken.extend(each(&current.assigned).chain(each(&current.revoking)));
        member.current = current;
    }

    /// Removes a member and releases its partitions.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.bytes -= member.bytes;
        for one in each(&member.current.assigned).chain(each(&member.current.revoking)) {
            self.taken.remove(&one);
        }
        self.target.remove(member_id);
        let instance = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, instance, None);
        Some(member)
    }

    /// Applies a record from the log. Partition ownership is rebuilt afterwards, in `on_loaded`.
    pub(crate) fn replay(&mut self, key: &Key, value: Option<Value>) {
        match (key, value) {
            (_, Some(Value::Epoch { epoch, topics_hash })) => {
                (self.epoch, self.topics_hash) = (epoch, topics_hash);
            }
            (_, Some(Value::AssignmentEpoch(epoch))) => self.assignment_epoch = epoch,
            (Key::Member { member_id, .. }, Some(Value::Member(metadata))) => {
                self.set_metadata(member_id, metadata);
            }
            (Key::Target { member_id, .. }, Some(Value::Target(target))) => {
                self.set_target(member_id, target);
            }
            (Key::Current { member_id, .. }, Some(Value::Current(current))) => {
                self.members.entry(member_id.clone()).or_default().current = current;
            }
            (Key::Foreign { key, .. }, Some(_)) => drop(self.foreign.insert(key.clone())),
            (Key::Foreign { key, .. }, None) => drop(self.foreign.remove(key)),
            (Key::Member { member_id, .. }, None) => drop(self.remove(member_id)),
            (Key::Target { member_id, .. }, None) => self.set_target(member_id, Partitions::new()),
            (Key::Current { member_id, .. }, None) => {
                if let Some(member) = self.members.get_mut(member_id) {
                    member.current = CurrentAssignment::default();
                }
            }
            // These tombstones are written only when the whole group is deleted, which the caller
            // handles.
            (Key::Epoch { .. } | Key::AssignmentEpoch { .. }, None) => {}
            (_, Some(_)) => unreachable!("the value type matches the key type"),
        }
    }

    /// Completes loading: rebuilds partition ownership, and starts the members' session and
    /// revocation timeouts.
    pub(crate) fn on_loaded(&mut self, now: Now, session_timeout_ms: u64) {
        self.taken.clear();
        for member in self.members.values_mut() {
            let current = &member.current;
            self.taken.extend(each(&current.assigned).chain(each(&current.revoking)));
            member.expires_at = now.ms + member.session_timeout_ms(session_timeout_ms);
            member.reset_rebalance_deadline(now);
        }
        self.empty_since = now.unix_ms;
    }

    /// The names of the topics that members subscribe to, by name or by pattern.
    pub(crate) fn subscribed_topics(
        &self,
        patterns: &mut Patterns,
        topics: &dyn Topics,
    ) -> BTreeSet<String> {
        let mut wanted = BTreeSet::new();
        for metadata in self.members.values().map(|member| &member.metadata) {
            for topic in &metadata.topics {
                if !wanted.contains(topic) {
                    wanted.insert(topic.clone());
                }
            }
            if !metadata.pattern.is_empty() {
                wanted.extend(patterns.topics_of(&metadata.pattern, topics).iter().cloned());
            }
        }
        wanted
    }

    /// Emits a record with the resolved topics of each pattern. Without it, Apache Kafka's
    /// coordinator would initially revoke those partitions when it takes over the group.
    pub(crate) fn write_resolved_patterns(
        &mut self,
        id: &str,
        patterns: &Patterns,
        out: &mut Vec<LogRecord>,
    ) {
        let mut by_pattern: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
        for member in self.members.values().filter(|member| !member.metadata.pattern.is_empty()) {
            by_pattern.entry(&member.metadata.pattern).or_default().push(member);
        }
        let (mut written, mut bytes) = (BTreeSet::new(), 0);
        for (pattern, members) in by_pattern {
            let Some(matched) = patterns.matched(pattern) else { continue };
            bytes +=
                id.len() + pattern.len() + matched.iter().map(|name| name.len() + 2).sum::<usize>();
            if bytes > PATTERN_BYTES_MAX || pattern.len() > i16::MAX as usize {
                break;
            }
            // Apache Kafka gives all members with a pattern the same topics, so omit those that any
            // of these members is not authorized for.
            let unseen: BTreeSet<_> =
                members.iter().flat_map(|member| member.unauthorized_topics.iter()).collect();
            let seen: Vec<_> = matched.iter().filter(|name| !unseen.contains(name)).collect();
            let record = records::pattern(id, pattern, &seen);
            written.insert(record.key.clone());
            out.push(record);
        }
        self.delete_patterns_except(&written, out);
        self.foreign.append(&mut written);
    }

    /// Emits tombstones for the patterns that no member uses. In Apache Kafka, their records would
    /// keep offsets from expiring.
    pub(crate) fn delete_unused_patterns(&mut self, id: &str, out: &mut Vec<LogRecord>) {
        if !self.foreign.is_empty() {
            let used: BTreeSet<_> =
                self.members.values().map(|one| &one.metadata.pattern).collect();
            let fitting = used.into_iter().filter(|pattern| pattern.len() <= i16::MAX as usize);
            let keys = fitting.map(|pattern| records::pattern(id, pattern, &[]).key).collect();
            self.delete_patterns_except(&keys, out);
        }
    }

    fn delete_patterns_except(&mut self, keys: &BTreeSet<Vec<u8>>, out: &mut Vec<LogRecord>) {
        let is_over = |key: &Vec<u8>| records::is_of_pattern(key) && !keys.contains(key);
        out.extend(self.foreign.extract_if(.., is_over).map(|key| LogRecord { key, value: None }));
    }

    /// Whether any member subscribes to the topic, by name or by pattern.
    pub(crate) fn is_subscribed(&self, topic: &str, patterns: &Patterns) -> bool {
        self.members.values().any(|Member { metadata, .. }| {
            let matched = patterns.matched(&metadata.pattern);
            metadata.topics.contains(topic) || matched.is_some_and(|topics| topics.contains(topic))
        })
    }

    /// The subscribed topics, without those of a pattern that its member may not describe.
    pub(crate) fn consumed_topics(&self, patterns: &Patterns) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        for Member { metadata, unauthorized_topics, .. } in self.members.values() {
            let matched = patterns.matched(&metadata.pattern).into_iter().flatten();
            topics.extend(matched.filter(|topic| !unauthorized_topics.contains(*topic)));
            topics.extend(&metadata.topics);
        }
        topics.into_iter().cloned().collect()
    }

    /// Which committed offsets may expire, and from when their retention counts.
    pub(crate) fn unused_offsets(&self, patterns: &Patterns) -> OffsetExpiry {
        if self.members.is_empty() {
            return OffsetExpiry::Since(self.empty_since);
        }
        let mut used = BTreeSet::new();
        for Member { metadata, .. } in self.members.values() {
            used.extend(metadata.topics.iter());
            used.extend(patterns.matched(&metadata.pattern).into_iter().flatten());
        }
        OffsetExpiry::ExceptTopics(used.into_iter().cloned().collect())
    }

    /// Validates the member epoch of an offset request. Returns `Some(epoch)` if it is older than
    /// the member's current epoch; the caller must then reject it or check each partition
    /// (KIP-1251).
    pub(crate) fn check_epoch(
        &self,
        member_id: &str,
        epoch: i32,
        version: i16,
    ) -> Result<Option<i32>, ErrorCode> {
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = member.current.epoch;
        match &member.metadata.classic {
            Some(_) if epoch > current => Err(ErrorCode::IllegalGeneration),
            // Older versions do not define the member epoch errors.
            None if version < COMMIT_SINCE => Err(ErrorCode::UnsupportedVersion),
            None if current == JOIN_EPOCH => Err(ErrorCode::UnknownMemberId),
            None if epoch > current => Err(ErrorCode::StaleMemberEpoch),
            _ => Ok((epoch < current).then_some(epoch)),
        }
    }

    /// The FNV-1a hash of the current ids and partition counts of these topics.
    pub(crate) fn hash_of(wanted: &BTreeSet<String>, topics: &dyn Topics) -> i64 {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for (id, partitions) in wanted.iter().filter_map(|name| topics.find(name)) {
            for byte in id.0.into_iter().chain(partitions.to_be_bytes()) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        hash as i64
    }

    /// The assignor that the most members request, or `default` if no member requests one.
    pub(crate) fn assignor(&self, default: Assignor) -> Assignor {
        let mut votes = [0; Assignor::ALL.len()];
        for member in self.members.values() {
            let requested = member.metadata.assignor.as_deref().and_then(Assignor::named);
            let place = Assignor::ALL.iter().position(|one| Some(*one) == requested);
            place.into_iter().for_each(|place| votes[place] += 1);
        }
        let most = votes.iter().copied().max().filter(|most| *most > 0);
        let winner = most.and_then(|most| votes.iter().position(|votes| *votes == most));
        winner.map_or(default, |place| Assignor::ALL[place])
    }

    /// Computes the target assignment for the current group epoch. Returns the ids of the members
    /// whose target changed.
    pub(crate) fn assign(
        &mut self,
        default: Assignor,
        patterns: &mut Patterns,
        topics: &dyn Topics,
    ) -> Vec<String> {
        let mut counts = BTreeMap::new();
        // Members usually share a subscription, so resolve each distinct one only once.
        let mut known = BTreeMap::new();
        let (mut subscriptions, mut members) = (Vec::new(), Vec::new());
        for (member_id, member) in &self.members {
            let metadata = &member.metadata;
            let wish = *known
                .entry((&metadata.topics, &metadata.pattern, &member.unauthorized_topics))
                .or_insert_with(|| {
                    let mut names = metadata.topics.clone();
                    if !metadata.pattern.is_empty() {
                        let matched = patterns.topics_of(&metadata.pattern, topics);
                        names.extend(matched.difference(&member.unauthorized_topics).cloned());
                    }
                    let found: Vec<_> = names.iter().filter_map(|name| topics.find(name)).collect();
                    subscriptions.push(found.iter().map(|(id, _)| *id).collect());
                    counts.extend(found);
                    subscriptions.len() - 1
                });
            members.push(Subscriber {
                member_id,
                instance_id: metadata.instance_id.as_deref(),
                rack: metadata.rack_id.as_deref(),
                subscription: wish,
                before: self.target_of(member_id),
            });
        }
        let racks_of = |topic, partition| topics.racks_of(topic, partition);
        let assigned = self.assignor(default).assign(&members, &subscriptions, &counts, &racks_of);
        let changed = members.iter().zip(assigned).filter(|(member, now)| member.before != now);
        let changed: Vec<(String, Partitions)> =
            changed.map(|(member, now)| (member.member_id.to_owned(), now)).collect();
        self.assignment_epoch = self.epoch;
        let mut ids = Vec::new();
        for (member_id, target) in changed {
            self.set_target(&member_id, target);
            ids.push(member_id);
        }
        ids
    }

    /// The records that restore the group's current state.
    pub(crate) fn records(&self, id: &str) -> Vec<LogRecord> {
        let mut records = Vec::new();
        for (member_id, member) in &self.members {
            records.push(records::member(id, member_id, &member.metadata));
        }
        records.push(records::epoch(id, self.epoch, self.topics_hash));
        for member_id in self.members.keys() {
            records.push(records::target(id, member_id, self.target_of(member_id)));
        }
        records.push(records::assignment_epoch(id, self.assignment_epoch));
        for (member_id, member) in &self.members {
            records.push(records::current(id, member_id, &member.current));
        }
        records
    }

    /// The tombstones that delete the group's records, except its offsets.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        let mut ends: Vec<LogRecord> = self
            .members
            .keys()
            .flat_map(|member_id| records::member_tombstones(id, member_id))
            .collect();
        ends.extend(self.foreign.iter().map(|key| LogRecord { key: key.clone(), value: None }));
        ends.push(records::tombstone(&Key::AssignmentEpoch { group: id.to_owned() }));
        ends.push(records::tombstone(&Key::Epoch { group: id.to_owned() }));
        ends
    }

    /// The earliest deadline of any member.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.members.values().map(Member::deadline).min()
    }

    /// Whether every member uses the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        self.members.values().all(|member| member.metadata.classic.is_some())
    }
}

impl Member {
    /// The time at which the member is removed: the earlier of its session and rebalance deadlines.
    pub(crate) fn deadline(&self) -> u64 {
        self.expires_at.min(self.rebalance_deadline.unwrap_or(u64::MAX))
    }

    /// The member's session timeout. A classic-protocol member has its own, and any other uses
    /// `of_group`.
    pub(crate) fn session_timeout_ms(&self, of_group: u64) -> u64 {
        let own = self.metadata.classic.as_ref().map(|classic| classic.session_timeout_ms);
        own.map_or(of_group, |ms| u64::try_from(ms).unwrap_or(0))
    }

    /// Starts the rebalance timeout if a consumer-protocol member has partitions to revoke, and
    /// otherwise clears it.
    pub(crate) fn reset_rebalance_deadline(&mut self, now: Now) {
        let is_awaited = self.metadata.classic.is_none() && !self.current.revoking.is_empty();
        self.rebalance_deadline = is_awaited.then(|| now.ms + self.rebalance_timeout_ms());
    }

    pub(crate) fn rebalance_timeout_ms(&self) -> u64 {
        u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0)
    }
}

/// Marks all these partitions as assigned in `epoch`.
pub(crate) fn held_since(partitions: &Partitions, epoch: i32) -> Held {
    let since = |of_topic: &BTreeSet<i32>| of_topic.iter().map(|one| (*one, epoch)).collect();
    partitions.iter().map(|(topic, of_topic)| (*topic, since(of_topic))).collect()
}
