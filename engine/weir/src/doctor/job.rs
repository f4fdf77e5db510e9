//! Runs checks on their own threads. A DNS lookup or a dead mount cannot be interrupted, so the
//! program stops waiting at a deadline and exits without joining the thread.

use super::check::{Check, Finding, Findings};
use runtime::clock::{self, Nanos};
use runtime::{Io, Runtime, thread};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// A running thread that delivers results of type `T`.
pub(super) struct Job<T> {
    results: Result<Receiver<T>, String>,
    /// The failed check that is reported if the thread has not ended by the deadline.
    on_timeout: Check,
}

impl<T: Send + 'static> Job<T> {
    pub(super) fn start(on_timeout: Check, body: impl FnOnce(Sender<T>) + Send + 'static) -> Self {
        let (sender, receiver) = channel();
        let spawned = thread::spawn("weir-doctor", None, move || body(sender));
        let results = spawned.map(|_| receiver).map_err(|error| error.to_string());
        Self { results, on_timeout }
    }

    /// Collects the thread's results until it ends or `deadline` passes. Also returns a failed
    /// check if the thread did not start or did not end in time.
    pub(super) fn finish(self, deadline: Nanos) -> (Vec<T>, Option<Check>) {
        let mut results = Vec::new();
        let receiver = match self.results {
            Ok(receiver) => receiver,
            Err(why) => {
                let value = format!("the check could not start a thread: {why}");
                let failure = Check::fail(self.on_timeout.name, value, "run the command again");
                return (results, Some(failure));
            }
        };
        loop {
            match receiver.recv_timeout(time_until(deadline)) {
                Ok(result) => results.push(result),
                Err(RecvTimeoutError::Disconnected) => return (results, None),
                Err(RecvTimeoutError::Timeout) => return (results, Some(self.on_timeout)),
            }
        }
    }
}

impl Job<Finding> {
    /// Runs checks with an epoll runtime, which also exists where io_uring is denied.
    pub(super) fn of_checks(
        on_timeout: Check,
        checks: impl AsyncFnOnce(&Findings) + Send + 'static,
    ) -> Self {
        let name = on_timeout.name;
        Self::start(on_timeout, move |sender| {
            let findings = Findings(sender);
            match Runtime::new(Io::Epoll) {
                Ok(runtime) => {
                    runtime.block_on(checks(&findings)).expect("only a simulation stops")
                }
                Err(error) => {
                    let value = format!("the check could not run: {error}");
                    findings.add(Check::fail(name, value, "run the command again"));
                }
            }
        })
    }
}

pub(super) fn time_until(deadline: Nanos) -> Duration {
    Duration::from_nanos(deadline.since(clock::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_hangs_keeps_its_earlier_results() {
        let (has_sent, sent) = channel();
        let (_release, blocked) = channel::<()>();
        let job = Job::start(Check::fail("test", "it hangs", "wait"), move |results| {
            results.send(7).unwrap();
            has_sent.send(()).unwrap();
            let _ = blocked.recv();
        });
        sent.recv().unwrap();
        let (results, failure) = job.finish(clock::now());
        assert_eq!((results, failure.unwrap().value), (vec![7], "it hangs".to_owned()));
    }
}
