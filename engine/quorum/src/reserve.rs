//! The disk space that a controller reserves for its election state and its log.
//!
//! On a full disk the quorum must still elect a leader and commit the deletion that frees space.

use runtime::fs;
use runtime::reserve_file::ReserveFile;
use std::io;
use std::path::Path;

const VOLUME_DIVISOR: u64 = 256;
const BYTES_MIN: u64 = 256 * 1024;
const BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Grows the controller's file of reserved disk space to its full size, if the space is free. A
/// failure is ignored, because the next call tries again.
pub(crate) async fn fill(log_dir: &Path) {
    let reserve = ReserveFile::in_dir(log_dir);
    if let Ok((total, _)) = reserve.space() {
        let bytes = (total / VOLUME_DIVISOR).clamp(BYTES_MIN, BYTES_MAX);
        let _ = reserve.fill(bytes.next_multiple_of(4096)).await;
    }
}

/// Runs a write in `log_dir`. On a full disk, the write may use the controller's reserved disk
/// space, and then that of a broker in the same directory, because earlier releases created only
/// the broker's reserve file.
pub(crate) async fn write(
    log_dir: &Path,
    work: impl AsyncFn() -> io::Result<()>,
) -> io::Result<()> {
    let own = ReserveFile::in_dir(log_dir);
    let parent = log_dir.parent().unwrap_or(log_dir);
    let is_of_broker = |names: Vec<String>| names.iter().any(|name| name == "superblock.0");
    let kept_bytes = || if fs::list(parent).is_ok_and(is_of_broker) { 0 } else { u64::MAX };
    let with_own = async || own.lend(|| 0, fs::is_full, &work).await;
    ReserveFile::in_dir(parent).lend(kept_bytes, fs::is_full, with_own).await
}

/// Whether the disk has enough free space, more than twice `bytes`, to write a metadata snapshot of
/// that size. A snapshot that does not fit would block the writes to the metadata log.
pub(crate) fn has_room(metadata_dir: &Path, bytes: usize) -> bool {
    fs::space(metadata_dir).ok().is_none_or(|(_, free)| free / 2 > bytes as i64)
}
