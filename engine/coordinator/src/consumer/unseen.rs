//! A pattern gives a member no topic that it may not know of. Rights come with requests: each member's are looked at with
//! its own heartbeats, before it is told anything.

use super::group::ConsumerGroup;
use super::patterns::Patterns;
use crate::step::{Now, Topics};
use std::collections::BTreeSet;
use std::sync::Arc;

/// While nothing else changes, rights are looked at again after so long.
const LOOK_EVERY_MS: u64 = 10_000;

impl ConsumerGroup {
    /// Finds what the member that asks may not know of. True if the group needs another target assignment for that.
    pub(crate) fn look_at_rights(
        &mut self,
        now: Now,
        member_id: &str,
        patterns: &mut Patterns,
        topics: &dyn Topics,
    ) -> bool {
        let Some(may_see) = topics.sight() else { return false };
        let (member, epoch) = (&self.members[member_id], self.epoch);
        let is_fresh = |(of, at): (i32, u64)| of == epoch && now.ms < at + LOOK_EVERY_MS;
        if member.metadata.pattern.is_empty() || member.looked.is_some_and(is_fresh) {
            return false;
        }
        let pattern = member.metadata.pattern.clone();
        let matched = patterns.topics_of(&pattern, topics);
        let unseen: BTreeSet<String> =
            matched.iter().filter(|name| !may_see(name)).cloned().collect();
        let id_of = |name: &String| topics.find(name).map(|(id, _)| id);
        let target = self.target_of(member_id);
        let mut unwanted = unseen.difference(&member.metadata.topics).filter_map(id_of);
        let loses = unwanted.any(|id| target.contains_key(&id));
        // Rights may have been given while the group was not loaded.
        let mut seen = matched.difference(&unseen).filter_map(id_of);
        let gains = !member.unseen.is_subset(&unseen)
            || member.looked.is_none() && seen.any(|id| self.is_free(id, 0));
        if unseen != *member.unseen {
            let (before, unseen) = (Arc::clone(&member.unseen), Arc::new(unseen));
            // Members mostly have the same rights: else each of them would cause a rebalance.
            let is_more = before.is_subset(&unseen);
            for (id, other) in &mut self.members {
                let is_alike = other.metadata.pattern == pattern && other.unseen == before;
                let has_looked = other.looked.is_some_and(|(of, _)| of == epoch);
                if id == member_id || is_more && is_alike && !has_looked {
                    other.unseen = Arc::clone(&unseen);
                }
            }
        }
        self.members.get_mut(member_id).expect("looked at above").looked = Some((epoch, now.ms));
        if loses {
            // However large the group: it is led to its target next.
            self.assigns_at = 0;
        }
        (loses || gains) && self.assignment_epoch >= epoch
    }
}
