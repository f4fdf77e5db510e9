//! Positional file I/O: reads and writes with aligned buffers, fsync and preallocation.
#![allow(unsafe_code)]

use crate::buffer::{ChunkWriter, DiskRange};
use crate::descriptor::Descriptor;
use crate::op::{Op, result_of};
pub use crate::open_options::OpenOptions;
use crate::ring::RINGS_TRUNCATE;
use crate::submit::{Submitted, submit, submit_on};
use crate::thread_core::{Backend, with_core, with_simulation};
use std::ffi::CString;
use std::io;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// The permissions of created files.
const MODE: u32 = 0o640;

/// The inode flag with which btrfs overwrites a file in place (`chattr +C`).
const FS_NOCOW_FL: libc::c_int = 0x0080_0000;

pub(crate) const BLOCK_BYTES: usize = 4096;

/// An open file that belongs to this thread. Dropping it closes the file without an fsync.
pub struct File {
    fd: RawFd,
    direct: bool,
    simulated: bool,
    /// Closes a real file once no operation uses it.
    descriptor: Option<Arc<Descriptor>>,
}

/// Clears O_DIRECT, and returns true, if the file needs more alignment than `BLOCK_BYTES`, as on a
/// device with 16 KiB sectors. Such a file opens, but every transfer would fail with EINVAL. An
/// alignment of 0 means that the kernel would buffer the transfers, as on ext4 with `data=journal`.
fn fall_back_if_unaligned(fd: RawFd) -> bool {
    if direct_alignment_of(fd).is_none_or(|alignment| (1..=BLOCK_BYTES).contains(&alignment)) {
        return false;
    }
    // SAFETY: the descriptor is open, and both calls take only numbers.
    unsafe { libc::fcntl(fd, libc::F_SETFL, libc::fcntl(fd, libc::F_GETFL) & !libc::O_DIRECT) == 0 }
}

/// The alignment that direct I/O needs, if the file system reports one.
fn direct_alignment_of(fd: RawFd) -> Option<usize> {
    // SAFETY: plain C structure; all zeroes is valid, and is what an older kernel leaves.
    let mut stat: libc::statx = unsafe { std::mem::zeroed() };
    let (path, flags) = (c"".as_ptr(), libc::AT_EMPTY_PATH);
    // SAFETY: the descriptor is open, the path is terminated, and `stat` is a valid place.
    unsafe { libc::statx(fd, path, flags, libc::STATX_DIOALIGN, &raw mut stat) };
    let alignment = stat.stx_dio_offset_align.max(stat.stx_dio_mem_align) as usize;
    (stat.stx_mask & libc::STATX_DIOALIGN != 0).then_some(alignment)
}

/// Whether the file is on ext4 or XFS, where a write with RWF_DSYNC is known to be durable.
///
/// On a device with FUA or without a volatile cache, Linux can complete an asynchronous direct write
/// without calling the file system's fsync. btrfs has then not committed the metadata that locates
/// the new blocks. A stacked file system, such as overlayfs, can have btrfs below it.
#[cold]
fn has_reliable_dsync(fd: RawFd) -> bool {
    file_system_of(fd)
        .is_some_and(|stat| matches!(stat.f_type, libc::EXT4_SUPER_MAGIC | libc::XFS_SUPER_MAGIC))
}

fn file_system_of(fd: RawFd) -> Option<libc::statfs> {
    // SAFETY: `statfs` is a plain C structure, for which all zeroes is a valid value.
    let mut stat: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and `stat` is valid for the call to write.
    let is_known = unsafe { libc::fstatfs(fd, &raw mut stat) } == 0;
    is_known.then_some(stat)
}

impl File {
    /// Takes ownership of a descriptor that open(2) has just returned.
    fn opened(fd: RawFd, direct: bool) -> Self {
        let direct = direct && !fall_back_if_unaligned(fd);
        // SAFETY: the descriptor is new, so nothing else owns it.
        let descriptor = Some(unsafe { Descriptor::own(fd) });
        Self { fd, direct, simulated: false, descriptor }
    }

    pub(crate) fn is_on_btrfs(&self) -> bool {
        !self.simulated
            && file_system_of(self.fd)
                .is_some_and(|stat| matches!(stat.f_type, libc::BTRFS_SUPER_MAGIC))
    }

    /// The inode's flags, if the file is on btrfs and an overwrite takes new blocks.
    fn copy_on_write_flags(&self) -> Option<libc::c_int> {
        let mut flags: libc::c_int = 0;
        // SAFETY: a file on btrfs has an open descriptor, and the call writes one `int`.
        let is_known = self.is_on_btrfs()
            && unsafe { libc::ioctl(self.fd, libc::FS_IOC_GETFLAGS, &raw mut flags) } == 0;
        (is_known && flags & FS_NOCOW_FL == 0).then_some(flags)
    }

    /// Whether overwrites need free space, which `disable_copy_on_write` would prevent.
    #[must_use]
    pub fn is_copy_on_write(&self) -> bool {
        self.copy_on_write_flags().is_some()
    }

    /// Makes btrfs overwrite an empty file's future blocks in place, so that this works on a full
    /// disk. btrfs then keeps no checksums of them. It has no effect on any other file.
    pub fn disable_copy_on_write(&self) {
        let Some(flags) = self.copy_on_write_flags().map(|flags| flags | FS_NOCOW_FL) else {
            return;
        };
        // SAFETY: the descriptor is open, and the call reads one `int`. After a refusal, overwrites
        // merely need space.
        unsafe { libc::ioctl(self.fd, libc::FS_IOC_SETFLAGS, &raw const flags) };
    }

    /// Whether a write is known to detach the cached pages of its range instead of changing them.
    ///
    /// Accepting O_DIRECT does not prove that: a tmpfs has only those pages, and btrfs and ZFS may
    /// buffer a direct write. An overlay reports the alignment of the file system below it.
    pub(crate) fn detaches_written_pages(&self) -> bool {
        let detaches = |stat: libc::statfs| match stat.f_type {
            libc::EXT4_SUPER_MAGIC | libc::XFS_SUPER_MAGIC => true,
            libc::OVERLAYFS_SUPER_MAGIC => direct_alignment_of(self.fd).is_some(),
            _ => false,
        };
        self.direct && (self.simulated || file_system_of(self.fd).is_some_and(detaches))
    }

    fn submit(&self, op: Op) -> Submitted {
        submit_on(self.descriptor.as_ref(), op)
    }

    /// Opens `path`. Falls back to buffered I/O if O_DIRECT is refused or needs larger blocks.
    ///
    /// # Errors
    /// As open(2).
    pub fn open(path: &Path, options: OpenOptions) -> io::Result<Self> {
        if let Some(opened) = with_simulation(|simulation| simulation.open(path, options)) {
            return opened.map(|fd| Self {
                fd,
                direct: options.direct,
                simulated: true,
                descriptor: None,
            });
        }
        let name = CString::new(path.as_os_str().as_bytes()).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, "the path contains a NUL byte")
        })?;
        let mut flags = libc::O_CLOEXEC;
        flags |= if options.write { libc::O_RDWR } else { libc::O_RDONLY };
        flags |= if options.create { libc::O_CREAT } else { 0 };
        // SAFETY: `name` is a NUL-terminated string that outlives every call of the closure.
        let open = |flags| unsafe { libc::open(name.as_ptr(), flags, MODE) };
        if options.direct {
            let fd = open(flags | libc::O_DIRECT);
            if fd >= 0 {
                return Ok(Self::opened(fd, true));
            }
        }
        let fd = open(flags);
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self::opened(fd, false))
    }

    /// Opens `path` for writing, and creates the file if it does not exist. A stalled disk blocks
    /// only the calling task.
    ///
    /// # Errors
    /// As open(2).
    pub async fn create(path: &Path, direct: bool) -> io::Result<Self> {
        Self::create_with(path, direct, 0).await
    }

    /// Like `create`, but truncates the file and uses buffered I/O.
    ///
    /// # Errors
    /// As open(2).
    pub async fn create_empty(path: &Path) -> io::Result<Self> {
        let file = Self::create_with(path, false, libc::O_TRUNC).await?;
        if file.simulated {
            file.set_len(0)?;
        }
        Ok(file)
    }

    async fn create_with(path: &Path, mut direct: bool, flags: i32) -> io::Result<Self> {
        if with_simulation(|_| ()).is_some() {
            return Self::open(path, OpenOptions { create: true, write: true, direct });
        }
        let flags = flags | libc::O_CLOEXEC | libc::O_RDWR | libc::O_CREAT;
        loop {
            let path = CString::new(path.as_os_str().as_bytes())?;
            let flags = flags | if direct { libc::O_DIRECT } else { 0 };
            let (fd, _) = submit(Op::Open { path, flags, mode: MODE }).await;
            if fd >= 0 || !direct {
                return result_of(fd).map(|_| Self::opened(fd, direct));
            }
            direct = false;
        }
    }

    /// Whether I/O on this file bypasses the page cache.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.direct
    }

    /// Reads from `position` into the writer's free space, until `len` bytes are read, the writer
    /// is full or the file ends. Returns the number of bytes read, and the writer.
    ///
    /// # Errors
    /// As preadv(2). The writer keeps the bytes that were read before the error.
    pub async fn read_at(
        &self,
        mut into: ChunkWriter,
        position: u64,
        len: usize,
    ) -> (io::Result<usize>, ChunkWriter) {
        let mut read = 0;
        loop {
            let op = Op::Read {
                fd: self.fd,
                into,
                position: position + read as u64,
                len_max: len - read,
            };
            let (result, op) = self.submit(op).await;
            let Op::Read { into: returned, .. } = op else {
                unreachable!("a completion returns its operation")
            };
            into = returned;
            match result_of(result) {
                Ok(0) => return (Ok(read), into),
                Ok(bytes) => read += bytes,
                Err(error) => return (Err(error), into),
            }
            let aligned = read.is_multiple_of(BLOCK_BYTES) || !self.direct;
            if read >= len || into.remaining() == 0 || !aligned {
                return (Ok(read), into);
            }
        }
    }

    /// Writes all `pieces` contiguously at `position`. With `dsync`, these bytes are durable on
    /// return, but earlier writes may not be. That takes one write with RWF_DSYNC on ext4 and XFS,
    /// and a write and an fdatasync on every other file system.
    ///
    /// A short write is continued. `pieces` is left empty for reuse.
    ///
    /// # Errors
    /// As pwritev2(2), or EIO if the fdatasync fails. After an error the contents of the range are
    /// unknown.
    pub async fn write_at(
        &self,
        pieces: &mut Vec<DiskRange>,
        mut position: u64,
        dsync: bool,
    ) -> io::Result<()> {
        let needs_fdatasync = dsync && !self.has_reliable_dsync();
        let dsync = dsync && !needs_fdatasync;
        while !pieces.is_empty() {
            let taken = std::mem::take(pieces);
            let (result, op) =
                self.submit(Op::Write { fd: self.fd, pieces: taken, position, dsync }).await;
            let Op::Write { pieces: returned, .. } = op else {
                unreachable!("a completion returns its operation")
            };
            *pieces = returned;
            let written = match result_of(result) {
                Ok(0) => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
                other => other,
            };
            let mut written = match written {
                Ok(written) => written,
                Err(error) => {
                    pieces.clear();
                    return Err(error);
                }
            };
            position += written as u64;
            pieces.retain_mut(|piece| {
                let skipped = written.min(piece.len());
                piece.skip(skipped);
                written -= skipped;
                piece.len() > 0
            });
            if !pieces.is_empty() {
                with_core(|core| {
                    if let Some(counters) = core.backend.borrow().counters() {
                        counters.short_writes.add(1);
                    }
                });
            }
        }
        if needs_fdatasync && self.sync(true).await.is_err() {
            // The kernel may have dropped earlier writes, too. The error must therefore not look
            // like a full disk, which the caller retries.
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(())
    }

    fn has_reliable_dsync(&self) -> bool {
        let look_up = || has_reliable_dsync(self.fd);
        self.descriptor.as_ref().is_none_or(|real| *real.has_reliable_dsync.get_or_init(look_up))
    }

    /// Makes every completed write durable, and also all metadata unless `data_only` is set.
    ///
    /// # Errors
    /// As fsync(2). Never retry: after a failure the kernel may have dropped the data.
    pub async fn sync(&self, data_only: bool) -> io::Result<()> {
        let (result, _) = self.submit(Op::Sync { fd: self.fd, data_only }).await;
        result_of(result).map(drop)
    }

    /// Preallocates disk space for a range and extends the file to cover it. The new space reads as
    /// zeroes.
    ///
    /// # Errors
    /// As fallocate(2); ENOSPC if the disk is full. The file may then keep a part of the range.
    pub async fn allocate(&self, position: u64, bytes: u64) -> io::Result<()> {
        let (result, _) = self.submit(Op::Allocate { fd: self.fd, position, bytes }).await;
        match result_of(result) {
            // The file system does not support fallocate. Only extend the file; writes allocate the
            // space.
            Err(e) if e.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                self.set_len(self.len()?.max(position + bytes))
            }
            other => other.map(drop),
        }
    }

    /// Like `set_len`. On epoll, and on io_uring since Linux 6.9, a stalled disk blocks only the
    /// calling task.
    ///
    /// # Errors
    /// As ftruncate(2).
    pub async fn truncate(&self, bytes: u64) -> io::Result<()> {
        // SAFETY: the closure is called only for a real file, whose descriptor stays open as long
        // as `self` lives.
        let own = || unsafe { std::os::fd::BorrowedFd::borrow_raw(self.fd) }.try_clone_to_owned();
        let is_on_epoll = with_core(|core| matches!(*core.backend.borrow(), Backend::Epoll(_)));
        if !self.simulated
            && (is_on_epoll || *RINGS_TRUNCATE)
            && let Ok(fd) = own()
        {
            let (result, _) = self.submit(Op::Truncate { fd, bytes }).await;
            return result_of(result).map(drop);
        }
        self.set_len(bytes)
    }

    /// Truncates or extends the file. The call is synchronous and may block the thread briefly, so
    /// it is meant for rare use.
    ///
    /// # Errors
    /// As ftruncate(2).
    pub fn set_len(&self, bytes: u64) -> io::Result<()> {
        if self.simulated {
            return with_simulation(|simulation| simulation.set_len(self.fd, bytes))
                .expect("a simulated file");
        }
        // SAFETY: the descriptor stays open as long as `self` lives.
        if unsafe { libc::ftruncate(self.fd, bytes as libc::off_t) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// Sets the modification time, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// As futimens(3).
    pub fn set_modified_ms(&self, unix_ms: i64) -> io::Result<()> {
        let times =
            [libc::timespec { tv_sec: unix_ms / 1000, tv_nsec: unix_ms % 1000 * 1_000_000 }; 2];
        // SAFETY: the descriptor is open, and `times` has the two entries that the call reads.
        if !self.simulated && unsafe { libc::futimens(self.fd, times.as_ptr()) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// The length of the file in bytes, including preallocated space.
    ///
    /// # Errors
    /// As fstat(2).
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> io::Result<u64> {
        if self.simulated {
            return with_simulation(|simulation| simulation.len(self.fd))
                .expect("a simulated file");
        }
        Ok(self.stat()?.st_size as u64)
    }

    /// Whether the file has no name any more.
    pub(crate) fn is_deleted(&self) -> bool {
        with_simulation(|simulation| simulation.is_deleted(self.fd))
            .unwrap_or_else(|| self.stat().is_ok_and(|stat| stat.st_nlink == 0))
    }

    fn stat(&self) -> io::Result<libc::stat> {
        // SAFETY: `stat` is a plain C structure, for which all zeroes is a valid value.
        let mut stat: libc::stat = unsafe { std::mem::zeroed() };
        // SAFETY: the descriptor is open, and `stat` is valid for the call to write.
        if unsafe { libc::fstat(self.fd, &raw mut stat) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(stat)
    }

    pub(crate) fn descriptor(&self) -> Option<&Arc<Descriptor>> {
        self.descriptor.as_ref()
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.fd
    }

    /// Takes the exclusive advisory lock on the file. Returns false if another process holds it.
    ///
    /// # Errors
    /// As flock(2).
    pub fn try_lock(&self) -> io::Result<bool> {
        if self.simulated {
            return Ok(true);
        }
        // SAFETY: the descriptor is open, and the call takes only integers.
        if unsafe { libc::flock(self.fd, libc::LOCK_EX | libc::LOCK_NB) } == 0 {
            return Ok(true);
        }
        let error = io::Error::last_os_error();
        if error.raw_os_error() == Some(libc::EWOULDBLOCK) { Ok(false) } else { Err(error) }
    }
}
