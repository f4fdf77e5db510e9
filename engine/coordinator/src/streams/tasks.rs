//! Streams tasks and their roles. A task is one subtopology applied to one partition number of its
//! source topics.

use crate::consumer::partitions::{Held, Partitions};
use std::collections::BTreeMap;
use wire::messages::TaskIds;

/// The role in which a member runs a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The member processes the task's records.
    #[default]
    Active,
    /// The member maintains a replica of the task's state.
    Standby,
    /// The member restores the task's state in order to take over the active task.
    Warmup,
}

impl Role {
    pub(crate) const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A role and a subtopology id: the key of a set of task partitions.
pub(crate) type TaskKey = (Role, String);

/// A set of tasks by role and subtopology, such as a target assignment.
pub(crate) type Tasks = Partitions<TaskKey>;

/// A member's tasks, each with the epoch in which it was assigned to the member.
pub(crate) type HeldTasks = Held<TaskKey>;

/// Converts a request's active, standby and warm-up task lists to a set. Returns `None` unless all
/// three are present.
pub(crate) fn read(by_role: [Option<&[TaskIds]>; 3]) -> Option<Tasks> {
    let mut read = Tasks::new();
    for (role, all) in Role::ALL.into_iter().zip(by_role) {
        for tasks in all?.iter().filter(|tasks| !tasks.partitions.is_empty()) {
            let of_role = read.entry((role, tasks.subtopology_id.clone())).or_default();
            of_role.extend(&tasks.partitions);
        }
    }
    Some(read)
}

/// The member's tasks in one role, as a list for a response.
pub(crate) fn to_wire(held: &HeldTasks, role: Role) -> Vec<TaskIds> {
    let one = |((_, subtopology), held): (&TaskKey, &BTreeMap<i32, i32>)| TaskIds {
        subtopology_id: subtopology.clone(),
        partitions: held.keys().copied().collect(),
    };
    held.iter().filter(|((of, _), _)| *of == role).map(one).collect()
}

/// The tasks of a target assignment in one role, as a list for a response.
pub(crate) fn target_to_wire(target: &Tasks, role: Role) -> Vec<TaskIds> {
    let one =
        |((_, subtopology), partitions): (&TaskKey, &std::collections::BTreeSet<i32>)| TaskIds {
            subtopology_id: subtopology.clone(),
            partitions: partitions.iter().copied().collect(),
        };
    target.iter().filter(|((of, _), _)| *of == role).map(one).collect()
}
