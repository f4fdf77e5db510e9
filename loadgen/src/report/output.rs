//! The files of a report, and their directory.

use crate::exit::Failure;
use crate::terminal::print_lines;
use runtime::clock;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// With less free space nothing is begun.
const FREE_BYTES_MIN: i64 = 8_000_000;

/// A directory for files, made before anything runs.
pub(crate) struct Output {
    dir: PathBuf,
}

impl Output {
    /// The directory asked for, or a new one under `loadgen-results`; one that holds a result is
    /// refused.
    pub(crate) fn make(asked: Option<&Path>, what: &str) -> Result<Self, Failure> {
        let dir = asked.map_or_else(
            || {
                let seconds = clock::unix_ms() / 1000;
                let name = format!("{seconds}-{what}-{:06x}", runtime::random::seed() >> 40);
                PathBuf::from("loadgen-results").join(name)
            },
            Path::to_owned,
        );
        let holds = [
            "result.json",
            "search.json",
            "sweep.json",
            "compare.json",
            "plan.json",
            "durability.json",
        ];
        if holds.iter().any(|name| dir.join(name).exists()) {
            let why = format!(
                "--output {}: the directory already contains a result; choose another",
                dir.display()
            );
            return Err(Failure::usage(why));
        }
        runtime::fs::create_dir_all(&dir).map_err(|error| {
            Failure::usage(format!(
                "--output {}: cannot create the directory: {error}",
                dir.display()
            ))
        })?;
        match runtime::fs::space(&dir) {
            Ok((_, free)) if free < FREE_BYTES_MIN => Err(Failure::own(format!(
                "--output {}: only {} MB are free; free some space or choose another disk",
                dir.display(),
                free / 1_000_000
            ))),
            _ => Ok(Self { dir }),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// A directory inside, for one of several runs.
    pub(crate) fn part(&self, name: &str) -> Result<PathBuf, Failure> {
        let dir = self.dir.join(name);
        runtime::fs::create_dir_all(&dir)
            .map_err(|error| Failure::usage(format!("{}: {error}", dir.display())))?;
        Ok(dir)
    }

    /// Leaves no empty directory behind a run that never began.
    pub(crate) fn abandon(&self) {
        let _ = std::fs::remove_dir(&self.dir);
    }

    /// Writes a file.
    pub(crate) fn write(&self, name: &str, bytes: &str) -> Result<(), Failure> {
        write(&self.dir, name, bytes)
    }
}

/// A file that grows while a run goes on. The run is worth more than the file: its first error is kept, and told at the
/// end.
pub(crate) struct Growing {
    path: PathBuf,
    file: Option<std::fs::File>,
    error: Option<String>,
}

impl Growing {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, file: None, error: None }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) {
        if self.error.is_some() {
            return;
        }
        let opened = match self.file.take() {
            Some(file) => Ok(file),
            None => std::fs::OpenOptions::new().create(true).append(true).open(&self.path),
        };
        let written = opened.and_then(|mut file| {
            file.write_all(bytes)?;
            Ok(file)
        });
        match written {
            Ok(file) => self.file = Some(file),
            Err(error) => self.error = Some(format!("{}: {error}", self.path.display())),
        }
    }

    /// Why something is missing in it, if something is.
    pub(crate) fn error(&self) -> Option<&String> {
        self.error.as_ref()
    }
}

pub(crate) fn write(dir: &Path, name: &str, text: &str) -> Result<(), Failure> {
    std::fs::write(dir.join(name), text)
        .map_err(|error| Failure::own(format!("{}/{name}: {error}", dir.display())))
}

/// JSON as people read it.
pub(crate) fn pretty<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string_pretty(value).expect("a value becomes text") + "\n"
}

/// Prints a report and where its files are.
pub(crate) fn show(text: &str, dir: &Path) {
    print_lines(&format!("{text}\nreport: {}/report.html", dir.display()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_costs_the_file_and_not_the_run() {
        let mut growing = Growing::new("/dev/full".into());
        growing.append(b"a second");
        growing.append(b"another");
        assert!(growing.error().is_some_and(|why| why.contains("No space left")));
        let mut fine = Growing::new("/dev/null".into());
        fine.append(b"a second");
        assert_eq!(fine.error(), None);
    }
}
