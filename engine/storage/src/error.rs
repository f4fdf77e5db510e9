//! Storage errors, with the path, operation and errno, and the scope that each one affects.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The operator's remedy for `StorageError::Missing`.
pub const MISSING_REMEDY: &str =
    "mount the missing directory, restore it from a backup, or delete the topic";
/// The operator's remedy for a partition that has records in several log directories.
pub const DUPLICATE_REMEDY: &str = "move all but one copy of the partition out of log.dirs";

const EPERM: i32 = 1;
const ENOENT: i32 = 2;
const EINTR: i32 = 4;
const EAGAIN: i32 = 11;
const ENOMEM: i32 = 12;
const EACCES: i32 = 13;
const EEXIST: i32 = 17;
const ENOTDIR: i32 = 20;
const EISDIR: i32 = 21;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;
const EROFS: i32 = 30;
const ENAMETOOLONG: i32 = 36;
const ENOTEMPTY: i32 = 39;
const ELOOP: i32 = 40;
const ENOBUFS: i32 = 105;
const EDQUOT: i32 = 122;
const ECANCELED: i32 = 125;

/// The operations after whose failure the state of earlier writes is unknown.
const SYNCS: [&str; 4] = ["fdatasync", "fsync", "sync", "syncfs"];
/// The operations that change nothing or only one directory entry. Their failure affects one
/// partition.
const SINGLE_FILE_OPERATIONS: [&str; 6] = ["open", "stat", "list", "read", "mkdir", "unlink"];

/// What a storage error affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorScope {
    /// The error has no lasting effect: the same operation may succeed later, as after a full disk
    /// or too many open files.
    Transient,
    /// One partition. The others in the directory stay online.
    Partition,
    /// The whole log directory.
    Directory,
}

/// An I/O error, or corrupt data on disk.
#[derive(Clone, Debug)]
pub enum StorageError {
    /// The disk is full (ENOSPC, EDQUOT). Nothing was lost, and a later write may succeed.
    Full {
        /// The file that could not grow.
        path: PathBuf,
    },
    /// A system call failed. After a failed write or fsync, the state of the data is unknown.
    Io {
        /// The file or directory of the call.
        path: PathBuf,
        /// The name of the operation.
        operation: &'static str,
        /// The error number, or 0 if there is none.
        errno: i32,
    },
    /// An earlier failure took this log offline.
    Offline,
    /// The bytes on disk differ from those that were written.
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// The byte position of the corruption in the file.
        position: u64,
        /// A description of the defect.
        what: &'static str,
    },
    /// The directory cannot be used. The text has the reason and the remedy.
    Unusable(String),
    /// No readable log directory has a partition that this broker once hosted.
    Missing,
}

impl StorageError {
    /// Classifies a failed system call. An fsync that fails for lack of space is not `Full`,
    /// because it must not be retried: the kernel reports the error once, and has dropped the pages
    /// that it could not write.
    #[must_use]
    pub fn of(path: &Path, operation: &'static str, error: &io::Error) -> Self {
        match error.raw_os_error() {
            Some(ENOSPC | EDQUOT) if !SYNCS.contains(&operation) => {
                Self::Full { path: path.to_owned() }
            }
            errno => Self::Io { path: path.to_owned(), operation, errno: errno.unwrap_or(0) },
        }
    }

    /// What this error affects.
    #[must_use]
    pub fn scope(&self) -> ErrorScope {
        let Self::Io { operation, errno, .. } = self else {
            return if self.is_full() { ErrorScope::Transient } else { ErrorScope::Partition };
        };
        match *errno {
            EINTR | EAGAIN | ENOMEM | ENFILE | EMFILE | ENOBUFS | ECANCELED => {
                ErrorScope::Transient
            }
            ENOENT | EPERM | EACCES | EEXIST | ENOTDIR | EISDIR | ENAMETOOLONG | ENOTEMPTY
            | ELOOP => ErrorScope::Partition,
            EROFS => ErrorScope::Directory,
            _ if SINGLE_FILE_OPERATIONS.contains(operation) => ErrorScope::Partition,
            _ => ErrorScope::Directory,
        }
    }

    /// Whether nothing was lost and the same operation may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.scope() == ErrorScope::Transient
    }

    /// Whether the error is ENOENT.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { errno: ENOENT, .. })
    }

    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full { path } => write!(
                f,
                "{}: the disk is full; free space: delete topics or records, shorten retention, or make the \
                 disk larger",
                path.display()
            ),
            Self::Io { path, operation, errno } => {
                let error = io::Error::from_raw_os_error(*errno);
                write!(f, "{}: {operation} failed: {error}", path.display())
            }
            Self::Offline => write!(f, "the log is offline after an earlier disk error"),
            Self::Corrupt { path, position, what } => {
                write!(f, "{}: corrupt at byte {position}: {what}", path.display())
            }
            Self::Unusable(why) => f.write_str(why),
            Self::Missing => {
                write!(f, "the partition is in no readable directory of log.dirs; {MISSING_REMEDY}")
            }
        }
    }
}

impl std::error::Error for StorageError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_scope_follows_from_errno_and_operation() {
        let of = |operation, errno| {
            StorageError::of(Path::new("/f"), operation, &io::Error::from_raw_os_error(errno))
        };
        for operation in ["open", "write", "fallocate", "fdatasync", "replace", "read"] {
            for errno in [EINTR, EAGAIN, ENOMEM, ENFILE, EMFILE, ECANCELED] {
                assert_eq!(
                    of(operation, errno).scope(),
                    ErrorScope::Transient,
                    "{operation} {errno}"
                );
            }
            for errno in [ENOENT, EACCES, EISDIR] {
                let concern = of(operation, errno).scope();
                assert_eq!(concern, ErrorScope::Partition, "{operation} {errno}");
            }
            assert_eq!(of(operation, EROFS).scope(), ErrorScope::Directory);
        }
        for errno in [ENOSPC, EDQUOT] {
            for operation in ["open", "write", "fallocate", "replace", "mkdir", "truncate"] {
                assert!(of(operation, errno).is_full(), "{operation}");
            }
            for operation in SYNCS {
                let late = of(operation, errno);
                assert!(!late.is_full() && late.scope() == ErrorScope::Directory, "{operation}");
            }
        }
        const EIO: i32 = 5;
        assert_eq!(of("read", EIO).scope(), ErrorScope::Partition);
        assert_eq!(of("write", EIO).scope(), ErrorScope::Directory);
        assert_eq!(StorageError::Offline.scope(), ErrorScope::Partition);
    }
}
