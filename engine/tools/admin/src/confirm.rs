//! Warns of a risky change before it is made, and asks for a confirmation on a terminal.

use crate::view::warn;
use clap::Args;
use std::io::{self, BufRead, BufReader, IsTerminal as _, Write as _};

/// The flag of the commands that can ask for a confirmation.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    /// Make a risky change without asking; only a terminal is asked, and the warning always appears
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

impl Confirmation {
    /// Prints each risk. Without a terminal the change goes ahead, because scripts rely on that.
    /// `has_used_stdin` means that standard input held the command's data.
    ///
    /// # Errors
    /// The operator has declined.
    pub(crate) fn ask(self, risks: &[String], has_used_stdin: bool) -> Result<(), String> {
        risks.iter().for_each(|risk| warn(risk));
        if risks.is_empty() || self.yes || !io::stderr().is_terminal() {
            return Ok(());
        }
        let mut terminal: Box<dyn BufRead> = match io::stdin() {
            stdin if stdin.is_terminal() => Box::new(stdin.lock()),
            _ if !has_used_stdin => return Ok(()),
            _ => match std::fs::OpenOptions::new().read(true).open("/dev/tty") {
                Ok(file) => Box::new(BufReader::new(file)),
                Err(_) => return Ok(()),
            },
        };
        let _ = write!(io::stderr(), "Continue? [y/N] ");
        let mut reply = String::new();
        let _ = terminal.read_line(&mut reply);
        match reply.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err("nothing was changed".to_owned()),
        }
    }
}
