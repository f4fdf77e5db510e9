//! Standard output of all commands. A failed write turns exit code 0 into 1.

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

static FIRST_FAILURE: OnceLock<String> = OnceLock::new();

/// Writes and flushes. Returns whether the bytes were written.
pub fn write(bytes: &[u8]) -> bool {
    let mut out = io::stdout().lock();
    check(out.write_all(bytes).and_then(|()| out.flush()))
}

/// Records the outcome of a write. A closed pipe is no failure: the reader has what it needs.
pub fn check(written: io::Result<()>) -> bool {
    let Err(error) = written else { return true };
    if error.kind() != ErrorKind::BrokenPipe {
        FIRST_FAILURE.get_or_init(|| error.to_string());
    }
    false
}

/// The exit code of a command that returned `code`. Reports a failed write on standard error.
pub fn exit_code(code: ExitCode) -> ExitCode {
    let Some(failure) = FIRST_FAILURE.get() else { return code };
    let _ = writeln!(io::stderr(), "weir: cannot write to standard output: {failure}");
    if code == ExitCode::SUCCESS { ExitCode::FAILURE } else { code }
}
