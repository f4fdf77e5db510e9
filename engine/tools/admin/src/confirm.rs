//! Refuses an action for which a command predicts harm, unless the operator accepts that harm.
//!
//! Only this module prints warnings, so a command cannot warn and then act on its own.

use crate::failures::{join_failures, redacted_line};
use clap::Args;
use std::io::{self, BufRead, BufReader, IsTerminal as _, Write as _};

/// The flag of the commands that can predict harm.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    /// Go ahead although the command predicts harm; otherwise it asks on a terminal, and fails
    /// without one
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

impl Confirmation {
    /// A dry run prints the risks and needs no consent.
    pub(crate) fn unless_dry_run(self, is_dry_run: bool) -> Self {
        Self { yes: self.yes || is_dry_run }
    }

    /// Obtains consent to `risks` before a command's first change.
    ///
    /// # Errors
    /// The operator has declined, or cannot be asked.
    pub(crate) fn ask(self, risks: &[String]) -> Result<(), String> {
        Question::new(self.yes).ask(risks)
    }
}

/// As `Confirmation::ask`, for a command that defines its own `--yes`.
///
/// # Errors
/// The operator has declined, or cannot be asked. `failed` prints the text.
pub fn obtain_consent(has_yes: bool, risks: &[String]) -> Result<(), String> {
    Question::new(has_yes).ask(risks)
}

/// How a command obtains consent.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    /// The flag that gives the consent in advance.
    pub(crate) flag: &'a str,
    pub(crate) has_flag: bool,
    /// The state in which a refusal leaves things.
    pub(crate) if_refused: &'a str,
    /// It is false while another thread reads the terminal.
    pub(crate) may_prompt: bool,
}

impl Question<'_> {
    pub(crate) fn new(has_flag: bool) -> Self {
        Self { flag: "--yes", has_flag, if_refused: "nothing was changed", may_prompt: true }
    }

    /// # Errors
    /// The operator has declined, or cannot be asked.
    pub(crate) fn ask(self, risks: &[String]) -> Result<(), String> {
        let Self { flag, has_flag, if_refused, may_prompt } = self;
        if has_flag || risks.is_empty() {
            warn_of(risks);
            return Ok(());
        }
        let Some(mut terminal) = may_prompt.then(terminal).flatten() else {
            let refusal = format!("{if_refused}; to go ahead anyway, add {flag}");
            return join_failures([risks, &[refusal]].concat());
        };
        warn_of(risks);
        let _ = write!(io::stderr(), "Continue? [y/N] ");
        let mut reply = String::new();
        let _ = terminal.read_line(&mut reply);
        match reply.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(if_refused.to_owned()),
        }
    }
}

fn warn_of(risks: &[String]) {
    for risk in risks {
        let _ = writeln!(io::stderr(), "weir: warning: {}", redacted_line(risk));
    }
}

/// The input of the terminal on which the operator sees standard error.
fn terminal() -> Option<Box<dyn BufRead>> {
    io::stderr().is_terminal().then_some(())?;
    if io::stdin().is_terminal() {
        return Some(Box::new(io::stdin().lock()));
    }
    let device = std::fs::OpenOptions::new().read(true).open("/dev/tty").ok()?;
    Some(Box::new(BufReader::new(device)))
}
