//! Writes the man pages of a program from the definition of its command line.

use std::path::{Path, PathBuf};

/// Writes one page for the program and one for each of its commands.
///
/// # Errors
/// The directory cannot be created or written, or another file has the name of a page.
pub fn write(command: clap::Command, dir: &Path) -> Result<(), String> {
    let command = with_long_help(command);
    if let Some(path) = foreign_file(command.get_name(), dir) {
        return Err(format!("{} is no generated man page; move it away", path.display()));
    }
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command, dir));
    written.map_err(|error| format!("{}: {error}; name a writable directory", dir.display()))
}

/// A file that is named like a page of the program, but lacks the title line of that page.
fn foreign_file(program: &str, dir: &Path) -> Option<PathBuf> {
    let is_foreign = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let page = name.strip_suffix(".1").filter(|page| page.split('-').next() == Some(program));
        page.is_some_and(|page| {
            let title = format!("\n.TH {page} 1 ");
            !std::fs::read_to_string(path).is_ok_and(|text| text.contains(&title))
        })
    };
    std::fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()).find(is_foreign)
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
