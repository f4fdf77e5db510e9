//! Names the two directories of a partition that is moving between log directories, and recovers
//! from interrupted moves.
//!
//! The source is durably renamed away before the target takes the partition's name, so at most one
//! of them has that name. If both exist and neither has it, the target was never used, and the
//! source gets its name back.

use crate::StorageError;
use crate::directory::log_dir::remove_named;
use model::TopicPartition;
use runtime::{fs, random};
use std::path::{Path, PathBuf};

const ORIGINAL: &str = "old";
const COPY: &str = "new";

/// Identifies one attempt to move a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MoveId {
    partition: TopicPartition,
    number: u64,
}

impl MoveId {
    pub(crate) fn fresh(partition: TopicPartition) -> Self {
        Self { partition, number: random::seed() }
    }

    /// The name of the source directory after it has been renamed away.
    pub(crate) fn original(self) -> String {
        self.name(ORIGINAL)
    }

    /// The name of the target directory until the move commits.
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

/// The path of a subdirectory of `partitions`.
pub(crate) fn path_of(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("partitions").join(name)
}

/// Renames a subdirectory of `partitions`, replacing an empty directory of the new name.
pub(crate) fn rename(data_dir: &Path, from: &str, to: &str) -> Result<(), StorageError> {
    let (from, to) = (path_of(data_dir, from), path_of(data_dir, to));
    assert_ne!(from, to, "the new name differs from the old one");
    // An empty directory is left over from a topic creation that did not complete.
    let _ = fs::remove_dir(&to);
    fs::rename(&from, &to).map_err(|error| StorageError::of(&from, "rename", &error))
}

/// Removes the `.old` and `.new` directories that interrupted moves between log directories left
/// for the partitions that `is_removed` selects. Recovery could otherwise mistake them for a
/// partition that is later created again.
///
/// # Errors
/// An I/O error.
pub(crate) fn remove_leftovers(
    data_dir: &Path,
    is_removed: impl Fn(TopicPartition) -> bool,
) -> Result<(), StorageError> {
    let root = data_dir.join("partitions");
    let mut names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
    names.retain(|name| MoveId::parse(name).is_some_and(|id| is_removed(id.partition)));
    names.iter().try_for_each(|name| remove_named(data_dir, name))
}

/// A source or target directory that a move left behind.
struct Leftover<'a> {
    data_dir: &'a Path,
    name: String,
    id: MoveId,
}

/// Rolls back interrupted moves, and removes their leftovers where that is safe. `has_all_dirs`
/// says that no log directory is missing. `listed` has the partitions of each directory, and gains
/// those that are restored.
///
/// # Errors
/// An I/O error, with the index of its directory, which must then not be used.
pub(crate) async fn recover(
    dirs: &[&Path],
    listed: &mut [Vec<TopicPartition>],
    has_all_dirs: bool,
) -> Result<(), (usize, StorageError)> {
    assert_eq!(dirs.len(), listed.len(), "each directory has a list of partitions");
    let mut left = Vec::new();
    for (number, data_dir) in dirs.iter().enumerate() {
        let root = data_dir.join("partitions");
        let failed = |operation, error| (number, StorageError::of(&root, operation, &error));
        // A killed process may have left renames that are visible but not durable.
        fs::sync_dir(&root).await.map_err(|error| failed("sync", error))?;
        let names = fs::list(&root).map_err(|error| failed("list", error))?;
        let read = |name: String| Some(Leftover { data_dir, id: MoveId::parse(&name)?, name });
        left.extend(names.into_iter().filter_map(read));
    }
    let has_files = |id: TopicPartition| {
        let names = |data_dir| fs::list(&path_of(data_dir, &id.to_string())).unwrap_or_default();
        dirs.iter().any(|data_dir| !names(data_dir).is_empty())
    };
    for Leftover { data_dir, name, id } in left.iter().filter(|one| one.name == one.id.original()) {
        let is_unused = left.iter().any(|other| other.name == id.copy());
        if is_unused && !has_files(id.partition) {
            let number = dirs
                .iter()
                .position(|dir| dir == data_dir)
                .expect("the leftover is in one of the directories");
            rename(data_dir, name, &id.partition.to_string()).map_err(|error| (number, error))?;
            listed[number].retain(|other| *other != id.partition);
            listed[number].push(id.partition);
            let synced = fs::sync_dir(&data_dir.join("partitions")).await;
            synced.map_err(|error| (number, StorageError::of(data_dir, "sync", &error)))?;
        }
    }
    // Keep a lone source directory: it may be all that remains of a partition whose new disk has
    // failed.
    let may_go = |one: &&Leftover<'_>| {
        has_files(one.id.partition) || has_all_dirs && one.name == one.id.copy()
    };
    for one in left.iter().filter(may_go) {
        // If this fails, the next start retries.
        let _ = remove_named(one.data_dir, &one.name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn move_id_parses_only_the_old_and_new_directory_names_of_a_partition_move() {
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
