//! The reasons why an operation of tiered storage fails.

use crate::Fenced;
use object_store::StoreError;
use std::fmt;
use storage::StorageError;

/// The reason why an operation of tiered storage has failed. No such failure loses data: the
/// operation is retried, or it stays stopped.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The broker has no object store.
    NoStore,
    /// A request to the store failed.
    Store(StoreError),
    /// The object with this key is corrupt.
    Corrupt(String),
    /// Another writer has taken over the data in the bucket, so this broker may not change it.
    Fenced(Fenced),
    /// The state in the bucket is inconsistent with the broker's local state, such as its log.
    Mismatch(String),
    /// The configured bucket location lacks the identity object that this cluster has recorded, has
    /// another one, or is from another time than the cluster. All tiering is paused, and the broker
    /// logs the cause once.
    Foreign(String),
    /// The local log failed.
    Local(String),
    /// The partition has closed, or its leader or its settings have changed.
    Ended,
}

impl Failure {
    /// Whether the store has answered, and the object is missing or corrupt.
    #[must_use]
    pub fn is_lost_object(&self) -> bool {
        match self {
            Self::Store(error) => error.kind == object_store::ErrorKind::NotFound,
            other => matches!(other, Self::Corrupt(_)),
        }
    }
}

/// Turns a missing or corrupt object into `None`, and keeps every other failure.
pub fn unless_lost<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.is_lost_object() => Ok(None),
        other => other.map(Some),
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        if error.is_anchor_missing { Self::Foreign(error.to_string()) } else { Self::Store(error) }
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Local(error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoStore => out.write_str(
                "the records are in an object store, but weir.remote.storage.url is not set",
            ),
            Self::Store(error) => error.fmt(out),
            Self::Corrupt(key) => write!(
                out,
                "the object {key} is corrupt or has a newer format; run `weir remote check`"
            ),
            Self::Fenced(Fenced::Restored) => out.write_str(
                "another cluster has been restored from this bucket, so this one is fenced; stop it",
            ),
            Self::Fenced(Fenced::Deposed) => {
                out.write_str("a leader with a higher epoch has written to the bucket")
            }
            Self::Fenced(Fenced::Cloned) => out.write_str(
                "another process writes to the bucket as this broker; check for a broker with a \
                 cloned log directory, stop the copy, and restart the original. If this log \
                 directory is from a backup, stop the broker and run `weir remote restore`",
            ),
            Self::Fenced(Fenced::Deleted) => out.write_str("the bucket marks the topic as deleted"),
            Self::Mismatch(why) | Self::Foreign(why) | Self::Local(why) => out.write_str(why),
            Self::Ended => out.write_str("the partition has closed or changed its leader"),
        }
    }
}
