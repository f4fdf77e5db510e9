//! Sleeps and timeouts. Each thread has one heap of timers, and one kernel timeout for the
//! earliest.

use crate::clock::{Nanos, now};
use crate::thread_core::{Backend, try_with_core, with_core};
use crate::timers::TimerId;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

/// Resolves once the clock has reached `at`.
#[must_use]
pub fn sleep_until(at: Nanos) -> SleepUntil {
    SleepUntil { at, timer: Cell::new(None) }
}

/// Resolves after `duration`.
#[must_use]
pub fn sleep(duration: Duration) -> SleepUntil {
    sleep_until(now() + duration)
}

/// The virtual time that `next_turn` takes under simulation.
const SIMULATED_TURN: Duration = Duration::from_micros(1);

/// Resolves in the next turn of the event loop, after the ready tasks have run and I/O was polled.
/// Long computations call this periodically. A very short sleep would not work, because it can
/// expire before its first poll and then does not yield.
pub async fn next_turn() {
    let mut was_polled = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut was_polled, true) {
            return Poll::Ready(());
        }
        // A deadline in the past keeps the loop from waiting. Under simulation, time advances only
        // during waits.
        let at = if is_simulated() { now() + SIMULATED_TURN } else { Nanos(0) };
        with_core(|core| core.timers.borrow_mut().add(at, cx.waker().clone()));
        Poll::Pending
    })
    .await;
}

pub(crate) fn is_simulated() -> bool {
    with_core(|core| matches!(&*core.backend.borrow(), Backend::Simulated(_)))
}

/// The output of `future`, or `None` if `limit` passes first. The future is then dropped, so a
/// connection that it was receiving on must be closed.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    before(Some(now() + limit), future).await
}

/// Returns the output of `future`, or `None` if the clock reaches `at` first. If `at` is `None`,
/// there is no deadline.
pub async fn before<T>(at: Option<Nanos>, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let mut sleep = pin!(sleep_until(at.unwrap_or(Nanos(u64::MAX))));
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        if at.is_some() && sleep.as_mut().poll(cx).is_ready() {
            return Poll::Ready(None);
        }
        Poll::Pending
    })
    .await
}

/// The future that `sleep` and `sleep_until` return.
pub struct SleepUntil {
    at: Nanos,
    timer: Cell<Option<TimerId>>,
}

impl Future for SleepUntil {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if now() >= self.at {
            self.timer.set(None);
            return Poll::Ready(());
        }
        with_core(|core| {
            let mut timers = core.timers.borrow_mut();
            if let Some(waker) = self.timer.get().and_then(|id| timers.waker_of(id)) {
                if !waker.as_ref().is_some_and(|w| w.will_wake(cx.waker())) {
                    *waker = Some(cx.waker().clone());
                }
            } else {
                self.timer.set(Some(timers.add(self.at, cx.waker().clone())));
            }
        });
        Poll::Pending
    }
}

impl Drop for SleepUntil {
    fn drop(&mut self) {
        let Some(id) = self.timer.get() else { return };
        try_with_core(|core| {
            core.timers.borrow_mut().cancel(id);
        });
    }
}
