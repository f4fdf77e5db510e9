//! A thread of producers or consumers, on this machine or in the simulator.

use crate::exit::Failure;
use crate::options::io;
use runtime::io_backend::IoChoice;
use runtime::process::Usage;
use runtime::threads::Threads;
use runtime::{Runtime, process, thread};
use std::cell::OnceCell;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

/// Whether the calling thread runs in the simulator, where the host's CPUs and CPU time mean nothing.
pub(super) fn is_simulated() -> bool {
    cfg!(test) && runtime::world::record_log_line("loadgen runs in the simulator")
}

/// The resources that this process has used so far.
pub(crate) fn own_usage() -> Usage {
    if is_simulated() {
        Usage::default()
    } else {
        process::usage(std::process::id()).unwrap_or_default()
    }
}

/// A running thread and its outcomes.
pub(super) struct WorkerThread<T> {
    receiver: Receiver<Result<T, String>>,
    ended: OnceCell<Result<T, String>>,
}

impl<T: Send + 'static> WorkerThread<T> {
    /// Runs the future that `work` returns on a new thread.
    pub(super) fn start<F: Future<Output = Result<T, String>> + 'static>(
        name: &str,
        choice: Option<IoChoice>,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> Result<Self, Failure> {
        let (sender, receiver) = channel();
        let started = if is_simulated() {
            let run = async move || drop(sender.send(work().await));
            Threads::default().start(name, run).map(drop).map_err(|error| error.to_string())
        } else {
            let run = move || {
                process::precise_timers();
                let ended = Runtime::new(io::io_of(choice)).map_err(|error| io::explain(&error));
                let ended = ended.and_then(|runtime| {
                    runtime.block_on(work()).expect("only the simulated runtime stops")
                });
                drop(sender.send(ended));
            };
            thread::spawn(name, None, run).map(drop).map_err(|error| error.to_string())
        };
        started.map_err(|why| Failure::own(format!("cannot start a thread: {why}")))?;
        Ok(Self { receiver, ended: OnceCell::new() })
    }

    pub(super) fn is_finished(&self) -> bool {
        let ended = match self.receiver.try_recv() {
            Ok(ended) => ended,
            Err(TryRecvError::Empty) => return self.ended.get().is_some(),
            Err(TryRecvError::Disconnected) => Err("it panicked".to_owned()),
        };
        self.ended.get_or_init(|| ended);
        true
    }

    /// The outcomes, if `is_finished` has returned true.
    pub(super) fn into_outcomes(self) -> Result<T, String> {
        self.ended.into_inner().unwrap_or_else(|| Err("it did not stop".to_owned()))
    }
}
