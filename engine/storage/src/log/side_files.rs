//! Verifies the small files beside a partition's segments. Each ends with the CRC of its content.

use model::crc32c;
use runtime::fs;
use std::path::Path;

/// The leader epoch checkpoint.
pub const EPOCHS_FILE: &str = "epochs";
/// The producer state snapshot.
pub const PRODUCERS_FILE: &str = "producers";
/// The offset up to which the log is compacted.
pub const CLEANED_FILE: &str = "cleaned";
/// The log start offset, if the journal could not record it.
pub const START_FILE: &str = "start";
/// The log start offset of a tiered partition.
pub const REMOTE_FILE: &str = "remote";
pub(crate) const ALL: [&str; 5] =
    [EPOCHS_FILE, PRODUCERS_FILE, CLEANED_FILE, START_FILE, REMOTE_FILE];

/// The content of a file that ends with its CRC, if the CRC matches.
pub(crate) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    (!body.is_empty() && u32::from_be_bytes(*crc) == crc32c::checksum(body)).then_some(body)
}

/// The names of the small files in a partition's directory that are corrupt or unreadable.
pub(crate) async fn corrupt(dir: &Path) -> Vec<&'static str> {
    let mut names = Vec::new();
    for name in ALL {
        let read = fs::read_uncached(&dir.join(name)).await;
        if read.map_or_else(|error| fs::is_unreadable(&error), |bytes| checked(&bytes).is_none()) {
            names.push(name);
        }
    }
    names
}
