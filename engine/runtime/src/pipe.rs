//! The pipes through which pages go from the page cache to a socket without a copy.
//!
//! `sendfile` waits for the disk if a page has just been evicted. With a pipe in between, a worker
//! thread fills the pipe, and the event loop only moves pages that the pipe already references.
#![allow(unsafe_code)]

use crate::descriptor::Pipe;
use crate::op::{owned, result_of, retrying};
use std::cell::RefCell;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;

/// The default of `fs.pipe-max-size`.
const PIPE_BYTES: libc::c_int = 1024 * 1024;
/// The smallest pipe capacity that is used for zero-copy sends. A smaller pipe, which is what a
/// user beyond `fs.pipe-user-pages-soft` gets, is slower than a copy.
const PIPE_BYTES_MIN: libc::c_int = 64 * 1024;
/// The maximum number of pipes that one thread has for zero-copy sends. Each pipe takes two
/// descriptors, and a peer that does not read keeps its pipe in use.
const PIPES_MAX: usize = 16;
const SPARE_PIPES_MAX: usize = 4;

/// The pipes of one thread.
#[derive(Default)]
pub(crate) struct Pipes {
    spare: RefCell<Vec<Pipe>>,
    count: Rc<()>,
}

impl Pipes {
    /// An empty pipe, unless a limit of the thread or the process is reached.
    pub(crate) fn take(&self) -> Option<Pipe> {
        let spare = self.spare.borrow_mut().pop();
        spare.or_else(|| (Rc::strong_count(&self.count) <= PIPES_MAX).then(|| self.create())?)
    }

    fn create(&self) -> Option<Pipe> {
        let mut ends = [-1; 2];
        // SAFETY: `ends` has room for two descriptors, which are new or stay negative.
        let (output, input) = unsafe {
            libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC);
            (owned(ends[0]).ok()?, owned(ends[1]).ok()?)
        };
        // SAFETY: the descriptor is open, and both calls take only numbers.
        let bytes = unsafe {
            libc::fcntl(input.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES);
            libc::fcntl(input.as_raw_fd(), libc::F_GETPIPE_SZ)
        };
        (bytes >= PIPE_BYTES_MIN).then(|| Pipe { output, input, _counted: Rc::clone(&self.count) })
    }

    /// Keeps an empty pipe for the next send.
    pub(crate) fn give_back(&self, pipe: Pipe) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_PIPES_MAX {
            spare.push(pipe);
        }
    }
}

impl Pipe {
    /// Moves up to `bytes` to a socket, without waiting for it. Returns how many it has taken.
    pub(crate) fn drain_into(&self, socket: RawFd, bytes: usize) -> io::Result<usize> {
        // splice(2) has no flag to make the socket non-blocking. Its other calls ignore this mode.
        let set_non_blocking = |on: libc::c_int| {
            // SAFETY: the request reads one int. It cannot fail on an open socket.
            unsafe { libc::ioctl(socket, libc::FIONBIO, &raw const on) };
        };
        let (output, none) = (self.output.as_raw_fd(), std::ptr::null_mut());
        set_non_blocking(1);
        // SAFETY: both descriptors are open, and neither has an offset.
        let moved = retrying(|| unsafe {
            libc::splice(output, none, socket, none, bytes, libc::SPLICE_F_NONBLOCK)
        });
        set_non_blocking(0);
        if moved == -libc::EAGAIN { Ok(0) } else { result_of(moved) }
    }
}
