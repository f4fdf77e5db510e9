//! Short notes in the data directories that outlive the process: whose they are, beside the node's own.

use crate::StorageError;
use crate::directory::reserve::{Reserve, with_reserve};
use runtime::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

const SECTOR_BYTES: usize = 512;

/// The id of the cluster that the directories are a copy of: a copy takes no writes of its own.
pub const COPY_OF: &str = "copy-of";
/// The id of the cluster whose controllers decide what is in them.
pub const MEMBER_OF: &str = "member-of";
/// The configured cluster id of a standalone broker, which replaces the one in the superblock.
pub const CLUSTER_ID: &str = "cluster-id";
/// The epoch in which the broker was last registered, if all that others counted on is on the disk however it has stopped.
pub const STOPPED_IN_EPOCH: &str = "stopped-in-epoch";
/// How far the cluster's metadata was committed when the broker last did what it says.
pub const METADATA_SEEN: &str = "metadata-seen";
/// The `min.insync.replicas` with which the node was last started.
pub const CONFIGURED_MIN_ISR: &str = "configured-min-isr";
/// The initial SCRAM users have been created, so a deleted one must not return.
pub const INITIAL_USERS_CREATED: &str = "initial-users-created";

/// What a note says. One directory that has it is enough: others may be new.
///
/// # Errors
/// Unreadable, or they say different things.
pub async fn noted(dirs: &[&Path], note: &str) -> Result<Option<String>, StorageError> {
    assert!(!dirs.is_empty(), "a start has a directory");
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

/// Writes a note, durably. On a full disk it is written in place, or with the reserve.
///
/// # Errors
/// The disk's; or all directories have failed, and none is named.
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

/// Changes a note without allocating space. A crash leaves the old or the new text, because the
/// file keeps its length and lies in one sector. `noted` ignores the padding.
async fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = fs::read(path).await?;
    let text = bytes.trim_ascii_end();
    if old.len() > SECTOR_BYTES || old.len() < text.len() {
        return Err(ErrorKind::StorageFull.into());
    }
    let mut padded = text.to_vec();
    padded.resize(old.len(), b'\n');
    assert_eq!(padded.trim_ascii_end(), text, "the padding is no part of the note");
    let changed = (padded != old).then_some(0..padded.len());
    fs::patch(path, &padded, changed.as_slice()).await?;
    // The process that renamed the file may have been killed before it synced the name.
    fs::sync_dir(path.parent().unwrap_or(Path::new("."))).await
}

/// Takes a note away, durably. That needs no space.
///
/// # Errors
/// The disk's.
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
