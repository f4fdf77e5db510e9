//! State that all commands share: the runtime thread and the Ctrl-C flag.

use crate::exit::{ExitStatus, Failure};
use crate::options::io;
use crate::terminal::status;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use runtime::process::{self, StopSignals};
use runtime::{Io, Runtime, clock, io_backend, spawn, timer};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Threads get going before the first record is planned.
const HEAD_START: Duration = Duration::from_millis(500);

/// The runtime context of a command, including whether Ctrl-C was pressed.
#[derive(Clone)]
pub(crate) struct Session {
    interrupted: Rc<Cell<bool>>,
    wake: Rc<Notify>,
    together: Option<Rc<StartBarrier>>,
}

/// Makes concurrent runs start at the same moment.
pub(crate) struct StartBarrier {
    /// How many have not got ready yet.
    missing: Cell<usize>,
    start: Cell<Nanos>,
    changed: Notify,
}

impl StartBarrier {
    pub(crate) fn of(runs: usize) -> Self {
        Self { missing: Cell::new(runs), start: Cell::default(), changed: Notify::default() }
    }

    /// Of a run that is ready, or has failed: nobody waits for it any more.
    pub(crate) fn leave(&self) {
        let missing = self.missing.get().saturating_sub(1);
        if self.missing.replace(missing) == 1 {
            self.start.set(clock::now() + HEAD_START);
        }
        self.changed.notify();
    }

    /// Waits for the others; when all begin.
    async fn agree(&self) -> Nanos {
        self.leave();
        self.changed.until(|| (self.missing.get() == 0).then_some(())).await;
        self.start.get()
    }
}

impl Session {
    pub(crate) fn is_interrupted(&self) -> bool {
        self.interrupted.get()
    }

    /// The same for one of several runs.
    pub(crate) fn together_with(&self, together: &Rc<StartBarrier>) -> Self {
        Self { together: Some(Rc::clone(together)), ..self.clone() }
    }

    /// When the first record of a run that is ready is planned: soon, or with the other runs.
    pub(crate) async fn start(&self) -> Nanos {
        match &self.together {
            None => clock::now() + HEAD_START,
            Some(together) => together.agree().await,
        }
    }

    /// Sleeps, but not longer than until Ctrl-C is pressed (for the first time).
    pub(crate) async fn until(&self, at: Nanos) {
        let was = self.interrupted.get();
        let pressed = self.wake.until(|| (self.interrupted.get() && !was).then_some(()));
        let _ = timer::before(Some(at), pressed).await;
    }
}

/// Runs a command on this thread, with Ctrl-C listened for.
pub(crate) fn on_runtime<F: Future<Output = Result<ExitStatus, Failure>>>(
    command: impl FnOnce(Session) -> F,
) -> Result<ExitStatus, Failure> {
    let signals = StopSignals::listen().map_err(|error| Failure::usage(error.to_string()))?;
    let _ = process::raise_open_files();
    let runtime = Runtime::new(Io::Host).map_err(|error| Failure::own(io::explain(&error)))?;
    if let Some(denial) = io_backend::fallback() {
        let remedy = denial.remedy();
        let line =
            format!("using the epoll I/O back end, because {denial}; to use io_uring, {remedy}");
        status!("loadgen: {line}");
    }
    let session = Session { interrupted: Rc::default(), wake: Rc::default(), together: None };
    let listening = session.clone();
    let ran = runtime.block_on(async move {
        spawn(async move {
            signals.wait().await;
            listening.interrupted.set(true);
            listening.wake.notify();
        });
        command(session).await
    });
    ran.expect("only the simulated runtime stops")
}
