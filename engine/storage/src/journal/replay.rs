//! Reads the journals of a log directory at startup, and derives what recovery must restore for
//! each partition.
//!
//! A frame is written only after its predecessor is durable. So a bad frame that a valid one
//! follows was once durable, and is corrupt. A bad last frame is doubtful: it was still being
//! written, or became corrupt after it was acknowledged.

use crate::StorageError;
use crate::directory::doubts::Doubt;
use crate::directory::erasure::{self, Removals};
use crate::directory::quarantine::{self, Quarantined};
use crate::journal::frame::EntryKind;
use crate::journal::known::{
    JOURNAL_FILES, JournalStart, KnownJournal, KnownJournals, journal_path,
};
use crate::journal::notes::Collector;
pub use crate::journal::notes::{JournaledAppend, PartitionNotes};
use crate::journal::reader::{Reader, changed};
use crate::journal::scan::Scan;
use crate::journal::summary::Summary;
use crate::log::source::Source;
use model::TopicPartition;
use runtime::page_cache::CachedFile;
use runtime::{fs, random};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The replayed contents of all journals of a log directory.
#[derive(Clone, Default)]
pub struct Replay {
    /// The state of each partition.
    pub partitions: BTreeMap<TopicPartition, PartitionNotes>,
    /// For each shard, the journal id and the file sequence number with which its journal
    /// continues.
    pub shards: BTreeMap<usize, JournalStart>,
    /// The total size of the journal files that were read whole.
    pub bytes: u64,
    /// Whether the last shutdown was unclean, so that unsynced writes may have survived in part.
    pub was_unclean: bool,
    /// The segments that an older release wrote, if one has used the node's directories.
    pub upgrade: Option<Arc<crate::directory::upgrade::Upgrade>>,
    /// Set if a required journal file is missing, truncated or outdated. It may have held
    /// acknowledged bytes of any partition of the directory.
    pub lost: Option<StorageError>,
    /// The invalid last frames, each with its file.
    pub doubtful: Vec<(PathBuf, Range<u32>)>,
    /// What `quarantine` has done with those frames.
    pub quarantined: Vec<Quarantined>,
    /// Whether the superblock records a clean shutdown.
    pub was_closed: bool,
    /// The number of appends in the files that were replayed.
    pub appends: usize,
    /// The removed partitions whose records the journals must erase.
    pub(crate) removals: Arc<Removals>,
    /// The files and the partitions of each journal.
    journals: Arc<Vec<(Vec<FoundFile>, BTreeSet<TopicPartition>)>>,
    bytes_max: usize,
}

impl Replay {
    /// Whether the appends of a partition did not fit into memory.
    pub(crate) fn is_deferred(&self, partition: TopicPartition) -> bool {
        self.partitions.get(&partition).is_some_and(|notes| notes.is_deferred)
    }

    /// Replays the journals again for the partitions in `wanted` alone, of which at least one is no
    /// longer deferred in the result. No new journal may have started. The shards do this at the
    /// same time, so each gets its share of the memory for `share_of` of the deferred partitions.
    pub(crate) async fn reload(
        &self,
        wanted: &BTreeSet<TopicPartition>,
        share_of: usize,
    ) -> Result<Self, StorageError> {
        // The allocator keeps the memory of the last pass, which may have run on another thread.
        runtime::process::trim_heap();
        let deferred = self.partitions.values().filter(|notes| notes.is_deferred).count();
        let mut found = Collector::new(self.bytes_max / deferred.max(share_of) * share_of);
        for (files, _) in self.journals.iter().filter(|(_, seen)| !seen.is_disjoint(wanted)) {
            replay_shard(files, &mut found, Some(wanted)).await?;
        }
        let (partitions, lost) = (found.partitions, self.lost.clone());
        Ok(Self { partitions, lost, was_closed: self.was_closed, ..Self::default() })
    }

    /// Evicts the pages that `reload` has read for these partitions, which would slow the journals'
    /// direct writes down.
    pub(crate) fn end_reloads(&self, wanted: &BTreeSet<TopicPartition>) {
        let read = self.journals.iter().filter(|(_, seen)| !seen.is_disjoint(wanted));
        for (path, _) in read.flat_map(|(files, _)| files) {
            if let Ok(file) = CachedFile::open(path, false) {
                file.evict(&(0..u32::MAX.into()));
            }
        }
    }

    /// Records how the broker stopped. After a clean shutdown, no frame has the only copy of a record.
    pub(crate) fn set_clean(&mut self, is_clean: bool) {
        (self.was_unclean, self.was_closed) = (!is_clean, is_clean);
        self.doubtful.retain(|_| !is_clean);
    }

    /// Copies the doubtful frames to the quarantine, before a new journal file replaces them.
    pub(crate) async fn quarantine(&mut self, data_dir: &Path) -> Result<(), StorageError> {
        for (path, positions) in &self.doubtful {
            let mut source = Source::open(path, true)?;
            self.quarantined.push(
                quarantine::keep(data_dir, Doubt::LastWrites, &mut source, positions.clone())
                    .await?,
            );
        }
        Ok(())
    }

    /// The journal id and file sequence number with which a shard's journal continues. A shard
    /// without a journal gets a new id.
    #[must_use]
    pub fn start_of(&self, shard: usize) -> JournalStart {
        self.shards.get(&shard).cloned().unwrap_or_else(|| JournalStart {
            id: random::seed(),
            sequence: 1,
            ..JournalStart::default()
        })
    }

    /// The journaled state of a partition whose log is in this directory. It is marked corrupt if a
    /// required journal file is missing, truncated or outdated (`lost`).
    #[must_use]
    pub fn notes_of(&self, partition: TopicPartition) -> PartitionNotes {
        let mut notes = self.partitions.get(&partition).cloned().unwrap_or_default();
        notes.was_closed = self.was_closed;
        if let Some(lost) = &self.lost {
            notes.corruption.get_or_insert_with(|| lost.clone());
        }
        notes
    }
}

/// Reads every journal under `data_dir`.
///
/// # Errors
/// As `replay_known`.
pub async fn replay(data_dir: &Path) -> Result<Replay, StorageError> {
    replay_known(data_dir, &KnownJournals::default()).await
}

/// Reads every journal under `data_dir`. Those in `known` must exist.
///
/// # Errors
/// An I/O error. Corruption is not an error: it is reported for each partition, or for the whole
/// directory in `lost`.
pub async fn replay_known(data_dir: &Path, known: &KnownJournals) -> Result<Replay, StorageError> {
    replay_within(data_dir, known, false, usize::MAX).await
}

/// Reads every journal under `data_dir` as `replay_known` does, but holds at most `bytes_max` of
/// appends. The state of further partitions is marked `is_deferred`. `was_clean` is whether the
/// superblock records a clean shutdown.
///
/// # Errors
/// An I/O error. Corruption is reported in the result.
pub async fn replay_within(
    data_dir: &Path,
    known: &KnownJournals,
    was_clean: bool,
    bytes_max: usize,
) -> Result<Replay, StorageError> {
    let dir = data_dir.join("journal");
    let names = match fs::list(&dir) {
        Ok(names) => names,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(StorageError::of(&dir, "list", &error)),
    };
    let removals = Removals::new(&dir, names.iter().any(|name| name == erasure::MARKER));
    let mut replay = Replay { removals: Arc::new(removals), ..Replay::default() };
    let shard_of = |name: &String| -> Option<usize> {
        let (shard, file) = name.split_once('.')?;
        file.parse().is_ok_and(|file: u64| file < JOURNAL_FILES).then(|| shard.parse().ok())?
    };
    let shards: BTreeSet<usize> = names.iter().filter_map(shard_of).collect();
    let mut found = BTreeMap::new();
    for &shard in &shards {
        found
            .insert(shard, read_files(&dir, &names, shard, (known, was_clean), &mut replay).await?);
    }
    // If one shard wrote `PreviousDone` at a broker start, all had completed their new files.
    let scans = || found.values().flatten().map(|(_, scan)| scan);
    let committed =
        scans().map(|scan| scan.latest_start_of(EntryKind::PreviousDone)).max().unwrap_or(0);
    let (mut collector, mut journals) = (Collector::new(bytes_max), Vec::new());
    for (shard, mut files) in found {
        let is_known = known.journals.iter().any(|known| known.shard as usize == shard);
        if !is_known && let Some(start) = drop_retired(&mut files, known.start) {
            replay.shards.insert(shard, start);
            continue;
        }
        if let Some(start) = drop_unfinished(&mut files, committed) {
            replay.shards.insert(shard, start);
        }
        if let Some((_, newest)) = files.last()
            && newest.is_continued()
        {
            replay.lost.get_or_insert(missing(&journal_path(data_dir, shard, newest.sequence + 1)));
        }
        let seen = replay_shard(&files, &mut collector, None).await?;
        if let Some((path, Scan { doubtful: Some(at), .. })) = files.last() {
            replay.doubtful.push((path.clone(), at.start as u32..at.end as u32));
        }
        let is_there = |known: &&KnownJournal| {
            let newest = files.last().map_or((0, 0), |(_, scan)| (scan.journal, scan.sequence));
            known.shard as usize != shard || newest.0 == known.id && newest.1 >= known.sequence
        };
        if let Some(known) = known.journals.iter().find(|known| !is_there(known)) {
            let path = dir.join(format!("{shard}.{}", known.sequence % JOURNAL_FILES));
            replay.lost.get_or_insert(missing(&path));
        }
        journals.push((files, seen));
    }
    if let Some(known) =
        known.journals.iter().find(|known| !shards.contains(&(known.shard as usize)))
    {
        let path = dir.join(format!("{}.{}", known.shard, known.sequence % JOURNAL_FILES));
        replay.lost.get_or_insert(missing(&path));
    }
    let (appends, partitions) = (collector.appends, collector.into_first_pass());
    Ok(Replay { partitions, appends, journals: Arc::new(journals), bytes_max, ..replay })
}

/// A journal file as it was found.
type FoundFile = (PathBuf, Scan);

/// Reads the files of a shard that have frames, and returns them oldest first.
///
/// It scans the newest file, and then older ones until one makes the rest obsolete. Of those, and of
/// the file with which a clean shutdown has ended the journal, it reads only the first frames.
async fn read_files(
    dir: &Path,
    names: &[String],
    shard: usize,
    (known, was_clean): (&KnownJournals, bool),
    replay: &mut Replay,
) -> Result<Vec<FoundFile>, StorageError> {
    let listed = known.journals.iter().find(|known| known.shard as usize == shard);
    let mut skimmed = Vec::new();
    for file in (0..JOURNAL_FILES).filter(|file| names.contains(&format!("{shard}.{file}"))) {
        let path = dir.join(format!("{shard}.{file}"));
        let reader = Reader::open(&path, true)?;
        let (length, scan) = (reader.file_bytes as u64, reader.skim().await?);
        skimmed.push((file as usize, length, path, scan));
    }
    skimmed.sort_by_key(|(.., scan)| Reverse(scan.sequence));
    let (mut files, mut truncated) = (Vec::new(), Vec::new());
    // The summary of the file that makes the remaining ones obsolete.
    let mut replacing: Option<Summary> = None;
    for (file, position, path, mut scan) in skimmed {
        let is_listed = |scan: &Scan| listed.is_some_and(|known| known.id == scan.journal);
        let is_last = was_clean && files.is_empty() && !scan.is_continued();
        let closed = scan.summary().filter(|it| it.is_closed && is_last && is_listed(&scan));
        replacing = replacing.or(closed);
        // A file without a valid first frame may be the newest, unless the journal was closed.
        let is_closed = was_clean && replacing.is_some_and(|summary| summary.is_closed);
        match replacing.filter(|_| is_listed(&scan) || is_closed) {
            Some(summary) => scan.written = scan.written.max(summary.written[file] as usize),
            None => {
                scan = Reader::open(&path, true)?.summarize().await?;
                replay.bytes += position;
                let is_final = scan.replaces_older() && is_listed(&scan);
                replacing = replacing.or(scan.summary().filter(|_| is_final));
            }
        }
        if (known.start == 0 || listed.is_some()) && position < scan.file_bytes {
            let what = "the journal file is truncated, and acknowledged records may be lost";
            let path = path.clone();
            truncated.push((scan.sequence, StorageError::Corrupt { path, position, what }));
        }
        files.push((path, scan));
    }
    files.retain(|(_, scan)| !scan.frames.is_empty());
    files.sort_by_key(|(_, scan)| scan.sequence);
    let needed = files.iter().rfind(|(_, it)| it.replaces_older()).map_or(0, |(_, it)| it.sequence);
    if let Some((_, error)) = truncated.into_iter().find(|(sequence, _)| *sequence >= needed) {
        replay.lost.get_or_insert(error);
    }
    Ok(files)
}

/// Removes from `files` the journal files of a shard that the superblock no longer lists, if they
/// are older than broker start number `listed_start`, which retired that journal. Their deletion
/// was interrupted, so they may have gaps that look like corruption, and a later broker start may
/// have added a file to them. If all files are that old, returns the id and sequence number for the
/// shard's next journal file.
fn drop_retired(files: &mut Vec<FoundFile>, listed_start: u32) -> Option<JournalStart> {
    let is_current = |(_, scan): &FoundFile| {
        scan.latest_start_of(EntryKind::SnapshotWhole) >= listed_start.into()
    };
    if listed_start == 0 {
        return None;
    }
    if let Some(first) = files.iter().position(is_current) {
        files.drain(..first);
        return None;
    }
    let newest = files.last().map(|(_, scan)| (scan.journal, scan.sequence));
    let (id, sequence) = newest.unwrap_or((random::seed(), 0));
    Some(JournalStart { id, sequence: sequence + 1, ..JournalStart::default() })
}

/// Returns the id and sequence number for the shard's next journal file. Removes the newest file
/// from `files` if a broker start began it but no shard then marked the older files as obsolete
/// (`PreviousDone`). Such a file adds nothing to the older files, which stay valid, so it is
/// overwritten. A file with a corrupt frame is kept, because that frame may have held the mark.
fn drop_unfinished(files: &mut Vec<FoundFile>, committed: i64) -> Option<JournalStart> {
    let mut written = [0; JOURNAL_FILES as usize];
    for (_, scan) in &*files {
        written[(scan.sequence % JOURNAL_FILES) as usize] = scan.written as u64;
    }
    let (_, newest) = files.last_mut()?;
    newest.is_committed = committed > 0
        && newest.latest_start_of(EntryKind::SnapshotWhole) == committed
        && newest.is_first_of_start();
    let unfinished =
        newest.is_first_of_start() && !newest.has_done_mark() && newest.corrupt.is_empty();
    let step = if unfinished { JOURNAL_FILES } else { 1 };
    let start =
        JournalStart { id: newest.journal, sequence: newest.sequence + step, number: 0, written };
    assert!(newest.sequence < start.sequence, "a file sequence is never reused");
    if unfinished {
        files.pop();
    }
    Some(start)
}

/// The error that every partition of the directory gets if a journal file is missing.
fn missing(path: &Path) -> StorageError {
    StorageError::Corrupt {
        path: path.to_owned(),
        position: 0,
        what: "a journal file is missing or was replaced by an older one, and acknowledged records \
             may be lost",
    }
}

/// The error for a corrupt frame at this position of a file.
fn corrupt_frame(path: &Path, position: usize) -> StorageError {
    StorageError::Corrupt {
        path: path.to_owned(),
        position: position as u64,
        what: "an fsynced journal frame is unreadable, and acknowledged records may be lost",
    }
}

/// For each partition, locates the last journal entry that voids its earlier entries
/// (`Entry::is_reset`), as file index, frame position and entry index. Such an entry applies only
/// to its own journal, because the partition may live on in another shard's journal.
fn last_resets(files: &[FoundFile]) -> BTreeMap<TopicPartition, (usize, usize, usize)> {
    let mut resets = BTreeMap::new();
    for (number, (_, scan)) in files.iter().enumerate() {
        for (at, frame) in &scan.frames {
            let entries = frame.entries.iter().map(|(entry, _)| entry).enumerate();
            for (index, entry) in entries.filter(|(_, entry)| entry.is_reset()) {
                resets.insert(entry.partition, (number, *at, index));
            }
        }
    }
    resets
}

/// Applies the entries of one journal to all partitions or the `wanted` ones, and returns those that
/// it names. The passes for some partitions read the same frames, so they use the page cache.
async fn replay_shard(
    files: &[FoundFile],
    found: &mut Collector,
    wanted: Option<&BTreeSet<TopicPartition>>,
) -> Result<BTreeSet<TopicPartition>, StorageError> {
    let is_wanted = |partition| wanted.is_none_or(|wanted| wanted.contains(&partition));
    let mut lost: Option<StorageError> = None;
    let done = files.iter().rposition(|(_, scan)| scan.has_done_mark());
    // If the file with the last `PreviousDone` has a corrupt frame, its snapshot may be incomplete,
    // so the older files are replayed too. All partitions in any of them are then marked corrupt.
    let is_whole = |number: &usize| files[*number].1.corrupt.is_empty();
    let used = &files[done.filter(is_whole).unwrap_or(0)..];
    let Some((path, first)) = used.first() else { return Ok(BTreeSet::new()) };
    if done.is_none() && !first.is_first_of_start() {
        lost.get_or_insert(corrupt_frame(path, 0));
    }
    for pair in used.windows(2) {
        let last = pair[0].1.last_crc();
        let (_, next) = &pair[1].1.frames[0];
        if next.id.number == 0 && last != Some(next.id.previous) {
            lost.get_or_insert(corrupt_frame(&pair[0].0, pair[0].1.end));
        }
    }
    let (mut seen, resets) = (BTreeSet::new(), last_resets(used));
    for (number, (path, scan)) in used.iter().enumerate() {
        if let Some(at) = scan.corrupt.first() {
            lost.get_or_insert(corrupt_frame(path, *at));
        }
        if number > 0 && scan.is_first_of_start() {
            // A later broker start has finished earlier truncations, or records them again here.
            for partition in &seen {
                found.partitions.entry(*partition).or_default().pending_truncation = None;
            }
        }
        let mut reader = Reader::open(path, wanted.is_none())?.within(scan);
        while reader.scanner.scan.end < scan.end {
            let (at, frame, bytes) = reader.next().await?.ok_or_else(|| changed(path, scan.end))?;
            let is_last = number + 1 == used.len() && at + frame.bytes == scan.end;
            // In the last frame, an invalid append ends its own partition's entries.
            let mut ended = Vec::new();
            for (index, (entry, data)) in frame.entries.iter().enumerate() {
                if entry.kind.is_of_journal() || !is_wanted(entry.partition) {
                    continue;
                }
                let is_whole = frame.is_intact(index, &bytes);
                ended.extend((is_last && !is_whole).then_some(entry.partition));
                if ended.contains(&entry.partition) {
                    continue;
                }
                seen.insert(entry.partition);
                if resets.get(&entry.partition).is_none_or(|reset| (number, at, index) >= *reset) {
                    let bytes = bytes.slice(*data..*data + entry.len as usize);
                    let bytes = if is_whole { Ok(bytes) } else { Err(bytes) };
                    found.on_entry(entry, bytes, || corrupt_frame(path, at));
                }
            }
        }
        if reader.scanner.scan.corrupt != scan.corrupt {
            return Err(changed(path, 0));
        }
    }
    if let Some(lost) = lost {
        // The lost frame may have held any partition of this journal.
        for partition in &seen {
            found.partitions.entry(*partition).or_default().corruption.get_or_insert(lost.clone());
        }
    }
    Ok(seen)
}
