//! One non-blocking attempt at a socket operation.
#![allow(unsafe_code)]

use crate::op::{Op, Slot, retrying};
use crate::sockaddr::write_sockaddr;
use std::os::fd::RawFd;

/// The outcome of one non-blocking attempt at a socket operation.
pub(super) enum Attempt {
    /// The operation has this result: a count, a descriptor, or a negated errno.
    Done(i32),
    /// A receive returned fewer bytes than it had space for, so the socket is empty now.
    Drained(i32),
    /// The operation has to wait for the socket.
    Blocked,
}

/// Tries the socket operation that `slot` holds, without blocking. The slot keeps the socket's
/// descriptor open.
pub(super) fn attempt(slot: &mut Slot) -> Attempt {
    let result = match &mut slot.op {
        Op::Receive { fd, into, len_max } => {
            let (start, len) = into.spare(*len_max);
            // SAFETY: the writer owns `len` bytes of spare memory at `start`.
            let result =
                retrying(|| unsafe { libc::recv(*fd, start.cast(), len, libc::MSG_DONTWAIT) });
            if result > 0 && (result as usize) < len {
                return Attempt::Drained(result);
            }
            result
        }
        Op::Send { .. } => send(slot),
        Op::Accept { fd } => {
            set_non_blocking(*fd);
            let (no_address, no_len) = (std::ptr::null_mut(), std::ptr::null_mut());
            // SAFETY: the peer's address is not asked for.
            retrying(
                || unsafe { libc::accept4(*fd, no_address, no_len, libc::SOCK_CLOEXEC) } as isize
            )
        }
        Op::Connect { fd, address } => {
            set_non_blocking(*fd);
            let bytes = write_sockaddr(*address, &mut slot.address);
            let address = (&raw const slot.address).cast();
            // Calling connect again reports how the first call went.
            // SAFETY: `address` points to an address of `bytes` bytes.
            match -retrying(|| unsafe { libc::connect(*fd, address, bytes) } as isize) {
                libc::EINPROGRESS | libc::EALREADY => return Attempt::Blocked,
                libc::EISCONN => return Attempt::Done(0),
                errno => return Attempt::Done(-errno),
            }
        }
        Op::Readable { fd } => poll(*fd, libc::POLLIN),
        Op::Writable { fd } => poll(*fd, libc::POLLOUT),
        _ => unreachable!("file operations go to the workers"),
    };
    if result == -libc::EAGAIN { Attempt::Blocked } else { Attempt::Done(result) }
}

fn poll(fd: RawFd, events: libc::c_short) -> i32 {
    let mut entry = libc::pollfd { fd, events, revents: 0 };
    // SAFETY: the pointer refers to one valid `pollfd`, and the count is 1. With a timeout of 0 the
    // call does not block.
    match retrying(|| unsafe { libc::poll(&raw mut entry, 1, 0) } as isize) {
        0 => -libc::EAGAIN,
        result => result,
    }
}

/// Continues a send. As with `MSG_WAITALL` on io_uring, the send stays in flight until the kernel
/// has taken every byte. The broker uses a send that stays in flight to detect a client that does
/// not read.
fn send(slot: &mut Slot) -> i32 {
    let Op::Send { fd, pieces } = &slot.op else { unreachable!("called for sends") };
    loop {
        let mut skipped = slot.sent_bytes;
        slot.iovecs.clear();
        for piece in pieces {
            let rest = &piece[skipped.min(piece.len())..];
            skipped -= piece.len() - rest.len();
            if !rest.is_empty() {
                let iov_base = rest.as_ptr().cast_mut().cast();
                slot.iovecs.push(libc::iovec { iov_base, iov_len: rest.len() });
            }
        }
        let unsent: usize = slot.iovecs.iter().map(|piece| piece.iov_len).sum();
        slot.message.msg_iov = slot.iovecs.as_mut_ptr();
        slot.message.msg_iovlen = slot.iovecs.len() as _;
        let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;
        // SAFETY: the message points to the slot's vector, which points to the slot's pieces.
        let result = retrying(|| unsafe { libc::sendmsg(*fd, &raw const slot.message, flags) });
        if result < 0 {
            return result;
        }
        slot.sent_bytes += result as usize;
        if result == 0 || result as usize == unsent {
            return i32::try_from(slot.sent_bytes).unwrap_or(-libc::EMSGSIZE);
        }
    }
}

/// Puts a socket into non-blocking mode. Accept and connect need this, because they have no flag
/// like the `MSG_DONTWAIT` that receives and sends pass.
fn set_non_blocking(fd: RawFd) {
    let on: libc::c_int = 1;
    // SAFETY: the request reads one int. It cannot fail on an open socket.
    unsafe { libc::ioctl(fd, libc::FIONBIO, &raw const on) };
}
