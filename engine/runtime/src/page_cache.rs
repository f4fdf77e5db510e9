//! Files that are read through the page cache, and verified ranges of them that a socket can send.
//!
//! A verification holds only for the pages that were verified. Once the kernel has evicted one, the
//! next read takes it from the disk again. Readahead is therefore off, every read first checks that
//! the verified pages in its way are still resident, and every send checks its own.
#![allow(unsafe_code)]

use crate::buffer::{ChunkWriter, SharedBytes};
use crate::clock::{self, Nanos};
use crate::descriptor::Descriptor;
use crate::file::{File, OpenOptions};
use crate::thread_core::with_simulation;
use crate::uring_denial::filter_kills_mincore;
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::os::fd::RawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// The time after which a file's ranges in the page cache no longer count as verified. They expire
/// because another program, such as a backup, can reload evicted pages unnoticed.
const VERIFIED_FOR: Duration = Duration::from_secs(10 * 60);
/// The maximum number of disjoint verified byte ranges that a `CachedFile` remembers.
const RANGES_MAX: usize = 256;

/// Decides whether the bytes of a range are still the ones that were verified.
pub type Check = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// A read-only file of this thread. Its bytes must not change while anyone can send them.
pub struct CachedFile {
    shared: Arc<Shared>,
    /// The byte ranges of the file whose pages were verified. They are sorted, and neither overlap
    /// nor touch.
    verified: RefCell<Vec<Range<u64>>>,
    /// The value of the invalidation counter `Shared::generation` when the ranges in `verified`
    /// were recorded. They are valid only while the counter keeps this value.
    generation: Cell<u64>,
    expires_at: Cell<Nanos>,
    /// Whether all other reads of the file bypass the page cache. Otherwise they could reload an
    /// evicted page unnoticed, so nothing counts as verified.
    is_only_reader: bool,
}

struct Shared {
    file: File,
    /// An invalidation counter. After an increment, no byte range of the file counts as verified
    /// any more, including every existing `FileRange`.
    generation: AtomicU64,
}

impl Shared {
    fn outdate(&self) {
        self.generation.fetch_add(1, SeqCst);
    }
}

/// Verified bytes of a file. The range keeps the file open, and can move to another thread.
#[derive(Clone)]
pub struct FileRange {
    shared: Arc<Shared>,
    generation: u64,
    positions: Range<u64>,
    check: Check,
}

/// The size of the pages of the page cache.
#[must_use]
pub fn page_bytes() -> u64 {
    // SAFETY: the call takes and returns only numbers.
    with_simulation(|_| 4096).unwrap_or_else(|| unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64)
}

fn whole_pages(range: &Range<u64>) -> Range<u64> {
    let page = page_bytes();
    range.start / page * page..range.end.next_multiple_of(page)
}

/// Whether all pages of a range are in the page cache. The mapping is never accessed, so it neither
/// faults nor counts as resident memory. A failure counts as not resident.
fn is_resident(fd: RawFd, range: &Range<u64>) -> bool {
    const PAGES_AT_ONCE: usize = 512;
    let pages = whole_pages(range);
    if let Some(is_resident) = with_simulation(|simulation| simulation.is_resident(fd, &pages)) {
        return is_resident;
    }
    if filter_kills_mincore() {
        return false;
    }
    let (bytes, page) = ((pages.end - pages.start) as usize, page_bytes() as usize);
    let (null, offset) = (std::ptr::null_mut(), pages.start as libc::off_t);
    // SAFETY: this asks for a new mapping anywhere.
    let start = unsafe { libc::mmap(null, bytes, libc::PROT_NONE, libc::MAP_SHARED, fd, offset) };
    if start == libc::MAP_FAILED {
        return false;
    }
    let mut states = [0u8; PAGES_AT_ONCE];
    let is_resident = (0..bytes).step_by(PAGES_AT_ONCE * page).all(|at| {
        let states = &mut states[..((bytes - at) / page).min(PAGES_AT_ONCE)];
        // SAFETY: the pages are within the mapping, and `states` has one byte for each.
        let result =
            unsafe { libc::mincore(start.byte_add(at), states.len() * page, states.as_mut_ptr()) };
        result == 0 && states.iter().all(|state| state & 1 == 1)
    });
    // SAFETY: this is the mapping that was created above.
    unsafe { libc::munmap(start, bytes) };
    is_resident
}

impl CachedFile {
    /// Opens `path`. `others_are_direct` says whether its other descriptors ask for direct I/O.
    ///
    /// # Errors
    /// As open(2).
    pub fn open(path: &Path, others_are_direct: bool) -> io::Result<Self> {
        let direct = OpenOptions { direct: true, ..OpenOptions::default() };
        let is_only_reader = others_are_direct && File::open(path, direct)?.is_direct();
        let file = File::open(path, OpenOptions::default())?;
        if file.descriptor().is_some() {
            // SAFETY: the descriptor is open, and the call takes only numbers.
            unsafe { libc::posix_fadvise(file.raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) };
        }
        let shared = Arc::new(Shared { file, generation: AtomicU64::new(0) });
        let (verified, generation, expires_at) = Default::default();
        Ok(Self { shared, verified, generation, expires_at, is_only_reader })
    }

    /// Reads through the page cache, as [`File::read_at`] does. If a verified page of the range was
    /// evicted, all verifications of the file are invalidated first, because the read reloads that
    /// page.
    pub async fn read_at(
        &self,
        into: ChunkWriter,
        position: u64,
        len: usize,
    ) -> (io::Result<usize>, ChunkWriter) {
        let pages = whole_pages(&(position..position + len as u64));
        let is_evicted = |verified: &Range<u64>| {
            let overlap = verified.start.max(pages.start)..verified.end.min(pages.end);
            !overlap.is_empty() && !is_resident(self.shared.file.raw_fd(), &overlap)
        };
        if self.verified.borrow().iter().any(is_evicted) {
            self.verified.borrow_mut().clear();
            self.shared.outdate();
        }
        self.shared.file.read_at(into, position, len).await
    }

    /// Evicts a range from the page cache, so that the next read takes it from the disk.
    pub fn evict(&self, range: &Range<u64>) {
        let (fd, pages) = (self.shared.file.raw_fd(), whole_pages(range));
        let (at, len) = (pages.start as libc::off_t, (pages.end - pages.start) as libc::off_t);
        if with_simulation(|simulation| simulation.evict(fd, pages)).is_none() {
            // SAFETY: the descriptor is open, and the call takes only numbers.
            unsafe { libc::posix_fadvise(fd, at, len, libc::POSIX_FADV_DONTNEED) };
        }
    }

    /// Records that the caller has just read and verified these bytes.
    pub fn mark_verified(&self, mut range: Range<u64>) {
        assert!(!range.is_empty(), "a verified range has bytes");
        if !self.is_only_reader {
            return;
        }
        if !self.is_current() || self.verified.borrow().len() >= RANGES_MAX {
            self.verified.borrow_mut().clear();
            self.generation.set(self.shared.generation.fetch_add(1, SeqCst) + 1);
            self.expires_at.set(clock::now() + VERIFIED_FOR);
        }
        let mut verified = self.verified.borrow_mut();
        let first = verified.partition_point(|other| other.end < range.start);
        let end = verified.partition_point(|other| other.start <= range.end);
        for other in &verified[first..end] {
            range = range.start.min(other.start)..range.end.max(other.end);
        }
        verified.splice(first..end, [range]);
    }

    /// Returns the range for a send, if it was verified and has stayed in the page cache.
    pub fn lend(&self, positions: Range<u64>, check: &Check) -> Option<FileRange> {
        let covers = |one: &Range<u64>| one.start <= positions.start && positions.end <= one.end;
        if !self.is_current() || !self.verified.borrow().iter().any(covers) {
            return None;
        }
        let (shared, check) = (Arc::clone(&self.shared), Arc::clone(check));
        let generation = self.generation.get();
        Some(FileRange { shared, generation, positions, check }).filter(FileRange::is_verified)
    }

    fn is_current(&self) -> bool {
        clock::now() < self.expires_at.get()
            && self.shared.generation.load(SeqCst) == self.generation.get()
    }
}

impl Drop for CachedFile {
    /// Invalidates the verification of the ranges that are still to be sent, because a later read
    /// through another descriptor could reload their pages unnoticed.
    fn drop(&mut self) {
        self.shared.outdate();
    }
}

impl FileRange {
    /// The number of bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        (self.positions.end - self.positions.start) as usize
    }

    pub(crate) fn position(&self) -> u64 {
        self.positions.start
    }

    pub(crate) fn file(&self) -> (RawFd, Option<&Arc<Descriptor>>) {
        (self.shared.file.raw_fd(), self.shared.file.descriptor())
    }

    /// Whether the page cache still has the pages that were verified for this range. A reader
    /// increments the file's invalidation counter (`generation`) before it reloads a page, so that
    /// counter is compared last.
    pub(crate) fn is_verified(&self) -> bool {
        is_resident(self.shared.file.raw_fd(), &self.positions)
            && self.shared.generation.load(SeqCst) == self.generation
    }

    /// Reads the bytes into memory, and verifies them again.
    ///
    /// # Errors
    /// As preadv(2), or `InvalidData` if the file was truncated or the bytes have changed.
    pub async fn read(&self) -> io::Result<SharedBytes> {
        if !is_resident(self.shared.file.raw_fd(), &self.positions) {
            self.shared.outdate();
        }
        let into = ChunkWriter::with_capacity(self.len());
        let (read, writer) = self.shared.file.read_at(into, self.position(), self.len()).await;
        if read? != self.len() || !(self.check)(writer.bytes()) {
            return Err(changed());
        }
        Ok(writer.share(0..self.len()))
    }
}

pub(crate) fn changed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file changed before its bytes were sent")
}
