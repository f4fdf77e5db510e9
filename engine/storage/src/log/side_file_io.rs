//! Reads and replaces the small files next to a log's segments, such as the producer snapshot.

use crate::StorageError;
use crate::log::log::Log;
use runtime::fs;
use std::io;

/// A guard for reading or replacing a side file, a small file next to the segments. It keeps the
/// log from changing directories.
struct SideFileGuard<'a>(&'a Log);

impl<'a> SideFileGuard<'a> {
    async fn begin(log: &'a Log) -> Self {
        log.idle.until(|| (!log.is_leaving.get()).then_some(())).await;
        log.side_file_users.set(log.side_file_users.get() + 1);
        Self(log)
    }
}

impl Drop for SideFileGuard<'_> {
    fn drop(&mut self) {
        assert!(self.0.side_file_users.get() > 0, "the count of open side files is positive");
        self.0.side_file_users.set(self.0.side_file_users.get() - 1);
        if self.0.is_leaving.get() || self.0.is_deleted() {
            self.0.idle.notify();
        }
    }
}

impl Log {
    /// Atomically and durably replaces a side file, a small file next to the segments.
    ///
    /// # Errors
    /// An I/O error, or the log is deleted.
    pub async fn store_side_file(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        let _guard = SideFileGuard::begin(self).await;
        if self.is_deleted() {
            // A new log of the same partition may own the directory by now.
            return Err(StorageError::Offline);
        }
        self.replace_side_file(name, bytes).await
    }

    /// Durably removes a small file next to the log's segments, if it exists.
    ///
    /// # Errors
    /// An I/O error, or the log is deleted.
    pub async fn remove_side_file(&self, name: &str) -> Result<(), StorageError> {
        assert!(!name.ends_with(".log"), "a segment is not a side file");
        let _guard = SideFileGuard::begin(self).await;
        if self.is_deleted() {
            return Err(StorageError::Offline);
        }
        crate::directory::notes::remove(&self.dir(), name).await
    }

    /// Atomically and durably replaces a small file next to the log's segments. Unlike
    /// `store_side_file`, it is for a caller that holds the log's flush lock.
    pub(super) async fn replace_side_file(
        &self,
        name: &str,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let path = self.dir().join(name);
        let stored = fs::replace(&path, bytes).await;
        stored.map_err(|error| StorageError::of(&path, "replace", &error))
    }

    /// Reads a small file next to the log's segments, such as the producer snapshot. Returns `None`
    /// if it does not exist.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn load_side_file(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let _guard = SideFileGuard::begin(self).await;
        let path = self.dir().join(name);
        match fs::read(&path).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::of(&path, "read", &error)),
        }
    }
}
