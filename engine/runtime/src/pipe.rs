//! The pipes through which pages go from the page cache to a socket without a copy.
//!
//! `sendfile` waits for the disk if a page has just been evicted. With a pipe in between, a worker
//! thread fills the pipe, and the event loop only moves pages that the pipe already references.
#![allow(unsafe_code)]

use crate::buffer::{ChunkWriter, SharedBytes};
use crate::descriptor::Pipe;
use crate::op::{owned, result_of, retrying};
use std::cell::RefCell;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;

/// The default of `fs.pipe-max-size`.
pub(crate) const PIPE_BYTES: libc::c_int = 1024 * 1024;
/// The smallest pipe capacity that is used for zero-copy sends. A smaller pipe, which is what a
/// user beyond `fs.pipe-user-pages-soft` gets, is slower than a copy.
const PIPE_BYTES_MIN: libc::c_int = 64 * 1024;
/// The maximum number of pipes that one thread has for zero-copy sends. Each pipe takes two
/// descriptors.
const PIPES_MAX: usize = 16;
const SPARE_PIPES_MAX: usize = 4;
/// The most bytes that are verified at a time. They stay in the CPU's cache, and are all the memory
/// that a send holds while its peer does not read.
pub(crate) const PIECE_BYTES: usize = 128 * 1024;

/// The pipes of one thread.
#[derive(Default)]
pub(crate) struct Pipes {
    spare: RefCell<Vec<Pipe>>,
    count: Rc<()>,
    /// The empty pipe and the buffer through which `peek` reads.
    peeking: RefCell<Option<(Pipe, Box<[u8]>)>>,
}

impl Pipes {
    /// An empty pipe, unless a limit of the thread or the process is reached.
    pub(crate) fn take(&self) -> Option<Pipe> {
        if self.peeking.borrow().is_none() {
            self.peeking.replace(Some((self.create()?, vec![0; PIECE_BYTES].into())));
        }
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

    /// Calls `inspect` with up to `PIECE_BYTES` from the front of a pipe, which keeps them. Unlike a
    /// mapping of the file, this shows exactly the pages that the pipe holds, and cannot fault.
    pub(crate) fn peek<T>(&self, pipe: &Pipe, inspect: impl FnOnce(&[u8]) -> T) -> Option<T> {
        // After an error the second pipe may not be empty, so it is not put back.
        let (second, mut buffer) = self.peeking.take()?;
        let (from, to) = (pipe.output.as_raw_fd(), second.input());
        // SAFETY: both descriptors are open, and the call takes only numbers.
        let tee = || unsafe { libc::tee(from, to, PIECE_BYTES, libc::SPLICE_F_NONBLOCK) };
        let piece = &mut buffer[..result_of(retrying(tee)).ok()?];
        // SAFETY: the pointer and the length are those of `piece`.
        unsafe { second.read_exact(piece.as_mut_ptr(), piece.len()) }.ok()?;
        let result = inspect(piece);
        self.peeking.replace(Some((second, buffer)));
        Some(result)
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
    /// Takes the first `bytes` out of a pipe that holds at least as many.
    pub(crate) fn read(&self, bytes: usize) -> io::Result<SharedBytes> {
        let mut writer = ChunkWriter::with_capacity(bytes);
        let (into, len) = writer.spare(bytes);
        // SAFETY: the pointer and the length are those of the writer's free space.
        unsafe { self.read_exact(into, len) }?;
        writer.advance(len);
        Ok(writer.share(0..len))
    }

    /// # Safety
    /// `into` is valid for writes of `len` bytes.
    unsafe fn read_exact(&self, into: *mut u8, len: usize) -> io::Result<()> {
        // SAFETY: the descriptor is open, and the caller guarantees the memory.
        let read = retrying(|| unsafe { libc::read(self.output.as_raw_fd(), into.cast(), len) });
        if result_of(read)? == len { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Moves up to `bytes` to a socket, without waiting for it. Returns how many it has taken. If
    /// `has_more`, the socket holds back a partial packet for the next call.
    pub(crate) fn drain_into(
        &self,
        socket: RawFd,
        bytes: usize,
        has_more: bool,
    ) -> io::Result<usize> {
        let flags = libc::SPLICE_F_NONBLOCK | if has_more { libc::SPLICE_F_MORE } else { 0 };
        // splice(2) has no flag to make the socket non-blocking. Its other calls ignore this mode.
        let set_non_blocking = |on: libc::c_int| {
            // SAFETY: the request reads one int. It cannot fail on an open socket.
            unsafe { libc::ioctl(socket, libc::FIONBIO, &raw const on) };
        };
        let (output, none) = (self.output.as_raw_fd(), std::ptr::null_mut());
        set_non_blocking(1);
        // SAFETY: both descriptors are open, and neither has an offset.
        let moved = retrying(|| unsafe { libc::splice(output, none, socket, none, bytes, flags) });
        set_non_blocking(0);
        if moved == -libc::EAGAIN { Ok(0) } else { result_of(moved) }
    }
}
