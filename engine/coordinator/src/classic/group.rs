//! The state of one classic group (members, generation, protocol), and the rules that depend only
//! on that state.

use crate::log_record::LogRecord;
use crate::offsets::OffsetExpiry;
use crate::records::{StoredGroup, StoredMember, group_record, group_value};
use crate::step::{Now, Ticket};
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use wire::consumer_protocol::topics_of;
use wire::messages::JoinGroupMember;

/// The state of a classic group, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// The coordinator waits for the members to rejoin.
    PreparingRebalance,
    /// The join phase is over, and the coordinator waits for the leader's assignment.
    CompletingRebalance,
    /// The leader's assignment is in effect.
    Stable,
}

impl GroupState {
    /// All states.
    pub const ALL: [Self; 4] =
        [Self::Empty, Self::PreparingRebalance, Self::CompletingRebalance, Self::Stable];

    /// The name of the state in ListGroups and DescribeGroups responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The limit on the total size of a group's member metadata. In a classic group, all of it goes
/// into one record and into the leader's JoinGroup response.
pub(crate) const GROUP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The protocol type of ordinary consumers. The coordinator parses member metadata only for this
/// type.
pub(crate) const CONSUMER: &str = "consumer";

/// A member of a classic group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    /// The member's position in the order in which members joined.
    pub(crate) join_order: u64,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: u64,
    pub(crate) session_timeout_ms: u64,
    /// The name and metadata of each supported protocol, in order of preference.
    pub(crate) protocols: Vec<(String, Vec<u8>)>,
    pub(crate) assignment: Vec<u8>,
    pub(crate) awaiting_join: Option<Ticket>,
    pub(crate) awaiting_sync: Option<Ticket>,
    /// True until the member completes its first join phase.
    pub(crate) is_new: bool,
    /// The monotonic time at which the session expires. Each heartbeat extends it.
    pub(crate) expires_at: u64,
}

impl Member {
    /// The approximate size of the member's metadata and assignment.
    pub(crate) fn bytes(&self) -> usize {
        let protocols = self.protocols.iter().map(|(name, metadata)| name.len() + metadata.len());
        100 + self.client_id.len() + self.assignment.len() + protocols.sum::<usize>()
    }

    /// Whether `expires_at` applies. A member that waits for a JoinGroup or SyncGroup response does
    /// not expire, unless it is new: the client of a new member may have disconnected, and must not
    /// be waited for indefinitely.
    pub(crate) fn can_expire(&self) -> bool {
        self.is_new || (self.awaiting_join.is_none() && self.awaiting_sync.is_none())
    }

    pub(crate) fn metadata_of(&self, protocol: &str) -> &[u8] {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map_or(&[], |(_, metadata)| metadata)
    }
}

/// The join phase of a rebalance in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rebalance {
    pub(crate) ends_at: u64,
    /// Set for the first rebalance of an empty group, which waits for
    /// `group.initial.rebalance.delay.ms` and is extended while new members arrive.
    pub(crate) initial: Option<InitialDelay>,
}

/// The time by which the initial rebalance may still be extended, and whether a member joined
/// during the current delay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InitialDelay {
    pub(crate) remaining_ms: u64,
    pub(crate) new_member_added: bool,
}

/// A group that uses the classic protocol (JoinGroup and SyncGroup).
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) state: GroupState,
    /// The time of the last state change, in milliseconds since the Unix epoch. Negative if
    /// unknown.
    pub(crate) state_timestamp: i64,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<String>,
    pub(crate) protocol: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) next_join_order: u64,
    /// Member ids by instance id.
    pub(crate) static_members: BTreeMap<String, String>,
    /// Member ids that were returned with `MEMBER_ID_REQUIRED` and have not joined yet, each with
    /// its monotonic deadline.
    pub(crate) pending: BTreeMap<String, u64>,
    pub(crate) rebalance: Option<Rebalance>,
    /// The monotonic deadline for SyncGroup requests. It is set when the join phase ends, and
    /// cleared when the leader's assignment arrives, a new rebalance starts or the deadline passes.
    pub(crate) sync_deadline: Option<u64>,
    /// The value of the group's latest GroupMetadata record, or `None` if the log has none.
    pub(crate) stored: Option<Vec<u8>>,
}

impl ClassicGroup {
    pub(crate) fn new(unix_ms: i64) -> Self {
        Self {
            state: GroupState::Empty,
            state_timestamp: unix_ms,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            next_join_order: 0,
            static_members: BTreeMap::new(),
            pending: BTreeMap::new(),
            rebalance: None,
            sync_deadline: None,
            stored: None,
        }
    }

    pub(crate) fn is(&self, state: GroupState) -> bool {
        self.state == state
    }

    pub(crate) fn set_state(&mut self, state: GroupState, unix_ms: i64) {
        self.state = state;
        self.state_timestamp = unix_ms;
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// The protocols that every member supports.
    fn common_protocols(&self) -> Vec<&str> {
        let Some(first) = self.members.values().next() else { return Vec::new() };
        let mut support_counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (number, member) in self.members.values().enumerate() {
            for (name, _) in &member.protocols {
                // Count a protocol only if all earlier members support it, and only once per
                // member.
                let count = support_counts.entry(name).or_default();
                if *count == number {
                    *count += 1;
                }
            }
        }
        let names = first.protocols.iter().map(|(name, _)| name.as_str());
        names.filter(|name| support_counts[name] == self.members.len()).collect()
    }

    /// The total size of all members except `member_id`.
    pub(crate) fn bytes_without(&self, member_id: &str) -> usize {
        let others = self.members.iter().filter(|(id, _)| *id != member_id);
        others.map(|(_, member)| member.bytes()).sum()
    }

    /// Whether a joining member's protocol type and protocols are compatible with the current
    /// members.
    pub(crate) fn accepts(&self, protocol_type: &str, protocols: &[(String, Vec<u8>)]) -> bool {
        if protocol_type.is_empty() || protocols.is_empty() {
            return false;
        }
        if self.members.is_empty() {
            return true;
        }
        let common: BTreeSet<&str> = self.common_protocols().into_iter().collect();
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| common.contains(name.as_str()))
    }

    /// Selects the protocol by vote. Each member votes for its most preferred protocol among those
    /// that all members support.
    pub(crate) fn elect_protocol(&self) -> Option<String> {
        let common = self.common_protocols();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        let spoken: BTreeSet<&str> = common.iter().copied().collect();
        for member in self.members.values() {
            let wanted = member.protocols.iter().map(|(name, _)| name.as_str());
            if let Some(vote) = wanted.into_iter().find(|name| spoken.contains(name)) {
                *votes.entry(vote).or_default() += 1;
            }
        }
        let most = votes.values().max()?;
        // A tie goes to the protocol that comes first in the first member's list.
        common.iter().find(|name| votes.get(*name) == Some(most)).map(|name| (*name).to_owned())
    }

    /// Keeps the leader if it has rejoined, and otherwise elects the longest-standing member that
    /// has. Returns false if no member has rejoined.
    pub(crate) fn elect_leader(&mut self) -> bool {
        let joined = |member: &Member| member.awaiting_join.is_some();
        let kept = self.leader.as_ref().and_then(|id| self.members.get(id)).is_some_and(joined);
        if !kept {
            let first =
                self.members.iter().filter(|(_, m)| joined(m)).min_by_key(|(_, m)| m.join_order);
            match first.map(|(id, _)| id.clone()) {
                Some(id) => self.leader = Some(id),
                None => return false,
            }
        }
        true
    }

    pub(crate) fn all_joined(&self) -> bool {
        self.pending.is_empty() && self.members.values().all(|m| m.awaiting_join.is_some())
    }

    pub(crate) fn max_rebalance_timeout_ms(&self) -> u64 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// Adds a member. The first member sets the group's protocol type.
    pub(crate) fn add(&mut self, member_id: &str, protocol_type: &str, mut member: Member) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        member.join_order = self.next_join_order;
        self.next_join_order += 1;
        if let Some(instance) = &member.instance_id {
            self.static_members.insert(instance.clone(), member_id.to_owned());
        }
        self.leader.get_or_insert_with(|| member_id.to_owned());
        let before = self.members.insert(member_id.to_owned(), member);
        assert!(before.is_none(), "the member id is not in the group yet");
    }

    /// Removes a member. If it was the leader, the longest-standing member becomes the leader.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        if let Some(instance) = &member.instance_id
            && self.static_members.get(instance).is_some_and(|id| id == member_id)
        {
            self.static_members.remove(instance);
        }
        if self.is_leader(member_id) {
            let next = self.members.iter().min_by_key(|(_, member)| member.join_order);
            self.leader = next.map(|(id, _)| id.clone());
        }
        Some(member)
    }

    /// Every member's metadata for the selected protocol, in join order, for the leader's JoinGroup
    /// response.
    pub(crate) fn metadata_of_all(&self) -> Vec<JoinGroupMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|(_, member)| member.join_order);
        let shown = |(id, member): (&String, &Member)| JoinGroupMember {
            member_id: id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata_of(protocol).to_vec(),
        };
        members.into_iter().map(shown).collect()
    }

    /// The topics that the members subscribe to. Returns `None` if this is not a group of
    /// consumers, no protocol is selected, or a subscription cannot be parsed.
    pub(crate) fn subscribed_topics(&self) -> Option<Vec<String>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = Vec::new();
        for member in self.members.values() {
            topics.extend(topics_of(member.metadata_of(protocol))?);
        }
        Some(topics)
    }

    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed_topics().is_none_or(|topics| topics.iter().any(|other| other == topic))
    }

    /// Which committed offsets may expire, and from when their retention counts.
    pub(crate) fn unused_offsets(&self) -> OffsetExpiry {
        match (&self.protocol_type, self.state) {
            (None, _) => OffsetExpiry::SinceCommit,
            (Some(_), GroupState::Empty) if self.state_timestamp < 0 => OffsetExpiry::SinceCommit,
            (Some(_), GroupState::Empty) => OffsetExpiry::Since(self.state_timestamp),
            (Some(_), GroupState::Stable) => {
                self.subscribed_topics().map_or(OffsetExpiry::None, OffsetExpiry::ExceptTopics)
            }
            _ => OffsetExpiry::None,
        }
    }

    /// Serializes the group as the value of a GroupMetadata record.
    pub(crate) fn value(&self) -> Vec<u8> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|(_, member)| member.join_order);
        let stored = |(id, member): (&String, &Member)| StoredMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms as i32,
            session_timeout_ms: member.session_timeout_ms as i32,
            subscription: member.metadata_of(protocol).to_vec(),
            assignment: member.assignment.clone(),
        };
        group_value(&StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_timestamp: self.state_timestamp,
            members: members.into_iter().map(stored).collect(),
        })
    }

    /// The records that restore the last persisted state of the group.
    pub(crate) fn records(&self, id: &str) -> Vec<LogRecord> {
        self.stored.iter().map(|value| group_record(id, Some(value.clone()))).collect()
    }

    /// Starts a full session timeout for every member.
    pub(crate) fn start_sessions(&mut self, now: Now) {
        for member in self.members.values_mut() {
            member.expires_at = now.ms + member.session_timeout_ms;
        }
    }

    /// Replaces the group's state with the contents of a GroupMetadata record.
    pub(crate) fn restore(&mut self, stored: StoredGroup) {
        self.generation = stored.generation;
        self.protocol_type = Some(stored.protocol_type).filter(|name| !name.is_empty());
        self.protocol = stored.protocol;
        self.state_timestamp = stored.state_timestamp;
        self.state = if stored.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        self.members.clear();
        self.static_members.clear();
        let protocol = self.protocol.clone().unwrap_or_default();
        let protocol_type = self.protocol_type.clone().unwrap_or_default();
        for member in stored.members {
            if self.members.contains_key(&member.member_id) {
                continue;
            }
            let restored = Member {
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms: member.rebalance_timeout_ms.max(0) as u64,
                session_timeout_ms: member.session_timeout_ms.max(0) as u64,
                protocols: vec![(protocol.clone(), member.subscription)],
                assignment: member.assignment,
                ..Member::default()
            };
            self.add(&member.member_id, &protocol_type, restored);
        }
        self.leader = stored.leader.filter(|id| self.members.contains_key(id));
    }

    /// Checks that the member exists and, if an instance id is given, that this member still owns
    /// it.
    pub(crate) fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance) = instance_id {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(id) if id != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Restarts the member's session timeout.
    pub(crate) fn renew_session(&mut self, member_id: &str, now: Now) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.expires_at = now.ms + member.session_timeout_ms;
        }
    }

    /// The earliest session, pending-member, join or sync deadline.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let members = self.members.values().filter(|m| m.can_expire()).map(|m| m.expires_at);
        let pending = self.pending.values().copied();
        let rebalance = self.rebalance.map(|rebalance| rebalance.ends_at);
        members.chain(pending).chain(rebalance).chain(self.sync_deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(protocols: &[&str]) -> Member {
        let protocols = protocols.iter().map(|name| ((*name).to_owned(), Vec::new())).collect();
        Member { protocols, ..Member::default() }
    }

    #[test]
    fn protocol_is_elected_among_those_all_members_support() {
        let mut group = ClassicGroup::new(0);
        assert!(group.accepts("consumer", &member(&["x"]).protocols));
        assert!(!group.accepts("", &member(&["x"]).protocols));
        group.add("a", "consumer", member(&["sticky", "range", "roundrobin"]));
        group.add("b", "consumer", member(&["range", "roundrobin"]));
        group.add("c", "consumer", member(&["roundrobin", "range"]));
        assert_eq!(group.elect_protocol().as_deref(), Some("range"));
        assert!(!group.accepts("consumer", &member(&["sticky"]).protocols));
        assert!(!group.accepts("connect", &member(&["range"]).protocols));
        assert!(group.accepts("consumer", &member(&["new", "roundrobin"]).protocols));
    }

    #[test]
    fn group_is_restored_from_its_record() {
        let mut group = ClassicGroup::new(5);
        group.add("a", "consumer", Member { session_timeout_ms: 9, ..member(&["range"]) });
        let of_b = Member { instance_id: Some("i".to_owned()), ..member(&["range"]) };
        group.add("b", "consumer", of_b);
        group.protocol = Some("range".to_owned());
        (group.generation, group.state) = (4, GroupState::Stable);
        let value = group.value();
        let record = group_record("g", Some(value.clone()));
        let read = crate::records::read_record(&record.key, record.value.as_deref()).unwrap();
        let crate::StoredRecord::Group { value: Some(stored), .. } = read else { panic!() };
        let mut back = ClassicGroup::new(0);
        back.restore(stored);
        assert_eq!(back.value(), value);
        assert_eq!((back.state, back.generation), (GroupState::Stable, 4));
        assert_eq!(back.leader.as_deref(), Some("a"));
        assert_eq!(back.static_members["i"], "b");
    }
}
