//! Starts programs under a seccomp filter that denies io_uring, as Docker's default profile does.

use crate::support::steps::Done;
use std::ffi::OsString;
use std::process::Child;
use testkit::Command;
use testkit::seccomp::Filter;

/// Spawns `command` under a seccomp filter that denies io_uring.
pub(crate) fn spawn_without_io_uring(command: &mut Command) -> Result<Child, String> {
    let spawned = Filter::Docker.try_apply_to(|| command.spawn());
    let spawned = spawned.map_err(|error| format!("cannot install a seccomp filter: {error}"))?;
    spawned.map_err(|error| format!("{}: {error}", command.get_program().display()))
}

/// Checks that this machine can install the seccomp filter that denies io_uring.
pub(crate) fn check_support() -> Done {
    run(&["true".into()])
}

/// Runs a command line under a seccomp filter that denies io_uring, and waits for it.
pub(crate) fn run(line: &[OsString]) -> Done {
    let (program, args) = line.split_first().ok_or("name a command to run")?;
    let mut child = spawn_without_io_uring(Command::new(program).args(args))?;
    let status = child.wait().map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(format!("{}: {status}", program.display())) }
}
