//! Terminal output with control characters escaped, so that names received from a cluster cannot
//! forge lines or escape sequences. A closed stream is not an error.

use model::text::printable;
use ratatui::text::Span;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Write;

/// The size of a standard terminal. One of its 24 rows is left for the shell's prompt.
pub(crate) const COLUMNS: usize = 80;
pub(crate) const ROWS: usize = 23;

/// Writes one line to standard error, with control characters escaped.
macro_rules! status {
    ($($argument:tt)*) => {
        $crate::terminal::print_status(&format!($($argument)*))
    };
}
pub(crate) use status;

pub(crate) fn print_status(line: &str) {
    write_line(std::io::stderr(), line);
}

/// Erases the unfinished line of a terminal, so that a message does not continue it.
pub(crate) fn erase_progress_line() {
    if std::io::IsTerminal::is_terminal(&std::io::stderr()) {
        let _ = write!(std::io::stderr(), "\r\x1b[2K");
    }
}

fn write_line(mut stream: impl Write, line: &str) {
    match cfg!(test) {
        // The test harness captures only what this macro prints.
        true => println!("{}", printable(line)),
        false => drop(writeln!(stream, "{}", printable(line))),
    }
}

thread_local! {
    static WARNINGS: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Writes a warning to standard error unless this thread already wrote it. An experiment parses the
/// same options again for each of its runs.
pub(crate) fn warn_once(warning: &str) {
    if WARNINGS.with_borrow_mut(|written| written.insert(warning.to_owned())) {
        print_status(&format!("loadgen: warning: {warning}"));
    }
}

/// Writes a message to standard error, and keeps it among the `warnings`.
pub(crate) fn warn(message: String) {
    print_status(&format!("loadgen: {message}"));
    WARNINGS.with_borrow_mut(|written| written.insert(message));
}

/// The warnings that this thread has written, which the report of an experiment repeats.
pub(crate) fn warnings() -> Vec<String> {
    WARNINGS.with_borrow(|written| written.iter().cloned().collect())
}

/// Writes one line to standard output, with control characters escaped.
pub(crate) fn print_line(line: &str) {
    write_line(std::io::stdout(), line);
}

/// Writes several lines to standard output. The caller escapes line breaks within names.
pub(crate) fn print_lines(text: &str) {
    text.lines().for_each(print_line);
}

/// The columns that a character occupies. A combining character counts as one, to be safe.
pub(crate) fn width_of(character: char) -> usize {
    Span::raw(&*character.encode_utf8(&mut [0; 4])).width().max(1)
}

/// The rows that a printed line occupies in a terminal of `COLUMNS` columns.
pub(crate) fn rows_of(line: &str) -> usize {
    let wrap = |(rows, used), width| {
        if used + width > COLUMNS { (rows + 1, width) } else { (rows, used + width) }
    };
    printable(line).chars().map(width_of).fold((1, 0), wrap).0
}

/// Shortens a line to at most `columns` columns, of which the last three are an ellipsis.
pub(crate) fn clip(line: &str, columns: usize) -> String {
    let mut used = "...".len();
    let fits = |character: &char| {
        used += width_of(*character);
        used <= columns
    };
    printable(line).chars().take_while(fits).chain("...".chars()).collect()
}
