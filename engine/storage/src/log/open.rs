//! Recovers a log at startup: writes journaled bytes to their segment, and distinguishes a torn
//! write from corruption.
//!
//! Everything that the journals record as durable must be there. If it is not, the log is corrupt:
//! nothing is truncated, and the log does not open. Later bytes are kept as far as they are valid
//! batches. An invalid rest is doubtful, because it may have been acknowledged, and goes to the
//! quarantine. The work is bounded by the journal and the unsynced bytes, not by the size of the log.

use crate::StorageError;
use crate::directory::doubts::Doubt;
use crate::directory::log_dir::LogDir;
use crate::directory::quarantine::{self, Quarantined};
use crate::journal::frame::LogPosition;
use crate::journal::replay::{JournaledAppend, PartitionNotes};
use crate::log::examination::{Tail, complete, deleted_all, examine_tail};
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::left_tails::{KeptSlab, continuing_batches};
use crate::log::log::{Log, block_floor, open_file};
use crate::log::recovery::{Walk, Walked, walk_into};
use crate::log::retention::decode_start;
use crate::log::scanner::Scanner;
use crate::log::segment::{Header, LogSegment};
use crate::log::segment_files::SegmentFiles;
use crate::log::side_files::START_FILE;
use crate::log::source::Source;
use crate::log::truncate::{KeptSegment, truncate_files};
use model::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use model::{LeaderEpoch, LogSettings, Offset, TopicPartition};
use runtime::buffer::ChunkWriter;
use runtime::file::File;
use runtime::{clock, fs};
use std::io;
use std::path::Path;
use std::rc::Rc;

/// What recovery did to a log.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The bytes written to segments from the journal and from shared memory.
    pub replayed_bytes: u64,
    /// The number of bytes of valid batches that recovery found, and kept, after the last position
    /// that the journal records as fsynced.
    pub found_bytes: u64,
    /// The invalid end of the log that was truncated, if any.
    pub doubtful: Option<Quarantined>,
    /// Whether shared memory had a complete batch after the log end that is corrupt or out of
    /// sequence.
    pub left_batches_behind: bool,
}

impl Log {
    /// Recovers and opens the log of a partition. What it found and wrote is durable after
    /// `LogDir::sync_recovered`, which must run before the log is used.
    ///
    /// # Errors
    /// An I/O error, or `Corrupt` if acknowledged records are missing or changed.
    pub async fn open(
        home: &Rc<LogDir>,
        id: TopicPartition,
        settings: LogSettings,
        notes: &PartitionNotes,
    ) -> Result<(Rc<Self>, Recovered), StorageError> {
        let dir = home.partition_path(id);
        let names = match fs::list(&dir) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let log = Self::open_absent(home, id, settings, notes)?;
                return Ok((log, Recovered::default()));
            }
            Err(error) => return Err(StorageError::of(&dir, "list", &error)),
        };
        let files = SegmentFiles::of(&names);
        remove_obsolete(&dir, &files).await?;
        let mut bases = files.bases.clone();
        if let (Some(place), None) = (notes.pending_truncation, &notes.corruption) {
            finish_truncation(home, &dir, &files, &mut bases, place).await?;
        }
        let stored_start = load_start(&dir.join(START_FILE), &names).await?;
        let deleted_all = match stored_start {
            Stored::Valid(start) => deleted_all(start, &bases, notes),
            Stored::Corrupt if bases.is_empty() && notes.durable() == Offset::ZERO => {
                let what =
                    "the log start offset is unknown and cannot be recovered from the records";
                let path = dir.join(START_FILE);
                return Err(StorageError::Corrupt { path, position: 0, what });
            }
            _ => None,
        };
        let notes = deleted_all.as_ref().unwrap_or(notes);
        let log_start = notes.log_start.max(stored_start.offset());
        let replayed_bytes = apply(home, &dir, notes, &mut bases).await?;
        let mut recovered = Recovered { replayed_bytes, ..Recovered::default() };
        if let Some(damage) = &notes.corruption {
            return Err(damage.clone());
        }
        complete(&dir, &files, notes, log_start, &mut bases).map_or(Ok(()), Err)?;
        remove_deleted(&dir, log_start, &files, &mut bases)?;
        let mut segments = segments_of(home, &dir, &files, &bases)?;
        let epochs_path = dir.join("epochs");
        let stored = load_epochs(&epochs_path).await?;
        let active = segments.last().expect("a log has a segment").base;
        let at_its_start = LogPosition { segment: active, position: 0, offset: active };
        let from = notes.synced.filter(|synced| synced.segment == active).unwrap_or(at_its_start);
        let mut epochs = epochs_until(home, &dir, stored.clone(), &segments, from).await?;
        let active = segments.last_mut().expect("a log has a segment");
        let mut log_end =
            recover_active(home, &dir, active, from, notes, &mut epochs, &mut recovered).await?;
        if let Some(start) = stored_start.offset().filter(|start| log_end < *start) {
            // All segments were deleted, and some reappeared after a power loss. The log continues
            // at its start offset.
            remove_segments(&dir, &files, &bases)?;
            (segments, log_end) = (vec![LogSegment::new(start)], start);
        }
        if stored.unwrap_or_default() != epochs {
            // Store the epochs now: once the journal records the log as fsynced, no start scans it.
            store_epochs(&epochs_path, &epochs).await?;
            home.needs_sync.set(true);
        }
        let first = segments[0].base;
        let log_start = log_start.unwrap_or(first).max(first).min(log_end);
        Ok((Self::new(home, id, settings, segments, log_start, log_end, epochs), recovered))
    }
}

impl Log {
    /// Creates an empty log for a partition without a directory. That is corruption if the journal
    /// records durable records.
    fn open_absent(
        home: &Rc<LogDir>,
        id: TopicPartition,
        settings: LogSettings,
        notes: &PartitionNotes,
    ) -> Result<Rc<Self>, StorageError> {
        if notes.durable() > Offset::ZERO {
            let (path, position) = (home.partition_path(id), 0);
            let what = "the directory of a partition with acknowledged records is missing";
            return Err(StorageError::Corrupt { path, position, what });
        }
        Self::create(home, id, settings)
    }
}

/// Removes the files that compacted segments have superseded, and unfinished compaction output.
pub(crate) async fn remove_obsolete(dir: &Path, files: &SegmentFiles) -> Result<(), StorageError> {
    if !files.obsolete.is_empty() {
        // Sync first, so that the segments that replaced them cannot be lost after they are gone.
        let synced = fs::sync_dir(dir).await;
        synced.map_err(|error| StorageError::of(dir, "sync", &error))?;
    }
    for name in &files.obsolete {
        let path = dir.join(name);
        fs::remove_file(&path).map_err(|error| StorageError::of(&path, "unlink", &error))?;
    }
    Ok(())
}

/// Builds the segments with these base offsets. All but the last are sealed.
fn segments_of(
    home: &LogDir,
    dir: &Path,
    files: &SegmentFiles,
    bases: &[Offset],
) -> Result<Vec<LogSegment>, StorageError> {
    assert!(bases.is_sorted(), "segments ascend");
    let mut segments: Vec<LogSegment> =
        bases.iter().map(|base| LogSegment::of(files, *base)).collect();
    let (_, sealed) = segments.split_last_mut().expect("a log has a segment");
    for segment in sealed {
        let path = segment.log_path(dir);
        let length = length_of(&open_file(&path, home.direct, false)?, &path)?;
        (segment.end, segment.allocated, segment.index) = (length as u32, length, None);
        segment.began_ms = clock::unix_ms();
    }
    Ok(segments)
}

/// The leader epochs of the records before `from`, from the checkpoint or else from a scan of the
/// segments.
async fn epochs_until(
    home: &Rc<LogDir>,
    dir: &Path,
    stored: Option<LeaderEpochs>,
    segments: &[LogSegment],
    from: LogPosition,
) -> Result<LeaderEpochs, StorageError> {
    let mut epochs = match stored {
        Some(epochs) => epochs,
        None if from.offset > segments[0].base => epochs_of(home, dir, segments, from).await?,
        None => LeaderEpochs::default(),
    };
    epochs.truncate(from.offset);
    Ok(epochs)
}

/// Reads the leader epoch checkpoint. Returns `None` if it is missing or corrupt.
async fn load_epochs(path: &Path) -> Result<Option<LeaderEpochs>, StorageError> {
    match fs::read(path).await {
        Ok(bytes) => Ok(LeaderEpochs::decode(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound || fs::is_unreadable(&error) => {
            Ok(None)
        }
        Err(error) => Err(StorageError::of(path, "read", &error)),
    }
}

/// Finishes a truncation that a crash interrupted.
pub(crate) async fn finish_truncation(
    home: &Rc<LogDir>,
    dir: &Path,
    files: &SegmentFiles,
    bases: &mut Vec<Offset>,
    place: LogPosition,
) -> Result<(), StorageError> {
    let is_kept = place.position > 0;
    let kept = bases.partition_point(|base| match is_kept {
        true => *base <= place.segment,
        false => *base < place.segment,
    });
    let gone = bases.drain(kept..).map(|base| LogSegment::of(files, base).log_path(dir));
    let gone: Vec<_> = gone.collect();
    let path = LogSegment::new(place.segment).log_path(dir);
    if is_kept {
        let is_whole = bases.last() == Some(&place.segment)
            && length_of(&open_file(&path, home.direct, false)?, &path)?
                >= u64::from(place.position);
        if !is_whole {
            let what = "a segment with acknowledged records is missing, or shorter than its fsynced \
                 length";
            return Err(StorageError::Corrupt { path, position: 0, what });
        }
    }
    let kept = KeptSegment { path: &path, end: place.position, last_block_if_sent: None };
    truncate_files(dir, home.direct, &gone, is_kept.then_some(kept)).await
}

/// The content of a partition's `start` file, which stores the log start offset.
#[derive(Clone, Copy)]
enum Stored {
    Absent,
    Valid(Offset),
    Corrupt,
}

impl Stored {
    /// The log start offset, if the file is valid.
    fn offset(&self) -> Option<Offset> {
        match self {
            Self::Valid(start) => Some(*start),
            _ => None,
        }
    }
}

async fn load_start(path: &Path, names: &[String]) -> Result<Stored, StorageError> {
    if !names.iter().any(|name| name == START_FILE) {
        return Ok(Stored::Absent);
    }
    let bytes = fs::read(path).await.map_err(|error| StorageError::of(path, "read", &error))?;
    Ok(decode_start(&bytes).map_or(Stored::Corrupt, Stored::Valid))
}

/// Replaces the leader epoch checkpoint with the recovered epochs. On a full disk it removes the
/// file instead: recovery scans every batch if there is none, but would trust an outdated one.
async fn store_epochs(path: &Path, epochs: &LeaderEpochs) -> Result<(), StorageError> {
    let Err(error) = fs::replace_before_sync(path, &epochs.encode()).await else { return Ok(()) };
    let failure = StorageError::of(path, "replace", &error);
    if !failure.is_full() {
        return Err(failure);
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::of(path, "unlink", &error))
        }
        _ => Ok(()),
    }
}

fn length_of(file: &File, path: &Path) -> Result<u64, StorageError> {
    file.len().map_err(|error| StorageError::of(path, "stat", &error))
}

/// Scans the active segment from its synced position, appends what shared memory holds, and
/// truncates a doubtful end. Returns the log end offset.
///
/// Long: the steps share the result of one scan.
async fn recover_active(
    home: &Rc<LogDir>,
    dir: &Path,
    active: &mut LogSegment,
    from: LogPosition,
    notes: &PartitionNotes,
    epochs: &mut LeaderEpochs,
    recovered: &mut Recovered,
) -> Result<Offset, StorageError> {
    active.began_ms = clock::unix_ms();
    let path = active.log_path(dir);
    let file = match open_file(&path, home.direct, false) {
        Ok(file) => file,
        // Only a missing file counts as an empty segment. Any other failure is an error.
        Err(error)
            if error.is_not_found() && from.position == 0 && notes.durable() <= from.offset =>
        {
            return Ok(from.offset);
        }
        Err(error) => return Err(error),
    };
    let length = length_of(&file, &path)?;
    if length < u64::from(from.position) {
        let what = "the file is shorter than its fsynced length";
        return Err(StorageError::Corrupt { path, position: length, what });
    }
    let mut index = SegmentIndex::new();
    let plan = Walk {
        from: from.position,
        offset: from.offset,
        to: u64::MAX,
        check_crc: true,
        epoch: epochs.latest().unwrap_or(LeaderEpoch(i32::MIN)),
        gaps: false,
    };
    let (found, kept_bytes, has_more) =
        walk_with(&notes.kept, &path, &file, active.base, plan, &mut index, epochs).await?;
    recovered.replayed_bytes += kept_bytes;
    recovered.left_batches_behind = has_more;
    let Walked { end, log_end, rest_is_empty } = found;
    if log_end < notes.durable() {
        let what = "an acknowledged batch is missing or unreadable; the data after it was kept";
        let in_segment = StorageError::Corrupt { path, position: u64::from(end), what };
        return Err(notes.corrupt_append.clone().unwrap_or(in_segment));
    }
    recovered.found_bytes = u64::from(end.saturating_sub(from.position));
    let moved = end != from.position;
    if !rest_is_empty || notes.is_closed_without_journal() && length > u64::from(end) {
        recovered.doubtful = Box::pin(set_tail_aside(home, dir, active, found, notes)).await?;
    }
    // Closing the log truncates any other segment, with the stray batches that a power loss left.
    if !rest_is_empty || end == 0 && length > 0 {
        let cut = file.set_len(u64::from(end));
        cut.map_err(|error| StorageError::of(&path, "truncate", &error))?;
    }
    if moved || !rest_is_empty {
        // Everything that consumers can see from now on must be durable.
        home.needs_sync.set(true);
    }
    active.last_block = read_last_block(&path, &file, end).await?;
    if home.was_unclean.get() && u64::from(end).next_multiple_of(DISK_BLOCK_BYTES as u64) > length {
        fill_last_block(&path, &file, end, &active.last_block).await?;
        home.needs_sync.set(true);
    }
    assert!(from.position <= end && from.offset <= log_end, "a scan never moves backwards");
    assert!(active.base <= log_end, "a segment's end offset is at least its base offset");
    active.first_timestamp = first_timestamp(&path, &file, end, &active.last_block).await;
    (active.end, active.boundary) = (end, end);
    active.allocated = length_of(&file, &path)? / DISK_BLOCK_BYTES as u64 * DISK_BLOCK_BYTES as u64;
    active.index = (from.position == 0).then_some(index);
    active.index_length = (!moved && rest_is_empty && !home.was_unclean.get()).then_some(end);
    Ok(log_end)
}

/// Copies the doubtful bytes after the last valid batch to the quarantine.
async fn set_tail_aside(
    home: &LogDir,
    dir: &Path,
    active: &LogSegment,
    Walked { end, log_end, .. }: Walked,
    notes: &PartitionNotes,
) -> Result<Option<Quarantined>, StorageError> {
    let path = active.log_path(dir);
    let (mut source, mut scanner) = (Source::open(&path, home.direct)?, Scanner::new(active, None));
    scanner.seek(end, log_end);
    match examine_tail(&scanner, &mut source, notes).await? {
        Tail::Empty => Ok(None),
        Tail::Doubtful(range) => {
            let id = dir.file_name().and_then(|name| TopicPartition::parse(name.to_str()?));
            let doubt = id.map_or(Doubt::LastWrites, Doubt::LastWrite);
            quarantine::keep(home.path(), doubt, &mut source, range).await.map(Some)
        }
        Tail::Corrupt => {
            let what = "the batch is invalid, and intact batches follow it";
            Err(StorageError::Corrupt { path, position: end.into(), what })
        }
    }
}

/// Scans a segment to its end, writes the batches from shared memory that continue it, and scans
/// those too. Also returns their size, and whether shared memory has a further batch that is
/// corrupt or out of sequence.
async fn walk_with(
    kept: &[KeptSlab],
    path: &Path,
    file: &File,
    segment: Offset,
    plan: Walk,
    index: &mut SegmentIndex,
    epochs: &mut LeaderEpochs,
) -> Result<(Walked, u64, bool), StorageError> {
    let found = walk_into(path, file, segment, plan, index, epochs).await?;
    let epoch = epochs.latest().unwrap_or(plan.epoch);
    let (more, has_more) = continuing_batches(kept, segment, found.end, found.log_end, epoch);
    if more.is_empty() {
        return Ok((found, 0, has_more));
    }
    patch(file, path, u64::from(found.end), &more).await?;
    let rest = Walk { from: found.end, offset: found.log_end, epoch, ..plan };
    let walked = walk_into(path, file, segment, rest, index, epochs).await?;
    assert!(found.log_end <= walked.log_end, "a scan never moves backwards");
    Ok((walked, more.len() as u64, has_more))
}

/// Zeroes the rest of the block in which the file ends. A power loss can undo a write's extension
/// of the file but keep its bytes in this block. Once the file grows, those unacknowledged batches
/// would reappear in the place of later ones.
async fn fill_last_block(
    path: &Path,
    file: &File,
    end: u32,
    last_block: &[u8],
) -> Result<(), StorageError> {
    // With copy-on-write, btrfs commits the block and the length together, and the write would take
    // space at each start.
    if file.is_copy_on_write() {
        return Ok(());
    }
    let mut writer = ChunkWriter::with_capacity(DISK_BLOCK_BYTES);
    writer.append(last_block);
    writer.append(&vec![0; DISK_BLOCK_BYTES - last_block.len()]);
    let mut pieces = vec![writer.disk_range(0..DISK_BLOCK_BYTES)];
    let written = file.write_at(&mut pieces, u64::from(block_floor(end)), false).await;
    written.map_err(|error| StorageError::of(path, "write", &error))
}

/// Removes the segments that lie entirely below the log start offset.
fn remove_deleted(
    dir: &Path,
    log_start: Option<Offset>,
    files: &SegmentFiles,
    bases: &mut Vec<Offset>,
) -> Result<(), StorageError> {
    let Some(log_start) = log_start else { return Ok(()) };
    let kept = bases.partition_point(|base| *base <= log_start).saturating_sub(1);
    let deleted: Vec<Offset> = bases.drain(..kept).collect();
    assert!(!bases.is_empty(), "the last segment stays");
    remove_segments(dir, files, &deleted)
}

fn remove_segments(dir: &Path, files: &SegmentFiles, bases: &[Offset]) -> Result<(), StorageError> {
    for base in bases {
        let segment = LogSegment::of(files, *base);
        for path in [segment.index_path(dir), segment.log_path(dir)] {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StorageError::of(&path, "unlink", &error));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Rebuilds the leader epochs from every batch, because the checkpoint is missing or corrupt.
async fn epochs_of(
    home: &Rc<LogDir>,
    dir: &Path,
    segments: &[LogSegment],
    to: LogPosition,
) -> Result<LeaderEpochs, StorageError> {
    let mut epochs = LeaderEpochs::default();
    let mut end = Offset::ZERO;
    for segment in segments.iter().filter(|segment| segment.base < to.offset) {
        let path = segment.log_path(dir);
        let file = open_file(&path, home.direct, false)?;
        let mut ignored = SegmentIndex::new();
        let base = segment.base;
        let plan = Walk {
            from: 0,
            offset: base,
            to: u64::MAX,
            check_crc: false,
            epoch: epochs.latest().unwrap_or(LeaderEpoch(i32::MIN)),
            gaps: segment.compacted.is_some(),
        };
        if base < end {
            let what = "the previous segment overlaps this one; the files are from different points in \
                 time";
            return Err(StorageError::Corrupt { path, position: 0, what });
        }
        end = walk_into(&path, &file, base, plan, &mut ignored, &mut epochs).await?.log_end;
    }
    Ok(epochs)
}

/// Writes the journaled bytes after the synced position to their segment, and creates its file if
/// necessary. Returns the number of bytes, which are durable after `LogDir::sync_recovered`.
pub(crate) async fn apply(
    home: &Rc<LogDir>,
    dir: &Path,
    notes: &PartitionNotes,
    bases: &mut Vec<Offset>,
) -> Result<u64, StorageError> {
    let mut pending = notes.pending_appends(bases).peekable();
    let end_of =
        |append: &JournaledAppend| u64::from(append.at.position) + append.bytes.len() as u64;
    let (mut written, reach) = (0, pending.clone().map(end_of).max().unwrap_or(0));
    while let Some(first) = pending.next() {
        // Adjacent appends are written together, up to a size that bounds the memory of a recovery.
        const WRITE_BYTES: usize = 256 * 1024;
        let mut bytes = first.bytes.to_vec();
        let follows = |bytes: &Vec<u8>, next: &JournaledAppend| {
            bytes.len() < WRITE_BYTES
                && next.at.segment == first.at.segment
                && next.at.position as usize == first.at.position as usize + bytes.len()
        };
        while let Some(next) = pending.next_if(|next| follows(&bytes, next)) {
            bytes.extend_from_slice(&next.bytes);
        }
        let base = first.at.segment;
        let is_known = bases.binary_search(&base);
        let path = LogSegment::new(base).log_path(dir);
        let file = open_file(&path, home.direct, is_known.is_err())?;
        if let Err(at) = is_known {
            bases.insert(at, base);
        }
        // Allocate all the space at once or not at all, so that a recovery that cannot finish
        // leaves the free space for deletions.
        grow(&file, &path, reach.next_multiple_of(DISK_BLOCK_BYTES as u64)).await?;
        patch(&file, &path, u64::from(first.at.position), &bytes).await?;
        written += bytes.len() as u64;
    }
    if written > 0 {
        home.needs_sync.set(true);
    }
    Ok(written)
}

/// Extends the file to at least `end` bytes, and returns its previous length.
async fn grow(file: &File, path: &Path, end: u64) -> Result<u64, StorageError> {
    assert!(end.is_multiple_of(DISK_BLOCK_BYTES as u64), "files grow by whole blocks");
    let length = length_of(file, path)?;
    if length < end
        && let Err(error) = file.allocate(length, end - length).await
    {
        // Release the part that was allocated before the failure.
        let _ = file.set_len(length);
        return Err(StorageError::of(path, "fallocate", &error));
    }
    Ok(length)
}

/// Writes bytes at an unaligned position, and preserves the rest of the first and last block.
async fn patch(file: &File, path: &Path, at: u64, bytes: &[u8]) -> Result<(), StorageError> {
    let block = DISK_BLOCK_BYTES as u64;
    let (start, end) = (at / block * block, (at + bytes.len() as u64).next_multiple_of(block));
    let length = grow(file, path, end).await?;
    // With copy-on-write, even an identical block takes new space, which a full disk lacks.
    if file.is_copy_on_write() {
        let len = (end - start) as usize;
        let (_, stored) = file.read_at(ChunkWriter::with_capacity(len), start, len).await;
        let place = (at - start) as usize;
        if stored.bytes().get(place..place + bytes.len()) == Some(bytes) {
            return Ok(());
        }
    }
    let mut around = vec![0; (end - start) as usize];
    let edges = [start, end - block];
    for &edge in if start == end - block { &edges[..1] } else { &edges[..] } {
        if edge >= length {
            continue;
        }
        let (read, writer) = file
            .read_at(ChunkWriter::with_capacity(DISK_BLOCK_BYTES), edge, DISK_BLOCK_BYTES)
            .await;
        read.map_err(|error| StorageError::of(path, "read", &error))?;
        let place = (edge - start) as usize;
        around[place..place + writer.filled()].copy_from_slice(writer.bytes());
    }
    let place = (at - start) as usize;
    around[place..place + bytes.len()].copy_from_slice(bytes);
    let mut writer = ChunkWriter::with_capacity(around.len());
    writer.append(&around);
    let written = file.write_at(&mut vec![writer.disk_range(0..around.len())], start, false).await;
    written.map_err(|error| StorageError::of(path, "write", &error))
}

/// Reads the largest timestamp of a segment's first batch, so that a restart does not postpone
/// rolling the segment. Returns `None` if the header is unreadable. The segment then rolls by the
/// clock alone, and the read that needs the batch fails.
async fn first_timestamp(path: &Path, file: &File, end: u32, last_block: &[u8]) -> Option<i64> {
    assert!(last_block.len() <= end as usize, "the last block is part of the segment");
    let header = match block_floor(end) {
        0 => Header::of(last_block),
        _ => Header::of(&read_last_block(path, file, BATCH_HEADER_BYTES as u32).await.ok()?),
    };
    Some(header?.max_timestamp).filter(|timestamp| *timestamp >= 0)
}

/// Reads the bytes of the partial block in which a segment ends. The next write rewrites them with
/// what follows.
async fn read_last_block(path: &Path, file: &File, end: u32) -> Result<Vec<u8>, StorageError> {
    let from = block_floor(end);
    if from == end {
        return Ok(Vec::new());
    }
    let writer = ChunkWriter::with_capacity(DISK_BLOCK_BYTES);
    let (read, writer) = file.read_at(writer, u64::from(from), DISK_BLOCK_BYTES).await;
    read.map_err(|error| StorageError::of(path, "read", &error))?;
    let bytes = writer.bytes().get(..(end - from) as usize);
    bytes.map(<[u8]>::to_vec).ok_or(StorageError::Corrupt {
        path: path.to_owned(),
        position: u64::from(from),
        what: "the file ends before its last batch",
    })
}
