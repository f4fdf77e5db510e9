//! A member of a consumer group: its metadata, its current assignment, and the reconciliation with
//! its target assignment.

use super::partitions::{Held, Partitions, has, intersects};
use crate::consumer::admission::JOIN_EPOCH;
use model::TopicId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A member's identity, subscription and settings, as its requests state them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberMetadata {
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    /// The topics subscribed to by name.
    pub(crate) topics: BTreeSet<String>,
    /// The subscribed regular expression, or an empty string if there is none.
    pub(crate) pattern: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub(crate) classic: Option<ClassicMember>,
}

impl MemberMetadata {
    /// The approximate size of the metadata in bytes.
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

/// The additional metadata of a member that uses the classic protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClassicMember {
    pub(crate) session_timeout_ms: i32,
    /// The name and metadata of each supported protocol, in order of preference.
    pub(crate) protocols: Vec<(String, Vec<u8>)>,
}

/// A member's reconciliation state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has the whole target assignment of its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions before it can advance.
    Unrevoked,
    /// The member waits for other members to revoke partitions of its target assignment.
    Unreleased,
}

impl MemberState {
    /// Decodes the state from its code in the log.
    pub(crate) fn of_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            // Code 2, or an unknown code from newer software. Reconciliation continues from the
            // member's current assignment.
            _ => Self::Unreleased,
        }
    }
}

/// A member's epoch and partitions, as persisted in its current-assignment record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CurrentAssignment<K = TopicId> {
    pub(crate) epoch: i32,
    /// The epoch in the request that last changed this assignment. The member may still use that
    /// epoch if the response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// The partitions that the member may consume.
    pub(crate) assigned: Held<K>,
    /// The partitions pending revocation. The member owns them until a heartbeat no longer lists
    /// them.
    pub(crate) revoking: Held<K>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) metadata: MemberMetadata,
    /// The size of the metadata and the member id, as counted in the group's total.
    pub(crate) bytes: usize,
    pub(crate) current: CurrentAssignment,
    /// The monotonic time at which the session expires. Each heartbeat extends it.
    pub(crate) expires_at: u64,
    /// The monotonic time at which the rebalance timeout expires. It is set while the coordinator
    /// waits for the member to revoke partitions or, for a classic-protocol member, to send
    /// JoinGroup or SyncGroup.
    pub(crate) rebalance_deadline: Option<u64>,
    /// The topics that match the member's pattern but that it is not authorized to describe. The
    /// set is not persisted; the member's next heartbeat recomputes it.
    pub(crate) unauthorized_topics: Arc<BTreeSet<String>>,
    /// The group epoch and monotonic time of the last authorization check with this member's own
    /// principal.
    pub(crate) last_acl_check: Option<(i32, u64)>,
}

/// The target assignment and assignment epoch that a member reconciles toward.
pub(crate) struct Goal<'a, K = TopicId> {
    pub(crate) epoch: i32,
    pub(crate) target: &'a Partitions<K>,
    /// Returns whether no member owns a partition.
    pub(crate) is_free: &'a dyn Fn(&K, i32) -> bool,
}

impl<K: Ord + Clone> CurrentAssignment<K> {
    /// Whether the member is fully reconciled at this assignment epoch.
    pub(crate) fn is_at(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// The assignment of a fenced member. Its heartbeats and commits fail until it rejoins, and no other
    /// member gets its partitions before then. Returns `None` if it has left, or is fenced already.
    pub(crate) fn fenced(&self) -> Option<Self> {
        let mut revoking = self.revoking.clone();
        for (topic, held) in &self.assigned {
            revoking.entry(topic.clone()).or_default().extend(held);
        }
        let (epoch, state, assigned) = (JOIN_EPOCH, MemberState::Unrevoked, Held::new());
        (self.epoch > epoch).then_some(Self {
            epoch,
            previous_epoch: epoch,
            state,
            assigned,
            revoking,
        })
    }

    /// Returns the next reconciliation step toward `goal`, or `None` if the member cannot advance.
    /// `request_epoch` is the member epoch in the request. `owned` is the set of partitions that
    /// the member reports, or `None` if it is unchanged.
    pub(crate) fn next(
        &self,
        goal: &Goal<'_, K>,
        request_epoch: i32,
        owned: Option<&Partitions<K>>,
    ) -> Option<Self> {
        let epoch = match self.state {
            MemberState::Stable if self.epoch == goal.epoch => return None,
            // The member has not confirmed the revocation yet.
            MemberState::Unrevoked
                if owned.is_none_or(|owned| intersects(&self.revoking, owned)) =>
            {
                return None;
            }
            // The member has confirmed the revocation, so its epoch advances even if it must revoke
            // more partitions.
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
        let previous_epoch = request_epoch;
        if !revoking.is_empty() && owned.is_none_or(|owned| intersects(&revoking, owned)) {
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
                // No other member can own a partition that this member has only just revoked.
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

    /// Whether a heartbeat with this epoch and these owned partitions is valid. The previous epoch
    /// is accepted if the member owns only assigned partitions, because the response with the new
    /// epoch may have been lost.
    pub(crate) fn accepts(&self, epoch: i32, owned: Option<&Partitions<K>>) -> bool {
        let is_subset = |owned: &Partitions<K>| {
            owned.iter().all(|(topic, partitions)| {
                let held = self.assigned.get(topic);
                partitions.iter().all(|p| held.is_some_and(|held| held.contains_key(p)))
            })
        };
        epoch == self.epoch || epoch == self.previous_epoch && owned.is_some_and(is_subset)
    }

    /// Whether the member may commit an offset for the partition with this epoch. The current epoch
    /// is always valid. An older epoch is valid if the member has owned the partition continuously
    /// since then (KIP-1251).
    pub(crate) fn may_commit(&self, epoch: i32, topic: Option<&K>, partition: i32) -> bool {
        let since = |held: &Held<K>| held.get(topic?)?.get(&partition).copied();
        let since = since(&self.assigned).or_else(|| since(&self.revoking));
        epoch == self.epoch || epoch < self.epoch && since.is_some_and(|since| since <= epoch)
    }
}
