//! Block-aligned memory that the kernel, this thread and other threads can share without copying.
//!
//! A `Chunk` is written front to back by its single `ChunkWriter`. Written bytes are immutable and
//! may be shared as `SharedBytes`, also across threads. A `DiskRange` selects bytes for a disk
//! write. It may include padding that the writer can still overwrite, so safe code cannot read it.
#![allow(unsafe_code)]

pub(crate) use crate::lasting::{ALIGNMENT, HUGE_PAGE_BYTES};
use crate::lasting::{ChunkHeader, LABEL_BYTES, Part, TailMemory};
use crate::pages::whole_pages_bytes;
use crossbeam::queue::SegQueue;
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::VecDeque;
use std::ops::{Deref, Range};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// An allocation that is split into chunks. It uses huge pages if the system provides them.
struct Extent {
    start: NonNull<u8>,
    layout: Layout,
    /// Set when the first chunk of this extent is returned to the system.
    is_fragmented: AtomicBool,
}

// SAFETY: an extent holds only an address, a layout and an atomic flag, and never accesses its
// memory. Each part of the memory is owned by the chunk that uses it.
unsafe impl Send for Extent {}
// SAFETY: a shared reference exposes only the immutable address and layout and an atomic flag. Each
// part of the memory is owned by the chunk that uses it.
unsafe impl Sync for Extent {}

impl Extent {
    fn new(bytes: usize) -> Self {
        assert!(bytes > 0 && bytes.is_multiple_of(HUGE_PAGE_BYTES), "whole huge pages");
        let layout = Layout::from_size_align(bytes, HUGE_PAGE_BYTES).expect("far below isize::MAX");
        // SAFETY: the layout has a nonzero size, as asserted above.
        let start = unsafe { alloc(layout) };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout) };
        // SAFETY: the range was just allocated and consists of whole pages. If the call fails, the
        // extent merely uses small pages.
        unsafe { libc::madvise(start.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE) };
        Self { start, layout, is_fragmented: AtomicBool::new(false) }
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        // SAFETY: `new` allocated the memory with this layout. Every chunk holds an `Arc` of its
        // extent, so no chunk still uses the memory.
        unsafe { dealloc(self.start.as_ptr(), self.layout) };
    }
}

/// Memory with a fixed capacity, aligned for direct I/O.
pub(crate) struct Chunk {
    start: NonNull<u8>,
    capacity: usize,
    source: Source,
}

/// The origin of a chunk's memory, which determines how it is freed.
enum Source {
    Allocator,
    /// An anonymous mapping, which is unmapped on drop. An allocator might keep freed memory.
    System,
    /// An anonymous mapping that returns to this pool of spare chunks on drop, or is unmapped if
    /// the pool no longer exists.
    Spare(Weak<SegQueue<Chunk>>),
    /// The chunk is a part of an `Extent`, a larger huge-page allocation that several chunks share.
    Extent {
        extent_ref: Arc<Extent>,
    },
    /// The chunk is a part of the tail cache's shared-memory file. `unit` is the index of its first
    /// 8 KiB allocation unit in that file.
    Lasting {
        memory: Arc<TailMemory>,
        header: NonNull<ChunkHeader>,
        unit: usize,
    },
}

/// Chunks of at least this size are mapped directly instead of allocated.
const MAPPED_BYTES_MIN: usize = 256 * 1024;

// SAFETY: the bytes below a writer's `filled` never change while any `SharedBytes` exists. The
// bytes above it are accessed only through the single `ChunkWriter`, or by the kernel on its
// behalf.
unsafe impl Send for Chunk {}
// SAFETY: shared access reads only bytes below the writer's `filled`, which are immutable while
// they are shared. Only the single `ChunkWriter`, or the kernel on its behalf, writes above it.
unsafe impl Sync for Chunk {}

impl Chunk {
    pub(crate) fn new(capacity: usize) -> Self {
        assert!(capacity > 0, "a chunk is not empty");
        assert!(capacity <= i32::MAX as usize, "positions in a chunk fit in 32 bits");
        let capacity = capacity.next_multiple_of(ALIGNMENT);
        let layout = Self::layout(capacity);
        if capacity >= MAPPED_BYTES_MIN {
            let (protection, flags) =
                (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
            // SAFETY: this creates a new anonymous mapping at an address that the kernel chooses,
            // so it replaces no existing memory.
            let start =
                unsafe { libc::mmap(std::ptr::null_mut(), capacity, protection, flags, -1, 0) };
            if start == libc::MAP_FAILED {
                handle_alloc_error(layout);
            }
            let start = NonNull::new(start.cast()).expect("a mapping is not at zero");
            return Self { start, capacity, source: Source::System };
        }
        // The memory is not zeroed: that would fault in every page, and an idle connection uses
        // only one page of its chunk.
        // SAFETY: the layout has a nonzero size. Uninitialized bytes are never read: reads stay
        // below a writer's `filled`, and `disk_range` zeroes the part of its range above that.
        let start = unsafe { alloc(layout) };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout) };
        Self { start, capacity, source: Source::Allocator }
    }

    fn layout(capacity: usize) -> Layout {
        Layout::from_size_align(capacity, ALIGNMENT).expect("capacity is far below isize::MAX")
    }

    /// Faults in every page now, so that the first real use does not pay for it.
    fn prefault(&mut self) {
        for at in (0..self.capacity).step_by(ALIGNMENT) {
            // SAFETY: `at` is inside the chunk, and `&mut self` excludes all other access.
            unsafe { self.start.as_ptr().add(at).write_volatile(0) };
        }
    }

    fn at(&self, position: usize) -> *mut u8 {
        debug_assert!(position <= self.capacity);
        // SAFETY: callers pass a position of at most the capacity, so the pointer is inside the
        // chunk or one past its end.
        unsafe { self.start.as_ptr().add(position) }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let start = self.start.as_ptr();
        match self.source {
            // SAFETY: `new` allocated the memory with this layout, and this is its last owner.
            Source::Allocator => unsafe { dealloc(start, Self::layout(self.capacity)) },
            Source::System => {
                // SAFETY: `new` mapped the memory with this size, and this is its last owner.
                unsafe { libc::munmap(start.cast(), self.capacity) };
            }
            Source::Spare(ref pool) => {
                // The dropped chunk was the mapping's last owner, so `chunk` becomes its only one.
                let chunk =
                    Self { start: self.start, capacity: self.capacity, source: Source::System };
                if let Some(pool) = pool.upgrade() {
                    pool.push(chunk);
                }
            }
            Source::Lasting { ref memory, unit, .. } => memory.give_back(unit, self.capacity),
            // Other chunks may keep the extent alive, so this chunk's pages are returned to the
            // system now. `MADV_NOHUGEPAGE` stops the kernel from refilling them to form a huge
            // page. That advice covers the whole extent, because advising parts would split it into
            // separate mappings, and a process may have only 65,530.
            Source::Extent { extent_ref: ref keeps } => {
                if !keeps.is_fragmented.swap(true, Ordering::Relaxed) {
                    let (extent, advice) = (keeps.start.as_ptr(), libc::MADV_NOHUGEPAGE);
                    // SAFETY: the range is the whole pages of the live extent, and this advice does
                    // not change their contents.
                    unsafe { libc::madvise(extent.cast(), keeps.layout.size(), advice) };
                }
                let bytes = whole_pages_bytes(self.capacity);
                // SAFETY: `make_chunk` gave these whole pages to this chunk alone. The chunk is
                // being dropped, so no reader of the discarded contents remains.
                unsafe { libc::madvise(start.cast(), bytes, libc::MADV_DONTNEED) };
            }
        }
    }
}

/// The one writer of a chunk. Invariant: `filled <= capacity`.
pub struct ChunkWriter {
    chunk: Arc<Chunk>,
    /// A copy of the chunk's address. An append to one of thousands of logs then touches only the
    /// bytes that it writes, and not the cache line with the chunk's reference count.
    start: NonNull<u8>,
    /// If the chunk is in shared memory, its header (a label and a valid length), which the
    /// restarted broker reads after a crash.
    header: Option<NonNull<ChunkHeader>>,
    capacity: u32,
    filled: u32,
}

// SAFETY: both pointers refer to memory that `chunk` keeps alive and that is tied to no thread. A
// writer that moves to another thread is still the only writer of its chunk.
unsafe impl Send for ChunkWriter {}

/// Copies of at least this many bytes bypass the CPU caches.
#[cfg(any(test, target_arch = "x86_64"))]
const PAST_CACHE_BYTES_MIN: usize = 8 * 1024;

/// Copies `len` bytes between ranges that do not overlap. A long copy uses non-temporal stores, so
/// that its cold target is not read into the cache only to be overwritten.
///
/// Under bulk produce load this cut the broker's user CPU per GB from 0.70 to 0.53 (medians of five
/// interleaved runs), with no loss for consumers at the log end.
///
/// # Safety
/// As for `copy_nonoverlapping`: `from` is valid for reads and `to` for writes of `len` bytes, and
/// the two ranges do not overlap.
unsafe fn copy_past_cache(from: *const u8, to: *mut u8, len: usize) {
    #[cfg(target_arch = "x86_64")]
    if len >= PAST_CACHE_BYTES_MIN {
        use std::arch::x86_64::{__m128i, _mm_sfence, _mm_stream_si128};
        const LINE: usize = 64;
        // SAFETY: the caller guarantees two valid, disjoint ranges of `len` bytes. They are split
        // into a head that aligns the target (shorter than a line, and so than `len`), whole cache
        // lines, and a tail, so every access is in bounds. The loads need no alignment, and the
        // non-temporal stores are aligned to 16 bytes. The fence orders those stores before any
        // later store that publishes the bytes.
        unsafe {
            let head = to.align_offset(LINE);
            std::ptr::copy_nonoverlapping(from, to, head);
            let (mut from, mut to, mut left) = (from.add(head), to.add(head), len - head);
            while left >= LINE {
                // A loop over the four parts would make debug builds five times slower.
                let (line, target) = (from.cast::<[__m128i; 4]>().read_unaligned(), to.cast());
                _mm_stream_si128(target, line[0]);
                _mm_stream_si128(target.add(1), line[1]);
                _mm_stream_si128(target.add(2), line[2]);
                _mm_stream_si128(target.add(3), line[3]);
                (from, to, left) = (from.add(LINE), to.add(LINE), left - LINE);
            }
            std::ptr::copy_nonoverlapping(from, to, left);
            _mm_sfence();
        }
        return;
    }
    // SAFETY: the caller guarantees two valid, disjoint ranges of `len` bytes.
    unsafe { std::ptr::copy_nonoverlapping(from, to, len) };
}

impl ChunkWriter {
    /// Creates a chunk of at least `capacity` bytes that belongs to no pool.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self::from_chunk(Arc::new(Chunk::new(capacity)))
    }

    /// Like `with_capacity`, for a caller that fills the whole chunk at once. A large chunk uses
    /// huge pages if the system provides them.
    #[must_use]
    pub fn to_fill(capacity: usize) -> Self {
        let chunk = Chunk::new(capacity);
        if matches!(chunk.source, Source::System) {
            // SAFETY: the range is this chunk's own mapping and consists of whole pages. If the
            // call fails, the chunk merely uses small pages.
            unsafe {
                libc::madvise(chunk.start.as_ptr().cast(), chunk.capacity, libc::MADV_HUGEPAGE)
            };
        }
        Self::from_chunk(Arc::new(chunk))
    }

    /// Creates a writer for a memory-mapped chunk. When the last reference to the chunk is dropped,
    /// its memory returns to `pool` for reuse.
    pub(crate) fn returning(mut chunk: Chunk, pool: Weak<SegQueue<Chunk>>) -> Self {
        assert!(matches!(chunk.source, Source::System), "only mappings return to a pool");
        chunk.source = Source::Spare(pool);
        Self::from_chunk(Arc::new(chunk))
    }

    /// Starts writing at position 0. The caller must hold the only reference to `chunk`.
    fn from_chunk(chunk: Arc<Chunk>) -> Self {
        let (start, capacity) = (chunk.start, chunk.capacity as u32);
        let header = match chunk.source {
            Source::Lasting { header: reported, .. } => Some(reported),
            _ => None,
        };
        let writer = Self { chunk, start, header, capacity, filled: 0 };
        // The length in the shared-memory header is reset before any byte changes, so that a broker
        // that restarts after a crash never reads new bytes under the old label.
        writer.publish(0);
        writer
    }

    /// Whether the chunk is in shared memory, which survives a crash of the process.
    #[must_use]
    pub fn is_in_shared_memory(&self) -> bool {
        self.header.is_some()
    }

    /// The number of bytes that the restarted broker could recover from this chunk after a crash,
    /// as set by `publish`. It is 0 if the chunk is not in shared memory.
    #[must_use]
    pub fn published_bytes(&self) -> usize {
        // SAFETY: the header is in the shared-memory mapping, which the chunk keeps alive, and
        // `self` holds the chunk.
        self.header.map_or(0, |reported| unsafe { reported.as_ref() }.bytes())
    }

    /// Publishes the first `bytes` bytes, so that the next process can recover them after a crash.
    /// This has no effect unless the chunk is in shared memory.
    pub fn publish(&self, bytes: usize) {
        assert!(bytes <= self.filled(), "only written bytes are published");
        if let Some(header) = self.header {
            // SAFETY: the header is in the shared-memory mapping, which the chunk keeps alive, and
            // `self` holds the chunk.
            unsafe { header.as_ref() }.set_bytes(bytes);
        }
    }

    /// If the chunk is in shared memory, keeps its published (recoverable) bytes for the next
    /// broker process. This process never reuses the memory.
    fn preserve(&self) {
        if let Source::Lasting { memory, unit, .. } = &self.chunk.source {
            memory.preserve(*unit, self.capacity());
        }
    }

    /// Writes the label in the chunk's shared-memory header, which describes the contents to a
    /// broker that restarts after a crash. The recoverable length is 0 until the next `publish`.
    pub fn set_label(&mut self, label: &[u8; LABEL_BYTES]) {
        if let Some(header) = self.header {
            // SAFETY: the header is in the shared-memory mapping, which the chunk keeps alive.
            // `self` is the chunk's only writer and is borrowed mutably.
            unsafe { ChunkHeader::set_label(header.as_ptr(), label) };
        }
    }

    fn at(&self, position: usize) -> *mut u8 {
        debug_assert!(position <= self.capacity());
        // SAFETY: callers pass a position of at most the capacity, and the chunk lives as long as
        // `self`.
        unsafe { self.start.as_ptr().add(position) }
    }

    /// The number of bytes written so far.
    #[must_use]
    pub fn filled(&self) -> usize {
        self.filled as usize
    }

    /// The size of the chunk in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity as usize
    }

    /// The number of bytes that can still be appended.
    #[must_use]
    pub fn remaining(&self) -> usize {
        (self.capacity - self.filled) as usize
    }

    /// The bytes written so far.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the bytes below `filled` are initialized, and they do not change while `self` is
        // borrowed.
        unsafe { std::slice::from_raw_parts(self.at(0), self.filled()) }
    }

    /// Appends as much of `bytes` as fits, and returns the number of bytes appended.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.remaining());
        // SAFETY: `taken` is at most `remaining`, so the target is inside the chunk. It is above
        // `filled`, where only this writer writes. `bytes` cannot overlap it, because shared bytes
        // lie below `filled`.
        unsafe { copy_past_cache(bytes.as_ptr(), self.at(self.filled()), taken) };
        self.filled += taken as u32;
        crate::copy_count::record_copy(taken);
        taken
    }

    /// Appends bytes that will be read at once, and therefore stay in the CPU cache. They must fit.
    pub fn append_cached(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.remaining(), "the bytes fit in the chunk");
        // SAFETY: the assertion keeps the target inside the chunk. It is above `filled`, where only
        // this writer writes. `bytes` cannot overlap it, because shared bytes lie below `filled`.
        unsafe { self.at(self.filled()).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.filled += bytes.len() as u32;
        crate::copy_count::record_copy(bytes.len());
    }

    /// Shares a range of the written bytes without copying them.
    #[must_use]
    pub fn share(&self, range: Range<usize>) -> SharedBytes {
        assert!(
            range.start <= range.end && range.end <= self.filled(),
            "only written bytes are shared"
        );
        SharedBytes {
            chunk: Arc::clone(&self.chunk),
            start: range.start as u32,
            len: (range.end - range.start) as u32,
        }
    }

    /// Selects `range` for a disk write. Any part above `filled` is padding and is zeroed first.
    pub fn disk_range(&mut self, range: Range<usize>) -> DiskRange {
        assert!(range.start <= range.end && range.end <= self.capacity());
        if range.end > self.filled() {
            // SAFETY: the assertion keeps the padding inside the chunk. It is above `filled`, where
            // only this writer writes.
            unsafe {
                let padding = range.end - self.filled();
                std::ptr::write_bytes(self.at(self.filled()), 0, padding);
            }
        }
        DiskRange { chunk: Arc::clone(&self.chunk), start: range.start, len: range.len() }
    }

    /// Zeroes the space above `filled`, which may have bytes of the chunk's earlier uses.
    pub fn zero_rest(&mut self) {
        drop(self.disk_range(0..self.capacity()));
    }

    /// The address and length of the unwritten space that the kernel may fill, at most `len_max`
    /// bytes.
    pub(crate) fn spare(&mut self, len_max: usize) -> (*mut u8, usize) {
        (self.at(self.filled()), self.remaining().min(len_max))
    }

    /// Marks `bytes` bytes as written, after the kernel wrote them to the space from `spare`.
    pub(crate) fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.remaining(), "the kernel wrote within the spare");
        self.filled += bytes as u32;
    }
}

/// An immutable range of a chunk. It is cheap to clone and to send to another thread.
#[derive(Clone)]
pub struct SharedBytes {
    chunk: Arc<Chunk>,
    start: u32,
    len: u32,
}

impl SharedBytes {
    /// Copies `bytes` into a new chunk. This is meant for control paths and tests.
    #[must_use]
    pub fn copy_of(bytes: &[u8]) -> Self {
        let mut writer = ChunkWriter::with_capacity(bytes.len().max(1));
        writer.append(bytes);
        writer.share(0..bytes.len())
    }

    /// The size of the chunk that these bytes keep alive.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.chunk.capacity
    }

    /// A subrange of these bytes, without a copy.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len());
        Self {
            chunk: Arc::clone(&self.chunk),
            start: self.start + range.start as u32,
            len: range.len() as u32,
        }
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the range was below `filled` when it was shared, so it is initialized and
        // immutable. The chunk lives as long as `self`.
        unsafe { std::slice::from_raw_parts(self.chunk.at(self.start as usize), self.len as usize) }
    }
}

/// A range of a chunk for a disk write. It may end in padding that the writer can still overwrite,
/// so safe code cannot read it.
pub struct DiskRange {
    chunk: Arc<Chunk>,
    start: usize,
    len: usize,
}

impl DiskRange {
    /// The length in bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn start_ptr(&self) -> *const u8 {
        self.chunk.at(self.start)
    }

    /// Removes the first `bytes` bytes from the range after they were written to disk.
    pub(crate) fn skip(&mut self, bytes: usize) {
        assert!(bytes <= self.len);
        self.start += bytes;
        self.len -= bytes;
    }

    /// Copies the current bytes, including the padding.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        // SAFETY: the range is inside a chunk that `self` keeps alive. Every byte is initialized:
        // it was written, or `disk_range` zeroed it. No write races with the copy, because only the
        // simulated disk calls this, on the writer's own thread, while no append runs.
        unsafe { std::slice::from_raw_parts(self.start_ptr(), self.len).to_vec() }
    }
}

/// A pool of equally sized chunks that allocates nothing once it is warm. The pool belongs to one
/// thread. Other threads may read its chunks, and a retired chunk is reused after its last reader
/// has dropped it.
pub struct ChunkPool {
    chunk_bytes: usize,
    chunks_max: usize,
    chunks_allocated: usize,
    retired: VecDeque<Arc<Chunk>>,
    /// The retired chunks that are not reused before `zero_stale` has zeroed them.
    stale: Vec<Arc<Chunk>>,
    /// Whether chunks are parts of huge-page extents rather than separate allocations.
    uses_extents: bool,
    /// The extent from which the next chunk is taken, and the position in it.
    extent: Option<(Arc<Extent>, usize)>,
    /// The shared memory from which chunks are taken while it has space.
    lasting: Option<Arc<TailMemory>>,
}

impl ChunkPool {
    /// Creates a pool of at most `chunks_max` chunks of `chunk_bytes` each. `chunks_ready` of them
    /// are allocated and faulted in now.
    #[must_use]
    pub fn new(chunk_bytes: usize, chunks_max: usize, chunks_ready: usize) -> Self {
        Self::with_options(chunk_bytes, chunks_max, chunks_ready, false, None)
    }

    /// Creates an unlimited pool that takes its chunks from shared memory while that has space.
    #[must_use]
    pub fn in_shared_memory(chunk_bytes: usize, memory: &Arc<TailMemory>) -> Self {
        Self::with_options(chunk_bytes, usize::MAX, 0, false, Some(Arc::clone(memory)))
    }

    /// Like `new`, but the chunks use huge pages if the system provides them on request
    /// (`/sys/kernel/mm/transparent_hugepage/enabled` is `madvise` or `always`).
    #[must_use]
    pub fn of_huge_pages(chunk_bytes: usize, chunks_max: usize, chunks_ready: usize) -> Self {
        assert!(chunk_bytes <= HUGE_PAGE_BYTES);
        Self::with_options(chunk_bytes, chunks_max, chunks_ready, true, None)
    }

    fn with_options(
        chunk_bytes: usize,
        chunks_max: usize,
        chunks_ready: usize,
        uses_extents: bool,
        lasting: Option<Arc<TailMemory>>,
    ) -> Self {
        let ready = chunks_ready.min(chunks_max);
        let retired = VecDeque::with_capacity(chunks_max.min(ready.max(64)));
        let mut pool = Self {
            chunk_bytes,
            chunks_max,
            chunks_allocated: ready,
            retired,
            stale: Vec::new(),
            extent: None,
            uses_extents,
            lasting,
        };
        for _ in 0..ready {
            let mut chunk = pool.make_chunk();
            chunk.prefault();
            pool.retired.push_back(Arc::new(chunk));
        }
        pool
    }

    fn make_chunk(&mut self) -> Chunk {
        if let Some(memory) = &self.lasting
            && let Some(Part { start, header: reported, unit }) = memory.take(self.chunk_bytes)
        {
            let source = Source::Lasting { memory: Arc::clone(memory), header: reported, unit };
            return Chunk { start, capacity: self.chunk_bytes, source };
        }
        if !self.uses_extents {
            return Chunk::new(self.chunk_bytes);
        }
        let capacity = self.chunk_bytes.next_multiple_of(ALIGNMENT);
        // Chunks share no page, because a dropped chunk discards the contents of its pages.
        let stride = whole_pages_bytes(capacity);
        // An extent (one huge-page allocation) fits at least 16 chunks, so little of it is unused.
        let extent_bytes = (16 * stride).next_multiple_of(HUGE_PAGE_BYTES);
        let (extent, at) = match self.extent.take() {
            Some((extent, at)) if at + stride <= extent_bytes => (extent, at),
            _ => (Arc::new(Extent::new(extent_bytes)), 0),
        };
        // SAFETY: `at + stride` is at most the size of the extent, so the pointer is inside its
        // allocation.
        let start = unsafe { extent.start.add(at) };
        self.extent = Some((Arc::clone(&extent), at + stride));
        Chunk { start, capacity, source: Source::Extent { extent_ref: extent } }
    }

    /// Returns an empty chunk, or `None` if the pool is at its limit and finds none to reuse.
    pub fn take(&mut self) -> Option<ChunkWriter> {
        let retired = self.take_retired();
        retired.or_else(|| (self.chunks_allocated < self.chunks_max).then(|| self.allocate()))
    }

    /// Returns a writer for a chunk that was given back to the pool and has no readers left. At
    /// most 16 chunks are examined.
    pub fn take_retired(&mut self) -> Option<ChunkWriter> {
        for _ in 0..self.retired.len().min(16) {
            let mut chunk = self.retired.pop_front()?;
            if Arc::get_mut(&mut chunk).is_some() {
                return Some(ChunkWriter::from_chunk(chunk));
            }
            self.retired.push_back(chunk);
        }
        None
    }

    /// Allocates a new chunk, ignoring the limit.
    pub fn allocate(&mut self) -> ChunkWriter {
        self.chunks_allocated += 1;
        ChunkWriter::from_chunk(Arc::new(self.make_chunk()))
    }

    /// Frees one retired chunk that has no readers. Returns false if it finds none.
    pub fn release_one(&mut self) -> bool {
        let released = self.take_retired().is_some();
        self.chunks_allocated -= usize::from(released);
        released
    }

    /// Returns an empty chunk even if the pool is at its limit. The pool then exceeds the limit
    /// until chunks are retired. This is for callers that have nothing to evict and whose demand is
    /// bounded elsewhere.
    pub fn take_or_grow(&mut self) -> ChunkWriter {
        self.take().unwrap_or_else(|| self.allocate())
    }

    /// Returns a chunk to the pool. It is reused once no `SharedBytes` refers to it.
    pub fn retire(&mut self, writer: ChunkWriter) {
        if writer.capacity() != self.chunk_bytes.next_multiple_of(ALIGNMENT) {
            return;
        }
        let mut chunk = writer.chunk;
        // A chunk that was allocated because the shared memory was full is freed, unless it still
        // has readers.
        let is_fallback = self.lasting.is_some() && !matches!(chunk.source, Source::Lasting { .. });
        if self.chunks_allocated > self.chunks_max
            || is_fallback && Arc::get_mut(&mut chunk).is_some()
        {
            self.chunks_allocated -= 1;
        } else {
            self.retired.push_back(chunk);
        }
    }

    /// Withholds all retired chunks until `zero_stale` has zeroed them.
    pub fn mark_retired_stale(&mut self) {
        self.stale.extend(self.retired.drain(..));
    }

    /// Zeroes the withheld chunks that have no readers left, and makes them available again.
    pub fn zero_stale(&mut self) {
        for chunk in self.stale.extract_if(.., |chunk| Arc::get_mut(chunk).is_some()) {
            let mut writer = ChunkWriter::from_chunk(chunk);
            writer.zero_rest();
            self.retired.push_back(writer.chunk);
        }
    }

    /// Removes a shared-memory chunk from the pool permanently, so that the next broker process can
    /// still recover the bytes that were published in it.
    pub fn preserve(&mut self, writer: &ChunkWriter) {
        writer.preserve();
        self.chunks_allocated -= usize::from(writer.capacity() == self.chunk_bytes);
    }

    /// The size of a chunk before it is rounded up to `ALIGNMENT`.
    pub(crate) fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// The number of retired chunks that have not been reused.
    #[must_use]
    pub fn spare(&self) -> usize {
        self.retired.len()
    }

    /// The total size of the retired chunks that still have readers.
    #[must_use]
    pub fn pinned_bytes(&self) -> usize {
        let retired = self.retired.iter().chain(&self.stale);
        retired.filter(|chunk| Arc::strong_count(chunk) > 1).count() * self.chunk_bytes
    }

    /// The total size of the chunks that the pool has allocated and not released.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.chunks_allocated * self.chunk_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_copies_are_correct_at_any_alignment() {
        let source: Vec<u8> = (0..3 * PAST_CACHE_BYTES_MIN).map(|n| (n % 251) as u8).collect();
        for at in [0, 1, 15, 16, 63, 64, 100] {
            for from in [0, 1, 33, 64] {
                let odd =
                    [PAST_CACHE_BYTES_MIN - 1, PAST_CACHE_BYTES_MIN, 2 * PAST_CACHE_BYTES_MIN + 77];
                for len in odd {
                    let mut writer = ChunkWriter::with_capacity(at + len + 1);
                    writer.append(&vec![9; at]);
                    assert_eq!(writer.append(&source[from..from + len]), len);
                    writer.append(&[7]);
                    let bytes = writer.bytes();
                    assert!(bytes[..at].iter().all(|byte| *byte == 9), "{at} {from} {len}");
                    assert_eq!(bytes[at..at + len], source[from..from + len], "{at} {from} {len}");
                    assert_eq!(bytes[at + len..], [7]);
                }
            }
        }
    }

    #[test]
    fn a_chunk_is_reused_only_when_its_last_reader_is_gone() {
        let mut pool = ChunkPool::new(4096, 1, 1);
        let mut writer = pool.take().unwrap();
        writer.append(b"hello");
        let shared = writer.share(1..4);
        pool.retire(writer);
        assert!(pool.take().is_none(), "the chunk still has a reader");
        assert!(!pool.release_one(), "a chunk with a reader stays in the accounting");
        assert_eq!(pool.allocated_bytes(), 4096);
        assert_eq!(&*shared, b"ell");
        drop(shared);
        assert_eq!(pool.take().unwrap().filled(), 0);
    }

    #[test]
    fn huge_page_extent_is_released_chunk_by_chunk() {
        let mut pool = ChunkPool::of_huge_pages(128 * 1024, usize::MAX, 20);
        let mut kept = pool.take().unwrap();
        kept.append(b"stays");
        let resident = || {
            let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let start = kept.at(0) as usize / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
            let mut inside = false;
            let mut kilobytes = 0;
            for line in smaps.lines() {
                let range = line.split(' ').next().and_then(|range| range.split_once('-'));
                let at = range.and_then(|(from, _)| usize::from_str_radix(from, 16).ok());
                inside = at.map_or(inside, |at| (start..start + HUGE_PAGE_BYTES).contains(&at));
                if let Some(rss) = line.strip_prefix("Rss:").filter(|_| inside) {
                    kilobytes += rss.trim().trim_end_matches(" kB").parse::<usize>().unwrap();
                }
            }
            kilobytes
        };
        while pool.release_one() {}
        assert_eq!(pool.allocated_bytes(), 128 * 1024, "only the chunk in use remains");
        let left = resident();
        assert!((4..=128).contains(&left), "{left} KiB of its huge page are left");
        assert_eq!(kept.bytes(), b"stays");
    }

    #[test]
    fn dropped_chunk_leaves_its_neighbours_intact_with_any_page_size() {
        for (page_kib, chunk_kib) in [(4, 1060), (16, 1060), (64, 1060), (64, 4), (256, 128)] {
            crate::pages::EMULATED_BYTES.set(page_kib * 1024);
            let content = vec![7; chunk_kib * 1024];
            let mut pool = ChunkPool::of_huge_pages(content.len(), usize::MAX, 0);
            let mut chunks: Vec<_> = (0..20).map(|_| pool.allocate()).collect();
            chunks.iter_mut().for_each(|chunk| assert_eq!(chunk.append(&content), content.len()));
            // Each chunk is checked after its predecessor has been dropped.
            for chunk in chunks {
                assert!(chunk.bytes() == content, "{chunk_kib} KiB in pages of {page_kib} KiB");
                assert!(chunk.at(0).addr().is_multiple_of(page_kib * 1024));
            }
        }
    }

    #[test]
    fn padding_is_zeroed_when_a_chunk_is_used_again() {
        let mut pool = ChunkPool::new(4096, 1, 1);
        let mut writer = pool.take().unwrap();
        writer.append(&[0xaa; 4096]);
        pool.retire(writer);
        let mut writer = pool.take().unwrap();
        writer.append(b"x");
        let bytes = writer.disk_range(0..4096).snapshot();
        assert_eq!(bytes[0], b'x');
        assert!(bytes[1..].iter().all(|&b| b == 0));
    }
}
