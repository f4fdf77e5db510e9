//! A member of a streams group: a thread of one of the application's processes.

use super::tasks::{Role, Work};
use crate::consumer::member::CurrentAssignment;
use crate::step::Now;
use std::collections::BTreeMap;
use wire::messages::{TaskOffset, UserEndpoint};

/// What a member said of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamsMemberMetadata {
    pub(crate) instance_id: Option<String>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) topology_epoch: i32,
    /// Members of one process share a directory for state.
    pub(crate) process_id: String,
    /// Where the process answers questions about its state.
    pub(crate) user_endpoint: Option<UserEndpoint>,
    pub(crate) client_tags: BTreeMap<String, String>,
}

impl StreamsMemberMetadata {
    /// Bytes that it takes, about.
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

/// How far the copies of a member are, as it says; forgotten with the broker's process, and told again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The sum of a task's offsets in its changelogs, by subtopology and partition.
    pub(crate) reached: BTreeMap<(String, i32), i64>,
    /// Where these end.
    pub(crate) ends: BTreeMap<(String, i32), i64>,
    /// Whether the member tells this at all: older clients do not.
    pub(crate) is_told: bool,
}

impl Progress {
    /// Takes in what a request tells.
    pub(crate) fn tell(&mut self, reached: Option<&[TaskOffset]>, ends: Option<&[TaskOffset]>) {
        let read = |told: &[TaskOffset]| {
            let one = |t: &TaskOffset| ((t.subtopology_id.clone(), t.partition), t.offset);
            told.iter().map(one).collect()
        };
        if let Some(reached) = reached {
            (self.reached, self.is_told) = (read(reached), true);
        }
        if let Some(ends) = ends {
            self.ends = read(ends);
        }
    }

    /// Whether a copy lacks no more than `lag` records.
    pub(crate) fn is_near(&self, task: &(String, i32), lag: i64) -> bool {
        let Some(reached) = self.reached.get(task) else { return false };
        self.ends.get(task).is_some_and(|end| end.saturating_sub(*reached) <= lag)
    }
}

/// A member.
#[derive(Clone, Debug, Default)]
pub(crate) struct StreamsMember {
    pub(crate) metadata: StreamsMemberMetadata,
    pub(crate) current: CurrentAssignment<Work>,
    pub(crate) progress: Progress,
    /// It is out at this time (monotonic) unless heard of.
    pub(crate) expires_at: u64,
    /// Until when it must have given up tasks, if it was told to.
    pub(crate) step_by: Option<u64>,
}

impl StreamsMember {
    /// It was told to give up tasks: its time for that begins. In any other state nothing is awaited.
    pub(crate) fn await_step(&mut self, now: Now) {
        let timeout_ms = u64::try_from(self.metadata.rebalance_timeout_ms).unwrap_or(0);
        self.step_by = (!self.current.revoking.is_empty()).then(|| now.ms + timeout_ms);
    }

    /// All that it has, or may still use.
    pub(crate) fn holdings(&self) -> impl Iterator<Item = (Role, &str, i32)> {
        [&self.current.assigned, &self.current.revoking].into_iter().flat_map(|held| {
            held.iter().flat_map(|((role, subtopology), held)| {
                held.keys().map(move |partition| (*role, subtopology.as_str(), *partition))
            })
        })
    }
}
