//! Reads a log back from its files in small steps, to find corruption before a consumer does.
//!
//! Retention, compaction and truncation can run between two steps. Each step therefore looks its
//! segment up again, and starts it from scratch unless it is still the same file with the same
//! bytes.

use crate::StorageError;
use crate::log::index::SegmentIndex;
use crate::log::leader_epochs::LeaderEpochs;
use crate::log::log::{Log, LogState};
use crate::log::read::Reading;
use crate::log::scanner::{Corruption, Piece, Scanner};
use crate::log::segment_files::Compacted;
use crate::log::side_files::{self, EPOCHS_FILE};
use crate::log::source::{Source, Window};
use model::Offset;
use runtime::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;

/// Identifies the content of a segment file, apart from appends: the log's `history` number, which
/// each truncation changes, and the base offset and compaction range that form the file name.
type Identity = (u64, Offset, Option<Compacted>);

/// The state of the scrubber's check of an offset range of one log for corruption. It can move
/// between shards with its partition.
pub struct Scrub {
    /// The offsets that remain to be checked.
    offsets: Range<Offset>,
    segment: Option<(Identity, Box<Scanner>, Option<Window>)>,
    is_of_segment_ends: bool,
}

/// The result of one step of the scrubber, which checks a part of a log for corruption.
#[derive(Debug, Default)]
pub struct ScrubStep {
    /// The bytes that it read.
    pub bytes: usize,
    /// The corrupt ranges that it found above the log start offset.
    pub corruptions: Vec<Corruption>,
    /// The path of a segment index file that the step found corrupt and has replaced or removed.
    /// Reads rebuild a missing index.
    pub replaced_index: Option<PathBuf>,
}

impl Scrub {
    /// Creates the state for checking these offsets for corruption, as far as the log has them when
    /// the check starts.
    #[must_use]
    pub fn new(offsets: Range<Offset>) -> Self {
        Self { offsets, segment: None, is_of_segment_ends: false }
    }

    /// Creates the state for a check that reads only the end of each closed segment. It finds the
    /// segments that are missing or too short.
    #[must_use]
    pub fn of_segment_ends() -> Self {
        Self { is_of_segment_ends: true, ..Self::new(Offset::ZERO..Offset(i64::MAX)) }
    }

    /// The next offset to check, from which a new `Scrub` can resume, or `None` if the check is
    /// complete.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        (!self.offsets.is_empty()).then_some(self.offsets.start)
    }
}

impl LogState {
    fn identity(&self, index: usize) -> Identity {
        (self.history, self.segments[index].base, self.segments[index].compacted)
    }
}

impl Log {
    /// Checks the next 256 KiB of the offset range in `pass` for corruption. An unreadable sector
    /// or file counts as corrupt.
    ///
    /// # Errors
    /// The log is offline, or the error is transient and the call can be repeated.
    pub async fn scrub(&self, pass: &mut Scrub) -> Result<ScrubStep, StorageError> {
        if pass.segment.is_none() && !pass.is_of_segment_ends && self.is_behind() {
            // The journal may hold the only copy of an idle partition's last records.
            let _ = self.sync_segments().await;
        }
        let (_reading, mut step) = (Reading::begin(self).await, ScrubStep::default());
        if self.is_offline() {
            return Err(StorageError::Offline);
        }
        let (index, identity) = {
            let state = self.state.borrow();
            let Range { start, end } = pass.offsets;
            let written = state.positions.written();
            let last = match pass.is_of_segment_ends {
                true => state.segments[written.segment].base,
                false => written.offset,
            };
            pass.offsets = start.max(state.log_start)..end.min(last);
            let index = state.segment_of(pass.offsets.start);
            (index, state.identity(index))
        };
        if pass.offsets.is_empty() {
            return Ok(step);
        }
        if pass.is_of_segment_ends && pass.segment.is_none() {
            let next_base = self.state.borrow().segments[index + 1].base;
            let (sound_below, bytes) = self.follow_to_end(index).await?;
            (pass.offsets.start, step.bytes) = (pass.offsets.start.max(sound_below), bytes);
            if sound_below == next_base {
                return Ok(step);
            }
        }
        Box::pin(self.scan_step(pass, (index, identity), step)).await
    }

    /// Verifies the next batches of the segment at `index`, which the caller keeps from changing.
    async fn scan_step(
        &self,
        pass: &mut Scrub,
        (index, identity): (usize, Identity),
        mut step: ScrubStep,
    ) -> Result<ScrubStep, StorageError> {
        let (mut scanner, window) = match pass.segment.take().filter(|known| known.0 == identity) {
            Some((_, scanner, window)) => (scanner, window),
            None => (Box::new(self.scanner(index, pass.offsets.start).await), None),
        };
        let permit = self.home().acquire_file_permit(self).await;
        let mut source = Source { window, ..self.source(index, &mut scanner)? };
        while let Some(piece) = scanner.next(&mut source).await? {
            let positions = match piece {
                Piece::Intact(positions) => positions,
                Piece::Corrupt(found, _) if found.offsets.end <= pass.offsets.start => {
                    found.positions
                }
                Piece::Corrupt(mut found, _) => {
                    found.offsets.start = found.offsets.start.max(pass.offsets.start);
                    match step.corruptions.last_mut() {
                        Some(last) if last.offsets.end == found.offsets.start => {
                            last.offsets.end = found.offsets.end;
                        }
                        _ => step.corruptions.push(found.clone()),
                    }
                    found.positions
                }
            };
            // The step ends before its second read, if the next batch is as large as this one.
            let next_end = source.end.min(positions.end.saturating_add(positions.len() as u32));
            if source.bytes_read > 0 && !source.has_read(next_end.saturating_sub(1)) {
                break;
            }
        }
        if self.is_offline() {
            return Err(StorageError::Offline);
        }
        let window = source.window.take();
        step.bytes += source.bytes_read;
        drop((source, permit));
        pass.offsets.start = pass.offsets.start.max(scanner.offsets.start);
        if scanner.offsets.is_empty() || pass.offsets.is_empty() {
            step.replaced_index = self.check_index(index, *scanner).await;
        } else {
            pass.segment = Some((identity, scanner, window));
        }
        Ok(step)
    }

    /// Creates a scanner at the last index entry up to offset `from`. A stored index is read for
    /// it but not loaded into the log, which would keep the indexes of all segments in memory.
    pub(super) async fn scanner(&self, index: usize, from: Offset) -> Scanner {
        let (path, loaded) = {
            let segment = &self.state.borrow().segments[index];
            let loaded = segment.index.clone().filter(|_| segment.corrupt_at.is_none());
            (segment.index_path(&self.dir()), loaded)
        };
        let known = match loaded {
            Some(loaded) => Some(loaded),
            None => fs::read(&path).await.ok().and_then(|bytes| self.decode_index(index, &bytes)),
        };
        assert!(
            index <= self.state.borrow().positions.written().segment,
            "a read keeps its segment"
        );
        let segment = &self.state.borrow().segments[index];
        let mut scanner = Scanner::new(segment, known);
        let entry = scanner.index.entry_before(from.since(segment.base)).copied();
        if let Some(entry) = entry.filter(|entry| entry.position > 0) {
            scanner.seek(entry.position, segment.base.plus(entry.relative_offset.into()));
        }
        scanner
    }

    fn decode_index(&self, index: usize, bytes: &[u8]) -> Option<SegmentIndex> {
        SegmentIndex::decode(bytes, self.state.borrow().written_end(index).into())
    }

    /// Opens the written part of a segment's file, never the tail cache, and gives the scanner the
    /// current end of the segment. A file that cannot be opened counts as missing.
    pub(super) fn source(
        &self,
        index: usize,
        scanner: &mut Scanner,
    ) -> Result<Source, StorageError> {
        let (state, home) = (self.state.borrow(), self.home());
        assert!(index <= state.positions.written().segment, "only written segments are verified");
        scanner.epochs.clone_from(&state.epochs);
        scanner.offsets.end = match index < state.positions.written().segment {
            true => state.segments[index + 1].base,
            false => state.positions.written().offset,
        };
        let mut source =
            match Source::open(&state.segments[index].log_path(&self.dir()), home.direct) {
                Err(error) if error.is_transient() => return Err(error),
                opened => opened.unwrap_or_default(),
            };
        (source.end, source.home) = (source.end.min(state.written_end(index)), Some(home));
        Ok(source)
    }

    /// Returns the names of the corrupt small files of this log.
    pub async fn scrub_side_files(&self) -> Vec<&'static str> {
        let mut corrupt = side_files::corrupt(&self.dir()).await;
        // A flush stores the epochs that it has not stored yet.
        let known = || {
            let state = self.state.borrow();
            (state.epochs_stored && !self.is_offline()).then(|| state.epochs.clone())
        };
        let before = known();
        let stored = fs::read(&self.dir().join(EPOCHS_FILE)).await;
        let stored = stored.ok().and_then(|bytes| LeaderEpochs::decode(&bytes));
        if stored.is_some() && before.is_some() && stored != before && known() == before {
            corrupt.push(EPOCHS_FILE);
        }
        corrupt
    }

    /// Writes the leader epoch checkpoint again, after it was found corrupt or outdated.
    ///
    /// # Errors
    /// An I/O error, or the log is offline.
    pub async fn rewrite_epochs(&self) -> Result<(), StorageError> {
        self.begin_flush().await;
        self.state.borrow_mut().epochs_stored = false;
        let stored =
            if self.is_offline() { Err(StorageError::Offline) } else { self.sync_metadata().await };
        self.end_flush(stored)
    }

    /// Replaces a segment's index if its file is corrupt or contradicts the verified batches, and
    /// then returns its path. It also replaces one that needlessly prevents zero-copy sends.
    async fn check_index(&self, index: usize, scanner: Scanner) -> Option<PathBuf> {
        let path = self.state.borrow().segments[index].index_path(&self.dir());
        let position = scanner.position;
        let mut rebuilt = scanner.rebuilt.filter(|_| scanner.offsets.is_empty());
        if self.state.borrow().segments[index].compacted.is_some() {
            rebuilt.iter_mut().for_each(|own| own.seal(position));
        }
        let is_sealed = index < self.state.borrow().positions.written().segment
            && position == self.state.borrow().segments[index].end;
        let has_no_empty = is_sealed && rebuilt.as_ref().is_some_and(|it| !it.may_have_empty_batch);
        let mut is_outdated = false;
        let is_intact = match fs::read_uncached(&path).await {
            // The active segment's index may have grown since the last step.
            Ok(bytes) => self.decode_index(index, &bytes).is_some_and(|stored| {
                is_outdated = has_no_empty && stored.may_have_empty_batch;
                let agrees =
                    |own: &SegmentIndex| stored.agrees_with(own) || own.agrees_with(&stored);
                rebuilt.as_ref().is_none_or(agrees)
            }),
            Err(error) => error.kind() == ErrorKind::NotFound || fs::is_transient(&error),
        };
        if is_intact && !is_outdated {
            return None;
        }
        // The flush stores the index of the active segment under the same name.
        self.begin_flush().await;
        let is_replaced = !self.is_offline()
            && match &rebuilt {
                Some(own) => fs::replace(&path, &own.encode(position.into())).await.is_ok(),
                None => fs::remove_file(&path).is_ok(),
            };
        if is_replaced {
            let segment = &mut self.state.borrow_mut().segments[index];
            segment.index_length = None;
            let is_wrong = |loaded: &mut SegmentIndex| {
                rebuilt.is_some_and(|own| !own.agrees_with(loaded) && !loaded.agrees_with(&own))
            };
            segment.index.take_if(is_wrong);
            segment.index.iter_mut().for_each(|it| it.may_have_empty_batch &= !has_no_empty);
        }
        let _ = self.end_flush(Ok(()));
        (is_replaced && !is_intact).then_some(path)
    }

    /// Records a corrupt range as a failed read would, so that `refill` can repair it from another
    /// replica. Returns false if another range of this log is already recorded.
    pub fn mark_for_repair(&self, corruption: &Corruption) -> bool {
        assert!(!corruption.offsets.is_empty(), "a corrupt range has offsets");
        let (home, at) = (self.home(), corruption.positions.start);
        let mut marks = home.corruptions.borrow_mut();
        !marks.contains_key(&self.id)
            && marks.insert(self.id, (corruption.segment, at..=at)).is_none()
    }

    /// Forgets the corrupt range that `mark_for_repair` recorded, because a partition with recorded
    /// corruption cannot move to another shard.
    pub fn unmark_for_repair(&self) {
        self.home().corruptions.borrow_mut().remove(&self.id);
    }
}
