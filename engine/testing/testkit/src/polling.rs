//! Waits for a condition, with one deadline for all tests.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The longest wait for anything. It only detects a hang, so it allows for a very busy machine.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(180);

const MAX_BACKOFF: Duration = Duration::from_millis(50);

/// The result of one attempt of [`eventually`]. `true`, `Some` and `Ok` end the wait.
pub trait Observation {
    /// What a successful attempt returns.
    type Value;

    /// The value of a successful attempt.
    ///
    /// # Errors
    /// The state that an unsuccessful attempt observed.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|state| format!("{state:?}").replace("\\n", "\n"))
    }
}

/// Repeats `attempt` until it succeeds, and returns its value. `what` states the condition.
///
/// # Panics
/// No attempt succeeded within [`HANG_TIMEOUT`]. The message has the last observed state.
#[track_caller]
pub fn eventually<O: Observation>(what: &str, attempt: impl FnMut() -> O) -> O::Value {
    match try_eventually(what, attempt) {
        Ok(value) => value,
        Err(message) => panic!("{message}"),
    }
}

/// Like [`eventually`], for a caller that must not panic.
///
/// # Errors
/// No attempt succeeded within [`HANG_TIMEOUT`].
pub fn try_eventually<O: Observation>(
    what: &str,
    attempt: impl FnMut() -> O,
) -> Result<O::Value, String> {
    poll(HANG_TIMEOUT, what, attempt)
}

fn poll<O: Observation>(
    timeout: Duration,
    what: &str,
    mut attempt: impl FnMut() -> O,
) -> Result<O::Value, String> {
    let (start, mut backoff) = (Instant::now(), Duration::from_millis(2));
    loop {
        match attempt().into_result() {
            Ok(value) => return Ok(value),
            Err(state) if start.elapsed() >= timeout => {
                return Err(format!("not within {timeout:?}: {what}; last observed: {state}"));
            }
            Err(_) => std::thread::sleep(backoff),
        }
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_returns_the_first_success_or_reports_the_last_state() {
        let mut attempts = [Err(1), Err(2), Ok(3), Ok(4)].into_iter();
        assert_eq!(eventually("an attempt succeeds", || attempts.next().unwrap()), 3);
        let message = poll(Duration::ZERO, "the lag is 0", || Err::<(), _>(7)).unwrap_err();
        assert!(message.ends_with("the lag is 0; last observed: 7"), "{message}");
    }
}
