//! Writes the man pages of a program from the definition of its command line.

use std::path::Path;

/// Writes one page for the program and one for each of its commands.
///
/// # Errors
/// The directory cannot be created or written.
pub fn write(command: clap::Command, dir: &Path) -> Result<(), String> {
    let command = with_long_help(command);
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command, dir));
    written.map_err(|error| format!("{}: {error}; name a writable directory", dir.display()))
}

/// Copies each flag's help to its long help, in all subcommands. Otherwise the man page generator
/// omits the description of a flag that `-h` hides.
fn with_long_help(command: clap::Command) -> clap::Command {
    command.mut_subcommands(with_long_help).mut_args(|argument| {
        match argument.get_long_help().or(argument.get_help()).cloned() {
            Some(help) => argument.long_help(help),
            None => argument,
        }
    })
}
