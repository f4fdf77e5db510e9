//! Decides whether the embedded brokers may use the directory of `--data-dir`.
//!
//! Their retention would delete the records of another broker, and `--fault wipe` all its files.
//! They therefore get a directory only if it is empty, or unchanged since loadgen last used it.

use crate::exit::Failure;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The file that loadgen writes after its brokers have stopped. The broker ignores hidden files.
const MARKER: &str = ".loadgen";
const MARKER_TEXT: &str = "loadgen uses this directory again if no file is newer than this one.\n";
/// The directory that a new file system has at its top.
const LOST_AND_FOUND: &str = "lost+found";

/// A directory that holds only loadgen's data. Dropping the value marks it as such, so the brokers
/// must have stopped by then.
pub(super) struct DataDirectory(PathBuf);

impl DataDirectory {
    pub(super) fn claim(path: &Path) -> Result<Self, Failure> {
        let refusal = |why: String| Failure::usage(format!("--data-dir {}: {why}", path.display()));
        let marked_at = changed_at(&path.join(MARKER)).ok();
        match first_change(path, marked_at).map_err(|error| refusal(error.to_string()))? {
            None => Ok(Self(path.to_owned())),
            Some(file) => Err(refusal(format!(
                "the directory has data that no finished run of loadgen left there, such as {}; \
                 choose an empty or new directory",
                file.display()
            ))),
        }
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        // Without the marker, the next run refuses the directory, which is safe.
        let _ = std::fs::write(self.0.join(MARKER), MARKER_TEXT);
    }
}

/// The time of the last change of a file or its name. A copy or a restore cannot backdate it.
fn changed_at(path: &Path) -> io::Result<(i64, i64)> {
    std::fs::symlink_metadata(path).map(|found| (found.ctime(), found.ctime_nsec()))
}

/// An entry below `dir` that changed after this time, or any entry if there is no time.
fn first_change(dir: &Path, after: Option<(i64, i64)>) -> io::Result<Option<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name() == LOST_AND_FOUND {
            continue;
        } else if Some(changed_at(&path)?) > after {
            return Ok(Some(path));
        } else if entry.file_type()?.is_dir()
            && let Some(below) = first_change(&path, after)?
        {
            return Ok(Some(below));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::fs::TemporaryDir;

    #[test]
    fn directory_is_claimed_only_if_it_is_empty_or_unchanged_since_the_last_claim() {
        let top = TemporaryDir::new(&std::env::temp_dir(), "data-directory").unwrap();
        let (dir, segment) = (top.path().join("data"), top.path().join("data/1/segment"));
        let claimed = DataDirectory::claim(&dir).unwrap();
        std::fs::create_dir_all(dir.join(LOST_AND_FOUND)).unwrap();
        std::fs::create_dir(dir.join("1")).unwrap();
        std::fs::write(&segment, "of loadgen").unwrap();
        assert!(DataDirectory::claim(&dir).is_err(), "its brokers are running, or were killed");
        drop(claimed);
        drop(DataDirectory::claim(&dir).unwrap());
        testkit::eventually("the file system's clock advances", || {
            std::fs::write(&segment, "of another broker").unwrap();
            changed_at(&segment).unwrap() > changed_at(&dir.join(MARKER)).unwrap()
        });
        let refusal = DataDirectory::claim(&dir).err().unwrap();
        assert!(refusal.message.contains("1/segment"), "{refusal:?}");
    }
}
