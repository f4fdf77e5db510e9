//! An open file descriptor that its owner shares with the operations in flight on it.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

/// A descriptor that is closed when its last reference is dropped.
///
/// A worker thread, of the epoll back end or of io_uring, has only the number, which another thread
/// could reuse for another file after a close. An operation therefore keeps a reference to this
/// type until it has completed.
pub(crate) struct Descriptor {
    fd: OwnedFd,
    /// The device that holds the file. The epoll back end looks it up once.
    pub(crate) device: OnceLock<u64>,
    /// Whether RWF_DSYNC is reliable on the file's file system. The first durable write looks it up.
    pub(crate) has_reliable_dsync: OnceLock<bool>,
    /// The ID of the epoll instance that last registered the socket, or 0.
    pub(crate) poller: AtomicU64,
}

impl Descriptor {
    /// Takes ownership of `fd`.
    ///
    /// # Safety
    /// `fd` is open, and nothing else closes it.
    #[allow(unsafe_code)]
    pub(crate) unsafe fn own(fd: RawFd) -> Arc<Self> {
        // SAFETY: the caller guarantees that `fd` is open and that nothing else closes it.
        let fd = unsafe { std::os::fd::FromRawFd::from_raw_fd(fd) };
        let (device, has_reliable_dsync) = (OnceLock::new(), OnceLock::new());
        Arc::new(Self { fd, device, has_reliable_dsync, poller: AtomicU64::new(0) })
    }

    pub(crate) fn raw(&self) -> RawFd {
        self.fd.as_raw_fd()
    }
}

/// A kernel pipe for zero-copy sends. It is empty, or references the page cache pages of one send.
pub(crate) struct Pipe {
    pub(crate) output: OwnedFd,
    pub(crate) input: OwnedFd,
    /// A reference that is never read. The thread counts its open pipes by the number of these
    /// references.
    pub(crate) _counted: Rc<()>,
}

impl Pipe {
    pub(crate) fn input(&self) -> RawFd {
        self.input.as_raw_fd()
    }
}
