//! An eventfd through which other threads end an event loop's wait.
#![allow(unsafe_code)]

use crate::op::owned;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;

/// An eventfd that wakes an event loop. Every thread that may signal it holds a reference, because
/// the event loop may end first, and a bare descriptor number could then belong to a data file by
/// the time it is written to.
pub(crate) struct WakeEvent(OwnedFd);

impl WakeEvent {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        // SAFETY: the call returns a new descriptor or fails.
        let fd = unsafe { owned(libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK)) }?;
        Ok(Arc::new(Self(fd)))
    }

    pub(crate) fn raw(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    /// Wakes the event loop by writing to its eventfd. The eventfd is registered edge-triggered, so
    /// each write is reported and nothing has to read the 64-bit counter.
    pub(crate) fn signal(&self) {
        // SAFETY: `self` owns the descriptor, so it is open.
        unsafe { libc::eventfd_write(self.raw(), 1) };
    }
}
