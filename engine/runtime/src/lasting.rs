//! The shared memory of the tail cache: a tmpfs file that is split into chunks and survives a crash
//! of the process.
//!
//! Each chunk has a header with a label and a *published* length. If the process is killed at any
//! instruction, the next process can read the label and the published bytes. A power cut loses
//! everything.
#![allow(clippy::disallowed_methods)]
#![allow(unsafe_code)]

use crate::pages::page_bytes;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};

/// The size multiple and alignment that direct I/O requires. A page can be larger.
pub(crate) const ALIGNMENT: usize = 4096;

/// The size of a transparent huge page where pages have 4 KiB. It is a multiple of every page size,
/// so on other kernels a range of this size merely uses small pages.
pub(crate) const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// The size of a chunk's label, which describes its contents. The writer defines the format.
pub const LABEL_BYTES: usize = 60;
/// Chunks are allocated in units of this size. Each unit has a `ChunkHeader`.
pub(crate) const UNIT_BYTES: usize = 8 * 1024;
/// The size of the initial part of a shard's shared-memory tail cache that uses small pages. A
/// shard that caches less uses no huge page.
const SMALL_PAGES_BYTES: usize = 1024 * 1024;
const HEAD_BYTES: usize = 4096;
const MAGIC: &[u8; 8] = b"WEIRTAIL";
const VERSION: u32 = 1;
/// The prefix of the names of tail cache files.
pub const NAME: &str = "weir-tail-";
const BOOT_ID_BYTES: usize = 36;
const OWNER_AT: usize = 56;
/// The position of the time at which another process first found the file orphaned, in Unix
/// seconds. The value is 0 until then.
const FOUND_AT: usize = HEAD_BYTES - 4;

/// The header of a chunk of the shared-memory tail cache. It tells a broker that restarts after a
/// crash how many bytes of the chunk are valid, and what they contain.
#[repr(C)]
pub(crate) struct ChunkHeader {
    /// The number of valid (published) bytes in the chunk, big-endian. If it is 0, the label has no
    /// meaning.
    bytes: AtomicU32,
    label: [u8; LABEL_BYTES],
}

impl ChunkHeader {
    const SIZE: usize = size_of::<Self>();

    pub(crate) fn bytes(&self) -> usize {
        u32::from_be(self.bytes.load(Ordering::Relaxed)) as usize
    }

    /// Stores the number of valid bytes of the chunk. The release store makes all earlier writes
    /// visible to a reader of that number.
    pub(crate) fn set_bytes(&self, bytes: usize) {
        self.bytes.store((bytes as u32).to_be(), Ordering::Release);
    }

    /// Resets the published length to 0 and then writes the label.
    ///
    /// # Safety
    /// `header` points to a header in a live mapping, and the caller owns that header's chunk.
    pub(crate) unsafe fn set_label(header: *mut Self, label: &[u8; LABEL_BYTES]) {
        // SAFETY: the caller guarantees a live header and owns its chunk, so this thread is the
        // only writer of both the label and the length.
        unsafe {
            (*header).set_bytes(0);
            (&raw mut (*header).label).write(*label);
        }
    }
}

impl RecoveredChunk {
    /// The number of 8 KiB allocation units of the shared memory that the chunk's bytes occupy.
    pub(crate) fn units(&self) -> usize {
        self.bytes.len().div_ceil(UNIT_BYTES)
    }
}

const FREE: u8 = 0;
const TAKEN: u8 = 1;
/// The state of an allocation unit of the shared memory whose bytes are kept for the next broker
/// process. This process never reuses the unit.
const PRESERVED: u8 = 2;
/// The state of an allocation unit of the shared memory that is free and has no pages: the tmpfs
/// file has a hole there.
const HOLE: u8 = 3;

/// A chunk recovered from the shared memory of an earlier process.
pub struct RecoveredChunk {
    pub(crate) unit: usize,
    /// The label that the earlier process stored in the chunk's header to describe its contents.
    pub label: [u8; LABEL_BYTES],
    /// The bytes of the chunk that the earlier process had marked as valid (published).
    pub bytes: Arc<[u8]>,
}

/// A shared-memory file that survives a crash of the process that created it.
pub struct TailMemory {
    map: NonNull<u8>,
    map_bytes: usize,
    /// The state of each 8 KiB allocation unit of the file: `FREE`, `TAKEN`, `PRESERVED` or `HOLE`.
    taken: Vec<AtomicU8>,
    /// The byte position in the mapping at which the chunk data starts, after the file header and
    /// the chunk headers.
    units_at: usize,
    path: PathBuf,
    owner: PathBuf,
    /// The file, which stays locked while the process lives. It is `None` under simulation.
    file: Option<File>,
    /// Set by `remove`. Under simulation, this hides the memory from the next process.
    is_removed: AtomicBool,
    is_full: AtomicBool,
}

// SAFETY: the mapping is not tied to a thread, and all mutable fields are atomic. Each part of the
// memory is owned by the chunk that took it.
unsafe impl Send for TailMemory {}
// SAFETY: shared references change only atomic fields. Each part of the memory is owned by the
// chunk that took it.
unsafe impl Sync for TailMemory {}

/// The consecutive allocation units of the shared memory that `TailMemory::take` has allocated to
/// one chunk.
pub(crate) struct Part {
    pub(crate) start: NonNull<u8>,
    pub(crate) header: NonNull<ChunkHeader>,
    pub(crate) unit: usize,
}

impl TailMemory {
    /// Creates a sparse file of `bytes` at `path`, or no file if `is_simulated`, for the broker
    /// whose log directory is `owner`. Pages are allocated when a part is taken.
    ///
    /// # Errors
    /// `path` is not on a tmpfs, or the tmpfs is full; otherwise as open(2).
    pub(crate) fn create(
        path: PathBuf,
        owner: &Path,
        bytes: usize,
        is_simulated: bool,
    ) -> io::Result<Arc<Self>> {
        let units = bytes / UNIT_BYTES;
        let FileLayout { units_at, bytes: map_bytes } = FileLayout::of(units);
        let dir = path.parent().unwrap_or(Path::new("/"));
        let file = if is_simulated { None } else { Some(make_file(dir, map_bytes)?) };
        let map = map(file.as_ref(), map_bytes)?;
        let head = head(owner, units);
        // SAFETY: the file header is shorter than the mapping. The mapping is new, so nothing else
        // accesses it and `head` does not overlap it.
        unsafe { std::ptr::copy_nonoverlapping(head.as_ptr(), map.as_ptr(), head.len()) };
        let taken = (0..units).map(|_| AtomicU8::new(HOLE)).collect();
        let owner = owner.to_owned();
        let (is_removed, is_full) = (AtomicBool::new(false), AtomicBool::new(false));
        let memory =
            Self { map, map_bytes, taken, units_at, path, owner, file, is_removed, is_full };
        // The file is linked last, so other processes only ever see it locked and with a complete
        // header.
        memory.file.as_ref().map_or(Ok(()), |file| link_file(file, &memory.path))?;
        Ok(Arc::new(memory))
    }

    /// Unlinks the file, so that the next process finds nothing. This process can still use the
    /// memory.
    pub fn remove(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
        if self.file.is_some() {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The log directory of the broker that owns the memory.
    pub(crate) fn owner(&self) -> &Path {
        &self.owner
    }

    /// Whether the next process can still find the file. Other programs may remove it, as logind
    /// does at the end of the user's session (`RemoveIPC=`).
    #[must_use]
    pub fn is_linked(&self) -> bool {
        match &self.file {
            Some(file) => file.metadata().is_ok_and(|file| file.nlink() > 0),
            None => !self.is_removed.load(Ordering::Relaxed),
        }
    }

    /// The size of the pages that the file occupies, or 0 under simulation.
    #[must_use]
    pub fn file_bytes(&self) -> usize {
        let metadata = self.file.as_ref().and_then(|file| file.metadata().ok());
        metadata.map_or(0, |metadata| metadata.blocks() as usize * 512)
    }

    /// Allocates `bytes` bytes of consecutive free shared memory for a chunk. Returns `None` if
    /// there is no such range or the tmpfs is full.
    pub(crate) fn take(&self, bytes: usize) -> Option<Part> {
        let count = bytes.div_ceil(UNIT_BYTES);
        let is_free = |unit: usize| matches!(self.state(unit), FREE | HOLE);
        let mut starts = (0..(self.taken.len() + 1).saturating_sub(count)).step_by(count);
        let unit = starts.find(|start| (*start..start + count).all(is_free))?;
        let has_hole = (unit..unit + count).any(|unit| self.state(unit) == HOLE);
        if has_hole && (self.is_full() || self.allocate(unit..unit + count).is_err()) {
            self.is_full.store(true, Ordering::Relaxed);
            return None;
        }
        // Only the thread that owns the chunk pool allocates memory units; others only free them.
        self.taken[unit..unit + count].iter().for_each(|unit| unit.store(TAKEN, Ordering::Relaxed));
        // SAFETY: `unit` is below the number of units for which the mapping was sized, so the
        // pointer is inside it.
        let start = unsafe { self.map.add(self.units_at + unit * UNIT_BYTES) };
        Some(Part { start, header: self.header(unit), unit })
    }

    /// Whether the tmpfs that holds the shared memory has refused to allocate pages since the last
    /// `release_free`.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    fn state(&self, unit: usize) -> u8 {
        self.taken[unit].load(Ordering::Acquire)
    }

    /// Allocates the tmpfs pages for the data and the chunk headers of these allocation units,
    /// because access to a page that a full tmpfs cannot supply would kill the process. Beyond the
    /// first `SMALL_PAGES_BYTES`, it allocates up to the end of a huge page.
    fn allocate(&self, units: Range<usize>) -> io::Result<()> {
        let position = |unit: usize| self.units_at + unit * UNIT_BYTES;
        let is_huge = units.end * UNIT_BYTES > SMALL_PAGES_BYTES;
        let step = if is_huge { HUGE_PAGE_BYTES } else { ALIGNMENT };
        let bytes = position(units.start)..position(units.end).next_multiple_of(step);
        let end = ((bytes.end - self.units_at) / UNIT_BYTES).min(self.taken.len());
        if let Some(file) = &self.file {
            allocate_in(
                file,
                HEAD_BYTES + units.start * ChunkHeader::SIZE..HEAD_BYTES + end * ChunkHeader::SIZE,
            )?;
            allocate_in(file, bytes.clone())?;
            let first_page = bytes.start - bytes.start % page_bytes();
            // SAFETY: both ranges are in the mapping, which is aligned to huge pages and ends with
            // one. Their contents stay, and a refusal only means page faults or small pages.
            unsafe {
                let start = self.map.add(first_page).as_ptr();
                libc::madvise(start.cast(), bytes.end - first_page, libc::MADV_POPULATE_WRITE);
                if is_huge {
                    let page = self.map.add(bytes.end - HUGE_PAGE_BYTES).as_ptr();
                    libc::madvise(page.cast(), HUGE_PAGE_BYTES, libc::MADV_COLLAPSE);
                }
            }
        }
        for state in &self.taken[units.start..end] {
            let _ = state.compare_exchange(HOLE, FREE, Ordering::Relaxed, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the pages of all free allocation units of the shared memory to the system. Only the
    /// thread that allocates chunks with `take` calls it.
    pub fn release_free(&self) {
        self.is_full.store(false, Ordering::Relaxed);
        let (units, mut start) = (self.taken.len(), 0);
        while start < units {
            // A hole is punched again, because a huge page around it may have filled it.
            let is_used = |unit: &usize| !matches!(self.state(*unit), FREE | HOLE);
            let end = (start..units).find(is_used).unwrap_or(units);
            self.taken[start..end].iter().for_each(|state| state.store(HOLE, Ordering::Relaxed));
            if let Some(file) = &self.file {
                let _ = release_units(file, units, start, Some(end));
            }
            start = end + 1;
        }
    }

    /// Frees the shared memory of a chunk that starts at the allocation unit `unit` and is no
    /// longer used, unless the chunk is kept for the next broker process.
    pub(crate) fn give_back(&self, unit: usize, bytes: usize) {
        for unit in &self.taken[unit..unit + bytes.div_ceil(UNIT_BYTES)] {
            let _ = unit.compare_exchange(TAKEN, FREE, Ordering::Release, Ordering::Relaxed);
        }
    }

    /// Keeps the shared memory of the chunk that starts at the allocation unit `unit` for the next
    /// broker process. This process never reuses it.
    pub(crate) fn preserve(&self, unit: usize, bytes: usize) {
        let units = &self.taken[unit..unit + bytes.div_ceil(UNIT_BYTES)];
        units.iter().for_each(|unit| unit.store(PRESERVED, Ordering::Relaxed));
    }

    fn header(&self, unit: usize) -> NonNull<ChunkHeader> {
        assert!(unit < self.taken.len(), "the unit is in range");
        // SAFETY: the mapping has a header for each unit, and `unit` was checked above. The header
        // is aligned, because the mapping is page-aligned and the position is a multiple of the
        // header's size.
        unsafe { self.map.add(HEAD_BYTES + unit * ChunkHeader::SIZE) }.cast()
    }

    /// Sets the valid length in the header of the chunk at `unit` to 0, so that the chunk is not
    /// recovered. Only the simulation uses this.
    pub(crate) fn forget(&self, unit: usize) {
        // SAFETY: the header is inside the mapping, which lives as long as `self`.
        unsafe { self.header(unit).as_ref() }.set_bytes(0);
    }

    /// Copies all chunks whose header has a nonzero valid length. This is for the simulation, whose
    /// shared memory has no file.
    pub(crate) fn chunks(&self) -> Vec<RecoveredChunk> {
        let chunk = |unit: usize| {
            // SAFETY: the header is inside the mapping, which lives as long as `self`. The
            // simulation has only one thread, so nothing writes the header meanwhile.
            let header = unsafe { self.header(unit).as_ref() };
            let len = header.bytes().min((self.taken.len() - unit) * UNIT_BYTES);
            // SAFETY: `len` is capped at the end of the last unit, so the range is inside the
            // mapping. The simulation has only one thread, so nothing writes the bytes while they
            // are copied.
            let bytes = unsafe {
                let start = self.map.add(self.units_at + unit * UNIT_BYTES);
                std::slice::from_raw_parts(start.as_ptr(), len)
            };
            (len > 0).then(|| RecoveredChunk { unit, label: header.label, bytes: bytes.into() })
        };
        (0..self.taken.len()).filter_map(chunk).collect()
    }
}

impl Drop for TailMemory {
    fn drop(&mut self) {
        // SAFETY: `create` mapped the memory with this size. Every chunk holds an `Arc` of `self`,
        // so no chunk still uses it.
        unsafe { libc::munmap(self.map.as_ptr().cast(), self.map_bytes) };
    }
}

/// The layout of a shared-memory tail cache file: the position at which the chunk data starts, and
/// the total size.
struct FileLayout {
    units_at: usize,
    bytes: usize,
}

impl FileLayout {
    fn of(units: usize) -> Self {
        let units_at = (HEAD_BYTES + units * ChunkHeader::SIZE).next_multiple_of(ALIGNMENT);
        let bytes = (units_at + units * UNIT_BYTES).next_multiple_of(HUGE_PAGE_BYTES);
        Self { units_at, bytes }
    }
}

/// Maps the file, or fresh memory, at an address that is aligned for huge pages.
fn map(file: Option<&File>, bytes: usize) -> io::Result<NonNull<u8>> {
    let reserved = bytes + HUGE_PAGE_BYTES;
    let any = std::ptr::null_mut();
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: this reserves unused addresses that the kernel chooses, so it replaces no existing
    // mapping.
    let place = unsafe { libc::mmap(any, reserved, libc::PROT_NONE, flags, -1, 0) };
    if place == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    let before = place.addr().next_multiple_of(HUGE_PAGE_BYTES) - place.addr();
    // SAFETY: `before` is less than `HUGE_PAGE_BYTES`, and the reservation has that much extra
    // space.
    let start = unsafe { place.byte_add(before) };
    let (flags, fd) = match file {
        Some(file) => (libc::MAP_SHARED, file.as_raw_fd()),
        None => (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1),
    };
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: `MAP_FIXED` replaces only addresses that were reserved above, and the file, if there
    // is one, is `bytes` long.
    let map = unsafe { libc::mmap(start, bytes, protection, flags | libc::MAP_FIXED, fd, 0) };
    let failed = (map == libc::MAP_FAILED).then(io::Error::last_os_error);
    // SAFETY: only unused addresses of the reservation above are unmapped: all of them after a
    // failure, and otherwise those before and after the new mapping.
    unsafe {
        if let Some(error) = failed {
            libc::munmap(place, reserved);
            return Err(error);
        }
        if before > 0 {
            libc::munmap(place, before);
        }
        libc::munmap(start.byte_add(bytes), HUGE_PAGE_BYTES - before);
    }
    Ok(NonNull::new(map.cast()).expect("a mapping is not at zero"))
}

/// Creates and locks an unnamed file on a tmpfs.
fn make_file(dir: &Path, bytes: usize) -> io::Result<File> {
    let mut open = std::fs::OpenOptions::new();
    // The file holds records, so only its owner may read it.
    let file = open.read(true).write(true).custom_flags(libc::O_TMPFILE).mode(0o600).open(dir)?;
    file.lock()?;
    // SAFETY: `statfs` is a plain C structure, for which all zeroes is a valid value.
    let mut stat: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and `stat` is valid for the call to write.
    if unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut stat) } < 0 {
        return Err(io::Error::last_os_error());
    }
    if stat.f_type != libc::TMPFS_MAGIC {
        return Err(io::Error::other("the directory is not on a memory file system (tmpfs)"));
    }
    file.set_len(bytes as u64)?;
    allocate_in(&file, 0..HEAD_BYTES)?;
    Ok(file)
}

fn allocate_in(file: &File, bytes: Range<usize>) -> io::Result<()> {
    let (start, len) = (bytes.start as libc::off_t, bytes.len() as libc::off_t);
    // SAFETY: `file` keeps the descriptor open, and the call takes only integers.
    match unsafe { libc::posix_fallocate(file.as_raw_fd(), start, len) } {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

fn link_file(file: &File, path: &Path) -> io::Result<()> {
    let from = format!("/proc/self/fd/{}\0", file.as_raw_fd());
    let to = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    let at = libc::AT_FDCWD;
    // SAFETY: both paths are NUL-terminated strings that outlive the call.
    let linked =
        unsafe { libc::linkat(at, from.as_ptr().cast(), at, to.as_ptr(), libc::AT_SYMLINK_FOLLOW) };
    if linked < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn boot_id() -> [u8; BOOT_ID_BYTES] {
    let mut id = [0; BOOT_ID_BYTES];
    if let Ok(text) = std::fs::read("/proc/sys/kernel/random/boot_id")
        && text.len() >= BOOT_ID_BYTES
    {
        id.copy_from_slice(&text[..BOOT_ID_BYTES]);
    }
    id
}

fn head(owner: &Path, units: usize) -> Vec<u8> {
    let mut head = MAGIC.to_vec();
    for number in [VERSION, UNIT_BYTES as u32, units as u32] {
        head.extend_from_slice(&number.to_be_bytes());
    }
    head.extend_from_slice(&boot_id());
    assert_eq!(head.len(), OWNER_AT, "the owner's path follows");
    let owner = &owner.as_os_str().as_bytes()[..owner.as_os_str().len().min(HEAD_BYTES - 64)];
    head.extend_from_slice(&(owner.len() as u32).to_be_bytes());
    head.extend_from_slice(owner);
    head
}

/// The contents of the header of a tail cache file.
pub(crate) struct Head {
    pub(crate) units: usize,
    pub(crate) owner: PathBuf,
}

impl Head {
    /// Reads the header. Returns `None` if the file is corrupt, or from another boot or version.
    pub(crate) fn read(file: &File) -> io::Result<Option<Self>> {
        let mut head = [0; HEAD_BYTES];
        file.read_exact_at(&mut head, 0)?;
        let number =
            |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().expect("4 bytes")) as usize;
        let is_known = head.starts_with(MAGIC)
            && (number(8), number(12)) == (VERSION as usize, UNIT_BYTES)
            && head[20..OWNER_AT] == boot_id();
        let units = number(16);
        if !is_known || file.metadata()?.len() != FileLayout::of(units).bytes as u64 {
            return Ok(None);
        }
        let owner = head.get(OWNER_AT + 4..OWNER_AT + 4 + number(OWNER_AT)).unwrap_or_default();
        Ok(Some(Self { units, owner: PathBuf::from(std::ffi::OsStr::from_bytes(owner)) }))
    }
}

/// Frees the pages of the allocation units `start..end` of a tail cache file by punching a hole. An
/// `end` of `None` means the end of the file. If other units share a page with the range, the
/// kernel keeps that page and their bytes.
pub(crate) fn release_units(
    file: &File,
    units: usize,
    start: usize,
    end: Option<usize>,
) -> io::Result<()> {
    let FileLayout { units_at, bytes } = FileLayout::of(units);
    let at = units_at + start * UNIT_BYTES;
    let until = end.map_or(bytes, |end| units_at + end * UNIT_BYTES);
    assert!(at <= until && until <= bytes, "the range is inside the file");
    if at == until {
        return Ok(());
    }
    let (at, len) = (at as libc::off_t, (until - at) as libc::off_t);
    let flags = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: `file` keeps the descriptor open, and the call takes only integers.
    let result = unsafe { libc::fallocate(file.as_raw_fd(), flags, at, len) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The Unix time in seconds at which a tail cache file was first found without a living owner
/// process. The first call records `now_s` in the file's header.
pub(crate) fn first_found_s(file: &File, now_s: u32) -> io::Result<u32> {
    let mut noted = [0; 4];
    file.read_exact_at(&mut noted, FOUND_AT as u64)?;
    match u32::from_be_bytes(noted) {
        0 => file.write_all_at(&now_s.to_be_bytes(), FOUND_AT as u64).map(|()| now_s),
        noted => Ok(noted),
    }
}

/// Reads the chunks of a tail cache file whose headers have a nonzero valid length. A chunk's
/// length is trusted only if `is_label` accepts the label in its header.
pub(crate) fn chunks_of(
    file: &File,
    units: usize,
    is_label: impl Fn(&[u8; LABEL_BYTES]) -> bool,
) -> io::Result<Vec<RecoveredChunk>> {
    let mut labels = vec![0; units * ChunkHeader::SIZE];
    file.read_exact_at(&mut labels, HEAD_BYTES as u64)?;
    let FileLayout { units_at, .. } = FileLayout::of(units);
    let mut chunks = Vec::new();
    for (unit, header) in labels.as_chunks::<{ ChunkHeader::SIZE }>().0.iter().enumerate() {
        let len = u32::from_be_bytes(header[..4].try_into().expect("4 bytes")) as usize;
        let len = len.min((units - unit) * UNIT_BYTES);
        let label = header[4..].try_into().expect("the label fills the rest of the header");
        if len > 0 && is_label(&label) {
            let mut bytes = vec![0; len];
            file.read_exact_at(&mut bytes, (units_at + unit * UNIT_BYTES) as u64)?;
            chunks.push(RecoveredChunk { unit, label, bytes: bytes.into() });
        }
    }
    Ok(chunks)
}

/// Opens a tail cache file only if this user owns it, because any user can create files in the
/// shared-memory directory.
pub(crate) fn open_own(path: &Path) -> io::Result<File> {
    let mut open = std::fs::OpenOptions::new();
    // Do not follow a symbolic link, and do not block on a FIFO.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = open.read(true).write(true).custom_flags(flags).open(path)?;
    // SAFETY: `geteuid` takes no arguments and only returns an integer.
    let user = unsafe { libc::geteuid() };
    let is_own = file.metadata().is_ok_and(|file| file.is_file() && file.uid() == user);
    if is_own { Ok(file) } else { Err(io::Error::other("the path belongs to another user")) }
}

/// Sets the valid length in the header of the chunk at `unit` of a tail cache file to 0, so that
/// the chunk is not recovered.
pub(crate) fn forget_in(file: &File, unit: usize) -> io::Result<()> {
    file.write_all_at(&[0; 4], (HEAD_BYTES + unit * ChunkHeader::SIZE) as u64)
}
