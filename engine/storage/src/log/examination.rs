//! Examines the files of a log that is not open, as recovery would find them, and changes nothing.
//! Recovery itself takes its rules for missing segments and for the end of a log from here.

use crate::StorageError;
use crate::journal::frame::LogPosition;
use crate::journal::replay::PartitionNotes;
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::left_tails::continuing_batches;
use crate::log::retention::decode_start;
use crate::log::scanner::{OPEN_END, Piece, Scanner, head_at};
use crate::log::segment::LogSegment;
use crate::log::segment_files::SegmentFiles;
use crate::log::side_files::{EPOCHS_FILE, START_FILE};
use crate::log::source::Source;
use model::limits::DISK_BLOCK_BYTES;
use model::{LeaderEpoch, Offset};
use runtime::buffer::SharedBytes;
use runtime::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Returns corrected journal state for a log whose records were all deleted up to `start`, or
/// `None` for any other log. In such a log, the segment with the last fsynced position is gone,
/// though older deleted segments may have reappeared after a power loss.
pub(crate) fn deleted_all(
    start: Offset,
    bases: &[Offset],
    notes: &PartitionNotes,
) -> Option<PartitionNotes> {
    let synced_in = notes.synced.unwrap_or_default().segment;
    let is_gone = bases.last().is_none_or(|last| *last < synced_in);
    (is_gone && start >= notes.durable()).then(|| PartitionNotes {
        synced: Some(LogPosition { segment: start, position: 0, offset: start }),
        log_start: Some(start),
        missed_below: notes.missed_below,
        corruption: notes.corruption.clone(),
        ..PartitionNotes::default()
    })
}

/// Adds the first and the last segment to `bases` if they have no file. Returns an error if one
/// of them must have a file.
pub(crate) fn complete(
    dir: &Path,
    files: &SegmentFiles,
    notes: &PartitionNotes,
    log_start: Option<Offset>,
    bases: &mut Vec<Offset>,
) -> Option<StorageError> {
    let (synced, mut missing) = (notes.synced.unwrap_or_default(), None);
    if bases.last().is_none_or(|last| *last < synced.segment) {
        // An empty segment gets its file with its first write.
        if synced.position > 0 {
            missing = Some((synced.segment, "a segment with acknowledged records is missing"));
        }
        bases.push(synced.segment);
    }
    if let Some(end) = bases.last().and_then(|last| files.compacted_at(*last)) {
        // Only closed segments are compacted, so the active segment follows and has no file yet.
        bases.push(end.end);
    }
    let begins_at = log_start.unwrap_or_default();
    let is_known = notes.synced.is_some();
    if is_known && bases.first().is_some_and(|first| *first > begins_at) {
        bases.insert(0, begins_at);
        missing =
            Some((begins_at, "the first segment is missing, and its records were not deleted"));
    }
    assert!(bases.is_sorted() && !bases.is_empty(), "a log has ascending segments");
    let (base, what) = missing?;
    Some(StorageError::Corrupt { path: LogSegment::new(base).log_path(dir), position: 0, what })
}

/// What follows the last valid batch of the active segment.
pub(crate) enum Tail {
    Empty,
    /// These bytes are a torn write, or a corrupt one that no journal has recorded yet.
    Doubtful(Range<u32>),
    /// Records that were durable are missing.
    Corrupt,
}

/// Classifies the rest of the active segment, where `scanner` has found no valid batch.
pub(crate) async fn examine_tail(
    scanner: &Scanner,
    source: &mut Source,
    notes: &PartitionNotes,
) -> Result<Tail, StorageError> {
    assert_eq!(scanner.offsets.end, OPEN_END, "only the active segment has a tail");
    let is_unrecorded = notes.corruption.is_some() || notes.is_closed_without_journal();
    if scanner.offsets.start < notes.durable()
        || is_unrecorded && scanner.resume(source, None).await?.is_some()
    {
        return Ok(Tail::Corrupt);
    }
    let start = scanner.position;
    if source.read(start..start + DISK_BLOCK_BYTES as u32).await?.iter().all(|byte| *byte == 0) {
        return Ok(Tail::Empty);
    }
    // A batch can end in zeroes.
    let end = source.used_end(start).await?.next_multiple_of(DISK_BLOCK_BYTES as u32);
    Ok(Tail::Doubtful(start..end.min(source.end)))
}

/// The segments that a log must have, whether or not their files exist.
pub(crate) struct Examination {
    dir: PathBuf,
    pub(crate) notes: PartitionNotes,
    pub(crate) segments: Vec<LogSegment>,
    pub(crate) log_start: Offset,
    epochs: LeaderEpochs,
    /// The error with which a start would fail because the first or the last segment has no file.
    pub(crate) missing: Option<StorageError>,
}

impl Examination {
    pub(crate) async fn of(dir: &Path, notes: &PartitionNotes) -> Result<Self, StorageError> {
        let files = SegmentFiles::of(&match fs::list(dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| StorageError::of(dir, "list", &error))?,
        });
        let mut bases = files.bases.clone();
        let start =
            fs::read(&dir.join(START_FILE)).await.ok().and_then(|bytes| decode_start(&bytes));
        let emptied = start.and_then(|start| deleted_all(start, &bases, notes));
        let mut notes = emptied.unwrap_or_else(|| notes.clone());
        notes.pending_truncation.take_if(|_| notes.corruption.is_some());
        bases.retain(|base| notes.pending_truncation.is_none_or(|to| *base <= to.segment));
        bases.extend(notes.pending_appends(&bases).next().map(|append| append.at.segment));
        let log_start = notes.log_start.max(start);
        let missing = complete(dir, &files, &notes, log_start, &mut bases);
        let ends =
            Vec::from_iter(bases.iter().filter_map(|base| Some(files.compacted_at(*base)?.end)));
        bases.extend(ends);
        bases.sort_unstable();
        bases.dedup();
        let log_start = log_start.unwrap_or_default().max(bases[0]);
        bases.drain(..bases.partition_point(|base| *base <= log_start) - 1);
        let epochs = fs::read(&dir.join(EPOCHS_FILE)).await.unwrap_or_default();
        let epochs = LeaderEpochs::decode(&epochs).unwrap_or_default();
        let segments = bases.iter().map(|base| LogSegment::of(&files, *base)).collect();
        Ok(Self { dir: dir.to_owned(), notes, segments, log_start, epochs, missing })
    }

    /// The examination of a segment file that is outside its log.
    pub(crate) fn of_file(dir: &Path, segment: LogSegment) -> Self {
        let notes = PartitionNotes { was_closed: true, ..PartitionNotes::default() };
        let (log_start, next) = (segment.base, segment.compacted.map(|it| LogSegment::new(it.end)));
        let segments = [segment].into_iter().chain(next).collect();
        let epochs = LeaderEpochs::default();
        Self { dir: dir.to_owned(), notes, segments, log_start, epochs, missing: None }
    }

    /// Starts to examine one segment. The active one includes the bytes that the journal has for it.
    pub(crate) async fn scan(&self, number: usize) -> Result<SegmentScan<'_>, StorageError> {
        let (segment, notes) = (&self.segments[number], &self.notes);
        let mut source = Source::open(&segment.log_path(&self.dir), true)?;
        let stored = fs::read_uncached(&segment.index_path(&self.dir)).await;
        let has_index = stored.as_ref().err().is_none_or(fs::is_unreadable);
        let index = stored.ok().and_then(|bytes| SegmentIndex::decode(&bytes, source.end.into()));
        let has_invalid_index = has_index && index.is_none();
        let mut scanner = Scanner::new(segment, index);
        scanner.epochs = self.epochs.clone();
        if let Some(next) = self.segments.get(number + 1) {
            scanner.offsets.end = next.base;
        } else {
            scanner.epochs_below = notes.synced.unwrap_or_default().offset;
            source.end =
                source.end.min(notes.pending_truncation.map_or(u32::MAX, |to| to.position));
            for append in notes.pending_appends(&[segment.base]) {
                source.patch(append.at.position, append.bytes.clone());
            }
            let before = self.epochs.epoch_of(Offset(segment.base.0 - 1));
            scanner.last_epoch = before.unwrap_or(LeaderEpoch(i32::MIN));
        }
        Ok(SegmentScan { log: self, segment, source, scanner, doubtful: None, has_invalid_index })
    }
}

/// The examination of one segment.
pub(crate) struct SegmentScan<'a> {
    log: &'a Examination,
    pub(crate) segment: &'a LogSegment,
    pub(crate) source: Source,
    pub(crate) scanner: Scanner,
    /// After the last piece, the bytes that recovery would move to the quarantine.
    pub(crate) doubtful: Option<Range<u32>>,
    has_invalid_index: bool,
}

impl SegmentScan<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Piece>, StorageError> {
        let (scanner, source, notes) = (&mut self.scanner, &mut self.source, &self.log.notes);
        if scanner.offsets.end != OPEN_END {
            return scanner.next(source).await;
        }
        if let Some(intact) = scanner.accept(source).await? {
            return Ok(Some(intact));
        }
        let (position, offset) = (scanner.position, scanner.offsets.start);
        let (cached, _) = continuing_batches(
            &notes.kept,
            self.segment.base,
            position,
            offset,
            scanner.last_epoch,
        );
        if !cached.is_empty() && offset >= scanner.epochs_below {
            source.patch(position, SharedBytes::copy_of(&cached));
            return scanner.accept(source).await;
        }
        match examine_tail(scanner, source, notes).await? {
            Tail::Empty => {}
            Tail::Doubtful(range) => self.doubtful = Some(range),
            Tail::Corrupt => {
                let mut piece = scanner.skip(source).await?;
                if let Piece::Corrupt(found, _) = &mut piece
                    && found.offsets.end == OPEN_END
                {
                    found.offsets.end = notes.durable().max(offset.plus(1));
                    scanner.offsets = found.offsets.end..found.offsets.end;
                }
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// Whether a corrupt range has only deleted records, and neither a read nor recovery meets it.
    pub(crate) async fn is_harmless(
        &mut self,
        offsets: &Range<Offset>,
        positions: &Range<u32>,
    ) -> Result<bool, StorageError> {
        assert!(!offsets.is_empty(), "a corrupt range has offsets");
        let (head, start) = (head_at(&mut self.source, positions.start).await?, self.log.log_start);
        let is_passable = head.fits(offsets, self.segment.compacted.is_some(), u32::MAX)
            && head.bytes() as usize == positions.len();
        let is_unread = positions.start < self.scanner.index.floor(start.since(self.segment.base));
        Ok(offsets.end <= start.min(self.scanner.epochs_below) && (is_passable || is_unread))
    }

    /// After the last piece: whether the batches are intact, and the stored index contradicts them.
    pub(crate) fn has_corrupt_index(&self) -> bool {
        let differs = |own| self.has_invalid_index || !self.scanner.index.agrees_with(own);
        self.source.end > 0 && self.scanner.rebuilt.as_ref().is_some_and(differs)
    }
}

/// The offset after the last record that a log has or is known to have had.
pub(crate) async fn log_end(dir: &Path, notes: &PartitionNotes) -> Result<Offset, StorageError> {
    let log = Examination::of(dir, notes).await?;
    let mut scan = log.scan(log.segments.len() - 1).await?;
    if let Some(synced) = notes.synced.filter(|synced| synced.segment == scan.segment.base) {
        scan.scanner.seek(synced.position, synced.offset);
    }
    while scan.next().await?.is_some() {}
    Ok(scan.scanner.offsets.start)
}
