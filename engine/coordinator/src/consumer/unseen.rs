//! Authorization of pattern subscriptions: a pattern never gives a member a topic that it is not
//! authorized to describe. The principal is known only during a request, so each member is checked
//! in its own heartbeat, before the response is built.

use super::group::ConsumerGroup;
use super::patterns::Patterns;
use crate::step::{Now, Topics};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The interval at which a member's authorization is rechecked while the group epoch stays the
/// same.
const ACL_CHECK_INTERVAL_MS: u64 = 10_000;

impl ConsumerGroup {
    /// Recomputes which matching topics the requesting member is not authorized for. Returns true
    /// if the group epoch must be bumped to get a new target assignment.
    pub(crate) fn check_pattern_acls(
        &mut self,
        now: Now,
        member_id: &str,
        patterns: &mut Patterns,
        topics: &dyn Topics,
    ) -> bool {
        let Some(may_see) = topics.describe_authorizer() else { return false };
        let (member, epoch) = (&self.members[member_id], self.epoch);
        let is_fresh = |(of, at): (i32, u64)| of == epoch && now.ms < at + ACL_CHECK_INTERVAL_MS;
        if member.metadata.pattern.is_empty() || member.last_acl_check.is_some_and(is_fresh) {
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
        // Access may have been granted while the group was not loaded.
        let mut seen = matched.difference(&unseen).filter_map(id_of);
        let gains = !member.unauthorized_topics.is_subset(&unseen)
            || member.last_acl_check.is_none() && seen.any(|id| self.is_free(id, 0));
        if unseen != *member.unauthorized_topics {
            let (before, unseen) = (Arc::clone(&member.unauthorized_topics), Arc::new(unseen));
            // Members usually have the same ACLs, so apply a new restriction to similar members
            // too. Otherwise each of them would cause its own rebalance.
            let is_more = before.is_subset(&unseen);
            for (id, other) in &mut self.members {
                let is_alike =
                    other.metadata.pattern == pattern && other.unauthorized_topics == before;
                let has_looked = other.last_acl_check.is_some_and(|(of, _)| of == epoch);
                if id == member_id || is_more && is_alike && !has_looked {
                    other.unauthorized_topics = Arc::clone(&unseen);
                }
            }
        }
        self.members.get_mut(member_id).expect("checked above").last_acl_check =
            Some((epoch, now.ms));
        if loses {
            // Bypass the rate limit of large groups, because the member is reconciled with its
            // target next.
            self.next_assignment_at = 0;
        }
        (loses || gains) && self.assignment_epoch >= epoch
    }
}
