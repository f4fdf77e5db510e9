//! Reads a log back from its files in small steps, to find corruption before a consumer does.
//!
//! Retention, compaction and truncation can run between two steps. Each step therefore looks its
//! segment up again, and starts it from scratch unless it is still the same file with the same
//! bytes.

use crate::StorageError;
use crate::directory::log_dir::{LARGE_READ_BYTES, WINDOW_BYTES};
use crate::log::index::SegmentIndex;
use crate::log::log::{Log, LogState, block_floor, open_file};
use crate::log::read::Reading;
use crate::log::segment_files::Compacted;
use crate::log::verifier::{Bounds, Corruption, Verifier};
use model::Offset;
use runtime::buffer::ChunkWriter;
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
    segment: Option<(Identity, Box<Verifier>)>,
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
        Self { offsets, segment: None }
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

    fn with_bounds<T>(&self, index: usize, work: impl FnOnce(&Bounds<'_>) -> T) -> T {
        assert!(index <= self.written.segment, "only written segments are verified");
        let end_offset = match index < self.written.segment {
            true => self.segments[index + 1].base,
            false => self.written.offset,
        };
        let epoch_of = |offset| self.epochs.epoch_of(offset);
        work(&Bounds { end: self.written_end(index), end_offset, epoch_of: &epoch_of })
    }
}

impl Log {
    /// Checks the next 256 KiB of the offset range in `pass` for corruption. An unreadable sector
    /// or file counts as corrupt.
    ///
    /// # Errors
    /// The log is offline, or the error is transient and the call can be repeated.
    pub async fn scrub(&self, pass: &mut Scrub) -> Result<ScrubStep, StorageError> {
        if pass.segment.is_none() && self.is_behind() {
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
            pass.offsets = start.max(state.log_start)..end.min(state.written.offset);
            let index = state.segment_of(pass.offsets.start);
            (index, state.identity(index))
        };
        if pass.offsets.is_empty() {
            return Ok(step);
        }
        let mut verifier = match pass.segment.take().filter(|(known, _)| *known == identity) {
            Some((_, verifier)) => verifier,
            None => Box::new(self.verifier(index, pass.offsets.start).await),
        };
        step.bytes = self.verify_piece(index, &mut verifier).await?;
        let end_offset = self.state.borrow().with_bounds(index, |bounds| {
            (verifier.position() == bounds.end).then(|| {
                verifier.finish(bounds);
                bounds.end_offset
            })
        });
        let start = pass.offsets.start;
        pass.offsets.start = end_offset.unwrap_or(verifier.verified_to()).max(start);
        for mut found in verifier.found.drain(..).filter(|found| found.offsets.end > start) {
            found.offsets.start = found.offsets.start.max(self.log_start());
            step.corruptions.push(found);
        }
        if end_offset.is_some() || pass.offsets.is_empty() {
            step.replaced_index = self.check_index(index, *verifier, end_offset.is_some()).await;
        } else {
            pass.segment = Some((identity, verifier));
        }
        Ok(step)
    }

    /// Creates a `Verifier` that checks a segment from offset `from` on. A stored index is read for
    /// it but not loaded into the log, which would keep the indexes of all segments in memory.
    async fn verifier(&self, index: usize, from: Offset) -> Verifier {
        let (path, loaded) = {
            let segment = &self.state.borrow().segments[index];
            (segment.index_path(&self.dir()), segment.index.clone())
        };
        let known = match loaded {
            Some(loaded) => Some(loaded),
            None => fs::read(&path).await.ok().and_then(|bytes| self.decode_index(index, &bytes)),
        };
        assert!(index <= self.state.borrow().written.segment, "a read keeps its segment");
        let entries = known.map_or(Vec::new(), |known| known.entries().to_vec());
        let segment = &self.state.borrow().segments[index];
        Verifier::new(segment.base, segment.compacted.is_some(), entries, from)
    }

    fn decode_index(&self, index: usize, bytes: &[u8]) -> Option<SegmentIndex> {
        SegmentIndex::decode(bytes, self.state.borrow().written_end(index).into())
    }

    /// Reads the next piece of a segment from its file, never from the tail cache, and feeds it to
    /// `verifier`. Returns the number of bytes read.
    async fn verify_piece(
        &self,
        index: usize,
        verifier: &mut Verifier,
    ) -> Result<usize, StorageError> {
        let (position, end) = (verifier.position(), self.state.borrow().written_end(index));
        assert!(position <= end, "a segment shrinks only with a new history");
        if position == end {
            return Ok(0);
        }
        let (home, from) = (self.home(), block_floor(position));
        let wanted = (position - from) as usize..LARGE_READ_BYTES.min((end - from) as usize);
        let path = self.state.borrow().segments[index].log_path(&self.dir());
        let _place = home.acquire_file_permit(self).await;
        let read = async {
            let file = open_file(&path, home.direct, false)?;
            let pooled = home.windows.borrow_mut().take();
            let buffer = pooled.unwrap_or_else(|| ChunkWriter::with_capacity(WINDOW_BYTES));
            let blocks = wanted.end.next_multiple_of(model::limits::DISK_BLOCK_BYTES);
            let (read, buffer) = file.read_at(buffer, from.into(), blocks).await;
            let bytes = buffer.share(0..buffer.filled());
            if home.windows.borrow().spare() < home.windows_kept.get() {
                home.windows.borrow_mut().retire(buffer);
            }
            read.map(|_| bytes).map_err(|error| StorageError::of(&path, "read", &error))
        };
        let bytes = match read.await {
            Err(error) if error.is_transient() => return Err(error),
            _ if self.is_offline() => return Err(StorageError::Offline),
            read => read.ok(),
        };
        let piece = bytes.as_ref().and_then(|all| all.get(wanted.start..wanted.end.min(all.len())));
        self.state.borrow().with_bounds(index, |bounds| match piece {
            Some(piece) if !piece.is_empty() => verifier.feed(piece, bounds),
            _ => verifier.skip(bounds),
        });
        Ok(wanted.len())
    }

    /// Replaces a segment's index if its file is corrupt or contradicts the verified batches.
    async fn check_index(
        &self,
        index: usize,
        verifier: Verifier,
        is_whole: bool,
    ) -> Option<PathBuf> {
        let path = self.state.borrow().segments[index].index_path(&self.dir());
        let position = verifier.position();
        assert!(verifier.found.is_empty(), "the findings were taken before");
        let rebuilt = verifier.rebuilt.filter(|_| is_whole);
        let is_intact = match fs::read(&path).await {
            // The active segment's index may have grown since the last step.
            Ok(bytes) => self.decode_index(index, &bytes).is_some_and(|stored| {
                let agrees =
                    |own: &SegmentIndex| stored.agrees_with(own) || own.agrees_with(&stored);
                rebuilt.as_ref().is_none_or(agrees)
            }),
            Err(error) => error.kind() == ErrorKind::NotFound || fs::is_transient(&error),
        };
        if is_intact {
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
        }
        let _ = self.end_flush(Ok(()));
        is_replaced.then_some(path)
    }

    /// Records a corrupt range as a failed read would, so that `refill` can repair it from another
    /// replica. Returns false if another range of this log is already recorded.
    pub fn mark_for_repair(&self, corruption: &Corruption) -> bool {
        assert!(!corruption.offsets.is_empty(), "a corrupt range has offsets");
        let (home, at) = (self.home(), corruption.position);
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
