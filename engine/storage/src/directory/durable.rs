//! Makes changes to directories durable.

use crate::StorageError;
use runtime::fs;
use std::path::Path;

pub(crate) async fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    fs::sync_dir(dir).await.map_err(|error| StorageError::of(dir, "sync", &error))
}

/// Durably creates a directory in an existing one.
pub(crate) async fn create_dir(dir: &Path) -> Result<(), StorageError> {
    fs::create_dir_all(dir).map_err(|error| StorageError::of(dir, "mkdir", &error))?;
    sync_dir(dir.parent().expect("the directory is in a log directory")).await
}
