//! A file operation as a blocking system call, for threads that cannot hand it to io_uring.
#![allow(unsafe_code)]

use crate::op::{Op, Slot, retrying};
use std::ffi::c_char;
use std::os::fd::{AsRawFd, RawFd};

/// The arguments of one file operation. Its pointers refer to heap memory that the operation's
/// `Slot` owns until the operation completes.
pub(crate) enum FileCall {
    Read { fd: RawFd, into: *mut u8, len: usize, position: i64 },
    Write { fd: RawFd, pieces: *const libc::iovec, count: i32, position: i64, dsync: bool },
    Splice { fd: RawFd, pipe: RawFd, len: usize, position: i64 },
    Sync { fd: RawFd, data_only: bool },
    Allocate { fd: RawFd, position: i64, bytes: i64 },
    Truncate { fd: RawFd, bytes: i64 },
    Open { path: *const c_char, flags: i32, mode: u32 },
    Rename { from: *const c_char, to: *const c_char },
    Unlink { path: *const c_char },
}

// SAFETY: the pointers are only passed to the kernel, by `run`, whose caller keeps them valid.
unsafe impl Send for FileCall {}

impl FileCall {
    /// The blocking system call for the file operation that `slot` holds, or `None` if it holds a
    /// socket operation.
    pub(crate) fn of(slot: &mut Slot) -> Option<Self> {
        Some(match &mut slot.op {
            Op::Read { fd, into, position, len_max } => {
                let (into, len) = into.spare(*len_max);
                Self::Read { fd: *fd, into, len, position: *position as i64 }
            }
            Op::Write { fd, pieces, position, dsync } => {
                slot.iovecs.clear();
                slot.iovecs.extend(pieces.iter().map(|piece| libc::iovec {
                    iov_base: piece.start_ptr().cast_mut().cast(),
                    iov_len: piece.len(),
                }));
                let (pieces, count) = (slot.iovecs.as_ptr(), slot.iovecs.len() as i32);
                Self::Write { fd: *fd, pieces, count, position: *position as i64, dsync: *dsync }
            }
            Op::Splice { fd, into, position, len } => {
                Self::Splice { fd: *fd, pipe: into.input(), len: *len, position: *position as i64 }
            }
            Op::Sync { fd, data_only } => Self::Sync { fd: *fd, data_only: *data_only },
            Op::Allocate { fd, position, bytes } => {
                Self::Allocate { fd: *fd, position: *position as i64, bytes: *bytes as i64 }
            }
            Op::Truncate { fd, bytes } => {
                Self::Truncate { fd: fd.as_raw_fd(), bytes: *bytes as i64 }
            }
            Op::Open { path, flags, mode } => {
                Self::Open { path: path.as_ptr(), flags: *flags, mode: *mode }
            }
            Op::Rename { from, to } => Self::Rename { from: from.as_ptr(), to: to.as_ptr() },
            Op::Unlink { path } => Self::Unlink { path: path.as_ptr() },
            Op::None
            | Op::Accept { .. }
            | Op::Connect { .. }
            | Op::Receive { .. }
            | Op::Send { .. }
            | Op::Readable { .. }
            | Op::Writable { .. } => return None,
        })
    }

    /// Performs the call. Returns what io_uring would: a count, a descriptor, or a negated errno.
    ///
    /// # Safety
    /// The slot that the call was made from is still in flight, and its descriptor is open.
    pub(crate) unsafe fn run(&self) -> i32 {
        // SAFETY: the caller keeps the memory and the descriptor valid; each length is its
        // buffer's.
        let result = retrying(|| unsafe {
            match *self {
                Self::Read { fd, into, len, position } => {
                    libc::pread(fd, into.cast(), len, position)
                }
                Self::Write { fd, pieces, count, position, dsync: false } => {
                    libc::pwritev(fd, pieces, count, position)
                }
                Self::Write { fd, pieces, count, position, dsync: true } => {
                    libc::pwritev2(fd, pieces, count, position, libc::RWF_DSYNC)
                }
                Self::Splice { fd, pipe, len, mut position } => {
                    let (none, flags) = (std::ptr::null_mut(), libc::SPLICE_F_NONBLOCK);
                    libc::splice(fd, &raw mut position, pipe, none, len, flags)
                }
                Self::Sync { fd, data_only: true } => libc::fdatasync(fd) as isize,
                Self::Sync { fd, data_only: false } => libc::fsync(fd) as isize,
                // Mode 0 also extends the file, so that later writes do not change its length.
                Self::Allocate { fd, position, bytes } => {
                    libc::fallocate(fd, 0, position, bytes) as isize
                }
                Self::Truncate { fd, bytes } => libc::ftruncate(fd, bytes) as isize,
                Self::Open { path, flags, mode } => libc::open(path, flags, mode) as isize,
                Self::Rename { from, to } => libc::rename(from, to) as isize,
                Self::Unlink { path } => libc::unlink(path) as isize,
            }
        });
        match *self {
            // Linux before 4.7 and some sandboxes lack RWF_DSYNC; write and then fdatasync there.
            Self::Write { fd, pieces, count, position, dsync: true }
                if result == -libc::EOPNOTSUPP || result == -libc::ENOSYS =>
            {
                // SAFETY: the caller keeps the memory and the descriptor valid, and `count` is the
                // length of the `pieces` array.
                let written = retrying(|| unsafe { libc::pwritev(fd, pieces, count, position) });
                // SAFETY: the caller keeps the descriptor open.
                match retrying(|| unsafe { libc::fdatasync(fd) } as isize) {
                    0 => written,
                    // Report EIO: after a failed sync the kernel may have dropped earlier writes,
                    // too. The error must not look like a full disk, which the caller retries.
                    _ => -libc::EIO,
                }
            }
            _ => result,
        }
    }
}
