//! Log compaction (`cleanup.policy=compact`), which keeps only the newest record of each key.
//!
//! It makes two passes over the closed segments. The first maps each key of the dirty part to its
//! newest offset. The second rewrites the segments without the superseded records, and merges small
//! ones. A segment that needs neither stays as it is. Offsets never change.
//!
//! Both passes run in slices, between which the shard does its other work. The key map bounds the
//! memory: if the keys do not fit, this run cleans as far as they do, and the next one continues
//! from there.
//!
//! A rename commits each new segment (`segment_files.rs`). Recovery removes unfinished output, and
//! compaction repeats that work.

use crate::StorageError;
use crate::journal::journal::Journaled;
use crate::log::aborted_spans::AbortedSpans;
use crate::log::index::{SegmentIndex, header_of};
use crate::log::key_map::KeyMap;
use crate::log::log::{Log, create_file};
use crate::log::read::Reading;
use crate::log::segment::LogSegment;
use crate::log::segment_files::{Compacted, UNFINISHED};
use crate::log::side_files::CLEANED_FILE;
use model::limits::DISK_BLOCK_BYTES;
use model::{BatchFilter, Filtered, Marker, Offset, ProducerId, Record, RecordBatch, crc32c};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::file::File;
use runtime::{Slice, fs, random, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// The number of bytes that compaction reads from a segment at once.
const WINDOW_BYTES: usize = 256 * 1024;
/// Compaction yields to the event loop each time it has processed this number of bytes. A client
/// request on the same shard waits for a few such steps.
const SLICE_BYTES: u32 = 32 * 1024;
/// The number of bytes that compaction buffers before it writes them to the new segment.
const WRITE_BYTES: usize = 512 * 1024;
const ALLOCATE_BYTES: u64 = 16 * 1024 * 1024;
const CLEANED_MAGIC: &[u8; 8] = b"WEIRCLND";

/// The parameters of one compaction run.
pub struct CompactionPlan<'a> {
    /// Only segments below this offset, the last stable offset, are compacted.
    pub below: Offset,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Segments that were written more recently than this are skipped (`min.compaction.lag.ms`).
    pub min_lag_ms: i64,
    /// How long compaction retains tombstones, and the markers of transactions that have no records
    /// left (`delete.retention.ms`).
    pub delete_retention_ms: i64,
    /// Extra retention for tombstones and markers in this run, for a replica that may not have them
    /// yet.
    pub grace_ms: i64,
    /// The memory, in bytes, for the map from each record key to its newest offset.
    pub map_bytes: usize,
    /// The last offset of each producer's last batch. That batch is kept, even if empty, to
    /// preserve the sequence number.
    pub last_batches: BTreeMap<ProducerId, Offset>,
    /// The aborted transactions that still have records or a marker.
    pub aborted: AbortedSpans,
    /// Returns true if the run is to be cancelled.
    pub is_cancelled: &'a dyn Fn() -> bool,
    /// Returns how long compaction pauses each time it yields to the event loop. The pause is
    /// longer while the shard is busy.
    pub pause: &'a dyn Fn() -> Duration,
}

/// The clean and dirty sizes of the part of a log that may be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirtyStats {
    /// The bytes that were compacted before.
    pub clean_bytes: u64,
    /// The bytes that were not compacted yet.
    pub dirty_bytes: u64,
    /// The number of offsets that were not compacted yet, which bounds the number of their keys.
    pub dirty_offsets: u64,
    /// The time of the oldest dirty segment, in milliseconds since the Unix epoch.
    pub dirty_since_ms: Option<i64>,
}

/// The result of a compaction run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionDone {
    /// The size of the processed segments before the run.
    pub bytes_before: u64,
    /// Their size after the run.
    pub bytes_after: u64,
    /// The log is compacted below this offset.
    pub cleaned_to: Offset,
    /// Whether the run was cancelled. The segments that it had replaced stay replaced.
    pub stopped: bool,
}

/// A closed segment that is to be compacted.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Source {
    base: Offset,
    compacted: Option<Compacted>,
    /// The base offset of the next segment.
    end: Offset,
    bytes: u32,
    appended_ms: Option<i64>,
}

/// The destination of the batches that compaction keeps.
pub trait CleanedBatches {
    /// Appends a batch.
    fn push(&mut self, batch: RecordBatch<'_>);

    /// Remembers the batch that compaction has just dropped, with its offset if it is a transaction
    /// marker, or forgets it with `None`. If the output ends at that batch, it must be appended
    /// after all, so that the output still covers its last offset.
    fn set_tail(&mut self, tail: Option<(Vec<u8>, Option<Offset>)>);
}

/// A compacted segment that is being written, and the segments that it will replace.
struct Output {
    base: Offset,
    path: PathBuf,
    file: File,
    /// The bytes that are not written yet.
    buffer: Vec<u8>,
    written: u64,
    allocated: u64,
    index: SegmentIndex,
    sources: Vec<Source>,
    /// The most recent batch if compaction dropped it, with its offset if it is a transaction
    /// marker. If the new segment ends there, the batch is appended after all, so that the segment
    /// covers its last offset.
    tail: Option<(Vec<u8>, Option<Offset>)>,
    /// The offsets of the removed transaction markers.
    markers: Vec<Offset>,
}

impl CleanedBatches for Output {
    fn push(&mut self, batch: RecordBatch<'_>) {
        assert!(self.end() <= u64::from(u32::MAX), "positions have 32 bits");
        let position = self.end() as u32;
        let offset = batch.base_offset();
        assert!(self.base <= offset, "a batch lies in its segment");
        let header = header_of(batch);
        self.index.on_batch(self.base, offset, position, header, batch.max_timestamp());
        self.buffer.extend_from_slice(batch.bytes());
    }

    fn set_tail(&mut self, tail: Option<(Vec<u8>, Option<Offset>)>) {
        self.tail = tail;
    }
}

impl Output {
    fn end(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes the buffer's whole blocks once they reach `WRITE_BYTES`. With `all`, writes
    /// everything.
    async fn write(&mut self, all: bool) -> Result<(), StorageError> {
        let whole = self.buffer.len() / DISK_BLOCK_BYTES * DISK_BLOCK_BYTES;
        let take = if all { self.buffer.len() } else { whole };
        if take == 0 || !all && take < WRITE_BYTES {
            return Ok(());
        }
        let padded = take.next_multiple_of(DISK_BLOCK_BYTES);
        assert!(
            self.written.is_multiple_of(DISK_BLOCK_BYTES as u64),
            "no write follows a partial block"
        );
        let failed = |what| move |error: std::io::Error| (what, error);
        let result = async {
            let needed = self.written + padded as u64;
            if needed > self.allocated {
                let more = ALLOCATE_BYTES.min(self.allocated / 2).max(needed - self.allocated);
                let allocated = self.file.allocate(self.allocated, more).await;
                allocated.map_err(failed("fallocate"))?;
                self.allocated += more;
            }
            let mut writer = ChunkWriter::with_capacity(padded);
            writer.append(&self.buffer[..take]);
            writer.append(&vec![0; padded - take]);
            let mut pieces = vec![writer.disk_range(0..padded)];
            self.file.write_at(&mut pieces, self.written, false).await.map_err(failed("write"))
        };
        result.await.map_err(|(what, error)| StorageError::of(&self.path, what, &error))?;
        self.buffer.drain(..take);
        self.written += take as u64;
        assert!(self.written <= self.allocated, "no write grows a file");
        Ok(())
    }
}

/// A destination that only checks whether a batch would be written as it is.
struct DryRun<'a> {
    original: &'a [u8],
    /// Whether the batch ends its segment, which then keeps it even if compaction drops it.
    is_last: bool,
    is_same: bool,
}

impl CleanedBatches for DryRun<'_> {
    fn push(&mut self, batch: RecordBatch<'_>) {
        self.is_same = batch.bytes() == self.original;
    }

    fn set_tail(&mut self, tail: Option<(Vec<u8>, Option<Offset>)>) {
        self.is_same = self.is_last && tail.is_some_and(|(bytes, _)| bytes == self.original);
    }
}

/// The read position of compaction in one of the segments that it is compacting.
struct Scan {
    source: Source,
    position: u32,
    /// The expected base offset of the next batch. In a compacted segment, it is a lower bound.
    next: Offset,
    window: usize,
    /// The byte position in the segment at which compaction next yields to the event loop.
    yield_at: u32,
}

impl Scan {
    fn of(source: Source) -> Self {
        Self { source, position: 0, next: source.base, window: WINDOW_BYTES, yield_at: SLICE_BYTES }
    }
}

/// The reason why a compaction run ends early.
enum Stop {
    Failed(StorageError),
    /// The run was cancelled, or another operation changed the log.
    Cancelled,
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

/// The state that compaction carries from batch to batch while it drops superseded records. Tiered
/// storage also uses it to compact the objects in its bucket.
pub struct Cleaning<'p> {
    plan: &'p CompactionPlan<'p>,
    map: &'p KeyMap,
    /// The record keys below this offset are in the key map or were compacted before. Batches from
    /// this offset on are copied unchanged.
    end: Offset,
    /// Tombstones and transaction markers from this offset on are kept even after their delete
    /// horizon (KIP-534) has passed.
    pub expires_below: Offset,
    filter: BatchFilter,
    scratch: Vec<u8>,
    /// Whether each record of the current batch is the newest of its key.
    newest: Vec<bool>,
    /// The producers that have retained records since their last marker.
    pub with_data: BTreeSet<ProducerId>,
}

impl<'p> Cleaning<'p> {
    /// Creates the state for compacting a log from its oldest batch on. The record keys below `end`
    /// must be in `map`, or have been compacted before.
    #[must_use]
    pub fn new(plan: &'p CompactionPlan<'p>, map: &'p KeyMap, end: Offset) -> Self {
        assert!(end >= Offset::ZERO, "offsets begin at 0");
        let (filter, scratch, newest, with_data) = Default::default();
        Self { plan, map, end, expires_below: Offset(i64::MAX), filter, scratch, newest, with_data }
    }

    /// Appends the records of `batch` that compaction retains to `out`. A batch whose records the
    /// producer sent in an undecodable form is kept whole.
    pub async fn clean(&mut self, batch: RecordBatch<'_>, out: &mut impl CleanedBatches) {
        out.set_tail(None);
        if batch.base_offset() >= self.end {
            if batch.is_transactional() && !batch.is_control() {
                self.with_data.extend(batch.producer().map(|producer| producer.id));
            }
            out.push(batch);
            return;
        }
        if batch.is_control() {
            self.clean_marker(batch, out);
            return;
        }
        let (plan, mut slice) = (self.plan, Slice::begin());
        let mut rest = async || plan.end_slice(&mut slice).await;
        let Some(records) = batch.readable_yielding(&mut self.scratch, &mut rest).await else {
            out.push(batch);
            return;
        };
        let (now_ms, horizon) =
            (self.plan.now_ms, self.plan.now_ms.saturating_add(self.plan.delete_retention_ms));
        let old = batch.delete_horizon().is_some_and(|at| at <= now_ms - plan.grace_ms);
        let old = old && batch.last_offset() < self.expires_below;
        let is_aborted = self.plan.is_aborted(batch);
        self.newest.clear();
        self.map
            .find_newest(batch.base_offset(), records.clone(), &mut self.newest, &mut rest)
            .await;
        let mut newest = self.newest.iter();
        let keep = |record: Record<'_>| {
            let is_newest = *newest.next().expect("each record was looked up");
            !is_aborted && is_newest && !(old && record.value.is_none())
        };
        let filtered = self.filter.filter_yielding(batch, records, horizon, keep, &mut rest).await;
        let Ok(filtered) = filtered else {
            out.push(batch);
            return;
        };
        match filtered {
            Filtered::Whole => out.push(batch),
            Filtered::Part(part) => {
                assert_eq!(part.base_offset(), batch.base_offset(), "offsets never change");
                assert_eq!(part.last_offset(), batch.last_offset(), "offsets never change");
                out.push(part);
            }
            Filtered::Nothing => {
                let last = batch.last_offset();
                let producer = batch.producer().map(|producer| producer.id);
                let is_last =
                    producer.is_some_and(|id| self.plan.last_batches.get(&id) == Some(&last));
                let empty = self.filter.emptied(batch);
                assert_eq!(empty.last_offset(), last, "an emptied batch keeps its last offset");
                if is_last {
                    out.push(empty);
                } else {
                    out.set_tail(Some((empty.bytes().to_vec(), None)));
                }
                return;
            }
        }
        if batch.is_transactional() {
            self.with_data.extend(batch.producer().map(|producer| producer.id));
        }
    }

    /// Keeps a marker while its transaction has records, and for `delete.retention.ms` after that,
    /// so that a consumer that has read some of the records still finds the marker.
    fn clean_marker(&mut self, batch: RecordBatch<'_>, out: &mut impl CleanedBatches) {
        let Some(marker) = Marker::read(batch) else {
            out.push(batch);
            return;
        };
        let has_data = self.with_data.remove(&marker.producer.id);
        match batch.delete_horizon() {
            _ if has_data => out.push(batch),
            None => {
                let horizon = self.plan.now_ms.saturating_add(self.plan.delete_retention_ms);
                out.push(self.filter.with_horizon(batch, horizon).unwrap_or(batch));
            }
            Some(at) if at > self.plan.now_ms - self.plan.grace_ms => out.push(batch),
            Some(_) if batch.last_offset() >= self.expires_below => out.push(batch),
            Some(_) => out.set_tail(Some((batch.bytes().to_vec(), Some(batch.last_offset())))),
        }
    }
}

impl CompactionPlan<'_> {
    /// Yields for a full turn of the event loop, including I/O, or sleeps for the configured pause.
    async fn yield_or_pause(&self) {
        match (self.pause)() {
            Duration::ZERO => timer::next_turn().await,
            rest => timer::sleep(rest).await,
        }
    }

    /// Yields inside a batch if the time slice is over. A small compressed batch can hold millions
    /// of records.
    pub async fn end_slice(&self, slice: &mut Slice) {
        if slice.is_over() {
            self.yield_or_pause().await;
            *slice = Slice::begin();
        }
    }

    fn is_aborted(&self, batch: RecordBatch<'_>) -> bool {
        self.aborted.span_of(batch).is_some()
    }
}

/// A guard for a running compaction. It blocks truncation.
struct Compacting<'a>(&'a Log);

impl Drop for Compacting<'_> {
    fn drop(&mut self) {
        assert!(self.0.compacting.get(), "the log is marked as compacting");
        self.0.compacting.set(false);
        self.0.idle.notify();
    }
}

/// A guard that blocks compaction and the deletion of old records. A truncation holds it, and so
/// does the last step of a move to another log directory.
pub(super) struct TruncationGuard<'a>(&'a Log);

impl Drop for TruncationGuard<'_> {
    fn drop(&mut self) {
        assert!(self.0.truncations.get() > 0, "the count of truncation guards is positive");
        self.0.truncations.set(self.0.truncations.get() - 1);
        self.0.idle.notify();
    }
}

impl Log {
    /// The closed segments below `below`, up to the first uncompacted one that was written within
    /// `min_lag_ms`.
    fn sources(&self, below: Offset, now_ms: i64, min_lag_ms: i64) -> Vec<Source> {
        let candidates: Vec<Source> = {
            let state = self.state.borrow();
            let closed = state.positions.written().segment.min(state.positions.synced().segment);
            let bases = state.segments.iter().skip(1).map(|segment| segment.base);
            let source = |(segment, end): (&LogSegment, Offset)| Source {
                base: segment.base,
                compacted: segment.compacted,
                end,
                bytes: segment.end,
                appended_ms: segment.appended_ms,
            };
            state.segments[..closed].iter().zip(bases).map(source).collect()
        };
        let old_enough = |(index, source): &(usize, Source)| {
            min_lag_ms <= 0
                || source.compacted.is_some()
                || now_ms.saturating_sub(self.last_write_ms(*index)) >= min_lag_ms
        };
        candidates
            .into_iter()
            .enumerate()
            .take_while(|(index, source)| source.end <= below && old_enough(&(*index, *source)))
            .map(|(_, source)| source)
            .collect()
    }

    /// The offset below which compaction may have removed records, or used records to supersede
    /// others.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn compacted_end(&self) -> Result<Offset, StorageError> {
        let cleaned_to = self.cleaned_to().await?;
        let state = self.state.borrow();
        assert!(!state.segments.is_empty(), "a log has a segment");
        let last = state.segments.windows(2).rfind(|pair| pair[0].compacted.is_some());
        // If the checkpoint is lost or behind, a run may also have used the records of the later
        // segments, and kept those segments as they were.
        let is_behind = last.is_some_and(|pair| pair[1].base > cleaned_to);
        Ok(if is_behind { state.segments[state.segments.len() - 1].base } else { cleaned_to })
    }

    /// The offset up to which the log is compacted, from the checkpoint.
    ///
    /// # Errors
    /// An I/O error.
    async fn cleaned_to(&self) -> Result<Offset, StorageError> {
        if let Some(known) = self.cleaned_to.get() {
            return Ok(known);
        }
        let read = |bytes: Vec<u8>| {
            let (body, crc) = bytes.split_last_chunk::<4>()?;
            let offset = body.strip_prefix(CLEANED_MAGIC)?;
            let whole = u32::from_be_bytes(*crc) == crc32c::checksum(body);
            let offset = Offset(i64::from_be_bytes(offset.try_into().ok()?));
            // A repair may have truncated the log below the checkpoint.
            (whole && offset <= self.log_end()).then_some(offset)
        };
        // Without a valid checkpoint the whole log is compacted again, which is harmless.
        let stored =
            self.load_side_file(CLEANED_FILE).await?.and_then(read).unwrap_or(Offset::ZERO);
        self.cleaned_to.set(Some(stored));
        Ok(stored)
    }

    /// Measures the part of the log that a compaction with these bounds may clean.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn dirty_stats(
        &self,
        below: Offset,
        now_ms: i64,
        min_lag_ms: i64,
    ) -> Result<DirtyStats, StorageError> {
        let cleaned_to = self.cleaned_to().await?;
        let mut dirt = DirtyStats::default();
        for (index, source) in self.sources(below, now_ms, min_lag_ms).into_iter().enumerate() {
            if source.end <= cleaned_to {
                dirt.clean_bytes += u64::from(source.bytes);
            } else {
                dirt.dirty_bytes += u64::from(source.bytes);
                dirt.dirty_offsets += source.end.since(source.base.max(cleaned_to)) as u64;
                // A copied replica was written later than its records.
                let first = self.state.borrow().segments[index].first_timestamp;
                let since_ms = || self.last_write_ms(index).min(first.unwrap_or(i64::MAX));
                dirt.dirty_since_ms.get_or_insert_with(since_ms);
            }
        }
        Ok(dirt)
    }

    /// Compacts closed segments. `forget` is called with the offsets of the transaction markers
    /// that are about to be removed. Before `forget` returns, it must durably record that their
    /// transactions have ended, and drop the aborted ones from the producer state.
    ///
    /// # Errors
    /// An I/O error, or a corrupt batch. The log stays consistent, and is unchanged or partly
    /// compacted.
    pub async fn compact(
        &self,
        plan: &CompactionPlan<'_>,
        forget: impl AsyncFn(&[Offset]) -> Result<(), StorageError>,
    ) -> Result<CompactionDone, StorageError> {
        let mut done =
            CompactionDone { cleaned_to: self.cleaned_to().await?, ..Default::default() };
        let Some(_compacting) = self.begin_compaction() else {
            done.stopped = true;
            return Ok(done);
        };
        let sources = self.sources(plan.below, plan.now_ms, plan.min_lag_ms);
        match self.compact_sources(plan, &sources, &forget, &mut done).await {
            Ok(()) => {}
            Err(Stop::Cancelled) => done.stopped = true,
            Err(Stop::Failed(_)) if self.is_deleted() => done.stopped = true,
            Err(Stop::Failed(error)) => return Err(error),
        }
        Ok(done)
    }

    async fn compact_sources(
        &self,
        plan: &CompactionPlan<'_>,
        sources: &[Source],
        forget: &impl AsyncFn(&[Offset]) -> Result<(), StorageError>,
        done: &mut CompactionDone,
    ) -> Result<(), Stop> {
        let Some(last) = sources.last() else { return Ok(()) };
        assert!(sources.windows(2).all(|pair| pair[0].end == pair[1].base), "sources are adjacent");
        assert!(last.end <= plan.below, "compaction stays below the last stable offset");
        let from = done.cleaned_to.max(sources[0].base);
        let (map, end) = self.map_keys(plan, sources, from).await?;
        let mut cleaning = Cleaning::new(plan, &map, end);
        let mut output: Option<Output> = None;
        let segment_bytes = u64::from(self.settings().segment_bytes);
        for (at, source) in sources.iter().enumerate() {
            if self.truncations.get() > 0 {
                output.into_iter().for_each(|out| drop(fs::remove_file(&out.path)));
                return Err(Stop::Cancelled);
            }
            if output.is_none() && source.end <= self.log_start() {
                // The segment was deleted meanwhile.
                continue;
            }
            let fits = |base: Offset, bytes: u64, next: &Source| {
                bytes + u64::from(next.bytes) <= segment_bytes
                    && next.end.since(base) <= i64::from(i32::MAX)
            };
            if let Some(full) = output.take_if(|out| !fits(out.base, out.end(), source)) {
                self.install(full, forget, done).await?;
            }
            // A merge alone does not justify rewriting a segment that is more than half full.
            let bytes = u64::from(source.bytes);
            let is_small = |source: &Source| u64::from(source.bytes) <= segment_bytes / 2;
            let next = sources.get(at + 1).filter(|next| fits(source.base, bytes, next));
            let merges = is_small(source) && (output.is_some() || next.is_some_and(is_small));
            let discard = |_: &Stop| output.iter().for_each(|out| drop(fs::remove_file(&out.path)));
            if !merges && self.is_clean(&mut cleaning, *source).await.inspect_err(discard)? {
                if let Some(before) = output.take() {
                    self.install(before, forget, done).await?;
                }
                done.bytes_before += bytes;
                done.bytes_after += bytes;
                continue;
            }
            let out = match &mut output {
                Some(out) => out,
                None => output.insert(self.begin_output(source).await?),
            };
            if let Some((_, Some(marker))) = out.tail.take() {
                out.markers.push(marker);
            }
            out.sources.push(*source);
            if let Err(stop) = self.clean_source(&mut cleaning, *source, out).await {
                let _ = fs::remove_file(&out.path);
                return Err(stop);
            }
        }
        if let Some(out) = output {
            self.install(out, forget, done).await?;
        }
        // All keys below `end` were mapped. The next run handles those that did not fit.
        assert!(from <= end, "the mapped range does not end before it starts");
        done.cleaned_to = end.min(last.end);
        Ok(self.store_cleaned_to(done.cleaned_to).await?)
    }

    async fn store_cleaned_to(&self, offset: Offset) -> Result<(), StorageError> {
        let mut bytes = CLEANED_MAGIC.to_vec();
        bytes.extend_from_slice(&offset.0.to_be_bytes());
        let crc = crc32c::checksum(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        self.store_side_file(CLEANED_FILE, &bytes).await?;
        self.cleaned_to.set(Some(offset));
        Ok(())
    }

    /// Marks the log as being compacted, which blocks truncation until the guard is dropped.
    /// Returns `None` during a truncation, a move to another log directory or another compaction.
    fn begin_compaction(&self) -> Option<Compacting<'_>> {
        let may =
            self.truncations.get() == 0 && !self.is_moving.get() && !self.compacting.replace(true);
        may.then(|| Compacting(self))
    }

    /// Waits until no compaction and no deletion is running, and blocks both until the guard is
    /// dropped.
    pub(super) async fn block_cleanup(&self) -> TruncationGuard<'_> {
        self.truncations.set(self.truncations.get() + 1);
        let cutting = TruncationGuard(self);
        let is_alone = || !self.compacting.get() && self.deletes.get() == 0;
        self.idle.until(|| is_alone().then_some(())).await;
        cutting
    }

    /// The first pass: maps each key from offset `from` on to its newest offset, until the map is
    /// full. Also returns the offset that it reached.
    async fn map_keys(
        &self,
        plan: &CompactionPlan<'_>,
        sources: &[Source],
        from: Offset,
    ) -> Result<(KeyMap, Offset), Stop> {
        let secret = (random::seed(), random::seed());
        let offsets = sources.last().map_or(0, |last| last.end.since(from).max(0) as u64);
        assert!(
            sources.first().is_some_and(|first| first.base <= from),
            "mapping starts at or after the first segment"
        );
        let mut map = KeyMap::new(plan.map_bytes.min(KeyMap::bytes_for(offsets)), secret);
        let (mut end, mut scratch, mut slice) = (from, Vec::new(), Slice::begin());
        let mut pause = async || plan.end_slice(&mut slice).await;
        for source in sources.iter().filter(|source| source.end > from) {
            let mut scan = Scan::of(*source);
            while let Some(bytes) = self.next_window(&mut scan, plan).await? {
                let mut rest = &bytes[..];
                while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                    self.check(batch, &mut scan)?;
                    // A batch whose records the producer sent in an undecodable form contributes no
                    // keys and stays unchanged.
                    let counts = batch.last_offset() >= from
                        && !batch.is_control()
                        && !plan.is_aborted(batch);
                    // One batch must fit, so that every pass makes progress.
                    let may_grow = end == from;
                    if counts
                        && !map.insert_batch(batch, from, may_grow, &mut scratch, &mut pause).await
                    {
                        return Ok((map, end));
                    }
                    scan.position += batch.bytes().len() as u32;
                    self.yield_if_due(&mut scan, plan).await;
                    end = end.max(batch.last_offset().plus(1));
                    rest = tail;
                }
            }
            end = end.max(source.end);
        }
        Ok((map, end))
    }

    /// Whether compaction would leave a segment as it is. If so, `cleaning` has passed the segment.
    /// Otherwise the check stops at the first change, and `cleaning` is as it was.
    async fn is_clean(&self, cleaning: &mut Cleaning<'_>, source: Source) -> Result<bool, Stop> {
        let (mut scan, with_data) = (Scan::of(source), cleaning.with_data.clone());
        // No batch after the mapped keys changes, so those need not be read.
        while source.base < cleaning.end
            && let Some(bytes) = self.next_window(&mut scan, cleaning.plan).await?
        {
            let mut rest = &bytes[..];
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                self.check(batch, &mut scan)?;
                scan.position += batch.bytes().len() as u32;
                let is_last = scan.position == source.bytes;
                let mut dry_run = DryRun { original: batch.bytes(), is_last, is_same: false };
                cleaning.clean(batch, &mut dry_run).await;
                if !dry_run.is_same {
                    cleaning.with_data = with_data;
                    return Ok(false);
                }
                self.yield_if_due(&mut scan, cleaning.plan).await;
                rest = tail;
            }
        }
        Ok(true)
    }

    /// Copies the records of one segment that compaction retains to `out`. This is compaction's
    /// second pass, after the keys were mapped.
    async fn clean_source(
        &self,
        cleaning: &mut Cleaning<'_>,
        source: Source,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let mut scan = Scan::of(source);
        while let Some(bytes) = self.next_window(&mut scan, cleaning.plan).await? {
            let mut rest = &bytes[..];
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                self.check(batch, &mut scan)?;
                if let Some((_, Some(marker))) = &out.tail {
                    out.markers.push(*marker);
                }
                cleaning.clean(batch, out).await;
                scan.position += batch.bytes().len() as u32;
                self.yield_if_due(&mut scan, cleaning.plan).await;
                rest = tail;
            }
            self.home().paced(bytes.len(), out.write(false)).await?;
        }
        Ok(())
    }

    /// Verifies a batch's offsets and CRC. Rewriting a corrupt batch would give it a valid
    /// checksum.
    fn check(&self, batch: RecordBatch<'_>, scan: &mut Scan) -> Result<(), Stop> {
        let (base, last) = (batch.base_offset(), batch.last_offset());
        let follows = base == scan.next || scan.source.compacted.is_some() && base > scan.next;
        let fits = follows && base <= last && last < scan.source.end;
        if !fits || !batch.crc_matches() {
            return Err(self.corrupt_source(scan).into());
        }
        scan.next = last.plus(1);
        Ok(())
    }

    fn corrupt_source(&self, scan: &Scan) -> StorageError {
        self.home().corruptions.borrow_mut().insert(self.id, (scan.source.base, 0..=scan.position));
        let mut segment = LogSegment::new(scan.source.base);
        segment.compacted = scan.source.compacted;
        StorageError::Corrupt {
            path: segment.log_path(&self.dir()),
            position: u64::from(scan.position),
            what: "the batch is invalid or has an unexpected offset",
        }
    }

    /// Reads the next part of a segment, which starts with at least one whole batch. Returns `None`
    /// at its end.
    async fn next_window(
        &self,
        scan: &mut Scan,
        plan: &CompactionPlan<'_>,
    ) -> Result<Option<SharedBytes>, Stop> {
        if (plan.is_cancelled)() || self.is_moving.get() {
            return Err(Stop::Cancelled);
        }
        assert!(scan.position <= scan.source.bytes, "a scan ends with its segment");
        let left = (scan.source.bytes - scan.position) as usize;
        if left == 0 || scan.source.compacted.is_none() && scan.next == scan.source.end {
            // Close the file of a closed segment as soon as the scan is done with it.
            if let Some(index) = self.index_of(scan.source) {
                self.state.borrow_mut().segments[index].file = None;
            }
            return Ok(None);
        }
        loop {
            let read = async {
                let _reading = Reading::begin(self).await;
                let index = self.index_of(scan.source).ok_or(Stop::Cancelled)?;
                Ok::<_, Stop>(self.read_window(index, scan.position, scan.window.min(left)).await?)
            };
            let bytes = self.home().paced(scan.window.min(left), read).await?;
            let first = RecordBatch::total_bytes(&bytes).unwrap_or(0);
            if (1..=bytes.len()).contains(&first) {
                if RecordBatch::split_first(&bytes).is_err() {
                    return Err(self.corrupt_source(scan).into());
                }
                scan.window = WINDOW_BYTES;
                return Ok(Some(bytes));
            }
            if scan.window >= left {
                return Err(self.corrupt_source(scan).into());
            }
            scan.window = (scan.window * 2).max(first);
        }
    }

    /// Yields to the event loop if compaction has read another `SLICE_BYTES` of the segment since
    /// it last yielded.
    async fn yield_if_due(&self, scan: &mut Scan, plan: &CompactionPlan<'_>) {
        if scan.position >= scan.yield_at {
            scan.yield_at = scan.position + SLICE_BYTES;
            plan.yield_or_pause().await;
        }
    }

    /// The index of a source segment, unless it was deleted or replaced.
    fn index_of(&self, source: Source) -> Option<usize> {
        let state = self.state.borrow();
        let index = state.segments.binary_search_by_key(&source.base, |s| s.base).ok()?;
        (state.segments[index].compacted == source.compacted).then_some(index)
    }

    async fn begin_output(&self, source: &Source) -> Result<Output, StorageError> {
        let mut segment = LogSegment::new(source.base);
        segment.compacted = source.compacted;
        let path = segment.log_path(&self.dir()).with_added_extension(UNFINISHED);
        let file = create_file(&path, self.home().direct).await?;
        file.truncate(0).await.map_err(|error| StorageError::of(&path, "truncate", &error))?;
        assert!(self.compacting.get(), "one compaction at a time");
        Ok(Output {
            base: source.base,
            path,
            file,
            buffer: Vec::new(),
            written: 0,
            allocated: 0,
            index: SegmentIndex::new(),
            sources: Vec::new(),
            tail: None,
            markers: Vec::new(),
        })
    }

    /// Makes the compacted segment `out` durable, puts it into the log, and removes the segments
    /// that it replaces.
    async fn install(
        &self,
        mut out: Output,
        forget: &impl AsyncFn(&[Offset]) -> Result<(), StorageError>,
        done: &mut CompactionDone,
    ) -> Result<(), Stop> {
        // A segment must end with a batch that covers its last offset. Otherwise the offsets up to
        // the next segment would seem lost.
        if let Some((bytes, _)) = out.tail.take() {
            let (batch, _) = RecordBatch::split_first(&bytes).expect("the tail is a whole batch");
            out.push(batch);
        }
        let last = *out.sources.last().expect("an output has a source");
        let generations = out.sources.iter().filter_map(|s| s.compacted).map(|c| c.generation);
        let compacted = Compacted { end: last.end, generation: generations.max().unwrap_or(0) + 1 };
        let mut segment = LogSegment::new(out.base);
        segment.compacted = Some(compacted);
        let path = segment.log_path(&self.dir());
        let stored = self.store_output(&mut out, &segment, forget).await;
        if let Err(stop) = stored {
            let _ = fs::remove_file(&out.path);
            let _ = fs::remove_file(&segment.index_path(&self.dir()));
            return Err(stop);
        }
        let bytes = out.end();
        assert!(out.buffer.is_empty() && out.tail.is_none(), "the output is completely written");
        assert!(out.base < last.end, "a compacted segment covers at least one offset");
        segment.end = bytes as u32;
        segment.allocated = bytes;
        segment.boundary = segment.end;
        segment.began_ms = 0;
        segment.appended_ms = out.sources.iter().filter_map(|source| source.appended_ms).max();
        segment.index_length = Some(segment.end);
        segment.index = Some(out.index);
        done.bytes_before += out.sources.iter().map(|s| u64::from(s.bytes)).sum::<u64>();
        done.bytes_after += bytes;
        let Some(replaced) = self.replace(&out.sources, segment).await else {
            // Records were deleted meanwhile, so the remaining source segments stay and the output
            // is discarded.
            let _ = fs::remove_file(&path);
            return Err(Stop::Cancelled);
        };
        for segment in replaced {
            for path in [segment.index_path(&self.dir()), segment.log_path(&self.dir())] {
                // Recovery removes any file that remains.
                let _ = fs::remove_large_file(&path).await;
            }
            segment.retire_slabs(&self.home().cache);
        }
        Ok(())
    }

    /// Makes the output durable and renames it to the segment's name, which commits it.
    async fn store_output(
        &self,
        out: &mut Output,
        segment: &LogSegment,
        forget: &impl AsyncFn(&[Offset]) -> Result<(), StorageError>,
    ) -> Result<(), Stop> {
        out.write(true).await?;
        let failed = |what| {
            let path = out.path.clone();
            move |error: std::io::Error| StorageError::of(&path, what, &error)
        };
        out.file.truncate(out.written).await.map_err(failed("truncate"))?;
        out.file.sync(false).await.map_err(failed("fsync"))?;
        let index_path = segment.index_path(&self.dir());
        out.index.seal(out.written as u32);
        let stored = fs::replace(&index_path, &out.index.encode(out.written)).await;
        stored.map_err(|error| StorageError::of(&index_path, "replace", &error))?;
        if !out.markers.is_empty() {
            // This must precede the removal of the markers. Otherwise a later transaction of the
            // same producer would seem aborted to consumers, or recovery would treat an ended
            // transaction as open.
            forget(&out.markers).await?;
        }
        // The journal must durably record that the replaced segments are closed. Otherwise recovery
        // would look for them, or write journaled bytes into them.
        if let Some(journal) = &self.home().journal {
            match journal.append(self.synced_entry(), &mut Vec::new()).await {
                Journaled::Durable => {}
                Journaled::NoRoom => return Err(Stop::Cancelled),
                Journaled::Failed(error) => return Err(error.into()),
            }
        }
        let path = segment.log_path(&self.dir());
        fs::rename_async(&out.path, &path).await.map_err(failed("rename"))?;
        if let Err(error) = fs::sync_dir(&self.dir()).await {
            let failure = StorageError::of(&self.dir(), "sync", &error);
            if !self.is_deleted() {
                // It is now unknown whether the old segments or the new one would be valid after a
                // crash.
                self.state.borrow_mut().offline = true;
                self.home().health.set_offline(&failure);
            }
            return Err(failure.into());
        }
        Ok(())
    }

    /// Replaces the source segments with `segment` in the log's list, and returns them. Returns
    /// `None` if any of them is gone.
    async fn replace(&self, sources: &[Source], segment: LogSegment) -> Option<Vec<LogSegment>> {
        self.begin_removing().await;
        let first = self.index_of(sources[0]);
        let is_there = |first: &usize| {
            let at = |(n, source): (usize, &Source)| self.index_of(*source) == Some(first + n);
            sources.iter().enumerate().all(at)
        };
        let replaced = first.filter(is_there).map(|first| {
            let mut state = self.state.borrow_mut();
            let state = &mut *state;
            let range = first..first + sources.len();
            let replaced: Vec<LogSegment> = state.segments.splice(range, [segment]).collect();
            let fewer = replaced.len() - 1;
            assert!(
                fewer <= state.positions.synced().segment,
                "only fsynced segments are compacted"
            );
            state.positions.on_segments_removed(fewer);
            self.count_slabs(state);
            replaced
        });
        self.state.borrow_mut().removing -= 1;
        let _ = self.end_flush(Ok(()));
        replaced
    }
}
