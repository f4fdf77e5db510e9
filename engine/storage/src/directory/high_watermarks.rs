//! The high watermark checkpoint of a log directory's replicated partitions, which the next start
//! reads.

use crate::StorageError;
use model::crc32c::checksum;
use model::{Offset, TopicPartition};
use runtime::fs;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// The high watermark of each partition.
pub type HighWatermarks = BTreeMap<TopicPartition, Offset>;

const NAME: &str = "high-watermarks";

/// The path of the checkpoint in a log directory.
#[must_use]
pub fn path(dir: &Path) -> PathBuf {
    dir.join(NAME)
}

/// Reads the checkpoint. A missing or torn file yields no entries, and replication establishes the
/// high watermarks again.
pub async fn read(dir: &Path) -> HighWatermarks {
    let bytes = fs::read(&path(dir)).await.unwrap_or_default();
    decode(&bytes).unwrap_or_default()
}

/// Writes the high watermark checkpoint. It is fsynced only if `durably` is set, because an fsync
/// slows the disk's other writers. If a durable write fails, the file is removed: a low high
/// watermark is harmless, but the old one may be too high.
///
/// # Errors
/// An I/O error.
pub async fn write(dir: &Path, known: &HighWatermarks, durably: bool) -> Result<(), StorageError> {
    let (path, text) = (path(dir), encode(known));
    let written = match durably {
        true => fs::replace(&path, text.as_bytes()).await,
        false => fs::replace_before_sync(&path, text.as_bytes()).await,
    };
    if durably && written.is_err() && fs::remove_file(&path).is_ok() {
        let _ = fs::sync_dir(dir).await;
    }
    written.map_err(|error| StorageError::of(&path, "replace", &error))
}

/// Encodes one line per partition, and a last line with the checksum of the others.
pub(super) fn encode(known: &HighWatermarks) -> String {
    let mut text = String::with_capacity(48 * (known.len() + 1));
    for (id, offset) in known {
        assert!(offset.0 >= 0, "a high watermark is not negative");
        let _ = writeln!(text, "{id} {offset}");
    }
    let sum = checksum(text.as_bytes());
    let _ = writeln!(text, "crc32c {sum:08x}");
    text
}

pub(super) fn decode(bytes: &[u8]) -> Option<HighWatermarks> {
    let text = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
    let (lines, last) = text.split_at(text.rfind('\n').map_or(0, |at| at + 1));
    let sum = u32::from_str_radix(last.strip_prefix("crc32c ")?, 16).ok()?;
    if sum != checksum(lines.as_bytes()) {
        return None;
    }
    let known = lines.lines().map(|line| {
        let (id, offset) = line.split_once(' ')?;
        let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
        Some((TopicPartition::parse(id)?, Offset(offset)))
    });
    known.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn checkpoint_round_trips_and_is_ignored_if_torn_or_corrupt() {
        let id = |index| TopicPartition {
            topic_id: TopicId::from_random([7; 16]),
            partition: PartitionIndex(index),
        };
        let known = HighWatermarks::from([(id(0), Offset(0)), (id(12), Offset(i64::MAX))]);
        let text = encode(&known);
        assert_eq!(decode(text.as_bytes()), Some(known));
        assert_eq!(decode(encode(&HighWatermarks::new()).as_bytes()), Some(HighWatermarks::new()));
        for end in 0..text.len() {
            assert_eq!(decode(&text.as_bytes()[..end]), None, "truncated at {end}");
            let mut corrupt = text.clone().into_bytes();
            corrupt[end] ^= 1;
            assert_eq!(decode(&corrupt), None, "a wrong byte at {end}");
        }
    }
}
