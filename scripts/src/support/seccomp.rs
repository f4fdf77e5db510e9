//! Starts programs under a seccomp filter that denies io_uring, as Docker's default profile does.

use crate::support::steps::Done;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use std::ffi::OsString;
use std::process::{Child, Command};

/// io_uring_setup, io_uring_enter and io_uring_register have these numbers on every architecture
/// that the filter library supports.
const IO_URING_CALLS: [i64; 3] = [425, 426, 427];
const EPERM: u32 = 1;

/// Spawns `command`. A filter cannot be removed, so a short-lived thread installs it and the child
/// inherits it from that thread.
pub(crate) fn spawn_without_io_uring(command: &mut Command) -> Result<Child, String> {
    let spawn = || {
        install().map_err(|error| format!("cannot install a seccomp filter: {error}"))?;
        command.spawn().map_err(|error| format!("{}: {error}", command.get_program().display()))
    };
    std::thread::scope(|scope| scope.spawn(spawn).join().expect("the thread does not panic"))
}

fn install() -> Result<(), Box<dyn std::error::Error>> {
    let rules = IO_URING_CALLS.into_iter().map(|call| (call, Vec::new())).collect();
    let (allow, deny) = (SeccompAction::Allow, SeccompAction::Errno(EPERM));
    let filter = SeccompFilter::new(rules, allow, deny, std::env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}

/// Checks that this machine can install the filter.
pub(crate) fn check_support() -> Done {
    run(&["true".into()])
}

/// Runs a command line under the filter and waits for it.
pub(crate) fn run(line: &[OsString]) -> Done {
    let (program, args) = line.split_first().ok_or("name a command to run")?;
    let mut child = spawn_without_io_uring(Command::new(program).args(args))?;
    let status = child.wait().map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(format!("{}: {status}", program.display())) }
}
