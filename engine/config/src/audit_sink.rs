//! The destination of the audit log: standard output, a named pipe, or a file that may be rotated.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// An open destination. Each write starts on a new line, even after a partial write.
pub(super) struct Sink {
    /// `None` for a standard stream.
    path: Option<PathBuf>,
    file: File,
    is_inside_line: bool,
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Sink {
    pub(super) fn open(destination: &str) -> io::Result<Self> {
        let stream = match destination {
            "stdout" | "/dev/stdout" | "-" => io::stdout().as_fd().try_clone_to_owned(),
            "stderr" | "/dev/stderr" => io::stderr().as_fd().try_clone_to_owned(),
            _ => return Self::open_path(Path::new(destination)),
        };
        Ok(Self { path: None, file: stream?.into(), is_inside_line: false })
    }

    /// Opens or creates the audit log's file or named pipe for appending. It also asks for read
    /// access, which lets a named pipe open before it has a reader.
    fn open_path(path: &Path) -> io::Result<Self> {
        let open =
            |reads| OpenOptions::new().read(reads).append(true).create(true).mode(0o640).open(path);
        let is_pipe = path.metadata().is_ok_and(|found| found.file_type().is_fifo());
        let file = open(true).or_else(|error| if is_pipe { Err(error) } else { open(false) })?;
        let mut last = [b'\n'];
        if let Some(at) = file.metadata()?.len().checked_sub(1) {
            let _ = file.read_at(&mut last, at);
        }
        Ok(Self { path: Some(path.to_owned()), file, is_inside_line: last != [b'\n'] })
    }

    fn reopen_if_rotated(&mut self) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let own = self.file.metadata()?;
        if !path.metadata().is_ok_and(|named| identity(&named) == identity(&own)) {
            match Self::open_path(path) {
                Ok(new) => *self = new,
                // Reopening failed: keep writing to the old file if renamed, but fail if deleted.
                Err(error) if own.nlink() == 0 => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the number of lines that were written whole, and the error that stopped the rest.
    pub(super) fn write(&mut self, lines: &str) -> (u64, io::Result<()>) {
        let mut rest = lines.as_bytes();
        let result = self.write_from(&mut rest);
        let written = &lines.as_bytes()[..lines.len() - rest.len()];
        (written.iter().filter(|byte| **byte == b'\n').count() as u64, result)
    }

    fn write_from(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        self.reopen_if_rotated()?;
        if self.is_inside_line {
            self.file.write_all(b"\n")?;
            self.is_inside_line = false;
        }
        while !rest.is_empty() {
            match self.file.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    (self.is_inside_line, *rest) = (rest[count - 1] != b'\n', &rest[count..])
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Flushes the audit log to disk. Errors are ignored, because a pipe or a terminal cannot be
    /// synced.
    pub(super) fn sync(&self) {
        let _ = self.file.sync_data();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_sink_terminates_a_partial_last_line_and_reopens_a_rotated_file() {
        let dir = runtime::fs::TemporaryDir::new(&std::env::temp_dir(), "audit").unwrap();
        let (path, old) = (dir.path().join("audit.log"), dir.path().join("audit.log.1"));
        std::fs::write(&path, "torn").unwrap();
        let mut sink = Sink::open_path(&path).unwrap();
        assert_eq!(sink.write("a\nb\n").0, 2);
        std::fs::rename(&path, &old).unwrap();
        assert_eq!(sink.write("c\n").0, 1);
        let texts = [&old, &path].map(|file| std::fs::read_to_string(file).unwrap());
        assert_eq!(texts, ["torn\na\nb\n", "c\n"]);
        std::fs::remove_dir_all(dir.path()).unwrap();
        assert!(matches!(sink.write("d\n"), (0, Err(_))));
    }
}
