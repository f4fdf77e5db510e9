//! The destination of the audit log: standard output, a named pipe, or a file that may be rotated.

use runtime::volume::Volume;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// A pipe does not interleave writes of at most this size (PIPE_BUF) with those of other writers.
const ATOMIC_BYTES: usize = 4096;
/// No event is longer than this.
const LINE_BYTES_MAX: u64 = 256 * 1024;
const LINE_START: &[u8] = b"{\"time\":";

/// An open destination, which holds only whole lines. A partial line is truncated, or completed by
/// the next write where that is impossible.
pub(super) struct Sink {
    /// `None` for a standard stream.
    path: Option<PathBuf>,
    file: File,
    /// Whether standard error goes to the same destination.
    is_stderr: bool,
    /// The rest of a partial line.
    unfinished: Vec<u8>,
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn is_stderr(file: &File) -> bool {
    let stderr = io::stderr().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    matches!((stderr, file.metadata()), (Ok(a), Ok(b)) if identity(&a) == identity(&b))
}

/// Removes the start of an event from the end of a file, and returns whether the file now ends with
/// a whole line. Other text stays.
fn truncate_partial_line(file: &File) -> io::Result<bool> {
    let length = file.metadata()?.len();
    let mut tail = vec![0; length.min(LINE_BYTES_MAX) as usize];
    file.read_exact_at(&mut tail, length.saturating_sub(LINE_BYTES_MAX))?;
    let partial = tail.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_event = partial.iter().zip(LINE_START).all(|(a, b)| a == b);
    Ok(partial.is_empty() || is_event && file.set_len(length - partial.len() as u64).is_ok())
}

/// Writes until an error, and leaves the unwritten bytes in `rest`. Each write ends with a line.
fn write_lines(mut file: &File, rest: &mut &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        let is_end = |byte: &u8| *byte == b'\n';
        let end = rest[..rest.len().min(ATOMIC_BYTES)].iter().rposition(is_end);
        let end = end.or_else(|| rest.iter().position(is_end)).unwrap_or(rest.len() - 1);
        match file.write(&rest[..=end]) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => *rest = &rest[count..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn standard_stream(destination: &str) -> Option<io::Result<OwnedFd>> {
    match destination {
        "stdout" | "/dev/stdout" | "-" => Some(io::stdout().as_fd().try_clone_to_owned()),
        "stderr" | "/dev/stderr" => Some(io::stderr().as_fd().try_clone_to_owned()),
        _ => None,
    }
}

impl Sink {
    /// Checks that `open` would succeed. A pipe stays closed, because its reader would see an end
    /// of file, and a descriptor exists only in the node's process.
    pub(super) fn check(destination: &str) -> io::Result<()> {
        let path = std::path::absolute(destination)?;
        let is_descriptor = path.starts_with("/dev/fd") || path.starts_with("/proc/self");
        match path.metadata() {
            _ if is_descriptor || standard_stream(destination).is_some() => Ok(()),
            Ok(found) if !found.is_file() && !found.is_dir() => Ok(()),
            Ok(_) => OpenOptions::new().append(true).open(path).map(drop),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let is_parent = |volume: &Volume| Some(&*volume.existing) == path.parent();
                Volume::of(&path).filter(is_parent).ok_or(error)?.writable
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn open(destination: &str) -> io::Result<Self> {
        let Some(stream) = standard_stream(destination) else {
            return Self::open_path(Path::new(destination));
        };
        let file = stream?.into();
        Ok(Self { path: None, is_stderr: is_stderr(&file), file, unfinished: Vec::new() })
    }

    /// Opens or creates the audit log's file or named pipe for appending. It also asks for read
    /// access, which lets a named pipe open before it has a reader.
    fn open_path(path: &Path) -> io::Result<Self> {
        let open =
            |reads| OpenOptions::new().read(reads).append(true).create(true).mode(0o640).open(path);
        let is_pipe = path.metadata().is_ok_and(|found| found.file_type().is_fifo());
        let file = open(true).or_else(|error| if is_pipe { Err(error) } else { open(false) })?;
        let is_whole = truncate_partial_line(&file).unwrap_or(true);
        let unfinished = if is_whole { Vec::new() } else { vec![b'\n'] };
        Ok(Self { path: Some(path.to_owned()), is_stderr: is_stderr(&file), file, unfinished })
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
        // The node's log must not write into a long line, which a pipe takes in several parts.
        let _exclusive = self.is_stderr.then(|| io::stderr().lock());
        let mut rest = lines.as_bytes();
        let result = self.prepare().and_then(|()| write_lines(&self.file, &mut rest));
        let written = &lines.as_bytes()[..lines.len() - rest.len()];
        let mut count = written.iter().filter(|byte| **byte == b'\n').count() as u64;
        let is_file = || self.path.as_ref().is_some_and(|path| path.is_file());
        if written.last().is_some_and(|last| *last != b'\n')
            && !(is_file() && truncate_partial_line(&self.file).unwrap_or(false))
        {
            self.unfinished =
                rest.split_inclusive(|byte| *byte == b'\n').next().unwrap_or(rest).into();
            count += 1;
        }
        (count, result)
    }

    fn prepare(&mut self) -> io::Result<()> {
        self.reopen_if_rotated()?;
        let mut rest = &self.unfinished[..];
        let result = write_lines(&self.file, &mut rest);
        self.unfinished = rest.to_vec();
        result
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
        std::fs::write(&old, "a\n{\"time\":\"20").unwrap();
        assert_eq!(Sink::open_path(&old).unwrap().write("b\n").0, 1);
        assert_eq!(std::fs::read_to_string(&old).unwrap(), "a\nb\n");
        std::fs::remove_dir_all(dir.path()).unwrap();
        assert!(matches!(sink.write("d\n"), (0, Err(_))));
    }
}
