//! Keeps the secrets in a command line out of the process list, which every user can read.

use model::text::masked;
use std::ffi::OsString;

/// The variable in which a parent process passes the original of a masked argument. Only the same
/// user can read the environment of a process.
fn variable(index: usize) -> String {
    format!("WEIR_MASKED_ARGUMENT_{index}")
}

/// Masks the secrets in this process's entry. `std::env::args_os` still returns them. A program
/// calls this function first, before it starts a thread.
pub fn mask_secrets() {
    let mut given = std::env::args_os();
    let (program, given) = (Vec::from_iter(given.next()), Vec::from_iter(given));
    let original = |(index, given): (usize, &OsString)| {
        std::env::var_os(variable(index)).unwrap_or_else(|| given.clone())
    };
    let passed: Vec<OsString> = given.iter().enumerate().map(original).collect();
    // Variables that do not fit the arguments were meant for an ancestor of this process.
    let originals = if masked(&passed) == given { passed } else { given };
    let listed = masked(&originals);
    if listed != originals {
        let whole = |arguments: Vec<OsString>| [program.clone(), arguments].concat();
        runtime::arguments::replace(&whole(listed), &whole(originals));
    }
}

/// Gives all its arguments to a child process that calls [`mask_secrets`], so that the process list
/// never has their secrets.
#[expect(clippy::disallowed_types, reason = "the caller decides on the rest of the environment")]
pub fn pass_arguments(command: &mut std::process::Command, arguments: &[OsString]) {
    for (index, (original, listed)) in arguments.iter().zip(masked(arguments)).enumerate() {
        if *original == listed {
            command.env_remove(variable(index));
        } else {
            command.env(variable(index), original);
        }
        command.arg(listed);
    }
}
