//! I/O operations in flight, and the slots that own their buffers until they complete.
//!
//! Dropping the future of an operation only orphans its slot. The kernel may still write to the
//! buffer, so the slot keeps it until the completion arrives.
#![allow(unsafe_code)]

use crate::buffer::{ChunkWriter, DiskRange, SharedBytes};
use crate::descriptor::{Descriptor, Pipe};
use std::ffi::CString;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::task::Waker;

/// An asynchronous operation, with the buffers and paths that it owns.
pub(crate) enum Op {
    None,
    /// Reads at most `len_max` bytes from `position` and appends them to the writer.
    Read {
        fd: RawFd,
        into: ChunkWriter,
        position: u64,
        len_max: usize,
    },
    /// Writes `pieces` at `position`. `dsync` sets RWF_DSYNC; see `File::write_at`.
    Write {
        fd: RawFd,
        pieces: Vec<DiskRange>,
        position: u64,
        dsync: bool,
    },
    /// Puts references to the pages of up to `len` bytes at `position` into an empty pipe.
    Splice {
        fd: RawFd,
        into: Pipe,
        position: u64,
        len: usize,
    },
    Sync {
        fd: RawFd,
        data_only: bool,
    },
    Allocate {
        fd: RawFd,
        position: u64,
        bytes: u64,
    },
    Open {
        path: CString,
        flags: i32,
        mode: u32,
    },
    Truncate {
        /// A duplicate descriptor, because a kernel worker may resolve it after the file was
        /// closed.
        fd: OwnedFd,
        bytes: u64,
    },
    Rename {
        from: CString,
        to: CString,
    },
    /// Removes a file.
    Unlink {
        path: CString,
    },
    Accept {
        fd: RawFd,
    },
    Connect {
        fd: RawFd,
        address: SocketAddr,
    },
    Receive {
        fd: RawFd,
        into: ChunkWriter,
        len_max: usize,
    },
    Send {
        fd: RawFd,
        pieces: Vec<SharedBytes>,
    },
    /// Waits until `fd`, a socket or a signalfd, is readable.
    Readable {
        fd: RawFd,
    },
    /// Waits until a socket takes more bytes, or has failed.
    Writable {
        fd: RawFd,
    },
}

impl Op {
    /// Whether epoll can wait for this operation.
    pub(crate) fn is_on_socket(&self) -> bool {
        matches!(
            self,
            Self::Accept { .. }
                | Self::Connect { .. }
                | Self::Receive { .. }
                | Self::Send { .. }
                | Self::Readable { .. }
                | Self::Writable { .. }
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SlotState {
    Free,
    InFlight,
    Orphaned,
    Done(i32),
}

/// Owns one I/O operation and its buffers while the operation is in flight. Slots are boxed, so
/// that the kernel's pointers into them stay valid.
pub(crate) struct Slot {
    pub(crate) op: Op,
    pub(crate) state: SlotState,
    pub(crate) waker: Option<Waker>,
    pub(crate) iovecs: Vec<libc::iovec>,
    pub(crate) message: libc::msghdr,
    pub(crate) address: libc::sockaddr_storage,
    /// The reference that keeps the operation's file open, and on epoll also its socket.
    pub(crate) descriptor: Option<Arc<Descriptor>>,
    /// On epoll, the bytes of a send that the kernel has taken so far.
    pub(crate) sent_bytes: usize,
}

/// The table of one thread's I/O operations in flight, with one `Slot` for each. Slots are added on
/// demand and reused without allocation.
#[derive(Default)]
pub(crate) struct Slots {
    slots: Vec<Box<Slot>>,
    free: Vec<u32>,
}

impl Slots {
    pub(crate) fn insert(&mut self, op: Op) -> u32 {
        let index = self.free.pop().unwrap_or_else(|| {
            // SAFETY: `msghdr` and `sockaddr_storage` are plain C structures, for which all zeroes
            // is a valid value.
            let (message, address) = unsafe { (std::mem::zeroed(), std::mem::zeroed()) };
            self.slots.push(Box::new(Slot {
                op: Op::None,
                state: SlotState::Free,
                waker: None,
                iovecs: Vec::new(),
                message,
                address,
                descriptor: None,
                sent_bytes: 0,
            }));
            self.slots.len() as u32 - 1
        });
        let slot = &mut self.slots[index as usize];
        assert_eq!(slot.state, SlotState::Free);
        slot.op = op;
        slot.state = SlotState::InFlight;
        index
    }

    pub(crate) fn get(&mut self, index: u32) -> &mut Slot {
        &mut self.slots[index as usize]
    }

    /// Records the result of an I/O operation and returns the waker of its task. If the operation's
    /// future was dropped, its slot is released instead.
    pub(crate) fn complete(&mut self, index: u32, result: i32) -> Option<Waker> {
        let slot = &mut self.slots[index as usize];
        match slot.state {
            SlotState::InFlight => {
                slot.state = SlotState::Done(result);
                slot.waker.take()
            }
            SlotState::Orphaned => {
                if matches!(slot.op, Op::Accept { .. } | Op::Open { .. }) && result >= 0 {
                    // SAFETY: the operation returned a new descriptor, and its future was dropped,
                    // so nothing else will use or close it.
                    unsafe { libc::close(result) };
                }
                self.release(index);
                None
            }
            SlotState::Free | SlotState::Done(_) => unreachable!("one completion per operation"),
        }
    }

    pub(crate) fn release(&mut self, index: u32) -> Op {
        let slot = &mut self.slots[index as usize];
        slot.state = SlotState::Free;
        slot.waker = None;
        slot.descriptor = None;
        self.free.push(index);
        std::mem::replace(&mut slot.op, Op::None)
    }

    /// The number of operations that the kernel has not completed.
    pub(crate) fn in_flight(&self) -> usize {
        let busy = |state| matches!(state, SlotState::InFlight | SlotState::Orphaned);
        self.slots.iter().filter(|slot| busy(slot.state)).count()
    }

    /// Leaks all slots, so that the memory of operations that never completed is not reused.
    pub(crate) fn leak(&mut self) {
        std::mem::forget(std::mem::take(&mut self.slots));
    }
}

pub(crate) fn result_of(result: i32) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))
}

/// Repeats a system call while signals interrupt it. Returns its result, or its negated errno.
pub(crate) fn retrying(mut call: impl FnMut() -> isize) -> i32 {
    loop {
        let result = call();
        if result >= 0 {
            // Linux transfers less than 2 GiB in one call.
            return result as i32;
        }
        match io::Error::last_os_error().raw_os_error() {
            Some(libc::EINTR) => {}
            errno => return -errno.unwrap_or(libc::EIO),
        }
    }
}

/// Takes ownership of the descriptor that a system call has just returned.
///
/// # Safety
/// `result` is negative, or a descriptor that nothing else owns.
pub(crate) unsafe fn owned(result: RawFd) -> io::Result<OwnedFd> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `result` is not negative, so the caller guarantees that nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(result) })
}

/// After a read or a receive, marks the `result` bytes that the kernel wrote to the operation's
/// buffer as filled.
pub(crate) fn advance_writer(slot: &mut Slot, result: i32) {
    if let Op::Read { into, .. } | Op::Receive { into, .. } = &mut slot.op
        && result > 0
    {
        into.advance(result as usize);
    }
}
