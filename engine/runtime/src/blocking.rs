//! Runs a blocking call on a thread of its own, so that the caller's event loop keeps running.

use crate::{clock, thread, timer};
use std::io;
use std::time::Duration;

const POLL_FIRST: Duration = Duration::from_micros(100);
const POLL_LAST: Duration = Duration::from_millis(10);

/// The result of `call`, or `None` if `timeout` passes first. The thread then finishes unobserved.
///
/// # Errors
/// The thread cannot be started, or `call` panics.
///
/// # Panics
/// Under simulation, as [`thread::spawn`] does.
pub async fn on_thread<T: Send + 'static>(
    name: &str,
    timeout: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Option<T>> {
    let running = thread::spawn(name, None, call)?;
    let (until, mut pause) = (clock::now() + timeout, POLL_FIRST);
    while !running.is_finished() {
        if clock::now() >= until {
            return Ok(None);
        }
        timer::sleep(pause).await;
        pause = (pause * 2).min(POLL_LAST);
    }
    running.join().map(Some).map_err(|_| io::Error::other(format!("the {name} thread panicked")))
}
