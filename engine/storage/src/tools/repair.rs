//! Checks a whole log directory without changing it, and removes the data that the operator chose
//! to discard, for `weir repair`.
//!
//! The broker must be stopped, and the caller holds the directory's lock.

use crate::StorageError;
use crate::directory::data_dir::DataDir;
use crate::directory::log_dir::LogDir;
use crate::directory::notes::{self, STOPPED_IN_EPOCH};
use crate::journal::journal::Journal;
use crate::journal::known::{JOURNAL_FILES, KnownJournals, journal_path};
use crate::journal::replay::{PartitionNotes, Replay, replay_known};
use crate::log::left_tails::KeptSlab;
use crate::log::log::{Log, open_file};
use crate::log::open::apply;
use crate::log::recovery::{Walk, walk};
use crate::log::segment::LogSegment;
use crate::log::segment_files::{SegmentFiles, UNFINISHED};
use crate::log::tail_cache::TailCache;
use crate::tools::segment_check::SegmentCheck;
use model::{BatchFilter, LeaderEpoch, LogSettings, Offset, TopicPartition};
use runtime::buffer::ChunkWriter;
use runtime::file::{File, OpenOptions};
use runtime::{clock, fs};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The size of the journal files that a repair writes. The broker later resizes them as configured.
const JOURNAL_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// The corruption of one partition.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The corrupt partition.
    pub partition: TopicPartition,
    /// The defect and its location.
    pub what: StorageError,
    /// The records below this offset are intact, and a truncation keeps them.
    pub keeps_below: Offset,
    /// The highest offset below which records are known to have been durable.
    pub known_below: Offset,
    /// The segment's base offset and the position at which to truncate. It is `None` if no file
    /// needs truncating, and only the journal's record of the loss must be cleared.
    truncate_at: Option<(Offset, u32)>,
}

/// The result of checking a log directory.
#[derive(Debug, Default)]
pub struct Examined {
    /// The corruption that was found, at most one finding per partition.
    pub findings: Vec<Finding>,
    /// The number of partitions that were checked.
    pub partitions: usize,
    /// The number of segments that were checked.
    pub segments: usize,
    /// The size of their valid batches.
    pub bytes: u64,
    /// The batches with a valid CRC whose records no consumer can decode, because the client sent
    /// them that way.
    pub unreadable: Vec<Unreadable>,
}

/// The batches of one partition whose records cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// The partition of these batches.
    pub partition: TopicPartition,
    /// The base offset of the partition's first batch whose records cannot be decoded.
    pub first: Offset,
    /// The number of the partition's batches whose records cannot be decoded.
    pub batches: u64,
}

/// Reads every batch of every partition under `data_dir`, and compares the logs with the journals.
/// The journals in `known` must exist.
///
/// # Errors
/// An I/O error.
pub async fn examine(
    data_dir: &Path,
    known: &KnownJournals,
) -> Result<(Examined, Replay), StorageError> {
    let found = replay_known(data_dir, known).await?;
    let root = data_dir.join("partitions");
    let names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
    let mut examined = Examined::default();
    for partition in names.iter().filter_map(|name| TopicPartition::parse(name)) {
        let notes = found.notes_of(partition);
        let dir = root.join(partition.to_string());
        examined.partitions += 1;
        if let Some(finding) =
            examine_partition(partition, &dir, (&notes, synced(&notes)), &mut examined).await?
        {
            examined.findings.push(finding);
        }
    }
    Ok((examined, found))
}

/// The offset below which the segments, and the epochs that describe them, were fsynced.
fn synced(notes: &PartitionNotes) -> Offset {
    notes.synced.map_or(Offset::ZERO, |synced| synced.offset)
}

async fn examine_partition(
    partition: TopicPartition,
    dir: &Path,
    (notes, synced_below): (&PartitionNotes, Offset),
    examined: &mut Examined,
) -> Result<Option<Finding>, StorageError> {
    let known_below = notes.durable();
    let log_start = notes.log_start.unwrap_or_default();
    let files = files_of(dir)?;
    let bases = files.bases.clone();
    let mut next = bases.first().copied().unwrap_or_default();
    let mut check = SegmentCheck::new(dir, log_start, synced_below).await;
    for (number, &base) in bases.iter().enumerate() {
        let segment = LogSegment::of(&files, base);
        let path = segment.log_path(dir);
        let finding = |position: u32, keeps: Offset, what| {
            // Nothing of a corrupt compacted segment is kept, because its name fixes its end
            // offset.
            let whole = segment.compacted.is_some();
            Finding {
                partition,
                what: StorageError::Corrupt {
                    path: path.clone(),
                    position: u64::from(position),
                    what,
                },
                keeps_below: if whole { base } else { keeps },
                known_below: known_below.max(bases.last().copied().unwrap_or_default()),
                truncate_at: Some((base, if whole { 0 } else { position })),
            }
        };
        if base != next {
            return Ok(Some(finding(0, next, "the previous segment ends at another offset")));
        }
        let walked = check.walk(dir, &segment).await?;
        examined.segments += 1;
        examined.bytes += u64::from(walked.end);
        next = walked.log_end;
        match bases.get(number + 1).copied() {
            // This segment is below the log start offset, and about to be removed.
            Some(to) if to <= log_start => next = to,
            Some(to) if to != next => {
                return Ok(Some(finding(walked.end, next, "the batch is invalid or out of order")));
            }
            Some(_) => {}
            None => {
                let end = with_journal(next, notes);
                if end < known_below {
                    let what = "an acknowledged batch is missing or unreadable";
                    return Ok(Some(finding(walked.end, end, what)));
                }
            }
        }
    }
    let unreadable = |(first, batches)| Unreadable { partition, first, batches };
    examined.unreadable.extend(check.unreadable.map(unreadable));
    Ok(of_all_segments(partition, dir, notes, next, bases.is_empty()))
}

/// For a partition whose existing segments are valid, reports whether the journal lost acknowledged
/// records of it, or all its segments are missing.
fn of_all_segments(
    partition: TopicPartition,
    dir: &Path,
    notes: &PartitionNotes,
    end: Offset,
    has_none: bool,
) -> Option<Finding> {
    let known_below = notes.durable();
    let finding = |what: StorageError| Finding {
        partition,
        what,
        keeps_below: end,
        known_below,
        truncate_at: None,
    };
    if let Some(error) = &notes.corruption {
        return Some(finding(error.clone()));
    }
    let log_start = notes.log_start.unwrap_or_default();
    if has_none && with_journal(log_start, notes) < known_below {
        let what = "the partition's segments are missing";
        let (path, position) = (dir.to_owned(), 0);
        return Some(finding(StorageError::Corrupt { path, position, what }));
    }
    None
}

/// The log end offset after the journaled appends that continue `end` are applied.
fn with_journal(end: Offset, notes: &PartitionNotes) -> Offset {
    notes.appends.iter().fold(
        end,
        |end, append| {
            if append.at.offset <= end { end.max(append.end) } else { end }
        },
    )
}

fn files_of(dir: &Path) -> Result<SegmentFiles, StorageError> {
    let names = fs::list(dir).map_err(|error| StorageError::of(dir, "list", &error))?;
    Ok(SegmentFiles::of(&names))
}

/// The name of an empty marker file in the directory of a log that `repair_partitions` has
/// truncated. The next broker start removes it, after a tiered partition has restored the records
/// that the bucket has.
pub const TRUNCATED_FILE: &str = "truncated";

/// The data of a partition that the operator chose to discard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    /// Everything from the first corruption on.
    FromCorruption,
    /// The records of the batches that cannot be decoded. The batches stay, empty.
    Unreadable,
}

/// Truncates the selected partitions before their corruption, or empties their undecodable batches,
/// and clears the lost data from the journals. Discarded data is first copied to `quarantine`.
/// Other partitions keep all their data. Returns the quarantine directories.
///
/// # Errors
/// An I/O error.
pub async fn repair_partitions(
    data_dir: &Path,
    discards: &BTreeMap<TopicPartition, Discard>,
    found: &Replay,
) -> Result<Vec<PathBuf>, StorageError> {
    // The cluster must no longer assume that this broker has all acknowledged data.
    notes::remove(data_dir, STOPPED_IN_EPOCH).await?;
    let cache = TailCache::new(0);
    let start = found.start_of(0);
    let journal = Journal::new(data_dir, 0, JOURNAL_FILE_BYTES, true, start);
    let home = LogDir::new(data_dir, true, &cache, Some(Rc::clone(&journal)), Arc::default());
    let (mut kept, mut logs) = (Vec::new(), Vec::new());
    let root = data_dir.join("partitions");
    let names = fs::list(&root).map_err(|error| StorageError::of(&root, "list", &error))?;
    for partition in names.iter().filter_map(|name| TopicPartition::parse(name)) {
        let notes = &found.notes_of(partition);
        let bare = PartitionNotes { log_start: notes.log_start, ..PartitionNotes::default() };
        let discard = discards.get(&partition);
        if discard.is_some() {
            let dir = home.partition_path(partition);
            let mut bases = files_of(&dir)?.bases;
            apply(&home, &dir, notes, &mut bases).await?;
        }
        let notes = match discard {
            None => notes,
            Some(Discard::FromCorruption) => {
                // The journaled bytes may have repaired the end, so search for the corruption
                // again, up to the durable offset.
                let dir = home.partition_path(partition);
                notes::put(&[&dir], TRUNCATED_FILE, "").await?;
                let known = PartitionNotes { missed_below: Some(notes.durable()), ..bare.clone() };
                let mut ignored = Examined::default();
                let again =
                    examine_partition(partition, &dir, (&known, synced(notes)), &mut ignored)
                        .await?;
                if let Some((base, position)) = again.and_then(|finding| finding.truncate_at) {
                    kept.push(quarantine(data_dir, &dir, partition, base, position).await?);
                }
                &bare
            }
            Some(Discard::Unreadable) => {
                // The segments are about to be rewritten, so the journal must no longer record
                // positions in them, only the durable offset.
                let known = PartitionNotes { missed_below: Some(notes.durable()), ..bare };
                journal.carry(partition, known.carried(partition));
                continue;
            }
        };
        match Log::open(&home, partition, LogSettings::default(), notes).await {
            Ok((log, _)) => logs.push(log),
            Err(StorageError::Corrupt { .. }) => journal.carry(partition, notes.carried(partition)),
            Err(error) => return Err(error),
        }
    }
    home.sync_names().await?;
    home.sync_recovered().await?;
    journal.begin().await?;
    for log in &logs {
        log.close().await?;
    }
    journal.close().await?;
    // The new journal of shard 0 has the state of all other journals, so stop requiring those.
    DataDir::record_repair(data_dir, journal.known().into_iter().collect()).await?;
    remove_journals_but_the_first(data_dir, found).await?;
    for (partition, _) in discards.iter().filter(|(_, what)| **what == Discard::Unreadable) {
        let dir = home.partition_path(*partition);
        kept.extend(empty_unreadable(data_dir, &dir, *partition).await?);
    }
    Ok(kept)
}

/// Removes the journals of all shards but 0, whose journal now has their state.
async fn remove_journals_but_the_first(
    data_dir: &Path,
    found: &Replay,
) -> Result<(), StorageError> {
    for shard in found.shards.keys().filter(|shard| **shard != 0) {
        for file in 0..JOURNAL_FILES {
            let _ = fs::remove_file(&journal_path(data_dir, *shard, file));
        }
    }
    let dir = data_dir.join("journal");
    fs::sync_dir(&dir).await.map_err(|error| StorageError::of(&dir, "sync", &error))
}

/// Copies the shared-memory slabs of a partition that is to be truncated to `quarantine`, and
/// returns the directory. Recovery drops batches that do not continue the truncated log.
///
/// # Errors
/// An I/O error.
pub async fn quarantine_kept(
    data_dir: &Path,
    partition: TopicPartition,
    slabs: &[KeptSlab],
) -> Result<PathBuf, StorageError> {
    assert!(!slabs.is_empty(), "there is at least one slab");
    let to = quarantine_dir(data_dir, partition)?;
    for KeptSlab { segment, position, bytes } in slabs {
        let path = to.join(format!("{:020}-{position}-{}.memory", segment.0, bytes.len()));
        fs::replace(&path, bytes)
            .await
            .map_err(|error| StorageError::of(&path, "write", &error))?;
    }
    Ok(to)
}

/// Creates a directory under `quarantine` for a partition's discarded data.
fn quarantine_dir(data_dir: &Path, partition: TopicPartition) -> Result<PathBuf, StorageError> {
    let to = data_dir.join("quarantine").join(format!("{partition}-{}", clock::unix_ms()));
    fs::create_dir_all(&to).map_err(|error| StorageError::of(&to, "mkdir", &error))?;
    Ok(to)
}

/// Removes segments that compaction has superseded, so that they cannot become valid again. Also
/// removes the producer snapshot and the compaction checkpoint, which the repair may outdate.
/// Returns the segment files.
fn remove_stale_files(dir: &Path) -> Result<SegmentFiles, StorageError> {
    let files = files_of(dir)?;
    let known = ["producers", "cleaned"].map(str::to_owned);
    for name in files.obsolete.iter().chain(&known) {
        let _ = fs::remove_file(&dir.join(name));
    }
    Ok(files)
}

/// The positions of an undecodable batch, and the empty batch that replaces it.
struct Emptied {
    from: u32,
    to: u32,
    with: Vec<u8>,
}

/// Replaces each undecodable batch with an empty one, which preserves offsets and producer
/// sequences.
async fn empty_unreadable(
    data_dir: &Path,
    dir: &Path,
    partition: TopicPartition,
) -> Result<Option<PathBuf>, StorageError> {
    let (files, mut to) = (remove_stale_files(dir)?, None);
    let mut scratch = Vec::new();
    for &base in &files.bases {
        let segment = LogSegment::of(&files, base);
        let path = segment.log_path(dir);
        let source = open_file(&path, false, false)?;
        let plan = Walk {
            from: 0,
            offset: base,
            to: u64::MAX,
            check_crc: true,
            epoch: LeaderEpoch(i32::MIN),
            gaps: segment.compacted.is_some(),
        };
        let (mut emptied, mut filter) = (Vec::new(), BatchFilter::default());
        let walked = walk(&path, &source, plan, |batch, from| {
            if !batch.is_readable(&mut scratch) {
                let to = from + batch.bytes().len() as u32;
                let with = filter.emptied(batch).bytes().to_vec();
                emptied.push(Emptied { from, to, with });
            }
        });
        let end = walked.await?.end;
        if emptied.is_empty() {
            continue;
        }
        let to = match &to {
            Some(to) => to,
            None => to.insert(quarantine_dir(data_dir, partition)?),
        };
        copy(&path, &segment.log_path(to)).await?;
        fs::sync_dir(to).await.map_err(|error| StorageError::of(to, "sync", &error))?;
        // Write a temporary file, so that the rename replaces the segment atomically.
        let unfinished = path.with_extension(format!("log.{UNFINISHED}"));
        let _ = fs::remove_file(&unfinished);
        let target = open_file(&unfinished, false, true)?;
        let (mut from, mut written) = (0, 0);
        for piece in &emptied {
            let whole = u64::from(from)..u64::from(piece.from);
            written = copy_range((&source, &path), whole, (&target, &unfinished), written).await?;
            let mut writer = ChunkWriter::with_capacity(piece.with.len());
            writer.append(&piece.with);
            let mut pieces = vec![writer.disk_range(0..piece.with.len())];
            let put = target.write_at(&mut pieces, written, false).await;
            put.map_err(|error| StorageError::of(&unfinished, "write", &error))?;
            written += piece.with.len() as u64;
            from = piece.to;
        }
        let whole = u64::from(from)..u64::from(end);
        copy_range((&source, &path), whole, (&target, &unfinished), written).await?;
        let synced = target.sync(false).await;
        synced.map_err(|error| StorageError::of(&unfinished, "fsync", &error))?;
        let _ = fs::remove_file(&segment.index_path(dir));
        let renamed = fs::rename(&unfinished, &path);
        renamed.map_err(|error| StorageError::of(&unfinished, "rename", &error))?;
    }
    fs::sync_dir(dir).await.map_err(|error| StorageError::of(dir, "sync", &error))?;
    Ok(to)
}

/// Copies the affected segments to `quarantine`, and then truncates the log at `position` of
/// segment `base`.
async fn quarantine(
    data_dir: &Path,
    dir: &Path,
    partition: TopicPartition,
    base: Offset,
    position: u32,
) -> Result<PathBuf, StorageError> {
    let to = quarantine_dir(data_dir, partition)?;
    let files = remove_stale_files(dir)?;
    let bases = files.bases.clone();
    for base in bases.iter().filter(|other| **other >= base) {
        let segment = LogSegment::of(&files, *base);
        copy(&segment.log_path(dir), &segment.log_path(&to)).await?;
    }
    fs::sync_dir(&to).await.map_err(|error| StorageError::of(&to, "sync", &error))?;
    for later in bases.iter().filter(|other| **other >= base) {
        let segment = LogSegment::of(&files, *later);
        let _ = fs::remove_file(&segment.index_path(dir));
        let mut path = segment.log_path(dir);
        let is_first = *later == bases[0];
        let goes = *later > base || position == 0 && !is_first;
        if goes || segment.compacted.is_some() {
            fs::remove_file(&path).map_err(|error| StorageError::of(&path, "unlink", &error))?;
            if goes {
                continue;
            }
            // Keep an empty first segment, so that the log start offset does not change.
            path = LogSegment::new(*later).log_path(dir);
        }
        let file = open_file(&path, false, segment.compacted.is_some())?;
        let cut = file.set_len(u64::from(position));
        cut.map_err(|error| StorageError::of(&path, "truncate", &error))?;
        let synced = file.sync(false).await;
        synced.map_err(|error| StorageError::of(&path, "fsync", &error))?;
    }
    fs::sync_dir(dir).await.map_err(|error| StorageError::of(dir, "sync", &error))?;
    Ok(to)
}

async fn copy(from: &Path, to: &Path) -> Result<(), StorageError> {
    let source = File::open(from, OpenOptions::default());
    let source = source.map_err(|error| StorageError::of(from, "open", &error))?;
    let target = open_file(to, false, true)?;
    copy_range((&source, from), 0..u64::MAX, (&target, to), 0).await?;
    target.sync(false).await.map_err(|error| StorageError::of(to, "fsync", &error))
}

/// Copies a range, up to the end of the source file, to position `at` of the target. Returns the
/// position after it.
async fn copy_range(
    (source, from): (&File, &Path),
    range: Range<u64>,
    (target, to): (&File, &Path),
    mut at: u64,
) -> Result<u64, StorageError> {
    const PIECE: u64 = 4 * 1024 * 1024;
    let mut position = range.start;
    while position < range.end {
        let piece = PIECE.min(range.end - position) as usize;
        let (read, mut writer) =
            source.read_at(ChunkWriter::with_capacity(piece), position, piece).await;
        let read = read.map_err(|error| StorageError::of(from, "read", &error))?;
        if read == 0 {
            break;
        }
        let mut pieces = vec![writer.disk_range(0..read)];
        let written = target.write_at(&mut pieces, at, false).await;
        written.map_err(|error| StorageError::of(to, "write", &error))?;
        position += read as u64;
        at += read as u64;
    }
    Ok(at)
}
