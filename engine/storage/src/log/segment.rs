//! One log segment: a file of batches, its index, and the slabs that cache its tail.

use crate::directory::open_file::OpenFile;
use crate::log::index::SegmentIndex;
use crate::log::segment_files::{Compacted, SegmentFiles, stem_of};
use crate::log::tail_cache::TailCache;
use model::limits::{BATCH_HEADER_BYTES, DISK_BLOCK_BYTES};
use model::{Offset, RecordBatch};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::lasting::LABEL_BYTES;
use runtime::page_cache::{CachedFile, Revocation};
use std::cell::Cell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The cached bytes of a segment from `position` on. Invariant: `position` is block-aligned.
pub(crate) struct Slab {
    pub(crate) position: u32,
    pub(crate) writer: ChunkWriter,
    /// The shared-memory buffer from which `writer` was copied, if `writer` is in private memory.
    /// It is kept so that its bytes can still be recovered after a process crash.
    pub(crate) original: Option<ChunkWriter>,
}

impl Slab {
    pub(crate) fn writers(self) -> impl Iterator<Item = ChunkWriter> {
        [Some(self.writer), self.original].into_iter().flatten()
    }

    /// The number of the slab's bytes that are marked in shared memory for the next broker process
    /// to recover after a crash.
    fn published_bytes(&self) -> usize {
        let published = self.original.as_ref().unwrap_or(&self.writer).published_bytes();
        assert!(published <= self.writer.filled(), "the published bytes are within the slab");
        published
    }

    pub(crate) fn end(&self) -> u32 {
        self.position + self.writer.filled() as u32
    }
}

/// A segment of a log. Invariant: slabs are adjacent, and the last one ends at `end`.
pub(crate) struct LogSegment {
    pub(crate) base: Offset,
    /// The segment's end offset and compaction count, if compaction wrote it. Its batches may then
    /// skip offsets.
    pub(crate) compacted: Option<Compacted>,
    /// The position after the last batch.
    pub(crate) end: u32,
    /// The file, while the log keeps it open.
    pub(crate) file: Option<Rc<OpenFile>>,
    /// A second handle to the segment file, through which fetches read it with the page cache.
    pub(crate) cached_file: Option<Rc<OpenFile<CachedFile>>>,
    /// The highest byte position that fetches have sent from the page cache. A socket may still
    /// reference those pages, so no batch is ever appended below it: if the log is truncated below
    /// this position, the next append rolls a new segment.
    pub(crate) page_cache_end: u32,
    /// Ends the zero-copy sends of this segment. Fetches then copy its records.
    pub(crate) sends: Revocation,
    /// The size of the file, including preallocated space.
    pub(crate) allocated: u64,
    /// The index, which is `None` until it is loaded.
    pub(crate) index: Option<SegmentIndex>,
    pub(crate) slabs: VecDeque<Slab>,
    /// The position from which all bytes are in shared-memory slabs. It is `None` if the newest
    /// slab is in private memory.
    pub(crate) lasting_from: Option<u32>,
    /// The bytes of the partial last block, kept while no slab holds them, because the next write
    /// rewrites that block.
    pub(crate) last_block: Vec<u8>,
    /// A batch boundary at or after the first cached byte. All batches from there on can be found
    /// in memory.
    pub(crate) boundary: u32,
    /// The base offset and position of the batch that the last read of the cache has found. The
    /// next search starts there, because the index lacks the batches that are not written yet.
    pub(crate) last_found: Cell<(Offset, u32)>,
    /// The time of its first append, in milliseconds since the Unix epoch. For a recovered segment,
    /// it is the time of recovery.
    pub(crate) began_ms: i64,
    /// The largest timestamp of its first batch, if that is known and the batch has one.
    pub(crate) first_timestamp: Option<i64>,
    /// The time of its last append by this process, in milliseconds since the Unix epoch.
    pub(crate) appended_ms: Option<i64>,
    /// The length of the segment when its index was last stored.
    pub(crate) index_length: Option<u32>,
    /// The position of a corrupt batch header, at which the index ends.
    pub(crate) corrupt_at: Option<u32>,
    /// The largest timestamp of a sealed segment, cached on first use.
    pub(crate) max_timestamp: Option<i64>,
}

/// The fields of a batch header that locate the batch.
pub(crate) struct Header {
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) bytes: u32,
    pub(crate) max_timestamp: i64,
}

impl Header {
    /// Reads the start of a batch. Any bytes are allowed.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; 43] = bytes.first_chunk()?;
        let base_offset = i64::from_be_bytes(bytes[..8].try_into().expect("8 bytes"));
        let delta = i32::from_be_bytes(bytes[23..27].try_into().expect("4 bytes"));
        Some(Self {
            base_offset: Offset(base_offset),
            last_offset: Offset(base_offset.checked_add(delta.into())?),
            bytes: RecordBatch::total_bytes(bytes)? as u32,
            max_timestamp: i64::from_be_bytes(bytes[35..43].try_into().expect("8 bytes")),
        })
    }
}

impl LogSegment {
    /// The segment with this base offset among the files of a directory.
    pub(crate) fn of(files: &SegmentFiles, base: Offset) -> Self {
        Self { compacted: files.compacted_at(base), ..Self::new(base) }
    }

    pub(crate) fn new(base: Offset) -> Self {
        Self {
            base,
            compacted: None,
            end: 0,
            file: None,
            cached_file: None,
            page_cache_end: 0,
            sends: Revocation::default(),
            allocated: 0,
            index: Some(SegmentIndex::new()),
            slabs: VecDeque::new(),
            lasting_from: None,
            last_block: Vec::new(),
            boundary: 0,
            last_found: Cell::new((base, 0)),
            began_ms: i64::MAX,
            first_timestamp: None,
            appended_ms: None,
            index_length: None,
            corrupt_at: None,
            max_timestamp: None,
        }
    }

    /// Closes the segment's files once their last user is done.
    pub(crate) fn close_files(&mut self) {
        (self.file, self.cached_file) = (None, None);
    }

    pub(crate) fn log_path(&self, dir: &Path) -> PathBuf {
        dir.join(stem_of(self.base, self.compacted) + ".log")
    }

    pub(crate) fn index_path(&self, dir: &Path) -> PathBuf {
        dir.join(stem_of(self.base, self.compacted) + ".idx")
    }

    /// The first cached position.
    pub(crate) fn cached_from(&self) -> u32 {
        self.slabs.front().map_or(self.end, |slab| slab.position)
    }

    /// Updates the times and the batch boundary before a batch is appended.
    pub(crate) fn begin_batch(&mut self, max_timestamp: i64, now_ms: i64) {
        if self.end == 0 {
            self.began_ms = now_ms;
            self.first_timestamp = (max_timestamp >= 0).then_some(max_timestamp);
        }
        self.appended_ms = Some(now_ms);
        if self.slabs.is_empty() {
            self.boundary = self.end;
        }
    }

    /// The header of the batch that starts at `position`, if it is cached.
    pub(crate) fn header_at(&self, position: u32) -> Option<Header> {
        let mut bytes = [0; 43];
        self.copy_cached(position, &mut bytes).then(|| Header::of(&bytes))?
    }

    /// Advances `boundary` to the first batch at or after `position`. The bytes up to there must be
    /// cached.
    pub(crate) fn move_boundary(&mut self, position: u32) {
        assert!(position <= self.end, "the position is within the segment");
        while self.boundary < position {
            let Some(header) = self.header_at(self.boundary) else {
                // Only the end of the segment has no batch header.
                self.boundary = self.end;
                return;
            };
            assert!(header.bytes > 0, "a batch has bytes");
            self.boundary += header.bytes;
        }
        assert!(self.boundary <= self.end, "the batch boundary is within the segment");
    }

    /// Adds the batches of a range that was just written to the index, if that is loaded.
    pub(crate) fn index_written(&mut self, from: u32, end: u32) {
        assert!(from <= end && end <= self.end, "the range is within the segment");
        let Some(mut index) = self.index.take() else { return };
        let mut position = from;
        let mut header = [0; BATCH_HEADER_BYTES];
        while position < end {
            assert!(self.copy_cached(position, &mut header), "the written range is still cached");
            let total = RecordBatch::total_bytes(&header).expect("61 bytes hold a length");
            let base = Offset(i64::from_be_bytes(header[..8].try_into().expect("8 bytes")));
            let max_timestamp = i64::from_be_bytes(header[35..43].try_into().expect("8 bytes"));
            index.on_batch(self.base, base, position, &header, max_timestamp);
            position += total as u32;
        }
        assert_eq!(position, end, "whole batches are written");
        self.index = Some(index);
    }

    /// Appends bytes to the slabs, taking new ones as needed.
    pub(crate) fn append(&mut self, mut bytes: &[u8], mut new_slab: impl FnMut() -> ChunkWriter) {
        while !bytes.is_empty() {
            if self.slabs.back().is_none_or(|slab| slab.writer.remaining() == 0) {
                let mut writer = new_slab();
                assert!(writer.filled() == 0 && writer.capacity().is_multiple_of(DISK_BLOCK_BYTES));
                let position = self.end - self.last_block.len() as u32;
                writer.append(&self.last_block);
                self.last_block.clear();
                assert!((position as usize).is_multiple_of(DISK_BLOCK_BYTES));
                self.lasting_from = if writer.is_in_shared_memory() {
                    self.lasting_from.or(Some(position))
                } else {
                    None
                };
                self.slabs.push_back(Slab { position, writer, original: None });
            }
            let slab = self.slabs.back_mut().expect("pushed above");
            let taken = slab.writer.append(bytes);
            assert!(taken > 0, "a slab with room accepts at least one byte");
            self.end += taken as u32;
            bytes = &bytes[taken..];
        }
        let ends = self.slabs.back().is_none_or(|slab| slab.end() == self.end);
        assert!(ends, "the last slab ends where the segment does");
    }

    /// Marks the shared-memory slabs from position `from` on as recoverable, so that the next
    /// process restores their bytes after a crash. `label` encodes, for a slab's position, the
    /// header that tells recovery where the bytes belong.
    pub(crate) fn publish(&mut self, from: u32, label: impl Fn(u32) -> [u8; LABEL_BYTES]) {
        assert!(from <= self.end, "the published position is within the segment");
        for slab in self.slabs.iter_mut().rev() {
            if slab.writer.is_in_shared_memory() {
                if slab.writer.published_bytes() == 0 {
                    slab.writer.set_label(&label(slab.position));
                }
                slab.writer.publish(slab.writer.filled());
            }
            if slab.position <= from {
                break;
            }
        }
    }

    /// Removes the mark for crash recovery from the shared-memory slabs that end at or before
    /// `end`, because the segment file now has their bytes.
    pub(crate) fn unpublish(&mut self, end: u32) {
        assert!(end <= self.end, "the written position is within the segment");
        let written = self.slabs.iter().rev().skip_while(|slab| slab.end() > end);
        for slab in written.take_while(|slab| slab.published_bytes() > 0) {
            slab.writer.publish(0);
            slab.original.iter().for_each(|original| original.publish(0));
        }
    }

    /// Removes the mark for crash recovery from all of the segment's shared-memory slabs. The
    /// marked bytes must already be in the segment file. A later `publish` labels and marks the
    /// slabs again.
    pub(crate) fn unpublish_all(&self) {
        for slab in &self.slabs {
            slab.original.iter().chain([&slab.writer]).for_each(|writer| writer.publish(0));
        }
    }

    /// Returns the slabs of a removed segment to the tail cache.
    pub(crate) fn retire_slabs(self, cache: &TailCache) {
        self.slabs.into_iter().flat_map(Slab::writers).for_each(|writer| cache.retire(writer));
    }

    /// Asserts the invariants that hold between changes of the segment.
    pub(crate) fn check(&self) {
        let adjacent = |at: usize| self.slabs[at].end() == self.slabs[at + 1].position;
        assert!((1..self.slabs.len()).all(|at| adjacent(at - 1)), "slabs are adjacent");
        let ends = self.slabs.back().is_none_or(|slab| slab.end() == self.end);
        assert!(ends, "the last slab ends where the segment does");
        assert!(self.boundary <= self.end, "the batch boundary is within the segment");
        assert!(self.cached_from() <= self.end, "the cached range starts within the segment");
        assert!(self.last_block.len() < DISK_BLOCK_BYTES, "last_block is shorter than a block");
        let is_block = |position: u32| (position as usize).is_multiple_of(DISK_BLOCK_BYTES);
        assert!(self.slabs.iter().all(|slab| is_block(slab.position)), "slabs begin at blocks");
    }

    /// Copies the cached bytes at `position` into `out`. Returns false unless all of them are
    /// cached.
    pub(crate) fn copy_cached(&self, mut position: u32, out: &mut [u8]) -> bool {
        let mut copied = 0;
        if position < self.cached_from()
            || u64::from(self.end) < u64::from(position) + out.len() as u64
        {
            return false;
        }
        let mut index = self.slab_index(position);
        while copied < out.len() {
            let Some(slab) = self.slabs.get(index) else { return false };
            let from = (position - slab.position) as usize;
            let bytes = &slab.writer.bytes()[from..];
            let taken = bytes.len().min(out.len() - copied);
            out[copied..copied + taken].copy_from_slice(&bytes[..taken]);
            copied += taken;
            position += taken as u32;
            index += 1;
        }
        true
    }

    /// Appends references to the cached bytes from `position` to `end` to `out`, without copying.
    pub(crate) fn share_cached(&self, position: u32, end: u32, out: &mut Vec<SharedBytes>) {
        assert!(self.cached_from() <= position, "the shared range is cached");
        assert!(position <= end && end <= self.end, "the range is within the segment");
        let mut position = position;
        for slab in self.slabs.range(self.slab_index(position)..) {
            if position >= end {
                break;
            }
            let to = slab.end().min(end);
            let range = (position - slab.position) as usize..(to - slab.position) as usize;
            out.push(slab.writer.share(range));
            position = to;
        }
        assert_eq!(position, end, "slabs are adjacent up to the end");
    }

    /// The index of the slab that holds a cached position.
    pub(crate) fn slab_index(&self, position: u32) -> usize {
        // Nearly all lookups concern the newest slabs, and a binary search would visit cold ones.
        let is_before = |slab: &Slab| slab.end() <= position;
        match self.slabs.iter().rev().take(4).position(is_before) {
            Some(newer) => self.slabs.len() - newer,
            None => self.slabs.partition_point(is_before),
        }
    }
}
