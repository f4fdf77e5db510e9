//! Finds the groups that a change of topics concerns, without visiting the others.

use crate::group::{Group, Kind};
use model::GroupId;
use std::collections::{BTreeMap, BTreeSet};

/// Supersets of the groups that depend on topics. The expiration of offsets removes stale entries.
#[derive(Debug, Default)]
pub(crate) struct TopicIndex {
    /// The groups with committed or pending offsets, by topic.
    pub(crate) committers: BTreeMap<String, BTreeSet<GroupId>>,
    /// The groups for which the coordinator computes assignments, which excludes classic groups.
    pub(crate) assigned: BTreeSet<GroupId>,
}

impl TopicIndex {
    pub(crate) fn on_commit(&mut self, topic: &str, group: &str) {
        match self.committers.get_mut(topic) {
            Some(groups) if groups.contains(group) => {}
            Some(groups) => _ = groups.insert(GroupId::new(group)),
            None => _ = self.committers.insert(topic.to_owned(), [GroupId::new(group)].into()),
        }
    }

    /// Removes the groups that no longer depend on a topic.
    pub(crate) fn prune(&mut self, groups: &BTreeMap<GroupId, Group>) {
        let is_assigned = |group: &Group| !matches!(group.kind, Kind::Classic(_));
        self.assigned.retain(|id| groups.get(id).is_some_and(is_assigned));
        self.committers.retain(|topic, ids| {
            let has = |group: &Group| {
                group.offsets.by_topic.contains_key(topic) || !group.pending_offsets.is_empty()
            };
            ids.retain(|id| groups.get(id).is_some_and(has));
            !ids.is_empty()
        });
    }
}
