//! Records which replicas of a log directory may lack acknowledged records, until the broker has
//! reported that to the controller.
//!
//! The name of the file with the last broker epoch says whether no replica, the listed ones or all
//! are in doubt. The list is a folder of empty files, so that shards can extend it concurrently. A
//! doubt that cannot be listed applies to the whole directory.

use crate::StorageError;
use crate::directory::durable::{create_dir, sync_dir};
use crate::directory::notes::{self, STOPPED_IN_EPOCH};
use model::{TopicId, TopicPartition};
use runtime::file::File;
use runtime::fs;
use std::io::ErrorKind;
use std::path::Path;

const LIST: &str = "doubts";
const DOUBTS_IN_EPOCH: &str = "doubts-in-epoch";
const UNSURE_IN_EPOCH: &str = "unsure-in-epoch";
const EPOCH_FILES: [&str; 3] = [STOPPED_IN_EPOCH, DOUBTS_IN_EPOCH, UNSURE_IN_EPOCH];

/// What some replicas may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The last write of any log in the directory.
    LastWrites,
    /// The last write of one log.
    LastWrite(TopicPartition),
    /// Any records of one log.
    Partition(TopicPartition),
    /// Any records of a topic.
    Topic(TopicId),
}

impl Doubt {
    fn file_name(self) -> Option<String> {
        match self {
            Self::LastWrites => None,
            Self::LastWrite(id) => Some(format!("write.{id}")),
            Self::Partition(id) => Some(format!("partition.{id}")),
            Self::Topic(id) => Some(format!("topic.{id}")),
        }
    }

    fn parse(file_name: &str) -> Option<Self> {
        match file_name.split_once('.')? {
            ("write", id) => TopicPartition::parse(id).map(Self::LastWrite),
            ("partition", id) => TopicPartition::parse(id).map(Self::Partition),
            ("topic", id) => TopicId::parse(id).map(Self::Topic),
            _ => None,
        }
    }
}

fn lacks_all(dir: &Path, wanted: &[&str]) -> bool {
    fs::list(dir).is_ok_and(|names| !names.iter().any(|name| wanted.contains(&&**name)))
}

/// Durably adds doubts, which needs no free space.
///
/// # Errors
/// An I/O error.
pub async fn record(dir: &Path, doubts: &[Doubt]) -> Result<(), StorageError> {
    assert!(!doubts.is_empty(), "there is a doubt to record");
    let listed = async {
        let names: Vec<_> = doubts.iter().map(|doubt| doubt.file_name()).collect::<Option<_>>()?;
        // A standalone broker has no epoch, and would never clear the list.
        if lacks_all(dir, &EPOCH_FILES) {
            return None;
        }
        create_dir(&dir.join(LIST)).await.ok()?;
        for name in names {
            File::create_empty(&dir.join(LIST).join(name)).await.ok()?;
        }
        sync_dir(&dir.join(LIST)).await.ok()
    };
    let is_last_write = |doubt: &Doubt| matches!(doubt, Doubt::LastWrites | Doubt::LastWrite(_));
    let name = match listed.await {
        Some(()) => DOUBTS_IN_EPOCH,
        None if doubts.iter().all(is_last_write) => UNSURE_IN_EPOCH,
        None => return forget_epoch(dir).await,
    };
    for from in EPOCH_FILES.iter().take_while(|from| **from != name).map(|from| dir.join(from)) {
        if let Err(error) = fs::rename(&from, &dir.join(name))
            && error.kind() != ErrorKind::NotFound
        {
            return Err(StorageError::of(&from, "rename", &error));
        }
    }
    sync_dir(dir).await
}

/// Records that every replica may have lost any records.
///
/// # Errors
/// An I/O error.
pub async fn forget_epoch(dir: &Path) -> Result<(), StorageError> {
    for name in EPOCH_FILES {
        notes::remove(dir, name).await?;
    }
    Ok(())
}

/// The last broker epoch and the doubts since then. A missing or unreadable file proves nothing.
pub async fn read(dir: &Path) -> Option<(i64, Vec<Doubt>)> {
    for name in EPOCH_FILES {
        let Some(epoch) = notes::noted(&[dir], name).await.ok()? else { continue };
        let names = match fs::list(&dir.join(LIST)) {
            _ if name == STOPPED_IN_EPOCH => Vec::new(),
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.ok()?,
        };
        let mut doubts: Vec<_> = names.iter().map(|it| Doubt::parse(it)).collect::<Option<_>>()?;
        doubts.extend((name == UNSURE_IN_EPOCH).then_some(Doubt::LastWrites));
        return (name == STOPPED_IN_EPOCH || !doubts.is_empty())
            .then_some((epoch.parse().ok()?, doubts));
    }
    None
}

/// Stores a broker epoch in which no replica is in doubt.
///
/// # Errors
/// An I/O error.
pub async fn reset(dirs: &[&Path], epoch: i64) -> Result<(), StorageError> {
    notes::put(dirs, STOPPED_IN_EPOCH, &epoch.to_string()).await?;
    for dir in dirs.iter().filter(|dir| !lacks_all(dir, &[LIST])) {
        notes::remove(dir, DOUBTS_IN_EPOCH).await?;
        notes::remove(dir, UNSURE_IN_EPOCH).await?;
        // A list that stays only adds doubts.
        let _ = fs::remove_dir_all(&dir.join(LIST));
    }
    Ok(())
}
