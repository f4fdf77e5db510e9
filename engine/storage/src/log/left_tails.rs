//! Finds the records that a crashed process left in the shared-memory tail cache, so that recovery
//! can append them to their segments.
//!
//! Each slab in shared memory has a label that says where its bytes belong. Recovery accepts only
//! batches that continue the log, and checks the offset, leader epoch and CRC of each.

use crate::directory::data_dir::DataDir;
use model::{
    DirectoryId, LeaderEpoch, Offset, PartitionIndex, RecordBatch, TopicId, TopicPartition, crc32c,
};
use runtime::lasting::{LABEL_BYTES, RecoveredChunk};
use runtime::left_memory::{OrphanedMemory, Run};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The age after which shared memory counts as abandoned. Before that, its log directory may just
/// be unmounted.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// The name of the file in a log directory that records where the shared-memory tail cache is,
/// because the next broker start may have other settings.
const LOCATION_FILE: &str = "memory";
/// The name of the file in a log directory that records the previous location of the shared-memory
/// tail cache. A broker start with a new location may have failed before it recovered the records
/// in the old one.
const PREVIOUS_LOCATION_FILE: &str = "memory-before";
/// The name of the file in a log directory that lists the ids of the broker process runs whose
/// shared-memory tail caches belong to this directory. A copy of the directory has the same
/// directory id, but lists different later runs.
const RUNS_FILE: &str = "memory-runs";
/// The number of most recent broker process runs that stay listed in `RUNS_FILE` even if none of
/// their shared-memory files is found, because that file system may be unmounted.
const RUNS_UNSEEN_MAX: usize = 8;
/// The last line of `RUNS_FILE` when the latest broker process kept no records in shared memory.
const NO_RUN: &str = "none";
/// The position of the checksum in a slab's label, the header that says where the slab's bytes
/// belong. The checksum covers the bytes before it.
const CRC_AT: usize = 48;

/// Encodes the label that tells recovery where the bytes of a shared-memory slab belong: the
/// directory id, the partition, the segment's base offset and the position in the segment.
pub(crate) fn label(
    directory: DirectoryId,
    partition: TopicPartition,
    segment: Offset,
    position: u32,
) -> [u8; LABEL_BYTES] {
    let mut label = [0; LABEL_BYTES];
    label[..16].copy_from_slice(&directory.0);
    label[16..32].copy_from_slice(&partition.topic_id.0);
    label[32..36].copy_from_slice(&partition.partition.0.to_be_bytes());
    label[36..44].copy_from_slice(&segment.0.to_be_bytes());
    label[44..CRC_AT].copy_from_slice(&position.to_be_bytes());
    let crc = crc32c::checksum(&label[..CRC_AT]);
    label[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    label
}

/// Whether a slab's label, which says where its bytes belong, has a valid checksum.
pub(crate) fn is_label(label: &[u8; LABEL_BYTES]) -> bool {
    label[CRC_AT..CRC_AT + 4] == crc32c::checksum(&label[..CRC_AT]).to_be_bytes()
}

/// The bytes of a slab in shared memory, which its segment may lack.
#[derive(Clone)]
pub struct KeptSlab {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the bytes in the segment.
    pub position: u32,
    /// The slab's valid bytes.
    pub bytes: Arc<[u8]>,
}

impl KeptSlab {
    /// Decodes the label of a slab found in shared memory. Returns the directory id, the partition,
    /// and the slab with its segment position, or `None` if the label is corrupt. Arbitrary input
    /// is safe.
    pub(crate) fn of(chunk: &RecoveredChunk) -> Option<(DirectoryId, TopicPartition, Self)> {
        let label = &chunk.label;
        if !is_label(label) {
            return None;
        }
        let id = |at: usize| label[at..at + 16].try_into().expect("16 bytes");
        let number = |at: usize| label[at..at + 4].try_into().expect("4 bytes");
        let partition = PartitionIndex(i32::from_be_bytes(number(32)));
        let segment = Offset(i64::from_be_bytes(label[36..44].try_into().expect("8 bytes")));
        let slab =
            Self { segment, position: u32::from_be_bytes(number(44)), bytes: chunk.bytes.clone() };
        Some((DirectoryId(id(0)), TopicPartition { topic_id: TopicId(id(16)), partition }, slab))
    }

    fn end(&self) -> u64 {
        u64::from(self.position) + self.bytes.len() as u64
    }
}

/// Returns the valid batches in `slabs` that continue a segment at `position` with `offset`. Also
/// returns whether a complete batch follows them that is corrupt or out of sequence.
pub(crate) fn continuing_batches(
    slabs: &[KeptSlab],
    segment: Offset,
    position: u32,
    offset: Offset,
    epoch: LeaderEpoch,
) -> (Vec<u8>, bool) {
    let (mut bytes, mut at) = (Vec::new(), u64::from(position));
    let holds = |slab: &&KeptSlab, at: u64| {
        slab.segment == segment && u64::from(slab.position) <= at && at < slab.end()
    };
    while let Some(slab) = slabs.iter().filter(|slab| holds(slab, at)).max_by_key(|s| s.end()) {
        bytes.extend_from_slice(&slab.bytes[(at - u64::from(slab.position)) as usize..]);
        at = slab.end();
    }
    let (mut end, mut next, mut last_epoch) = (0, offset, epoch);
    while let Ok((batch, _)) = RecordBatch::split_first(&bytes[end..]) {
        let follows = batch.base_offset() == next
            && batch.last_offset_delta() >= 0
            && last_epoch <= batch.leader_epoch();
        if !follows || !batch.crc_matches() {
            break;
        }
        (next, last_epoch) = (batch.last_offset().plus(1), batch.leader_epoch());
        end += batch.bytes().len();
    }
    assert!(end == 0 || next > offset, "batches have records");
    let has_more = RecordBatch::split_first(&bytes[end..]).is_ok();
    bytes.truncate(end);
    (bytes, has_more)
}

/// The shared-memory tail caches that earlier processes of a node left behind.
#[derive(Default)]
pub struct LeftTails {
    memories: Vec<OrphanedMemory>,
    /// The indexes in `memories` of the shared-memory files that must be kept because they also
    /// hold slabs of an absent log directory, such as an unmounted disk.
    held: Vec<usize>,
    /// The slabs of each partition, each with the index of its file in `memories`.
    slabs: BTreeMap<TopicPartition, Vec<(usize, RecoveredChunk, KeptSlab)>>,
    /// The number of this broker's shared-memory slabs that cannot be recovered, because the label
    /// that says where their bytes belong is corrupt.
    pub corrupt_slabs: usize,
    /// The shared-memory files of any owner that were skipped, with the reason.
    pub unusable: Vec<(PathBuf, std::io::Error)>,
    /// The number of slabs that have the id of one of this broker's log directories, but come from
    /// a broker process that the directory does not list. They belong to a copy of the directory,
    /// or to its original, and are left for the broker that uses it.
    pub slabs_of_clones: usize,
    /// For each directory id, the ids of the broker process runs that the directory's `memory-runs`
    /// file lists.
    runs: BTreeMap<DirectoryId, Vec<Run>>,
    /// The ids of the log directories whose `memory-runs` file is unreadable, so that the shared
    /// memory of any broker process may be theirs.
    unread: Vec<DirectoryId>,
    /// For each directory id, the id of the latest broker process run, if that process kept records
    /// in shared memory.
    last_runs: BTreeMap<DirectoryId, Run>,
    /// The id of the broker process run that created each shared-memory file that was found,
    /// including empty and unusable files.
    found_runs: Vec<Run>,
    /// The broker crashed and its shared memory is gone. The caller sets this from
    /// `lacks_last_run`.
    pub is_lost: bool,
}

impl LeftTails {
    /// Finds the shared memory of the brokers that had these log directories, given by path and id.
    /// It searches the paths recorded in the directories, and `memory_dir`. Abandoned files are
    /// removed.
    pub async fn find(data: &[(PathBuf, DirectoryId)], memory_dir: Option<&Path>) -> Self {
        Self::search(data, memory_dir, true).await
    }

    /// Like `find`, but changes no file.
    pub async fn examine(data: &[(PathBuf, DirectoryId)]) -> Self {
        Self::search(data, None, false).await
    }

    async fn search(
        data: &[(PathBuf, DirectoryId)],
        memory_dir: Option<&Path>,
        cleans: bool,
    ) -> Self {
        let mut dirs: BTreeSet<PathBuf> = memory_dir.into_iter().map(Path::to_owned).collect();
        for (dir, _) in data {
            for name in [LOCATION_FILE, PREVIOUS_LOCATION_FILE] {
                let location = runtime::fs::read(&dir.join(name)).await.unwrap_or_default();
                dirs.insert(PathBuf::from(OsStr::from_bytes(&location)));
            }
        }
        assert!(!data.is_empty(), "a broker has a data directory");
        let mut left = Self::default();
        for (dir, id) in data {
            let listed = runtime::fs::read(&dir.join(RUNS_FILE)).await;
            if listed.as_ref().is_err_and(|why| why.kind() != std::io::ErrorKind::NotFound) {
                left.unread.push(*id);
            }
            let listed = String::from_utf8_lossy(&listed.unwrap_or_default()).into_owned();
            left.runs.insert(*id, listed.lines().filter_map(Run::parse).collect());
            left.last_runs.extend(listed.lines().last().and_then(Run::parse).map(|run| (*id, run)));
        }
        let owner = &data[0].0;
        dirs.iter()
            .flat_map(|dir| OrphanedMemory::find(dir, owner))
            .for_each(|one| left.scan_file(one, owner, cleans));
        left.unusable.extend(dirs.iter().flat_map(|dir| OrphanedMemory::unusable(dir)));
        left.found_runs.extend(left.unusable.iter().filter_map(|(path, _)| Run::of(path)));
        left
    }

    /// Whether the last broker process that used the log directory crashed, and the shared-memory
    /// file of one of its shards no longer exists, so that records may be lost.
    #[must_use]
    pub fn lacks_last_run(&self, dir: &DataDir) -> bool {
        let superblock = dir.superblock();
        let Some(run) = self.last_runs.get(&superblock.directory_id) else { return false };
        // A broker process that never started its journals never served a request. Each of its
        // shards had one journal and one shared-memory file.
        let journals = &superblock.journals;
        let has_served =
            journals.journals.is_empty() || journals.start + 1 >= superblock.incarnation;
        let files = self.found_runs.iter().filter(|found| *found == run).count();
        !dir.was_clean() && has_served && files < journals.journals.len().max(1)
    }

    /// Records in the log directory that this broker process keeps no records in shared memory, so
    /// that the next start does not report a shared-memory file as lost.
    ///
    /// # Errors
    /// As read(2), write(2), rename(2), fsync(2).
    pub async fn note_unused(data: &Path) -> std::io::Result<()> {
        assert!(!data.as_os_str().is_empty(), "a data directory has a path");
        let path = data.join(RUNS_FILE);
        let listed = match runtime::fs::read(&path).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            listed => String::from_utf8_lossy(&listed?).into_owned(),
        };
        if listed.lines().last() == Some(NO_RUN) {
            return Ok(());
        }
        runtime::fs::replace(&path, format!("{listed}{NO_RUN}\n").as_bytes()).await
    }

    /// Durably records in a log directory the id of this broker process (`run`) and the location of
    /// its shared memory (`memory_dir`), so that the next start finds that memory whatever its
    /// settings. Call it before any record is kept there.
    ///
    /// # Errors
    /// As write(2), rename(2), fsync(2).
    pub async fn record_run(
        &self,
        (data, id): (&Path, DirectoryId),
        memory_dir: &Path,
        run: Run,
    ) -> std::io::Result<()> {
        assert!(!memory_dir.as_os_str().is_empty(), "the shared-memory directory has a path");
        if self.unread.contains(&id) {
            return Err(std::io::Error::other(format!("{RUNS_FILE} cannot be read")));
        }
        let before = self.runs.get(&id).map_or(&[][..], Vec::as_slice);
        let files = self
            .memories
            .iter()
            .map(|one| &one.path)
            .chain(self.unusable.iter().map(|(path, _)| path));
        let seen: Vec<Run> = files.filter_map(|path| Run::of(path)).collect();
        let (older, latest) = before.split_at(before.len().saturating_sub(RUNS_UNSEEN_MAX));
        let runs = older.iter().filter(|run| seen.contains(run)).chain(latest).chain([&run]);
        let listed: String = runs.map(|run| format!("{run}\n")).collect();
        runtime::fs::replace(&data.join(RUNS_FILE), listed.as_bytes()).await?;
        let (path, location) = (data.join(LOCATION_FILE), memory_dir.as_os_str().as_bytes());
        match runtime::fs::read(&path).await {
            Ok(known) if known == location => return Ok(()),
            Ok(known) => runtime::fs::replace(&data.join(PREVIOUS_LOCATION_FILE), &known).await?,
            Err(_) => {}
        }
        runtime::fs::replace(&path, location).await
    }

    /// Whether an earlier process of this broker created the shared-memory file at path `memory`.
    #[must_use]
    pub fn owns_file(&self, memory: &Path) -> bool {
        Run::of(memory).is_some_and(|run| self.runs.values().any(|runs| runs.contains(&run)))
    }

    fn scan_file(&mut self, memory: OrphanedMemory, owner: &Path, cleans: bool) {
        let corrupt = Cell::new(0);
        let is_whole = |label: &_| {
            corrupt.set(corrupt.get() + usize::from(!is_label(label)));
            is_label(label)
        };
        let chunks = match memory.chunks(is_whole) {
            Ok(chunks) => chunks,
            Err(why) => return self.unusable.push((memory.path, why)),
        };
        // In older releases, the file name does not have the id of the broker process run.
        let run = Run::of(&memory.path);
        self.found_runs.extend(run);
        let mut is_ours = self.owns_file(&memory.path) || memory.is_of(owner);
        if is_ours {
            self.corrupt_slabs += corrupt.get();
        }
        let is_old = cleans && memory.orphaned_for() > ABANDONED_AFTER;
        let has_owner = || runtime::fs::list(&memory.owner).is_ok();
        // An empty file of a broker's last run proves to its next start that the crash has lost
        // nothing. A file with corrupt slab labels stays until its broker has reported them.
        let is_proof = || match is_ours {
            true => self.last_runs.values().any(|last| Some(*last) == run),
            false => has_owner(),
        };
        if cleans && chunks.is_empty() && corrupt.get() == 0 && !is_proof() {
            let _ = memory.remove();
            return;
        }
        // The file may stay for a long time, so free its unused parts.
        let _ = cleans.then(|| memory.shrink(&chunks));
        let (number, mut is_others) = (self.memories.len(), false);
        for chunk in chunks {
            let Some((directory, partition, slab)) = KeptSlab::of(&chunk) else { continue };
            let (runs, run) =
                (self.runs.get(&directory), run.filter(|_| !self.unread.contains(&directory)));
            if runs.is_some_and(|runs| run.is_none_or(|run| runs.contains(&run))) {
                is_ours = true;
                self.slabs.entry(partition).or_default().push((number, chunk, slab));
            } else {
                self.slabs_of_clones += usize::from(runs.is_some());
                is_others = true;
            }
        }
        if is_ours {
            self.held.extend((is_others && !is_old).then_some(number));
            self.memories.push(memory);
        } else if is_old && !has_owner() {
            let _ = memory.remove();
        }
    }

    /// The slabs of a partition.
    #[must_use]
    pub fn of(&self, partition: TopicPartition) -> Vec<KeptSlab> {
        let slabs = self.slabs.get(&partition).into_iter().flatten();
        slabs.map(|(.., slab)| slab.clone()).collect()
    }

    /// The total size of all slabs.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.slabs.values().flatten().map(|(.., slab)| slab.bytes.len()).sum()
    }

    /// Invalidates a partition's slabs. Call it once their records are durable in the segments, and
    /// before any append.
    ///
    /// # Errors
    /// As write(2).
    pub fn forget(&self, partition: TopicPartition) -> std::io::Result<()> {
        for (memory, chunk, _) in self.slabs.get(&partition).into_iter().flatten() {
            self.memories[*memory].forget(chunk)?;
        }
        Ok(())
    }

    /// Invalidates the slabs of all partitions except those that `is_needed` selects, and removes
    /// the files that are no longer needed.
    ///
    /// # Errors
    /// As write(2) and unlink(2).
    pub fn forget_all_but(
        &self,
        is_needed: impl Fn(TopicPartition) -> bool,
    ) -> std::io::Result<()> {
        let (needed, done): (Vec<_>, Vec<_>) = self.slabs.keys().partition(|id| is_needed(**id));
        done.into_iter().try_for_each(|id: &TopicPartition| self.forget(*id))?;
        let of_needed = needed.iter().flat_map(|id| &self.slabs[id]).map(|(memory, ..)| *memory);
        let kept: Vec<usize> = of_needed.chain(self.held.iter().copied()).collect();
        assert!(
            kept.iter().all(|memory| *memory < self.memories.len()),
            "each index refers to a file that was found"
        );
        let unused = (0..self.memories.len()).filter(|memory| !kept.contains(memory));
        unused.into_iter().try_for_each(|memory| self.memories[memory].remove())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::tail_cache::TailCache;
    use model::limits::SLAB_BYTES;
    use model::{BatchBuilder, Compression};
    use runtime::buffer::ChunkWriter;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};

    fn batch(offset: i64, epoch: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(&[offset as u8; 50]), &[]);
        let mut bytes = builder.finish(Compression::None).to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes
    }

    #[test]
    fn shared_memory_slabs_are_invalidated_after_recovery_unless_their_partition_needs_them() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let (data, memory) = (Path::new("/d"), Path::new("/memory"));
            let id = |number| TopicPartition {
                topic_id: TopicId([1; 16]),
                partition: PartitionIndex(number),
            };
            let runs = [(); 2].map(|()| Run::fresh());
            let cache = TailCache::lasting(0, memory, data, Some(runs[0])).unwrap();
            for number in 0..2 {
                let mut slab = cache.take_as(&ChunkWriter::with_capacity(SLAB_BYTES));
                slab.append(b"records");
                slab.set_label(&label(DirectoryId::default(), id(number), Offset(0), 0));
                slab.publish(7);
                cache.leave(&slab);
            }
            let dirs = [(data.to_owned(), DirectoryId::default())];
            runtime::fs::create_dir_all(data).unwrap();
            let found = async || LeftTails::find(&dirs, None).await;
            let record = async |data, memory, run| {
                found()
                    .await
                    .record_run((data, DirectoryId::default()), memory, run)
                    .await
                    .unwrap();
            };
            // An earlier copy of the directory has the same id, but gets none of the slabs.
            let copy = [(PathBuf::from("/copy"), DirectoryId::default())];
            runtime::fs::create_dir_all(&copy[0].0).unwrap();
            record(&copy[0].0, memory, runs[1]).await;
            let of_copy = LeftTails::find(&copy, None).await;
            assert_eq!((of_copy.bytes(), of_copy.slabs_of_clones), (0, 2));
            of_copy.forget_all_but(|_| false).unwrap();
            record(data, memory, runs[0]).await;
            // Later starts ended before they recovered anything.
            for _ in 0..2 * RUNS_UNSEEN_MAX {
                record(data, Path::new("/elsewhere"), Run::fresh()).await;
            }
            assert_eq!(found().await.runs[&DirectoryId::default()].len(), RUNS_UNSEEN_MAX + 2);
            found().await.forget_all_but(|needed| needed == id(1)).unwrap();
            let left = found().await;
            assert_eq!([0, 1].map(|number| left.of(id(number)).len()), [0, 1]);
            left.forget_all_but(|_| false).unwrap();
            assert_eq!(found().await.bytes(), 0);
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn empty_file_stays_until_its_broker_has_recovered_or_its_log_directory_is_gone() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let memory = Path::new("/memory");
            let [own, other, gone] = [("/own", 1), ("/other", 2), ("/gone", 3)]
                .map(|(path, id)| [(PathBuf::from(path), DirectoryId([id; 16]))]);
            for dirs in [&own, &other] {
                runtime::fs::create_dir_all(&dirs[0].0).unwrap();
            }
            let start = async |dirs| LeftTails::find(dirs, Some(memory)).await;
            let [earlier, last] = ["1", "2"].map(|run| Run::parse(run).unwrap());
            for run in [earlier, last] {
                start(&own).await.record_run((&own[0].0, own[0].1), memory, run).await.unwrap();
            }
            for (dirs, run) in [(&own, earlier), (&own, last), (&gone, Run::fresh())] {
                runtime::left_memory::make(memory, &dirs[0].0, Some(run), 1 << 20).unwrap();
            }
            let runs = || {
                let files = OrphanedMemory::find(memory, &own[0].0);
                Vec::from_iter(files.filter_map(|file| Run::of(&file.path)))
            };
            start(&other).await.forget_all_but(|_| false).unwrap();
            assert_eq!(runs(), [earlier, last], "another broker has started");
            start(&own).await;
            assert_eq!(runs(), [last], "a start has failed before its recovery");
            start(&own).await.forget_all_but(|_| false).unwrap();
            assert_eq!(runs(), []);
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn only_batches_that_continue_the_log_are_recovered() {
        let stream = [batch(5, 2), batch(6, 2), batch(7, 3)].concat();
        let len = stream.len() / 3;
        let slab = |segment, from: usize, to: usize| KeptSlab {
            segment: Offset(segment),
            position: 4096 + from as u32,
            bytes: stream[from..to].into(),
        };
        let found = |slabs: &[KeptSlab], position: usize, offset, epoch| {
            let position = 4096 + position as u32;
            continuing_batches(slabs, Offset(0), position, Offset(offset), LeaderEpoch(epoch))
                .0
                .len()
                / len
        };
        let whole = [slab(0, 0, len + 9), slab(0, len + 9, 3 * len)];
        assert_eq!(found(&whole, 0, 5, 2), 3);
        assert_eq!(found(&whole, len, 6, 2), 2);
        assert_eq!(found(&whole, len, 5, 2), 0, "another offset");
        assert_eq!(found(&whole, 0, 5, 3), 0, "an older epoch");
        assert_eq!(found(&whole, 1, 5, 2), 0, "not the beginning of a batch");
        assert_eq!(found(&whole[..1], 0, 5, 2), 1, "the second is not whole");
        assert_eq!(found(&[slab(1, 0, 3 * len)], 0, 5, 2), 0, "another segment");
        let mut torn = stream.clone();
        torn[len + 70] ^= 1;
        let torn = [KeptSlab { bytes: torn.into(), ..slab(0, 0, 1) }];
        assert_eq!(found(&torn, 0, 5, 2), 1);
        let has_more =
            |slabs| continuing_batches(slabs, Offset(0), 4096, Offset(5), LeaderEpoch(2)).1;
        assert_eq!([&torn[..], &whole, &whole[..1]].map(has_more), [true, false, false]);
    }
}
