//! A group of the consumer protocol: its members, its epochs, who has which partition.

use super::admission::change_instance;
use super::assignors::{Assignor, Subscriber};
use super::member::{CurrentAssignment, Member, MemberMetadata};
use super::partitions::{Held, Partitions, each};
use super::patterns::Patterns;
use super::records::{self, Key, Value};
use crate::classic::group::GROUP_BYTES_MAX;
use crate::log_record::LogRecord;
use crate::offsets::Unused;
use crate::step::{Now, Topics};
use model::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// From this version of OffsetCommit on members of the consumer protocol may use it.
const COMMIT_SINCE: i16 = 9;
/// So much is told of the patterns of a group with each assignment. Members of others give up their partitions once, if the
/// group goes to Apache Kafka.
const PATTERN_BYTES_MAX: usize = 64 * 1024;

/// A group.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    /// Raised with every change of members or topics.
    pub(crate) epoch: i32,
    /// The epoch that the target assignment was made for.
    pub(crate) assignment_epoch: i32,
    /// Stands for the topics that members want, and how many partitions they have.
    pub(crate) topics_hash: i64,
    pub(crate) members: BTreeMap<String, Member>,
    /// Member ids by instance id.
    pub(crate) static_members: BTreeMap<String, String>,
    /// What each member is to have.
    target: BTreeMap<String, Partitions>,
    /// Partitions that a member has, or may still use.
    taken: BTreeSet<(TopicId, i32)>,
    /// What its members say of themselves takes so much.
    bytes: usize,
    /// When a heartbeat may have the next target assignment made (monotonic).
    pub(crate) assigns_at: u64,
    /// Since when nobody is in it, as far as is known (milliseconds since the Unix epoch).
    pub(crate) empty_since: i64,
    /// Keys that only other software reads, and that end with the group.
    pub(crate) foreign: BTreeSet<Vec<u8>>,
}

/// How far a group is, in Kafka's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerGroupState {
    Empty,
    /// A target assignment is to be made.
    Assigning,
    /// Members are on the way to it.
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
    /// A group without members, all of it at this epoch.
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

    /// What a member is to have.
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

    /// Whether a member that says this of itself fits in beside the others.
    pub(crate) fn has_place_for(&self, member_id: &str, metadata: &MemberMetadata) -> bool {
        let own = self.members.get(member_id).map_or(0, |member| member.bytes);
        self.bytes - own + member_id.len() + metadata.bytes() <= GROUP_BYTES_MAX
    }

    /// Puts a member in, or what it says of itself anew.
    pub(crate) fn set_metadata(&mut self, member_id: &str, metadata: MemberMetadata) {
        let member = self.members.entry(member_id.to_owned()).or_default();
        self.bytes -= member.bytes;
        member.bytes = member_id.len() + metadata.bytes();
        self.bytes += member.bytes;
        let before = std::mem::replace(&mut member.metadata, metadata).instance_id;
        let now = member.metadata.instance_id.as_ref();
        change_instance(&mut self.static_members, member_id, before.as_ref(), now);
    }

    /// A member has taken a step.
    pub(crate) fn set_current(&mut self, member_id: &str, current: CurrentAssignment) {
        let member = self.members.get_mut(member_id).expect("asked for by who has it");
        for one in each(&member.current.assigned).chain(each(&member.current.revoking)) {
            self.taken.remove(&one);
        }
        self.taken.extend(each(&current.assigned).chain(each(&current.revoking)));
        member.current = current;
    }

    /// Takes a member out; what it had is free.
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

    /// Takes in a record; who has what is known when all are read.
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
            // Their ends come with the group's.
            (Key::Epoch { .. } | Key::AssignmentEpoch { .. }, None) => {}
            (_, Some(_)) => unreachable!("a value is read as its key says"),
        }
    }

    /// The log has been read: who has what is known, sessions begin.
    pub(crate) fn on_loaded(&mut self, now: Now, session_timeout_ms: u64) {
        self.taken.clear();
        for member in self.members.values_mut() {
            let current = &member.current;
            self.taken.extend(each(&current.assigned).chain(each(&current.revoking)));
            member.expires_at = now.ms + member.session_timeout_ms(session_timeout_ms);
            member.await_step(now);
        }
        self.empty_since = now.unix_ms;
    }

    /// The topics that members want.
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

    /// Tells the log what patterns match: without that Apache Kafka's coordinator takes their partitions away at first.
    pub(crate) fn tell_patterns(
        &mut self,
        id: &str,
        patterns: &Patterns,
        out: &mut Vec<LogRecord>,
    ) {
        let mut by_pattern: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
        for member in self.members.values().filter(|member| !member.metadata.pattern.is_empty()) {
            by_pattern.entry(&member.metadata.pattern).or_default().push(member);
        }
        let (mut told, mut bytes) = (BTreeSet::new(), 0);
        for (pattern, members) in by_pattern {
            let Some(matched) = patterns.matched(pattern) else { continue };
            bytes +=
                id.len() + pattern.len() + matched.iter().map(|name| name.len() + 2).sum::<usize>();
            if bytes > PATTERN_BYTES_MAX || pattern.len() > i16::MAX as usize {
                break;
            }
            // There all members of a pattern get the same topics.
            let unseen: BTreeSet<_> =
                members.iter().flat_map(|member| member.unseen.iter()).collect();
            let seen: Vec<_> = matched.iter().filter(|name| !unseen.contains(name)).collect();
            let record = records::pattern(id, pattern, &seen);
            told.insert(record.key.clone());
            out.push(record);
        }
        self.end_patterns_but(&told, out);
        self.foreign.append(&mut told);
    }

    /// Ends those records of patterns that nobody has any more: at Apache Kafka they would keep offsets from expiring.
    pub(crate) fn end_unused_patterns(&mut self, id: &str, out: &mut Vec<LogRecord>) {
        if !self.foreign.is_empty() {
            let used: BTreeSet<_> =
                self.members.values().map(|one| &one.metadata.pattern).collect();
            let fitting = used.into_iter().filter(|pattern| pattern.len() <= i16::MAX as usize);
            let keys = fitting.map(|pattern| records::pattern(id, pattern, &[]).key).collect();
            self.end_patterns_but(&keys, out);
        }
    }

    fn end_patterns_but(&mut self, keys: &BTreeSet<Vec<u8>>, out: &mut Vec<LogRecord>) {
        let is_over = |key: &Vec<u8>| records::is_of_pattern(key) && !keys.contains(key);
        out.extend(self.foreign.extract_if(.., is_over).map(|key| LogRecord { key, value: None }));
    }

    /// Whether a member is subscribed to a topic.
    pub(crate) fn is_subscribed(&self, topic: &str, patterns: &Patterns) -> bool {
        self.members.values().any(|Member { metadata, .. }| {
            let matched = patterns.matched(&metadata.pattern);
            metadata.topics.contains(topic) || matched.is_some_and(|topics| topics.contains(topic))
        })
    }

    /// Which of its offsets nobody uses.
    pub(crate) fn unused_offsets(&self, patterns: &Patterns) -> Unused {
        if self.members.is_empty() {
            return Unused::Since(self.empty_since);
        }
        let mut used = BTreeSet::new();
        for Member { metadata, .. } in self.members.values() {
            used.extend(metadata.topics.iter());
            used.extend(patterns.matched(&metadata.pattern).into_iter().flatten());
        }
        Unused::Beside(used.into_iter().cloned().collect())
    }

    /// Whether a member may speak for this epoch. Returns it if the member is in a later one by now.
    pub(crate) fn check_epoch(
        &self,
        member_id: &str,
        epoch: i32,
        version: i16,
    ) -> Result<Option<i32>, ErrorCode> {
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = member.current.epoch;
        match &member.metadata.classic {
            Some(_) if epoch == current => Ok(None),
            Some(_) => Err(ErrorCode::IllegalGeneration),
            // Older versions do not know the errors.
            None if version < COMMIT_SINCE => Err(ErrorCode::UnsupportedVersion),
            None if epoch > current => Err(ErrorCode::StaleMemberEpoch),
            None => Ok((epoch < current).then_some(epoch)),
        }
    }

    /// What stands for these topics as they are now: their ids and partitions (FNV-1a).
    pub(crate) fn hash_of(wanted: &BTreeSet<String>, topics: &dyn Topics) -> i64 {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for (id, partitions) in wanted.iter().filter_map(|name| topics.find(name)) {
            for byte in id.0.into_iter().chain(partitions.to_be_bytes()) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        hash as i64
    }

    /// The assignor that most members ask for; `default` if none does.
    pub(crate) fn assignor(&self, default: Assignor) -> Assignor {
        let mut votes = [0; Assignor::ALL.len()];
        for member in self.members.values() {
            let asked = member.metadata.assignor.as_deref().and_then(Assignor::named);
            let place = Assignor::ALL.iter().position(|one| Some(*one) == asked);
            place.into_iter().for_each(|place| votes[place] += 1);
        }
        let most = votes.iter().copied().max().filter(|most| *most > 0);
        let winner = most.and_then(|most| votes.iter().position(|votes| *votes == most));
        winner.map_or(default, |place| Assignor::ALL[place])
    }

    /// Makes the target assignment for the group's epoch. Returns whose target is another one now.
    pub(crate) fn assign(
        &mut self,
        default: Assignor,
        patterns: &mut Patterns,
        topics: &dyn Topics,
    ) -> Vec<String> {
        let mut counts = BTreeMap::new();
        // Members mostly want the same: each wish is looked up once.
        let mut known = BTreeMap::new();
        let (mut wishes, mut members) = (Vec::new(), Vec::new());
        for (member_id, member) in &self.members {
            let metadata = &member.metadata;
            let wish = *known
                .entry((&metadata.topics, &metadata.pattern, &member.unseen))
                .or_insert_with(|| {
                    let mut names = metadata.topics.clone();
                    if !metadata.pattern.is_empty() {
                        let matched = patterns.topics_of(&metadata.pattern, topics);
                        names.extend(matched.difference(&member.unseen).cloned());
                    }
                    let found: Vec<_> = names.iter().filter_map(|name| topics.find(name)).collect();
                    wishes.push(found.iter().map(|(id, _)| *id).collect());
                    counts.extend(found);
                    wishes.len() - 1
                });
            members.push(Subscriber {
                member_id,
                instance_id: metadata.instance_id.as_deref(),
                rack: metadata.rack_id.as_deref(),
                wish,
                before: self.target_of(member_id),
            });
        }
        let racks_of = |topic, partition| topics.racks_of(topic, partition);
        let assigned = self.assignor(default).assign(&members, &wishes, &counts, &racks_of);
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

    /// What the log must say to bring it back.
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

    /// What ends its records.
    pub(crate) fn tombstones(&self, id: &str) -> Vec<LogRecord> {
        let mut ends: Vec<LogRecord> = self
            .members
            .keys()
            .flat_map(|member_id| records::ends_of_member(id, member_id))
            .collect();
        ends.extend(self.foreign.iter().map(|key| LogRecord { key: key.clone(), value: None }));
        ends.push(records::end(&Key::AssignmentEpoch { group: id.to_owned() }));
        ends.push(records::end(&Key::Epoch { group: id.to_owned() }));
        ends
    }

    /// When something is due next.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.members.values().map(Member::deadline).min()
    }

    /// Whether every member speaks the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        self.members.values().all(|member| member.metadata.classic.is_some())
    }
}

impl Member {
    /// When it is out, unless it does something.
    pub(crate) fn deadline(&self) -> u64 {
        self.expires_at.min(self.step_by.unwrap_or(u64::MAX))
    }

    /// How long it may be silent; `of_group` for those whose session is the group's.
    pub(crate) fn session_timeout_ms(&self, of_group: u64) -> u64 {
        let own = self.metadata.classic.as_ref().map(|classic| classic.session_timeout_ms);
        own.map_or(of_group, |ms| u64::try_from(ms).unwrap_or(0))
    }

    /// It was told to give up partitions: its time for that begins. In any other state nothing is awaited.
    pub(crate) fn await_step(&mut self, now: Now) {
        let is_awaited = self.metadata.classic.is_none() && !self.current.revoking.is_empty();
        self.step_by = is_awaited.then(|| now.ms + self.rebalance_timeout_ms());
    }

    pub(crate) fn rebalance_timeout_ms(&self) -> u64 {
        u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0)
    }
}

/// Partitions that a member has had since this epoch.
pub(crate) fn held_since(partitions: &Partitions, epoch: i32) -> Held {
    let since = |of_topic: &BTreeSet<i32>| of_topic.iter().map(|one| (*one, epoch)).collect();
    partitions.iter().map(|(topic, of_topic)| (*topic, since(of_topic))).collect()
}
