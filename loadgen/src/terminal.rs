//! Terminal output with control characters escaped, so that names received from a cluster cannot
//! forge lines or escape sequences. A closed stream is not an error.

use model::text::printable;
use std::io::Write as _;

/// Writes one line to standard error, with control characters escaped.
macro_rules! status {
    ($($argument:tt)*) => {
        $crate::terminal::print_status(&format!($($argument)*))
    };
}
pub(crate) use status;

pub(crate) fn print_status(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", printable(line));
}

/// Writes one line to standard output, with control characters escaped.
pub(crate) fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable(line));
}

/// Writes several lines to standard output. The caller escapes line breaks within names.
pub(crate) fn print_lines(text: &str) {
    text.lines().for_each(print_line);
}
