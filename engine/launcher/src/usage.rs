//! Prints a usage error without the secrets of the command line.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use model::text::{Secrets, printable};
use std::io::Write;
use std::process::ExitCode;

/// Prints the error and returns exit code 2. If the command `takes_secrets`, an unexpected argument
/// is hidden too.
pub fn report(mut error: clap::Error, secrets: &Secrets, takes_secrets: bool) -> ExitCode {
    if takes_secrets {
        hide_stray_value(&mut error);
    }
    for line in secrets.redact(&error.to_string()).lines() {
        let _ = writeln!(std::io::stderr(), "{}", printable(line));
    }
    ExitCode::from(2)
}

/// Removes the text of an unexpected argument that is not a flag from a usage error, because such
/// an argument is often the rest of an unquoted secret.
fn hide_stray_value(error: &mut clap::Error) {
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let is_flag = argument.starts_with('-') && !argument.starts_with("---");
    if error.kind() == ErrorKind::UnknownArgument && !is_flag {
        let advice = "[hidden]: quote values that contain spaces, and name a file with --config or \
                      --password-file";
        error.insert(ContextKind::InvalidArg, ContextValue::String(advice.to_owned()));
        error.remove(ContextKind::Suggested);
    }
}
