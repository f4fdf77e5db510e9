//! Memory that outlives the process: a file of a memory file system, from which chunks are cut.
//!
//! What is *told* of a chunk, a label and how many of its bytes count, is there for the next process if this one is
//! killed at any instruction. A power cut takes all of it.
#![allow(clippy::disallowed_methods)]
#![allow(unsafe_code)]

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

/// The size and alignment of what goes to a disk past the page cache.
pub(crate) const ALIGNMENT: usize = 4096;

/// What the processor and the kernel can map in one piece, where the system allows it to those who ask.
pub(crate) const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// Bytes that say what a chunk holds; their meaning is their writer's.
pub const LABEL_BYTES: usize = 60;
/// Chunks are cut in multiples of this; each such unit has a place for a label.
pub(crate) const UNIT_BYTES: usize = 8 * 1024;
/// A shard that holds less than this uses no huge page.
const SMALL_PAGES_BYTES: usize = 1024 * 1024;
const HEAD_BYTES: usize = 4096;
const MAGIC: &[u8; 8] = b"WEIRTAIL";
const VERSION: u32 = 1;
/// What its files' names begin with.
pub const NAME: &str = "weir-tail-";
const BOOT_ID_BYTES: usize = 36;
const OWNER_AT: usize = 56;
/// When another process first found it left, in seconds of Unix time; 0: none has.
const FOUND_AT: usize = HEAD_BYTES - 4;

/// What is told of a chunk.
#[repr(C)]
pub(crate) struct Told {
    /// How many of its bytes count, big-endian; 0: none, and the label says nothing.
    bytes: AtomicU32,
    label: [u8; LABEL_BYTES],
}

impl Told {
    const SIZE: usize = size_of::<Self>();

    pub(crate) fn bytes(&self) -> usize {
        u32::from_be(self.bytes.load(Ordering::Relaxed)) as usize
    }

    /// Everything written before is there for whoever reads this.
    pub(crate) fn set_bytes(&self, bytes: usize) {
        self.bytes.store((bytes as u32).to_be(), Ordering::Release);
    }

    /// Names what the chunk holds. Nothing of it counts until `set_bytes`.
    ///
    /// # Safety
    /// `told` is a place of a memory that lives, and its chunk the caller's.
    pub(crate) unsafe fn set_label(told: *mut Self, label: &[u8; LABEL_BYTES]) {
        // SAFETY: the caller's word; the number of bytes is written by this thread alone, too.
        unsafe {
            (*told).set_bytes(0);
            (&raw mut (*told).label).write(*label);
        }
    }
}

impl LeftChunk {
    /// How much of the memory its bytes take.
    pub(crate) fn units(&self) -> usize {
        self.bytes.len().div_ceil(UNIT_BYTES)
    }
}

const FREE: u8 = 0;
const TAKEN: u8 = 1;
/// As it is for the next process: this one does not use it again.
const LEFT: u8 = 2;
/// Free, and without pages: the file has a hole there.
const HOLE: u8 = 3;

/// A chunk that a process left.
pub struct LeftChunk {
    pub(crate) unit: usize,
    /// What it was told to hold.
    pub label: [u8; LABEL_BYTES],
    /// Its bytes that count.
    pub bytes: Arc<[u8]>,
}

/// Memory that outlives the process that made it.
pub struct LastingMemory {
    map: NonNull<u8>,
    map_bytes: usize,
    /// Of each unit: whether it is `FREE`, `TAKEN`, `LEFT` or a `HOLE`.
    taken: Vec<AtomicU8>,
    /// Where the chunks begin.
    units_at: usize,
    path: PathBuf,
    owner: PathBuf,
    /// Locked for as long as the process lives; none in the twin.
    file: Option<File>,
    /// In the twin: the next process does not find it.
    is_removed: AtomicBool,
    is_full: AtomicBool,
}

// SAFETY: an address, and flags that are atomic; who takes a part of the memory owns that part.
unsafe impl Send for LastingMemory {}
// SAFETY: as above.
unsafe impl Sync for LastingMemory {}

/// A part of the memory that somebody took.
pub(crate) struct Part {
    pub(crate) start: NonNull<u8>,
    pub(crate) told: NonNull<Told>,
    pub(crate) unit: usize,
}

impl LastingMemory {
    /// Creates a sparse file of `bytes` at `path`, or no file if `is_simulated`, for the broker whose
    /// data is at `owner`. Pages are allocated when a part is taken.
    ///
    /// # Errors
    /// `path` is on no file system of memory, or that is full; or as open(2).
    pub(crate) fn create(
        path: PathBuf,
        owner: &Path,
        bytes: usize,
        is_simulated: bool,
    ) -> io::Result<Arc<Self>> {
        let units = bytes / UNIT_BYTES;
        let Shape { units_at, bytes: map_bytes } = Shape::of(units);
        let dir = path.parent().unwrap_or(Path::new("/"));
        let file = if is_simulated { None } else { Some(make_file(dir, map_bytes)?) };
        let map = map(file.as_ref(), map_bytes)?;
        let head = head(owner, units);
        // SAFETY: the head is shorter than the mapping, which nobody else has yet.
        unsafe { std::ptr::copy_nonoverlapping(head.as_ptr(), map.as_ptr(), head.len()) };
        let taken = (0..units).map(|_| AtomicU8::new(HOLE)).collect();
        let owner = owner.to_owned();
        let (is_removed, is_full) = (AtomicBool::new(false), AtomicBool::new(false));
        let memory =
            Self { map, map_bytes, taken, units_at, path, owner, file, is_removed, is_full };
        // Whoever finds it finds it locked, and its head whole.
        memory.file.as_ref().map_or(Ok(()), |file| give_name(file, &memory.path))?;
        Ok(Arc::new(memory))
    }

    /// Removes it: the next process finds nothing. It may be used further.
    pub fn remove(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
        if self.file.is_some() {
            let _ = std::fs::remove_file(&self.path);
        }
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where its owner has their data.
    pub(crate) fn owner(&self) -> &Path {
        &self.owner
    }

    /// Whether the next process can find it: others may remove its file, as the end of a session does with those of
    /// its user (`RemoveIPC=` of logind).
    #[must_use]
    pub fn is_there(&self) -> bool {
        match &self.file {
            Some(file) => file.metadata().is_ok_and(|file| file.nlink() > 0),
            None => !self.is_removed.load(Ordering::Relaxed),
        }
    }

    /// A part of `bytes` that nobody has; `None` if there is none.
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
        // Only the one thread that owns the pool takes; others at most give back.
        self.taken[unit..unit + count].iter().for_each(|unit| unit.store(TAKEN, Ordering::Relaxed));
        // SAFETY: inside the mapping, by the number of units.
        let start = unsafe { self.map.add(self.units_at + unit * UNIT_BYTES) };
        Some(Part { start, told: self.told(unit), unit })
    }

    /// Whether its file system has refused more pages since the last `release_free`.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    fn state(&self, unit: usize) -> u8 {
        self.taken[unit].load(Ordering::Acquire)
    }

    /// Allocates the pages and labels of these units, because access to a page that a full tmpfs
    /// cannot supply would kill the process. Beyond the first `SMALL_PAGES_BYTES`, it allocates up
    /// to the end of a huge page.
    fn allocate(&self, units: Range<usize>) -> io::Result<()> {
        let position = |unit: usize| self.units_at + unit * UNIT_BYTES;
        let is_huge = units.end * UNIT_BYTES > SMALL_PAGES_BYTES;
        let step = if is_huge { HUGE_PAGE_BYTES } else { ALIGNMENT };
        let bytes = position(units.start)..position(units.end).next_multiple_of(step);
        let end = ((bytes.end - self.units_at) / UNIT_BYTES).min(self.taken.len());
        if let Some(file) = &self.file {
            allocate_in(
                file,
                HEAD_BYTES + units.start * Told::SIZE..HEAD_BYTES + end * Told::SIZE,
            )?;
            allocate_in(file, bytes.clone())?;
            // SAFETY: both ranges are in the mapping, which is aligned to huge pages and ends with
            // one. Their contents stay, and a refusal only means page faults or small pages.
            unsafe {
                let start = self.map.add(bytes.start).as_ptr();
                libc::madvise(start.cast(), bytes.len(), libc::MADV_POPULATE_WRITE);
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

    /// Returns the pages of all free units to the system. Only the thread that takes parts calls it.
    pub fn release_free(&self) {
        self.is_full.store(false, Ordering::Relaxed);
        let (units, mut start) = (self.taken.len(), 0);
        while start < units {
            let end = (start..units).find(|unit| self.state(*unit) != FREE).unwrap_or(units);
            self.taken[start..end].iter().for_each(|state| state.store(HOLE, Ordering::Relaxed));
            if let Some(file) = &self.file {
                let _ = give_units_back(file, units, start, Some(end));
            }
            start = end + 1;
        }
    }

    /// Gives back a part that nobody uses any more, unless it was left.
    pub(crate) fn give_back(&self, unit: usize, bytes: usize) {
        for unit in &self.taken[unit..unit + bytes.div_ceil(UNIT_BYTES)] {
            let _ = unit.compare_exchange(TAKEN, FREE, Ordering::Release, Ordering::Relaxed);
        }
    }

    /// Leaves a part to the next process.
    pub(crate) fn leave(&self, unit: usize, bytes: usize) {
        let units = &self.taken[unit..unit + bytes.div_ceil(UNIT_BYTES)];
        units.iter().for_each(|unit| unit.store(LEFT, Ordering::Relaxed));
    }

    fn told(&self, unit: usize) -> NonNull<Told> {
        assert!(unit < self.taken.len(), "a unit of it");
        // SAFETY: inside the mapping, by the number of units; labels are aligned as the mapping is.
        unsafe { self.map.add(HEAD_BYTES + unit * Told::SIZE) }.cast()
    }

    /// The next process may count on nothing of this unit's chunk: for the twin.
    pub(crate) fn forget(&self, unit: usize) {
        // SAFETY: a place of this memory, which lives.
        unsafe { self.told(unit).as_ref() }.set_bytes(0);
    }

    /// What is told of it now: for the twin, whose memory is no file.
    pub(crate) fn chunks(&self) -> Vec<LeftChunk> {
        let chunk = |unit: usize| {
            // SAFETY: a place of this memory; in the twin there is one thread.
            let told = unsafe { self.told(unit).as_ref() };
            let len = told.bytes().min((self.taken.len() - unit) * UNIT_BYTES);
            // SAFETY: inside the mapping, and written by nobody while it is copied.
            let bytes = unsafe {
                let start = self.map.add(self.units_at + unit * UNIT_BYTES);
                std::slice::from_raw_parts(start.as_ptr(), len)
            };
            (len > 0).then(|| LeftChunk { unit, label: told.label, bytes: bytes.into() })
        };
        (0..self.taken.len()).filter_map(chunk).collect()
    }
}

impl Drop for LastingMemory {
    fn drop(&mut self) {
        // SAFETY: mapped in `create` with this size; no chunk of it is left.
        unsafe { libc::munmap(self.map.as_ptr().cast(), self.map_bytes) };
    }
}

/// How long it is, and where its chunks begin.
struct Shape {
    units_at: usize,
    bytes: usize,
}

impl Shape {
    fn of(units: usize) -> Self {
        let units_at = (HEAD_BYTES + units * Told::SIZE).next_multiple_of(ALIGNMENT);
        let bytes = (units_at + units * UNIT_BYTES).next_multiple_of(HUGE_PAGE_BYTES);
        Self { units_at, bytes }
    }
}

/// Maps the file, or fresh memory, at an address that is aligned for huge pages.
fn map(file: Option<&File>, bytes: usize) -> io::Result<NonNull<u8>> {
    let reserved = bytes + HUGE_PAGE_BYTES;
    let any = std::ptr::null_mut();
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: asks for addresses that are free.
    let place = unsafe { libc::mmap(any, reserved, libc::PROT_NONE, flags, -1, 0) };
    if place == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    let before = place.addr().next_multiple_of(HUGE_PAGE_BYTES) - place.addr();
    // SAFETY: there is so much more than is needed.
    let start = unsafe { place.byte_add(before) };
    let (flags, fd) = match file {
        Some(file) => (libc::MAP_SHARED, file.as_raw_fd()),
        None => (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1),
    };
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: takes the place of what was reserved above, and the file is as long.
    let map = unsafe { libc::mmap(start, bytes, protection, flags | libc::MAP_FIXED, fd, 0) };
    let failed = (map == libc::MAP_FAILED).then(io::Error::last_os_error);
    // SAFETY: addresses reserved above that nobody uses: all of them, or those around the map.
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

/// A locked file without a name.
fn make_file(dir: &Path, bytes: usize) -> io::Result<File> {
    let mut open = std::fs::OpenOptions::new();
    // Records are nobody else's business.
    let file = open.read(true).write(true).custom_flags(libc::O_TMPFILE).mode(0o600).open(dir)?;
    file.lock()?;
    // SAFETY: plain C structure; all zeroes is valid.
    let mut stat: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, `stat` a valid place for the result.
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
    // SAFETY: the descriptor is open.
    match unsafe { libc::posix_fallocate(file.as_raw_fd(), start, len) } {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

fn give_name(file: &File, path: &Path) -> io::Result<()> {
    let from = format!("/proc/self/fd/{}\0", file.as_raw_fd());
    let to = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    let at = libc::AT_FDCWD;
    // SAFETY: two strings that end.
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

/// What the head of such a file says.
pub(crate) struct Head {
    pub(crate) units: usize,
    pub(crate) owner: PathBuf,
}

impl Head {
    /// `None`: it is not of this boot and version, or damaged.
    pub(crate) fn read(file: &File) -> io::Result<Option<Self>> {
        let mut head = [0; HEAD_BYTES];
        file.read_exact_at(&mut head, 0)?;
        let number =
            |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().expect("4 bytes")) as usize;
        let is_known = head.starts_with(MAGIC)
            && (number(8), number(12)) == (VERSION as usize, UNIT_BYTES)
            && head[20..OWNER_AT] == boot_id();
        let units = number(16);
        if !is_known || file.metadata()?.len() != Shape::of(units).bytes as u64 {
            return Ok(None);
        }
        let owner = head.get(OWNER_AT + 4..OWNER_AT + 4 + number(OWNER_AT)).unwrap_or_default();
        Ok(Some(Self { units, owner: PathBuf::from(std::ffi::OsStr::from_bytes(owner)) }))
    }
}

/// Gives back the memory of the units from `start` to `end`; `None`: to the file's end.
pub(crate) fn give_units_back(
    file: &File,
    units: usize,
    start: usize,
    end: Option<usize>,
) -> io::Result<()> {
    let Shape { units_at, bytes } = Shape::of(units);
    let at = units_at + start * UNIT_BYTES;
    let until = end.map_or(bytes, |end| units_at + end * UNIT_BYTES);
    assert!(at <= until && until <= bytes, "a part of it");
    if at == until {
        return Ok(());
    }
    let (at, len) = (at as libc::off_t, (until - at) as libc::off_t);
    let flags = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: the descriptor is open.
    let result = unsafe { libc::fallocate(file.as_raw_fd(), flags, at, len) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// When such a file was first found without its process: `now_s`, if that is now.
pub(crate) fn first_found_s(file: &File, now_s: u32) -> io::Result<u32> {
    let mut noted = [0; 4];
    file.read_exact_at(&mut noted, FOUND_AT as u64)?;
    match u32::from_be_bytes(noted) {
        0 => file.write_all_at(&now_s.to_be_bytes(), FOUND_AT as u64).map(|()| now_s),
        noted => Ok(noted),
    }
}

/// The chunks of such a file of which something is told, with a label that `is_label`: no size beside another one is believed.
pub(crate) fn chunks_of(
    file: &File,
    units: usize,
    is_label: impl Fn(&[u8; LABEL_BYTES]) -> bool,
) -> io::Result<Vec<LeftChunk>> {
    let mut labels = vec![0; units * Told::SIZE];
    file.read_exact_at(&mut labels, HEAD_BYTES as u64)?;
    let Shape { units_at, .. } = Shape::of(units);
    let mut chunks = Vec::new();
    for (unit, told) in labels.chunks_exact(Told::SIZE).enumerate() {
        let len = u32::from_be_bytes(told[..4].try_into().expect("4 bytes")) as usize;
        let len = len.min((units - unit) * UNIT_BYTES);
        let label = told[4..].try_into().expect("the rest of it");
        if len > 0 && is_label(&label) {
            let mut bytes = vec![0; len];
            file.read_exact_at(&mut bytes, (units_at + unit * UNIT_BYTES) as u64)?;
            chunks.push(LeftChunk { unit, label, bytes: bytes.into() });
        }
    }
    Ok(chunks)
}

/// Opens such a file if it is this user's: everybody may put files where such memory is.
pub(crate) fn open_own(path: &Path) -> io::Result<File> {
    let mut open = std::fs::OpenOptions::new();
    // No link to elsewhere, and no waiting for whoever is to write to a pipe.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = open.read(true).write(true).custom_flags(flags).open(path)?;
    // SAFETY: it only returns a number.
    let user = unsafe { libc::geteuid() };
    let is_own = file.metadata().is_ok_and(|file| file.is_file() && file.uid() == user);
    if is_own { Ok(file) } else { Err(io::Error::other("the path belongs to another user")) }
}

/// Has nothing of this unit's chunk count any more.
pub(crate) fn forget_in(file: &File, unit: usize) -> io::Result<()> {
    file.write_all_at(&[0; 4], (HEAD_BYTES + unit * Told::SIZE) as u64)
}
