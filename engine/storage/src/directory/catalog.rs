//! The catalog: a broker's topics, group configuration, ACLs and users, stored twice in every log
//! directory.

use crate::StorageError;
use crate::directory::catalog_change::{CatalogChange, Placed};
use crate::directory::catalog_fields::{
    directory_id, indexes, list, number, put, put_settings, put_topic, record, settings, take,
    text, topic, topic_id,
};
use model::limits::DISK_BLOCK_BYTES;
use model::{DirectoryId, Topic, TopicId, TopicName, TopicPartition, crc32c};
use runtime::file::{File, OpenOptions};
use runtime::fs;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"WEIRCATL";
const VERSION: u32 = 6;
/// The oldest readable version.
const VERSION_MIN: u32 = 2;
/// The versions that added the deleted topics, the groups, the local partitions and the records.
const DELETED_SINCE: u32 = 3;
const GROUPS_SINCE: u32 = 4;
const PLACEMENT_SINCE: u32 = 5;
const RECORDS_SINCE: u32 = 6;
/// The number of catalog files (`catalog.0`, `catalog.1`) in each log directory.
const COPIES: usize = 2;

/// The metadata that a broker stores in its log directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// Increases with each change. It is 0 if no catalog was ever stored.
    pub generation: u64,
    /// The ids of all log directories that may hold partitions.
    pub directories: Vec<DirectoryId>,
    /// The topics, in order of creation.
    pub topics: Vec<Topic>,
    /// Deleted topics whose partitions may still be in a directory. Recovery removes only the
    /// records of topics listed here.
    pub deleted: Vec<TopicId>,
    /// The configuration of each group, by group id.
    pub groups: BTreeMap<String, BTreeMap<String, String>>,
    /// In a cluster, the partitions of each topic that have a replica on this broker. If a topic is
    /// not in this map, this broker has all its partitions.
    pub local_partitions: BTreeMap<TopicId, BTreeSet<i32>>,
    /// ACLs, SCRAM users and dynamic broker configuration, as metadata records to replay in order.
    pub secured: Arc<Vec<Vec<u8>>>,
}

/// The merged catalog of several log directories, and what loading it found.
#[derive(Debug, Default)]
pub struct LoadedCatalog {
    /// The topics of all directories, except those that any directory lists as deleted.
    pub catalog: Catalog,
    /// The paths of the catalog files that are corrupt.
    pub corrupt: Vec<PathBuf>,
    /// The old and the new name of each topic that was renamed because another topic has its name.
    pub renamed: Vec<(TopicName, TopicName)>,
    /// Whether any catalog file differs from the others, is missing or corrupt, or has appended
    /// changes, so that the catalog must be rewritten.
    pub needs_rewrite: bool,
}

impl Catalog {
    /// The partitions that have a replica on this broker.
    pub fn ids(&self) -> impl Iterator<Item = TopicPartition> {
        let is_here = |id: &TopicPartition| {
            self.local_partitions
                .get(&id.topic_id)
                .is_none_or(|here| here.contains(&id.partition.0))
        };
        self.topics.iter().flat_map(Topic::ids).filter(is_here)
    }

    /// Loads and merges the catalogs of these log directories. The result is empty if none has a
    /// catalog.
    ///
    /// # Errors
    /// A catalog file is unreadable, or catalog files exist and all are corrupt.
    pub async fn load(directories: &[&Path]) -> Result<Self, StorageError> {
        Ok(Self::load_all(directories).await?.catalog)
    }

    /// Loads and merges the catalogs of these log directories, and also reports corrupt catalog
    /// files and renamed topics.
    ///
    /// # Errors
    /// A catalog file is unreadable, or catalog files exist and all are corrupt.
    pub async fn load_all(directories: &[&Path]) -> Result<LoadedCatalog, StorageError> {
        let (mut found, mut damaged) = (Vec::new(), Vec::new());
        let (mut missing, mut needs_rewrite) = (0, false);
        for directory in directories {
            let (mut copies, mut unreadable) = (Vec::new(), None);
            for copy in Self::paths(&[directory]) {
                match fs::read(&copy).await {
                    Ok(bytes) => match Self::decode_with_tail(&bytes) {
                        Some((read, tail)) => copies.push((read, tail, copy)),
                        None => damaged.push(copy),
                    },
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => missing += 1,
                    Err(error) if fs::is_unreadable(&error) => {
                        unreadable = Some(StorageError::of(&copy, "read", &error));
                        damaged.push(copy);
                    }
                    Err(error) => return Err(StorageError::of(&copy, "read", &error)),
                }
            }
            if let Some(error) = unreadable.filter(|_| copies.is_empty()) {
                return Err(error);
            }
            needs_rewrite |= copies.iter().any(|(_, tail, _)| *tail != Tail::Absent);
            match &copies[..] {
                // A crash tears at most one file, so two invalid last changes are corruption.
                [(_, Tail::Torn, _), (_, Tail::Torn, _)] => {
                    damaged.extend(copies.drain(..).map(|(.., path)| path))
                }
                [(first, _, path), (read, ..)] if first.generation != read.generation => {
                    // A kill interrupted an append, so the first copy may not be durable yet.
                    sync(path).await?;
                    needs_rewrite = true;
                }
                _ => {}
            }
            let newest =
                copies.into_iter().rev().map(|(read, ..)| read).max_by_key(|read| read.generation);
            found.extend(newest);
        }
        if found.is_empty()
            && let Some(path) = damaged.first()
        {
            return Err(StorageError::Corrupt {
                path: path.clone(),
                position: 0,
                what: "every copy of the catalog of topics fails its checksum; restore one from a \
                       backup",
            });
        }
        let mut loaded = Self::merged(found);
        loaded.needs_rewrite |= !damaged.is_empty() || missing > 0 || needs_rewrite;
        loaded.corrupt = damaged;
        Ok(loaded)
    }

    /// Merges the catalogs of several directories. Each may have been online without the others, so
    /// the result has the topics of all of them, except those that any lists as deleted.
    fn merged(mut found: Vec<Self>) -> LoadedCatalog {
        found.sort_by_key(|catalog| std::cmp::Reverse(catalog.generation));
        let mut rest = found.into_iter();
        let Some(mut catalog) = rest.next() else { return LoadedCatalog::default() };
        let first = catalog.clone();
        let (mut renamed, mut is_behind) = (Vec::new(), false);
        let older: Vec<Self> = rest.collect();
        for other in &older {
            is_behind |= *other != first;
            let deleted = other.deleted.iter().filter(|id| !first.deleted.contains(id));
            catalog.deleted.extend(deleted);
            let directories = other.directories.iter().filter(|id| !first.directories.contains(id));
            catalog.directories.extend(directories);
            for (id, here) in &other.local_partitions {
                catalog.local_partitions.entry(*id).or_default().extend(here);
            }
        }
        catalog.deleted.sort_unstable();
        catalog.deleted.dedup();
        catalog.directories.dedup();
        let mut at: BTreeMap<TopicId, usize> =
            catalog.topics.iter().enumerate().map(|(at, topic)| (topic.id, at)).collect();
        let mut names: BTreeSet<TopicName> =
            catalog.topics.iter().map(|topic| topic.name.clone()).collect();
        for topic in older.into_iter().flat_map(|other| other.topics) {
            if let Some(at) = at.get(&topic.id) {
                let known = &mut catalog.topics[*at];
                known.partitions = known.partitions.max(topic.partitions);
                continue;
            }
            if catalog.deleted.binary_search(&topic.id).is_ok() {
                continue;
            }
            let mut topic = topic;
            if names.contains(&topic.name) {
                let name = topic.name_aside();
                renamed.push((topic.name.clone(), name.clone()));
                topic.name = name;
            }
            names.insert(topic.name.clone());
            at.insert(topic.id, catalog.topics.len());
            catalog.topics.push(topic);
        }
        let deleted = std::mem::take(&mut catalog.deleted);
        catalog.topics.retain(|topic| deleted.binary_search(&topic.id).is_err());
        catalog.deleted = deleted;
        catalog.prune_placement();
        let ids: BTreeSet<TopicId> = catalog.topics.iter().map(|topic| topic.id).collect();
        assert_eq!(ids.len(), catalog.topics.len(), "topic ids are unique");
        assert!(names.len() >= ids.len(), "topic names are unique");
        LoadedCatalog { catalog, corrupt: Vec::new(), renamed, needs_rewrite: is_behind }
    }

    /// Drops the lists of local partitions of topics that no longer exist.
    pub(crate) fn prune_placement(&mut self) {
        let ids: BTreeSet<TopicId> = self.topics.iter().map(|topic| topic.id).collect();
        self.local_partitions.retain(|id, _| ids.contains(id));
    }

    pub(super) fn paths(directories: &[&Path]) -> Vec<PathBuf> {
        let copies = |dir: &&Path| -> Vec<PathBuf> {
            (0..COPIES).map(|copy| dir.join(format!("catalog.{copy}"))).collect()
        };
        directories.iter().flat_map(copies).collect()
    }

    /// Durably replaces the catalog files in these log directories with this catalog. Nothing
    /// changes if there is no space for any one file, or if the encoded catalog would not decode to
    /// this one. Returns the directories that failed for another reason, with their errors.
    ///
    /// # Errors
    /// `Full`, or `Unusable` if a name or a value is too long.
    pub async fn store(
        &self,
        directories: &[&Path],
    ) -> Result<Vec<(PathBuf, StorageError)>, StorageError> {
        let too_long = || {
            StorageError::Unusable(
                "a topic name or a setting's value is too long; the limit is 65,535 bytes".into(),
            )
        };
        let bytes = self.encode().ok_or_else(too_long)?;
        if Self::decode(&bytes).as_ref() != Some(self) {
            return Err(too_long());
        }
        let paths = Self::paths(directories);
        let failed = fs::replace_all(&paths, &bytes).await;
        let failed = failed.map_err(|error| StorageError::of(&paths[0], "replace", &error))?;
        let mut by_directory: Vec<(PathBuf, StorageError)> = Vec::new();
        for (path, error) in failed {
            let directory = path.parent().unwrap_or(Path::new("."));
            if !by_directory.iter().any(|(known, _)| known == directory) {
                let error = StorageError::of(&path, "replace", &error);
                by_directory.push((directory.to_owned(), error));
            }
        }
        Ok(by_directory)
    }

    /// Overwrites the catalog files in place, for a disk without any free block, and returns the
    /// directories that failed. Returns `None`, and has no effect, unless every file is intact and
    /// the new catalog fits into its blocks. It writes one file at a time, so a crash tears at most
    /// one.
    pub(super) async fn overwrite(
        &self,
        directories: &[&Path],
    ) -> Option<Vec<(PathBuf, StorageError)>> {
        let (paths, bytes) = (Self::paths(directories), self.encode()?);
        assert!(paths.len() >= COPIES, "another copy outlasts a torn write");
        let blocks = |bytes: &[u8]| bytes.len().div_ceil(DISK_BLOCK_BYTES);
        for path in &paths {
            let old = fs::read(path).await.ok()?;
            if Self::decode(&old).is_none() || blocks(&bytes) > blocks(&old) {
                return None;
            }
            // A killed process may have left the copy or its name unsynced.
            sync(path).await.ok()?;
            fs::sync_dir(path.parent()?).await.ok()?;
        }
        let mut failed = Vec::new();
        for (directory, copies) in directories.iter().zip(paths.chunks(COPIES)) {
            for path in copies {
                let whole = 0..bytes.len();
                let Err(error) = fs::patch(path, &bytes, &[whole]).await else { continue };
                // A copy-on-write file system refuses the first write already.
                let is_refused = path == &paths[0] && fs::is_full(&error);
                if is_refused && fs::read(path).await.is_ok_and(|now| !now.starts_with(&bytes)) {
                    return None;
                }
                // Another file may have the new catalog, so keep it and fail only this directory.
                failed.push((directory.to_path_buf(), StorageError::of(path, "sync", &error)));
                break;
            }
        }
        Some(failed)
    }

    /// Encodes the catalog. Returns `None` if a string is too long.
    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&VERSION.to_be_bytes());
        out.extend_from_slice(&self.generation.to_be_bytes());
        out.extend_from_slice(&(self.directories.len() as u32).to_be_bytes());
        self.directories.iter().for_each(|id| out.extend_from_slice(&id.0));
        out.extend_from_slice(&(self.topics.len() as u32).to_be_bytes());
        for topic in &self.topics {
            put_topic(&mut out, topic)?;
        }
        out.extend_from_slice(&(self.deleted.len() as u32).to_be_bytes());
        self.deleted.iter().for_each(|id| out.extend_from_slice(&id.0));
        out.extend_from_slice(&(self.groups.len() as u32).to_be_bytes());
        for (id, settings) in &self.groups {
            put(&mut out, id)?;
            put_settings(&mut out, settings)?;
        }
        out.extend_from_slice(&(self.local_partitions.len() as u32).to_be_bytes());
        for (id, here) in &self.local_partitions {
            out.extend_from_slice(&id.0);
            out.extend_from_slice(&(here.len() as u32).to_be_bytes());
            here.iter().for_each(|index| out.extend_from_slice(&index.to_be_bytes()));
        }
        out.extend_from_slice(&(self.secured.len() as u32).to_be_bytes());
        for record in self.secured.iter() {
            out.extend_from_slice(&u32::try_from(record.len()).ok()?.to_be_bytes());
            out.extend_from_slice(record);
        }
        let crc = crc32c::checksum(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        Some(out)
    }

    /// Decodes the bytes of one catalog file. Returns `None` if they are corrupt or end in a torn
    /// change. Arbitrary input is safe.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::decode_with_tail(bytes)
            .filter(|(_, tail)| *tail != Tail::Torn)
            .map(|(catalog, _)| catalog)
    }

    /// Decodes a catalog file and applies the changes that are appended to it. A torn last change
    /// is left out. If a valid change follows an invalid one, the file is corrupt and the result is
    /// `None`.
    fn decode_with_tail(bytes: &[u8]) -> Option<(Self, Tail)> {
        let mut rest = bytes;
        let mut catalog = Self::decode_base(&mut rest)?;
        if crc32c::checksum(&bytes[..bytes.len() - rest.len()]) != number(&mut rest)? {
            return None;
        }
        let (mut changes, mut tail) = (Vec::new(), Tail::Absent);
        while !rest.is_empty() {
            let expected = catalog.generation.checked_add(changes.len() as u64 + 1)?;
            match CatalogChange::decode(rest) {
                Some((change, generation, behind)) if generation == expected => {
                    changes.push(change);
                    (rest, tail) = (behind, Tail::Whole);
                }
                _ if (0..rest.len()).any(|at| CatalogChange::decode(&rest[at..]).is_some()) => {
                    return None;
                }
                _ => (rest, tail) = (&[], Tail::Torn),
            }
        }
        catalog.apply(changes);
        let ids: BTreeSet<TopicId> = catalog.topics.iter().map(|topic| topic.id).collect();
        let names: BTreeSet<&TopicName> = catalog.topics.iter().map(|topic| &topic.name).collect();
        let are_unique = ids.len() == catalog.topics.len() && names.len() == ids.len();
        are_unique.then_some((catalog, tail))
    }

    fn decode_base(rest: &mut &[u8]) -> Option<Self> {
        *rest = rest.strip_prefix(MAGIC)?;
        let version = number(rest).filter(|version| (VERSION_MIN..=VERSION).contains(version))?;
        let generation = u64::from_be_bytes(take(rest, 8)?.try_into().ok()?);
        let (directories, topics) = (list(rest, directory_id)?, list(rest, topic)?);
        let mut catalog = Self { generation, directories, topics, ..Self::default() };
        if version >= DELETED_SINCE {
            catalog.deleted = list(rest, topic_id)?;
        }
        if version >= GROUPS_SINCE {
            catalog.groups = list(rest, |rest| Some((text(rest)?, settings(rest)?)))?;
        }
        if version >= PLACEMENT_SINCE {
            catalog.local_partitions = list(rest, |rest| Some((topic_id(rest)?, indexes(rest)?)))?;
        }
        if version >= RECORDS_SINCE {
            catalog.secured = Arc::new(list(rest, record)?);
        }
        Some(catalog)
    }

    /// Applies `changes` to the catalog in order. Each change increments the catalog's `generation`
    /// counter.
    pub(super) fn apply(&mut self, changes: Vec<CatalogChange>) {
        if changes.is_empty() {
            return;
        }
        let mut positions: BTreeMap<TopicId, usize> =
            self.topics.iter().map(|topic| topic.id).zip(0..).collect();
        for change in changes {
            self.generation += 1;
            if change.forgets_deleted {
                self.deleted.clear();
            }
            for id in change.deleted {
                positions.remove(&id);
                self.local_partitions.remove(&id);
                self.deleted.push(id);
            }
            for topic in change.topics {
                match *positions.entry(topic.id).or_insert(self.topics.len()) {
                    at if at < self.topics.len() => self.topics[at] = topic,
                    _ => self.topics.push(topic),
                }
            }
            for Placed { topic_id, added, removed } in change.placed {
                let here = self.local_partitions.entry(topic_id).or_default();
                here.extend(added);
                removed.iter().for_each(|index| _ = here.remove(index));
            }
            for (id, settings) in change.groups {
                match settings.is_empty() {
                    true => self.groups.remove(&id),
                    false => self.groups.insert(id, settings),
                };
            }
            if !change.records.is_empty() {
                Arc::make_mut(&mut self.secured).extend(change.records);
            }
        }
        let mut at = 0..;
        self.topics.retain(|topic| positions.get(&topic.id).copied() == at.next());
        self.deleted.sort_unstable();
        self.deleted.dedup();
        assert_eq!(self.topics.len(), positions.len(), "each topic that remains is listed once");
    }

    /// Returns the change that turns this catalog into `next`, or `None` if they differ in more
    /// than their topics and this broker's partitions of those topics.
    pub(super) fn change_to(&self, next: &Self) -> Option<CatalogChange> {
        assert_eq!(next.generation, self.generation + 1, "a change is one generation");
        assert!(next.deleted.is_sorted(), "the deleted topics can be searched");
        let mut known: BTreeMap<TopicId, &Topic> =
            self.topics.iter().map(|one| (one.id, one)).collect();
        let topics = next.topics.iter().filter(|topic| known.remove(&topic.id) != Some(topic));
        let mut change = CatalogChange { topics: topics.cloned().collect(), ..Default::default() };
        change.deleted.extend(known.keys());
        change.forgets_deleted =
            self.deleted.iter().any(|id| next.deleted.binary_search(id).is_err());
        for (id, here) in next
            .local_partitions
            .iter()
            .filter(|(id, here)| self.local_partitions.get(id) != Some(here))
        {
            let before = self.local_partitions.get(id).cloned().unwrap_or_default();
            let [added, removed] = [here - &before, &before - here].map(Vec::from_iter);
            change.placed.push(Placed { topic_id: *id, added, removed });
        }
        let mut result = self.clone();
        result.apply(vec![change.clone()]);
        (result == *next).then_some(change)
    }
}

/// The state of the changes appended to a catalog file after the checksum of the full catalog:
/// there are none, all are valid, or the last one is torn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tail {
    Absent,
    Whole,
    Torn,
}

async fn sync(path: &Path) -> Result<(), StorageError> {
    assert!(
        path.file_stem().is_some_and(|stem| stem == "catalog"),
        "the file is a copy of the catalog"
    );
    let failed = |error| StorageError::of(path, "sync", &error);
    File::open(path, OpenOptions::default()).map_err(failed)?.sync(false).await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_round_trips_and_corruption_is_detected() {
        let topic = |n: u8| Topic {
            id: TopicId::from_random([n; 16]),
            name: TopicName::new(&format!("topic-{n}")).unwrap(),
            partitions: i32::from(n),
            settings: BTreeMap::from([("retention.ms".to_owned(), "1".to_owned())]),
        };
        let (generation, directories) = (9, vec![DirectoryId([3; 16])]);
        let (topics, deleted) = ((1..5).map(topic).collect(), vec![TopicId([4; 16])]);
        let mut catalog =
            Catalog { generation, directories, topics, deleted, ..Catalog::default() };
        // An earlier version lacks the lists that later ones added, which are empty here.
        let reads_as = |catalog: &Catalog, version: u32| {
            let mut bytes = catalog.encode().unwrap();
            bytes.truncate(bytes.len() - 4 * (1 + VERSION - version) as usize);
            bytes[8..12].copy_from_slice(&version.to_be_bytes());
            bytes.extend(crc32c::checksum(&bytes).to_be_bytes());
            Catalog::decode(&bytes).as_ref() == Some(catalog)
        };
        assert!(reads_as(&catalog, DELETED_SINCE) && reads_as(&catalog, VERSION));
        let set = BTreeMap::from([("share.auto.offset.reset".to_owned(), "earliest".to_owned())]);
        catalog.groups.insert("g".to_owned(), set);
        assert!(reads_as(&catalog, GROUPS_SINCE) && catalog.ids().count() == 10);
        catalog.local_partitions.insert(topic(3).id, BTreeSet::from([1]));
        assert!(reads_as(&catalog, PLACEMENT_SINCE) && catalog.ids().count() == 8);
        catalog.secured = Arc::new(vec![vec![1, 18, 0], vec![2; 70_000]]);
        let bytes = catalog.encode().unwrap();
        assert_eq!(Catalog::decode(&bytes).as_ref(), Some(&catalog));
        catalog.secured = Arc::new(vec![vec![1, 18, 0]]);
        let bytes = catalog.encode().unwrap();
        let mut twice = catalog.clone();
        twice.topics.push(topic(1));
        assert_eq!(
            Catalog::decode(&twice.encode().unwrap()),
            None,
            "a duplicate topic is rejected"
        );
        let mut long = catalog;
        long.topics[0].settings.insert("retention.ms".into(), "0".repeat(65_536));
        assert!(long.encode().is_none(), "a value that is too long is not encoded");
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Catalog::decode(&damaged), None, "byte {at}");
        }
    }
    #[test]
    fn catalogs_with_different_topics_are_merged() {
        let topic = |n: u8, name: &str, partitions| Topic {
            id: TopicId([n; 16]),
            name: TopicName::new(name).unwrap(),
            partitions,
            settings: BTreeMap::new(),
        };
        let catalog = |generation, topics: &[Topic], deleted: &[u8]| Catalog {
            generation,
            directories: vec![DirectoryId([generation as u8; 16])],
            topics: topics.to_vec(),
            deleted: deleted.iter().map(|n| TopicId([*n; 16])).collect(),
            ..Catalog::default()
        };
        let a = catalog(3, &[topic(1, "t", 4), topic(2, "x", 1), topic(5, "gone", 1)], &[]);
        let b = catalog(6, &[topic(1, "t", 2), topic(3, "x", 1), topic(4, "y", 1)], &[5]);
        let loaded = Catalog::merged(vec![a, b.clone()]);
        let names: Vec<_> = loaded.catalog.topics.iter().map(|t| (t.id.0[0], &*t.name)).collect();
        let renamed = &*loaded.renamed[0].1;
        assert_eq!(names, [(1, "t"), (3, "x"), (4, "y"), (2, renamed)]);
        assert!(renamed.starts_with("x.") && loaded.needs_rewrite);
        assert_eq!(loaded.catalog.topics[0].partitions, 4);
        assert_eq!(loaded.catalog.directories.len(), 2);
        assert!(!Catalog::merged(vec![b.clone(), b]).needs_rewrite);
    }
}
