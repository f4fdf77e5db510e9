//! Runs cooperative work synchronously, so that one implementation serves both blocking and
//! yielding callers.
//!
//! Such work takes a `yield_now: &mut impl AsyncFnMut()` and awaits it wherever other tasks may
//! run. Passing `async || ()` means that it never yields.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Runs a future that never yields.
///
/// # Panics
/// The future yields.
pub fn at_once<T>(work: impl Future<Output = T>) -> T {
    match try_at_once(work) {
        Poll::Ready(done) => done,
        Poll::Pending => unreachable!("the future has nothing to wait for"),
    }
}

/// Polls a future once. If it yields, it is dropped and the result is `Pending`.
pub fn try_at_once<T>(work: impl Future<Output = T>) -> Poll<T> {
    pin!(work).poll(&mut Context::from_waker(Waker::noop()))
}
