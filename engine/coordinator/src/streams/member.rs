//! A member of a streams group, which is one stream thread of an application process.

use super::tasks::{Role, TaskKey};
use crate::consumer::member::CurrentAssignment;
use crate::step::Now;
use std::collections::BTreeMap;
use wire::messages::{TaskOffset, UserEndpoint};

/// A member's identity and settings, as its heartbeats state them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamsMemberMetadata {
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) topology_epoch: i32,
    /// Identifies the process. Members of one process share a state directory.
    pub(crate) process_id: String,
    /// The endpoint at which the process serves interactive queries.
    pub(crate) user_endpoint: Option<UserEndpoint>,
    pub(crate) client_tags: BTreeMap<String, String>,
}

impl StreamsMemberMetadata {
    /// The approximate size of the metadata in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let tags = self.client_tags.iter().map(|(key, value)| 40 + key.len() + value.len());
        let endpoint = self.user_endpoint.as_ref().map_or(0, |endpoint| endpoint.host.len());
        let ids = self.instance_id.iter().chain(&self.rack_id).map(String::len);
        300 + self.client_id.len()
            + self.process_id.len()
            + endpoint
            + tags.chain(ids).sum::<usize>()
    }
}

/// The changelog offsets that a member reports for its tasks. They are not persisted; the member
/// reports them again after a coordinator change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The sum of each task's changelog offsets, by subtopology and partition.
    pub(crate) reached: BTreeMap<(String, i32), i64>,
    /// The sum of each task's changelog end offsets.
    pub(crate) ends: BTreeMap<(String, i32), i64>,
    /// Whether the member reports task offsets. Older clients do not.
    pub(crate) reports_offsets: bool,
}

impl Progress {
    /// Replaces the offsets and end offsets that the request includes.
    pub(crate) fn update(&mut self, reached: Option<&[TaskOffset]>, ends: Option<&[TaskOffset]>) {
        let read = |offsets: &[TaskOffset]| {
            let one = |t: &TaskOffset| ((t.subtopology_id.clone(), t.partition), t.offset);
            offsets.iter().map(one).collect()
        };
        if let Some(reached) = reached {
            (self.reached, self.reports_offsets) = (read(reached), true);
        }
        if let Some(ends) = ends {
            self.ends = read(ends);
        }
    }

    /// Whether the member's state for the task lags by at most `lag` records.
    pub(crate) fn is_caught_up(&self, task: &(String, i32), lag: i64) -> bool {
        let Some(reached) = self.reached.get(task) else { return false };
        self.ends.get(task).is_some_and(|end| end.saturating_sub(*reached) <= lag)
    }
}

/// A member of a streams group.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamsMember {
    pub(crate) metadata: StreamsMemberMetadata,
    pub(crate) current: CurrentAssignment<TaskKey>,
    pub(crate) progress: Progress,
    /// The monotonic time at which the session expires. Each heartbeat extends it.
    pub(crate) expires_at: u64,
    /// The monotonic time at which the rebalance timeout expires. It is set while the member has
    /// tasks to revoke.
    pub(crate) rebalance_deadline: Option<u64>,
}

impl StreamsMember {
    /// Starts the rebalance timeout if the member has tasks to revoke, and otherwise clears it.
    pub(crate) fn reset_rebalance_deadline(&mut self, now: Now) {
        let timeout_ms = u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0);
        self.rebalance_deadline = (!self.current.revoking.is_empty()).then(|| now.ms + timeout_ms);
    }

    /// All tasks that are assigned to the member or pending revocation.
    pub(crate) fn holdings(&self) -> impl Iterator<Item = (Role, &str, i32)> {
        [&self.current.assigned, &self.current.revoking].into_iter().flat_map(|held| {
            held.iter().flat_map(|((role, subtopology), held)| {
                held.keys().map(move |partition| (*role, subtopology.as_str(), *partition))
            })
        })
    }
}
