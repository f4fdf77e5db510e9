//! Files that are read through the page cache, and ranges of them that a socket can send.
//!
//! Nothing remembers that a page was verified, because the kernel or another program can replace it
//! at any time. A range carries its check, which every send applies to the bytes that it sends.
#![allow(unsafe_code)]

use crate::buffer::{ChunkWriter, SharedBytes};
use crate::clock::Nanos;
use crate::file::{File, OpenOptions};
use crate::pacer::Pacer;
use crate::pipe::PIECE_BYTES;
use crate::thread_core::with_simulation;
use crate::{pages, timer};
use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};

/// Gets the bytes of a range in order, in pieces of any size. It returns false once they are
/// corrupt, at the latest for the last piece.
pub type Check = Box<dyn FnMut(&[u8]) -> bool>;
/// Creates the check for one send of a range.
pub type NewCheck = Arc<dyn Fn() -> Check + Send + Sync>;

/// A flag that ends the sends of a file's ranges. The file's owner sets it before a truncation, and
/// a send sets it if the file is corrupt or unreadable.
#[derive(Clone, Default)]
pub struct Revocation(Arc<AtomicBool>);

impl Revocation {
    /// Makes all ranges with this flag fail.
    pub fn revoke(&self) {
        self.0.store(true, SeqCst);
    }

    /// Whether `revoke` was called.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.0.load(SeqCst)
    }
}

/// A read-only file of this thread, in which the kernel reads ahead.
pub struct CachedFile {
    file: Arc<File>,
    loan: RefCell<Weak<Loan>>,
    /// Whether no write changes a cached page. Otherwise a truncation changes pages that a socket
    /// may reference, so the file lends no ranges.
    has_stable_pages: bool,
}

/// Keeps a file open for all of its ranges, which therefore need only one permit.
struct Loan {
    file: Arc<File>,
    _permit: Arc<()>,
}

/// Bytes of a file that are not read yet. The range keeps the file open, holds no memory, and can
/// move to another thread.
#[derive(Clone)]
pub struct FileRange {
    loan: Arc<Loan>,
    revocation: Revocation,
    positions: Range<u64>,
    new_check: Option<NewCheck>,
    pacer: Option<Arc<Pacer>>,
}

/// The size of the pages of the page cache.
#[must_use]
pub fn page_bytes() -> u64 {
    with_simulation(|_| 4096).unwrap_or_else(pages::page_bytes) as u64
}

fn evict(file: &File, range: &Range<u64>) {
    // The kernel keeps a folio that the range covers only in part.
    let folio = pages::folio_bytes_max() as u64;
    let (start, end) = (range.start / folio * folio, range.end.next_multiple_of(folio));
    let (at, len) = (start as libc::off_t, (end - start) as libc::off_t);
    if file.descriptor().is_some() {
        // SAFETY: the descriptor is open, and the call takes only numbers.
        unsafe { libc::posix_fadvise(file.raw_fd(), at, len, libc::POSIX_FADV_DONTNEED) };
    }
}

impl CachedFile {
    /// Opens `path`. `others_are_direct` says whether its other descriptors ask for direct I/O.
    ///
    /// # Errors
    /// As open(2).
    pub fn open(path: &Path, others_are_direct: bool) -> io::Result<Self> {
        let direct = OpenOptions { direct: true, ..OpenOptions::default() };
        let has_stable_pages =
            others_are_direct && File::open(path, direct)?.detaches_written_pages();
        Ok(Self { has_stable_pages, ..Self::open_immutable(path)? })
    }

    /// Opens a file that is never written or truncated, so that it lends ranges on any file system.
    ///
    /// # Errors
    /// As open(2).
    pub fn open_immutable(path: &Path) -> io::Result<Self> {
        let file = Arc::new(File::open(path, OpenOptions::default())?);
        Ok(Self { file, loan: RefCell::default(), has_stable_pages: true })
    }

    /// The file, for reads into memory.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Evicts a range from the page cache, so that the next read takes it from the disk.
    pub fn evict(&self, range: &Range<u64>) {
        evict(&self.file, range);
    }

    /// Returns a range for a send, unless the caller must copy the bytes. Without `new_check`, the
    /// send verifies nothing. `permit` is called if no other range keeps the file open.
    pub fn lend(
        &self,
        positions: Range<u64>,
        new_check: Option<NewCheck>,
        revocation: &Revocation,
        permit: impl FnOnce() -> Option<Arc<()>>,
    ) -> Option<FileRange> {
        if !self.has_stable_pages || revocation.is_revoked() {
            return None;
        }
        let new_loan = || Some(Arc::new(Loan { file: Arc::clone(&self.file), _permit: permit()? }));
        let loan = self.loan.take().upgrade().or_else(new_loan)?;
        self.loan.replace(Arc::downgrade(&loan));
        Some(FileRange { loan, revocation: revocation.clone(), positions, new_check, pacer: None })
    }
}

impl FileRange {
    /// Makes the reads of this range background I/O, if there is a `pacer`.
    #[must_use]
    pub fn paced_by(self, pacer: Option<Arc<Pacer>>) -> Self {
        Self { pacer, ..self }
    }

    /// The number of bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        (self.positions.end - self.positions.start) as usize
    }

    /// Whether the file was deleted, so that this range keeps its disk space in use.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.loan.file.is_deleted()
    }

    /// Reads the bytes into memory, and verifies them.
    ///
    /// # Errors
    /// `InvalidData` if the file was truncated, or is corrupt or unreadable.
    pub async fn read(&self) -> io::Result<SharedBytes> {
        RangeCursor::new(self).read(self.len()).await
    }
}

/// One pass over a range. The bytes before `position` have passed the check, and may be sent.
pub struct RangeCursor<'a> {
    range: &'a FileRange,
    pub(crate) position: u64,
    check: Option<Check>,
    /// The end of the pause that the last read has earned.
    resume_at: Nanos,
}

impl<'a> RangeCursor<'a> {
    /// Starts at the first byte.
    #[must_use]
    pub fn new(range: &'a FileRange) -> Self {
        let check = range.new_check.as_ref().map(|new_check| new_check());
        Self { range, position: range.positions.start, check, resume_at: Nanos(0) }
    }

    /// Waits until the range's pacer allows the next read. Returns false at the end of the range.
    pub async fn until_next(&self) -> bool {
        timer::sleep_until(self.resume_at).await;
        self.remaining_bytes() > 0
    }

    /// Reads and verifies the next piece.
    ///
    /// # Errors
    /// As [`FileRange::read`].
    pub async fn read_piece(&mut self) -> io::Result<SharedBytes> {
        self.read(PIECE_BYTES).await
    }

    /// Runs a read of about `bytes`, and notes the pause that must follow it.
    pub(crate) async fn paced<T>(&mut self, bytes: usize, read: impl Future<Output = T>) -> T {
        let running = self.range.pacer.as_deref().map(Pacer::begin);
        let output = read.await;
        self.resume_at = running.map_or(Nanos(0), |running| running.end(bytes));
        output
    }

    pub(crate) fn file(&self) -> &'a File {
        &self.range.loan.file
    }

    pub(crate) fn remaining_bytes(&self) -> usize {
        (self.range.positions.end - self.position) as usize
    }

    pub(crate) fn verifies(&self) -> bool {
        self.check.is_some()
    }

    /// Fails if the range is revoked. A sender calls this after it has taken bytes from the file,
    /// so those that it sends precede any truncation.
    pub(crate) fn check_revocation(&self) -> io::Result<()> {
        if self.range.revocation.is_revoked() { Err(self.fail()) } else { Ok(()) }
    }

    /// Verifies the next bytes, and moves past them.
    pub(crate) fn verify(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.check.as_mut().is_some_and(|check| !check(bytes)) {
            // The disk may have returned wrong bytes only once.
            evict(self.file(), &self.range.positions);
            return Err(self.fail());
        }
        self.position += bytes.len() as u64;
        Ok(())
    }

    /// Reads and verifies up to `bytes_max` of the next bytes.
    async fn read(&mut self, bytes_max: usize) -> io::Result<SharedBytes> {
        let len = bytes_max.min(self.remaining_bytes());
        let into = ChunkWriter::with_capacity(len);
        let (read, writer) = self.paced(len, self.file().read_at(into, self.position, len)).await;
        if read.ok() != Some(len) {
            return Err(self.fail());
        }
        self.check_revocation()?;
        self.verify(writer.bytes())?;
        Ok(writer.share(0..len))
    }

    /// Revokes the file's ranges, so that its owner's next read copies the bytes and finds the cause.
    fn fail(&self) -> io::Error {
        self.range.revocation.revoke();
        io::Error::new(io::ErrorKind::InvalidData, "the file is truncated, corrupt or unreadable")
    }
}
