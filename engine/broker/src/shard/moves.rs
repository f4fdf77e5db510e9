//! Tracks the moves of a shard's replicas between log directories.

use model::TopicPartition;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Weak;
use storage::{Copied, Log};

/// A move that waits or runs.
#[derive(Clone)]
pub(crate) struct Wanted {
    /// A partition that goes and comes back has another one.
    pub(crate) log: Weak<Log>,
    /// The directory, by number.
    pub(crate) to: usize,
    pub(crate) copied: Copied,
}

/// A shard's requested log directory moves and their progress.
#[derive(Default)]
pub(crate) struct Moves {
    pub(crate) wanted: RefCell<BTreeMap<TopicPartition, Wanted>>,
    /// A task works them off.
    pub(crate) runs: Cell<bool>,
    /// One that has arrived, and where it was: controllers still take it to be there, and so shall operators.
    pub(crate) untold: Cell<Option<(TopicPartition, usize)>>,
    /// How many have come to their end.
    pub(crate) done: Cell<u64>,
}

/// What a partition, or a copy of it on its way, takes in a directory.
pub(crate) struct Stored {
    /// By number.
    pub(crate) dir: usize,
    pub(crate) id: TopicPartition,
    pub(crate) bytes: u64,
    /// Of a copy: records that it lacks, at most.
    pub(crate) lacks: Option<i64>,
}

impl Moves {
    /// What a log in this directory takes, and its copy.
    pub(crate) fn stored(&self, dir: usize, log: &Log) -> impl Iterator<Item = Stored> + use<> {
        let id = log.id();
        let dir = self.untold.get().filter(|(moved, _)| *moved == id).map_or(dir, |(_, from)| from);
        let copy = self.wanted.borrow().get(&id).filter(|wanted| wanted.to != dir).map(|wanted| {
            let lacks = log.log_end().0 - wanted.copied.below.max(log.log_start()).0;
            Stored { dir: wanted.to, id, bytes: wanted.copied.bytes, lacks: Some(lacks.max(0)) }
        });
        [Stored { dir, id, bytes: log.size_bytes(), lacks: None }].into_iter().chain(copy)
    }
}
