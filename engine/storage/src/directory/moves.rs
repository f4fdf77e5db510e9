//! What a partition's directories are called while it moves between data directories, and what a start does with them.
//!
//! The original gives up the partition's name, durably, before the copy takes it. So at most one of them has it. If
//! neither has, and both are there, the copy was never used: the original gets its name back.

use crate::StorageError;
use crate::directory::log_dir::remove_named;
use model::TopicPartition;
use runtime::{fs, random};
use std::path::{Path, PathBuf};

const ORIGINAL: &str = "old";
const COPY: &str = "new";

/// One try to move a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MoveId {
    partition: TopicPartition,
    number: u64,
}

impl MoveId {
    pub(crate) fn fresh(partition: TopicPartition) -> Self {
        Self { partition, number: random::seed() }
    }

    /// What the original is called once it has given up the partition's name.
    pub(crate) fn original(self) -> String {
        self.name(ORIGINAL)
    }

    /// What the copy is called until it has that name.
    pub(crate) fn copy(self) -> String {
        self.name(COPY)
    }

    fn name(self, side: &str) -> String {
        format!("{}.{:016x}.{side}", self.partition, self.number)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('.');
        let partition = TopicPartition::parse(parts.next()?)?;
        let id = Self { partition, number: u64::from_str_radix(parts.next()?, 16).ok()? };
        (id.original() == name || id.copy() == name).then_some(id)
    }
}

/// A directory among those of the partitions.
pub(crate) fn path_of(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("partitions").join(name)
}

/// Gives one of them another name, in the place of an empty one.
pub(crate) fn rename(data_dir: &Path, from: &str, to: &str) -> Result<(), StorageError> {
    let (from, to) = (path_of(data_dir, from), path_of(data_dir, to));
    assert_ne!(from, to, "it gets another name");
    // That one was made for a topic that never was.
    let _ = fs::remove_dir(&to);
    fs::rename(&from, &to).map_err(|error| StorageError::of(&from, "rename", &error))
}

/// Removes what moves have left of partitions that go: it must not be taken for one that comes back.
///
/// # Errors
/// The disk's.
pub(crate) fn remove_left(
    data_dir: &Path,
    goes: impl Fn(TopicPartition) -> bool,
) -> Result<(), StorageError> {
    let root = data_dir.join("partitions");
    let mut names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
    names.retain(|name| MoveId::parse(name).is_some_and(|id| goes(id.partition)));
    names.iter().try_for_each(|name| remove_named(data_dir, name))
}

/// What a move has left.
struct Left<'a> {
    data_dir: &'a Path,
    name: String,
    id: MoveId,
}

/// Takes back moves that a stop came upon, and removes what they left, as far as these data directories say that it may
/// go: `are_all` that there are. `listed` are the partitions of each.
///
/// # Errors
/// The disk's, beside the number of the directory: nothing in it may be used.
pub(crate) async fn settle(
    dirs: &[&Path],
    listed: &mut [Vec<TopicPartition>],
    are_all: bool,
) -> Result<(), (usize, StorageError)> {
    assert_eq!(dirs.len(), listed.len(), "the partitions of each directory");
    let mut left = Vec::new();
    for (number, data_dir) in dirs.iter().enumerate() {
        let root = data_dir.join("partitions");
        let failed = |operation, error| (number, StorageError::of(&root, operation, &error));
        // A process that was killed may have left names that a power cut would take back.
        fs::sync_dir(&root).await.map_err(|error| failed("sync", error))?;
        let names = fs::list(&root).map_err(|error| failed("list", error))?;
        let read = |name: String| Some(Left { data_dir, id: MoveId::parse(&name)?, name });
        left.extend(names.into_iter().filter_map(read));
    }
    let has_files = |id: TopicPartition| {
        let names = |data_dir| fs::list(&path_of(data_dir, &id.to_string())).unwrap_or_default();
        dirs.iter().any(|data_dir| !names(data_dir).is_empty())
    };
    for Left { data_dir, name, id } in left.iter().filter(|one| one.name == one.id.original()) {
        let is_unused = left.iter().any(|other| other.name == id.copy());
        if is_unused && !has_files(id.partition) {
            let number = dirs.iter().position(|dir| dir == data_dir).expect("found there");
            rename(data_dir, name, &id.partition.to_string()).map_err(|error| (number, error))?;
            listed[number].retain(|other| *other != id.partition);
            listed[number].push(id.partition);
            let synced = fs::sync_dir(&data_dir.join("partitions")).await;
            synced.map_err(|error| (number, StorageError::of(data_dir, "sync", &error)))?;
        }
    }
    // An original may be all that is left of a partition whose new disk has failed.
    let may_go =
        |one: &&Left<'_>| has_files(one.id.partition) || are_all && one.name == one.id.copy();
    for one in left.iter().filter(may_go) {
        // Else the next start tries.
        let _ = remove_named(one.data_dir, &one.name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn only_names_of_moves_are_taken_for_them() {
        let partition =
            TopicPartition { topic_id: TopicId([251; 16]), partition: PartitionIndex(3) };
        let id = MoveId { partition, number: 26 };
        for name in [id.original(), id.copy()] {
            assert_eq!((MoveId::parse(&name), TopicPartition::parse(&name)), (Some(id), None));
        }
        for end in ["", ".old", ".1a.old", ".000000000000001a.backup", ".000000000000001a.old.1"] {
            assert_eq!(MoveId::parse(&format!("{partition}{end}")), None, "{end}");
        }
    }
}
