//! Data-driven tests. A transcript is a text file of commands, each followed by its expected
//! output.
//!
//! In: transcript files, and a function that runs one command. Out: nothing, or a panic that shows
//! the first difference. Never: the code under test.
//!
//! A line that starts with `>` is a command: a verb, then words and `name=value` options. The
//! following lines, up to an empty line, are its output. Lines that start with `#` are comments.
//! `WEIR_TRANSCRIPTS=write` rewrites the files with the actual output, so that the change can be
//! reviewed as a diff.
#![forbid(unsafe_code)]

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The environment variable that, when set to `write`, makes `check` rewrite transcripts instead of
/// comparing them.
pub const WRITE: &str = "WEIR_TRANSCRIPTS";

/// A parsed command line of a transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The first word, which selects the action.
    pub verb: String,
    words: Vec<String>,
    options: Vec<(String, String)>,
}

impl Command {
    fn read(line: &str) -> Self {
        let mut parts = line.split_whitespace().map(str::to_owned);
        let verb = parts.next().unwrap_or_default();
        let (mut words, mut options) = (Vec::new(), Vec::new());
        for part in parts {
            match part.split_once('=') {
                Some((name, value)) => options.push((name.to_owned(), value.to_owned())),
                None => words.push(part),
            }
        }
        Self { verb, words, options }
    }

    /// Returns the positional word at index `at`.
    ///
    /// # Panics
    /// Panics if the command has too few words.
    #[must_use]
    pub fn word(&self, at: usize) -> &str {
        self.words.get(at).unwrap_or_else(|| panic!("{self:?}: word {at} is missing"))
    }

    /// Returns all positional words, without the verb.
    #[must_use]
    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// Whether `word` is one of the positional words.
    #[must_use]
    pub fn has_word(&self, word: &str) -> bool {
        self.words.iter().any(|message| message == word)
    }

    /// Returns the value of the option `name`, if present.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Parses the option `name` as a number, or returns `default` if it is absent.
    ///
    /// # Panics
    /// Panics if the value cannot be parsed.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str, default: T) -> T {
        match self.option(name) {
            Some(value) => {
                value.parse().unwrap_or_else(|_| panic!("{self:?}: {name} is not a number"))
            }
            None => default,
        }
    }
}

/// Runs every transcript in `dir`. `begin` creates fresh state for each transcript, and `run`
/// executes one command and returns its output.
///
/// # Panics
/// Panics if a command's output differs from the transcript.
pub fn check<S>(dir: &Path, begin: impl Fn() -> S, run: impl Fn(&mut S, &Command) -> String) {
    let files = std::fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths: Vec<PathBuf> = files.map(|file| file.expect("listed").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{}: there is no transcript", dir.display());
    for path in paths {
        let before = std::fs::read_to_string(&path).expect("a transcript");
        let after = replay(&before, &mut begin(), &run);
        if std::env::var(WRITE).is_ok_and(|what| what == "write") {
            std::fs::write(&path, after).expect("written");
            continue;
        }
        if let Some(difference) = difference(&before, &after) {
            panic!("{}:{difference}\n{WRITE}=write updates the transcript", path.display());
        }
    }
}

/// Runs the transcript's commands and returns the transcript with their actual output.
fn replay<S>(text: &str, state: &mut S, run: &impl Fn(&mut S, &Command) -> String) -> String {
    let mut out = String::new();
    let mut is_answer = false;
    for line in text.lines() {
        if let Some(command) = line.strip_prefix('>') {
            let _ = writeln!(out, "{line}");
            let came = run(state, &Command::read(command));
            for line in came.lines() {
                let _ = writeln!(out, "{line}");
            }
            is_answer = true;
        } else if line.is_empty() || line.starts_with('#') {
            is_answer = false;
            let _ = writeln!(out, "{line}");
        } else {
            assert!(is_answer, "{line:?} is not a command, a command's output or a comment");
        }
    }
    out
}

/// Describes the first line that differs, with its context.
fn difference(before: &str, after: &str) -> Option<String> {
    let (before, after): (Vec<&str>, Vec<&str>) =
        (before.lines().collect(), after.lines().collect());
    let at = (0..before.len().max(after.len())).find(|at| before.get(*at) != after.get(*at))?;
    let from = (0..at).rev().find(|at| before[*at].starts_with('>')).unwrap_or(0);
    let shown = |lines: &[&str]| lines[from..lines.len().min(at + 4)].join("\n    ");
    Some(format!("{}:\n  written:\n    {}\n  came:\n    {}", at + 1, shown(&before), shown(&after)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(state: &mut i64, command: &Command) -> String {
        *state += command.number("by", 1);
        format!("{} {state}", command.word(0))
    }

    #[test]
    fn replay_replaces_recorded_output_with_actual_output() {
        let text = "# Sums.\n> add now\n\n> add then by=4\nold\nlines\n";
        let now = replay(text, &mut 0, &sums);
        assert_eq!(now, "# Sums.\n> add now\nnow 1\n\n> add then by=4\nthen 5\n");
        assert_eq!(replay(&now, &mut 0, &sums), now);
        let message = difference(text, &now).unwrap();
        assert!(message.starts_with("3:") && message.contains("now 1"), "{message}");
        assert_eq!(difference(&now, &now), None);
    }
}
