//! Tracks the moves of a shard's replicas between log directories.

use model::TopicPartition;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Weak;
use storage::{Copied, Log};

/// A queued or running move of a replica to another log directory.
#[derive(Clone)]
pub(crate) struct MoveRequest {
    /// The log to move. A replica that is removed and created again has a different one.
    pub(crate) log: Weak<Log>,
    /// The number of the target directory.
    pub(crate) to: usize,
    pub(crate) copied: Copied,
}

/// A shard's requested log directory moves and their progress.
#[derive(Default)]
pub(crate) struct Moves {
    pub(crate) wanted: RefCell<BTreeMap<TopicPartition, MoveRequest>>,
    /// Whether a task is processing the moves.
    pub(crate) runs: Cell<bool>,
    /// A finished move and its source directory, until the controller has the new assignment.
    /// DescribeLogDirs reports the move as in progress until then.
    pub(crate) unconfirmed: Cell<Option<(TopicPartition, usize)>>,
    /// The number of completed moves.
    pub(crate) done: Cell<u64>,
}

/// The disk usage of a replica or a future replica in one log directory.
pub(crate) struct ReplicaUsage {
    /// The number of the directory.
    pub(crate) dir: usize,
    pub(crate) id: TopicPartition,
    pub(crate) bytes: u64,
    /// For a future replica, the number of offsets by which it lags the current one.
    pub(crate) offset_lag: Option<i64>,
    /// For the leader of a tiered partition, the bytes in the bucket and those not uploaded yet.
    pub(crate) tiered: Option<(u64, u64)>,
}

impl Moves {
    /// The disk usage of a log in this directory, and of its future replica if it is moving.
    pub(crate) fn stored(
        &self,
        dir: usize,
        log: &Log,
    ) -> impl Iterator<Item = ReplicaUsage> + use<> {
        let id = log.id();
        let dir =
            self.unconfirmed.get().filter(|(moved, _)| *moved == id).map_or(dir, |(_, from)| from);
        let copy = self.wanted.borrow().get(&id).filter(|wanted| wanted.to != dir).map(|wanted| {
            let lacks = log.log_end().0 - wanted.copied.below.max(log.log_start()).0;
            ReplicaUsage {
                dir: wanted.to,
                id,
                bytes: wanted.copied.bytes,
                offset_lag: Some(lacks.max(0)),
                tiered: None,
            }
        });
        [ReplicaUsage { dir, id, bytes: log.size_bytes(), offset_lag: None, tiered: None }]
            .into_iter()
            .chain(copy)
    }
}
