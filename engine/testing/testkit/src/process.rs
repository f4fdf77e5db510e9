//! A child process that cannot outlive its test.

use crate::{Command, try_eventually};
use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::process::{Child, ExitStatus, Output, Stdio};

/// The start of the line with which `weir`, `loadgen` and the benchmarks report an address.
pub(crate) const LISTENING: &str = "listening on ";

/// A [`Child`] that is killed with SIGKILL when it is dropped.
#[derive(Debug)]
pub struct Process(Option<Child>);

impl Process {
    /// Starts `command`.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(command: &mut Command) -> Result<Self, String> {
        let child = command.spawn().map(Some).map(Self);
        child.map_err(|error| format!("cannot start {}: {error}", command.get_program().display()))
    }

    /// Starts a server that is not a [`Broker`](crate::Broker), and returns it with the address
    /// that it prints first.
    ///
    /// # Errors
    /// The process cannot be started, or its first line is not `listening on ADDRESS`.
    pub fn listening(command: &mut Command) -> Result<(Self, String), String> {
        let (mut process, mut line) = (Self::spawn(command.stdout(Stdio::piped()))?, String::new());
        if let Some(stdout) = &mut process.stdout {
            let _ = BufReader::new(stdout).read_line(&mut line);
        }
        match line.trim().strip_prefix(LISTENING) {
            Some(address) => Ok((process, address.to_owned())),
            None => Err(format!("{} does not listen: {line:?}", command.get_program().display())),
        }
    }

    /// Sends a signal such as `TERM` or `STOP`.
    ///
    /// # Errors
    /// The process has exited.
    pub fn signal(&mut self, name: &str) -> Result<(), String> {
        // The ID of a process that was waited for may belong to another process by now.
        if let Ok(Some(status)) = self.try_wait() {
            return Err(format!("the process ended with {status} before SIG{name}"));
        }
        let kill = format!("kill -s {name} {}", self.id());
        match Command::new("sh").args(["-c", &kill]).status() {
            Ok(status) if status.success() => Ok(()),
            failure => Err(format!("`{kill}` failed: {failure:?}")),
        }
    }

    /// Waits for the exit.
    ///
    /// # Errors
    /// The process still runs after [`HANG_TIMEOUT`](crate::HANG_TIMEOUT).
    pub fn exit_status(&mut self) -> Result<ExitStatus, String> {
        try_eventually("the process exits", || self.try_wait().ok().flatten())
    }

    /// Waits for the exit and collects the piped output.
    ///
    /// # Errors
    /// The output cannot be read.
    pub fn output(mut self) -> std::io::Result<Output> {
        self.0.take().expect("the child is present until the drop").wait_with_output()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        self.0.as_ref().expect("the child is present until the drop")
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        self.0.as_mut().expect("the child is present until the drop")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
