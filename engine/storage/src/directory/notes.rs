//! Reads and writes the small text files ("notes") in the log directories, such as the id of the
//! cluster that owns them.

use crate::StorageError;
use crate::directory::reserve::{Reserve, with_reserve};
use runtime::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

const SECTOR_BYTES: usize = 512;

/// The id of the cluster that a shadow mirrors. A shadow accepts no writes from clients.
pub const COPY_OF: &str = "copy-of";
/// The id of the KRaft cluster that the directories belong to.
pub const MEMBER_OF: &str = "member-of";
/// The configured cluster id of a standalone broker, which replaces the one in the superblock.
pub const CLUSTER_ID: &str = "cluster-id";
/// The broker's last broker epoch. The file exists only while all acknowledged data is synced,
/// however the broker stops.
pub const STOPPED_IN_EPOCH: &str = "stopped-in-epoch";
/// The position of the committed cluster metadata that the broker last applied.
pub const METADATA_SEEN: &str = "metadata-seen";
/// The `min.insync.replicas` with which the node was last started.
pub const CONFIGURED_MIN_ISR: &str = "configured-min-isr";
/// The name of the file whose presence shows that the initial SCRAM users have been created, so
/// that a restart does not create a deleted one again.
pub const INITIAL_USERS_CREATED: &str = "initial-users-created";
/// The logs that may have lost their ends. See `directory::losses`.
pub const LOSSES: &str = "losses";
/// The name of the file with which `weir promote` marks a shadow until its next start.
pub const PROMOTED: &str = "promoted";
/// The defaults of other brokers that keep more records than this broker's own.
pub const PEER_DEFAULTS: &str = "peer-defaults";

/// The names of these files.
pub const ALL: [&str; 10] = [
    LOSSES,
    PROMOTED,
    PEER_DEFAULTS,
    COPY_OF,
    MEMBER_OF,
    CLUSTER_ID,
    STOPPED_IN_EPOCH,
    METADATA_SEEN,
    CONFIGURED_MIN_ISR,
    INITIAL_USERS_CREATED,
];

/// Reads the small text file named `note` from the log directories. It is enough that one directory
/// has it, because the others may be new.
///
/// # Errors
/// A file is unreadable, or the directories disagree.
pub async fn noted(dirs: &[&Path], note: &str) -> Result<Option<String>, StorageError> {
    assert!(!dirs.is_empty(), "there is at least one log directory");
    let mut known: Option<String> = None;
    for dir in dirs {
        let path = dir.join(note);
        let bytes = match fs::read(&path).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(StorageError::of(&path, "read", &error)),
        };
        let text = String::from_utf8_lossy(&bytes).trim().to_owned();
        if known.as_ref().is_some_and(|known| *known != text) {
            return Err(StorageError::Unusable(format!(
                "{}: the file conflicts with the other log directories; list only the directories \
                 of one broker in log.dirs",
                path.display()
            )));
        }
        known = Some(text);
    }
    Ok(known)
}

/// Durably writes `text` to the small file named `note` in each log directory. On a full disk the
/// file is overwritten in place, or written with the directory's reserved disk space.
///
/// # Errors
/// An I/O error, or `dirs` is empty because all directories are offline.
pub async fn put(dirs: &[&Path], note: &str, text: &str) -> Result<(), StorageError> {
    if dirs.is_empty() {
        return Err(StorageError::Unusable("all log directories are offline".to_owned()));
    }
    for dir in dirs {
        let (path, bytes) = (dir.join(note), format!("{text}\n").into_bytes());
        let replace = async || {
            let written = match fs::replace(&path, &bytes).await {
                Err(error) if fs::is_full(&error) => overwrite(&path, &bytes).await.or(Err(error)),
                other => other,
            };
            written.map_err(|error| StorageError::of(&path, "replace", &error))
        };
        with_reserve(&Reserve::of(dir), replace).await?;
    }
    Ok(())
}

/// Turns the directories of a shadow of the cluster `source` into those of a writable broker.
///
/// # Errors
/// An I/O error. The call can be repeated.
pub async fn promote(dirs: &[&Path], source: &str) -> Result<(), StorageError> {
    put(dirs, PROMOTED, source).await?;
    for dir in dirs {
        remove(dir, COPY_OF).await?;
    }
    Ok(())
}

/// Overwrites a small text file in place, without allocating space. A crash leaves the old or the
/// new text, because the file is padded to its old length and lies in one sector. Readers ignore
/// the padding.
async fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = fs::read(path).await?;
    let text = bytes.trim_ascii_end();
    if old.len() > SECTOR_BYTES || old.len() < text.len() {
        return Err(ErrorKind::StorageFull.into());
    }
    let mut padded = text.to_vec();
    padded.resize(old.len(), b'\n');
    let changed = (padded != old).then_some(0..padded.len());
    fs::patch(path, &padded, changed.as_slice()).await?;
    // The process that renamed the file may have been killed before it synced the name.
    fs::sync_dir(path.parent().unwrap_or(Path::new("."))).await
}

/// Durably removes the small text file named `note` from a log directory, which needs no free
/// space.
///
/// # Errors
/// An I/O error.
pub async fn remove(dir: &Path, note: &str) -> Result<(), StorageError> {
    assert!(!note.is_empty(), "a note has a name");
    let path = dir.join(note);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(StorageError::of(&path, "remove", &error))
        }
        _ => fs::sync_dir(dir).await.map_err(|error| StorageError::of(dir, "sync", &error)),
    }
}
