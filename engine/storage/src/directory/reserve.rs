//! The disk space that a log directory reserves in a file, so that data can still be deleted when
//! the disk is full.
//!
//! Produce requests never get it. Recovery may use most of it, to write journaled bytes to their
//! segments. Catalog writes and deletions may use all of it: they need a few blocks before they can
//! free any.

use crate::StorageError;
use crate::directory::preallocation::Preallocation;
use model::limits::DISK_BLOCK_BYTES;
use runtime::reserve_file::ReserveFile;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The reserve is the size of the file system divided by this, within `BYTES_MIN` and `BYTES_MAX`.
const SHARE: u64 = 64;
const BYTES_MIN: u64 = 256 * 1024;
const BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Log recovery at startup may use the reserved disk space except for this fraction of it (a
/// quarter), which stays for catalog writes and deletions.
const KEPT_SHARE: u64 = 4;
/// On a full disk, each log journals only so much that the next start can recover this many logs
/// into the reserve. Small writes such as offset commits then still succeed for a long time.
const RECOVERED_LOGS: u64 = 48;

/// The reserved disk space of one log directory. All shards share it.
#[derive(Debug, Default)]
pub struct Reserve {
    file: ReserveFile,
    /// Whether an append has failed for lack of space, and the file system has not had enough free
    /// space since.
    is_disk_full: AtomicBool,
    /// The bytes that the file lacked when `measure` last ran.
    spent_bytes: AtomicU64,
    preallocation: Arc<Preallocation>,
}

impl Reserve {
    /// Returns a handle to the reserved disk space of `data_dir`, whose `reserve` file stays as the
    /// previous process left it.
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Self { file: ReserveFile::in_dir(data_dir), ..Self::default() }
    }

    /// The budget of the directory's preallocated space.
    #[must_use]
    pub fn preallocation(&self) -> &Arc<Preallocation> {
        &self.preallocation
    }

    /// Records that an append failed for lack of space. Returns whether the disk was not known to
    /// be full.
    pub fn note_disk_full(&self) -> bool {
        !self.is_disk_full.swap(true, Ordering::Relaxed)
    }

    /// Whether the disk is known to be full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    /// Whether an append has found the disk full, or less than `BYTES_MIN` is free now.
    #[must_use]
    pub fn is_full_now(&self) -> bool {
        self.is_disk_full() || self.sizes().is_ok_and(|(_, free)| free < BYTES_MIN)
    }

    /// Clears `is_disk_full` once twice the size of the reserve is free. Returns whether it did.
    pub fn look_for_space(&self) -> bool {
        let has_room = || self.sizes().is_ok_and(|(bytes, free)| free >= 2 * bytes);
        self.is_disk_full() && has_room() && self.is_disk_full.swap(false, Ordering::Relaxed)
    }

    /// The size of the reserve on this file system, and the free bytes.
    ///
    /// # Errors
    /// The directory cannot be examined.
    pub fn sizes(&self) -> std::io::Result<(u64, u64)> {
        let (total, free) = self.file.space()?;
        let bytes = (total / SHARE).clamp(BYTES_MIN, BYTES_MAX).next_multiple_of(4096);
        Ok((bytes, free))
    }

    /// Records how much of the reserve is spent, as it is after a recovery on a full disk.
    pub(crate) fn measure(&self) {
        let lengths = self.sizes().ok().zip(self.file.bytes().ok());
        let spent = lengths.map_or(0, |((bytes, _), held)| bytes.saturating_sub(held));
        self.spent_bytes.store(spent, Ordering::Relaxed);
    }

    /// Whether the reserve lacks space that it could not get back, which means that the disk is full.
    pub(crate) fn is_spent(&self) -> bool {
        self.spent_bytes.load(Ordering::Relaxed) > 0
    }

    /// The most bytes that a log may journal although the disk has no space for them in its segment.
    pub(crate) fn bytes_per_log(&self) -> u32 {
        let bytes = self.sizes().map_or(BYTES_MIN, |(bytes, _)| bytes);
        let spent = self.spent_bytes.load(Ordering::Relaxed);
        let share = (bytes - bytes / KEPT_SHARE).saturating_sub(spent) / RECOVERED_LOGS;
        (share as usize / DISK_BLOCK_BYTES * DISK_BLOCK_BYTES) as u32
    }

    /// Grows the `reserve` file to its full size, if twice the missing space is free. Returns
    /// whether the file has its full size.
    ///
    /// # Errors
    /// An I/O error other than a full disk.
    pub async fn take(&self) -> Result<bool, StorageError> {
        let filled = async { self.file.fill(self.sizes()?.0).await }.await;
        self.measure();
        match filled.map_err(|error| StorageError::of(self.file.path(), "fallocate", &error)) {
            Err(error) if error.is_transient() => Ok(false),
            other => other,
        }
    }
}

/// The purpose for which reserved space is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Recovery of logs and the start of a journal, which may use three quarters of the reserve.
    Start,
    /// Catalog writes, deletions and essential startup writes, which may use all of the reserve.
    Deletion,
}

/// Runs `work`. If it fails because the disk is full, releases part of the directory's reserved
/// disk space and runs it again.
///
/// # Errors
/// The error of `work`.
pub async fn with_reserve<T>(
    reserve: &Reserve,
    work: impl AsyncFn() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    with_reserve_for(reserve, Use::Deletion, work).await
}

/// Runs `work`. If it fails because the disk is full, releases reserved disk space, at most the
/// part that `purpose` may use, and runs it again.
///
/// # Errors
/// The error of `work`.
pub async fn with_reserve_for<T>(
    reserve: &Reserve,
    purpose: Use,
    work: impl AsyncFn() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let kept = || match purpose {
        Use::Start => reserve.sizes().map_or(BYTES_MAX, |(bytes, _)| bytes) / KEPT_SHARE,
        Use::Deletion => 0,
    };
    reserve.file.lend(kept, StorageError::is_full, work).await
}
