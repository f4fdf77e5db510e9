//! A member of a consumer group: what it says of itself, and how far it is on the way to its target assignment.

use super::partitions::{Held, Partitions, has, meets};
use model::TopicId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a member said of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberMetadata {
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    /// Topics wanted by name.
    pub(crate) topics: BTreeSet<String>,
    /// Topics wanted by pattern; empty: none.
    pub(crate) pattern: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<String>,
    /// It speaks the classic protocol.
    pub(crate) classic: Option<ClassicMember>,
}

impl MemberMetadata {
    /// Bytes that it takes, about.
    pub(crate) fn bytes(&self) -> usize {
        let topics = self.topics.iter().map(|topic| 40 + topic.len()).sum::<usize>();
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|(name, metadata)| name.len() + metadata.len());
        let ids = self.instance_id.iter().chain(&self.rack_id).map(String::len);
        200 + self.client_id.len()
            + self.pattern.len()
            + topics
            + protocols.chain(ids).sum::<usize>()
    }
}

/// What is known of a member that speaks the classic protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClassicMember {
    pub(crate) session_timeout_ms: i32,
    /// What it can speak, the most wanted first.
    pub(crate) protocols: Vec<(String, Vec<u8>)>,
}

/// Where a member is between its last assignment and the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// It has all that it is to have in its epoch.
    #[default]
    Stable,
    /// It is to give up partitions first.
    Unrevoked,
    /// Others are to give up partitions first.
    Unreleased,
}

impl MemberState {
    /// As the log has it.
    pub(crate) fn of_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            // One that is newer than this program: the member is led on from what it has.
            _ => Self::Unreleased,
        }
    }
}

/// What a member has, as the log says it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CurrentAssignment<K = TopicId> {
    pub(crate) epoch: i32,
    /// The epoch that it came with when it was given this one: it may not have heard of it.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// What it may use.
    pub(crate) assigned: Held<K>,
    /// What it may still use until it says that it does not.
    pub(crate) revoking: Held<K>,
}

/// A member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) metadata: MemberMetadata,
    /// What its group counts for that, and for its id.
    pub(crate) bytes: usize,
    pub(crate) current: CurrentAssignment,
    /// It is out at this time (monotonic) unless heard of.
    pub(crate) expires_at: u64,
    /// Until when it must have done its next step, if one is awaited: given up partitions; of the classic protocol:
    /// joined again, or asked for its assignment.
    pub(crate) step_by: Option<u64>,
    /// Topics that its pattern matches, and that it may not know of. Not stored: its next heartbeat finds them again.
    pub(crate) unseen: Arc<BTreeSet<String>>,
    /// In which epoch of the group, and when, its own rights said so.
    pub(crate) looked: Option<(i32, u64)>,
}

/// What a member is led to.
pub(crate) struct Goal<'a, K = TopicId> {
    pub(crate) epoch: i32,
    pub(crate) target: &'a Partitions<K>,
    /// Whether nobody has a partition.
    pub(crate) is_free: &'a dyn Fn(&K, i32) -> bool,
}

impl<K: Ord + Clone> CurrentAssignment<K> {
    /// Whether it has come to this epoch's target.
    pub(crate) fn is_at(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// The next step to the goal, if one can be taken. The member came with the epoch `came_with`, and has `owned` at
    /// most; not told: as before.
    pub(crate) fn next(
        &self,
        goal: &Goal<'_, K>,
        came_with: i32,
        owned: Option<&Partitions<K>>,
    ) -> Option<Self> {
        let epoch = match self.state {
            MemberState::Stable if self.epoch == goal.epoch => return None,
            // Not given up yet, as far as is known.
            MemberState::Unrevoked if owned.is_none_or(|owned| meets(&self.revoking, owned)) => {
                return None;
            }
            // It has done what was asked: its time for the next begins anew.
            MemberState::Unrevoked => (self.epoch + 1).min(goal.epoch),
            MemberState::Stable | MemberState::Unreleased => self.epoch,
        };
        let (mut assigned, mut revoking) = (Held::<K>::new(), Held::<K>::new());
        for (topic, held) in &self.assigned {
            for (partition, since) in held {
                let is_kept = has(goal.target, topic, *partition);
                let place = if is_kept { &mut assigned } else { &mut revoking };
                place.entry(topic.clone()).or_default().insert(*partition, *since);
            }
        }
        let previous_epoch = came_with;
        if !revoking.is_empty() && owned.is_none_or(|owned| meets(&revoking, owned)) {
            let state = MemberState::Unrevoked;
            return Some(Self { epoch, previous_epoch, state, assigned, revoking });
        }
        let mut state = MemberState::Stable;
        for (topic, partitions) in goal.target {
            for partition in partitions {
                let has_it = |held: &Held<K>| {
                    held.get(topic).is_some_and(|held| held.contains_key(partition))
                };
                if has_it(&assigned) {
                    continue;
                }
                // What it has just given up itself nobody else can have taken.
                if (goal.is_free)(topic, *partition) || has_it(&self.revoking) {
                    assigned.entry(topic.clone()).or_default().insert(*partition, goal.epoch);
                } else {
                    state = MemberState::Unreleased;
                }
            }
        }
        let next =
            Self { epoch: goal.epoch, previous_epoch, state, assigned, revoking: Held::new() };
        let is_same = next.epoch == self.epoch
            && next.state == self.state
            && next.assigned == self.assigned
            && self.revoking.is_empty();
        (!is_same).then_some(next)
    }

    /// Whether the member may come with this epoch, owning `owned`: the answer that told it of a later one may be lost.
    pub(crate) fn accepts(&self, epoch: i32, owned: Option<&Partitions<K>>) -> bool {
        let is_subset = |owned: &Partitions<K>| {
            owned.iter().all(|(topic, partitions)| {
                let held = self.assigned.get(topic);
                partitions.iter().all(|p| held.is_some_and(|held| held.contains_key(p)))
            })
        };
        epoch == self.epoch || epoch == self.previous_epoch && owned.is_some_and(is_subset)
    }

    /// Whether the member may commit a partition's offset with this epoch: its own, or an older one since which it has
    /// had the partition.
    pub(crate) fn may_commit(&self, epoch: i32, topic: Option<&K>, partition: i32) -> bool {
        let since = |held: &Held<K>| held.get(topic?)?.get(&partition).copied();
        let since = since(&self.assigned).or_else(|| since(&self.revoking));
        epoch == self.epoch || epoch < self.epoch && since.is_some_and(|since| since <= epoch)
    }
}
