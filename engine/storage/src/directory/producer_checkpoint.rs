//! The file `producer-checkpoint`, which has recent producer snapshots of a directory's partitions.
//!
//! Recovery replays each log from its last snapshot. A partition's own snapshot file takes two
//! fsyncs, so thousands of partitions cannot replace theirs often. This file covers them all with
//! the same two. It only shortens the replay: without it, recovery starts at the partitions' own
//! snapshots.

use crate::StorageError;
use crate::journal::frame::LogPosition;
use crate::log::side_files::checked;
use model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, crc32c};
use runtime::fs;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The name of the file in a log directory.
pub const NAME: &str = "producer-checkpoint";
const MAGIC: &[u8; 8] = b"WEIRPCKP";
/// The size of an entry without its snapshot.
const FIELDS_BYTES: usize = 60;

/// A place in a log, with the evidence by which recovery recognizes that log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bookmark {
    /// The end of a batch.
    pub at: LogPosition,
    /// The leader epoch of that batch.
    pub epoch: LeaderEpoch,
}

/// A partition's producer state after all batches before a bookmark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where the replay starts.
    pub bookmark: Bookmark,
    /// The CRC of the partition's own snapshot file when this state was taken, or 0 without one.
    /// That file is replaced or removed whenever the past of the log changes, as in a compaction or
    /// a repair, and the state here is then void.
    pub own_file_crc: u32,
    /// The bytes that were appended after the partition's own snapshot.
    pub unsaved_bytes: u64,
    /// The state, in the format of the partition's own snapshot file. It is empty if that file has
    /// it.
    pub snapshot: Arc<[u8]>,
}

impl Entry {
    /// The size of the entry in the file.
    #[must_use]
    pub fn bytes(&self) -> usize {
        FIELDS_BYTES + self.snapshot.len()
    }
}

/// The entries of a log directory.
pub type Entries = BTreeMap<TopicPartition, Entry>;

fn encode(entries: &Entries) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    for (id, Entry { bookmark, own_file_crc, unsaved_bytes, snapshot }) in entries {
        out.extend_from_slice(&id.topic_id.0);
        out.extend_from_slice(&id.partition.0.to_be_bytes());
        out.extend_from_slice(&bookmark.at.segment.0.to_be_bytes());
        out.extend_from_slice(&bookmark.at.position.to_be_bytes());
        out.extend_from_slice(&bookmark.at.offset.0.to_be_bytes());
        out.extend_from_slice(&bookmark.epoch.0.to_be_bytes());
        out.extend_from_slice(&own_file_crc.to_be_bytes());
        out.extend_from_slice(&unsaved_bytes.to_be_bytes());
        out.extend_from_slice(&(snapshot.len() as u32).to_be_bytes());
        out.extend_from_slice(snapshot);
    }
    let crc = crc32c::checksum(&out);
    out.extend_from_slice(&crc.to_be_bytes());
    out
}

/// Returns `None` if the file is corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<Entries> {
    fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
        rest.split_off(..N)?.try_into().ok()
    }
    let (rest, mut entries) = (&mut checked(bytes)?.strip_prefix(MAGIC)?, Entries::new());
    while !rest.is_empty() {
        let topic_id = TopicId(take(rest)?);
        let partition = PartitionIndex(i32::from_be_bytes(take(rest)?));
        let at = LogPosition {
            segment: Offset(i64::from_be_bytes(take(rest)?)),
            position: u32::from_be_bytes(take(rest)?),
            offset: Offset(i64::from_be_bytes(take(rest)?)),
        };
        let bookmark = Bookmark { at, epoch: LeaderEpoch(i32::from_be_bytes(take(rest)?)) };
        let own_file_crc = u32::from_be_bytes(take(rest)?);
        let unsaved_bytes = u64::from_be_bytes(take(rest)?);
        let length = u32::from_be_bytes(take(rest)?) as usize;
        let snapshot = rest.split_off(..length)?.into();
        let entry = Entry { bookmark, own_file_crc, unsaved_bytes, snapshot };
        entries.insert(TopicPartition { topic_id, partition }, entry);
    }
    Some(entries)
}

/// Reads a directory's checkpoint. A missing or corrupt one has no entries.
pub async fn load(data_dir: &Path) -> Entries {
    let bytes = fs::read(&data_dir.join(NAME)).await;
    bytes.ok().and_then(|bytes| decode(&bytes)).unwrap_or_default()
}

/// Durably replaces a directory's checkpoint. Each log must be durable up to its bookmark.
///
/// # Errors
/// An I/O error.
pub async fn store(data_dir: &Path, entries: &Entries) -> Result<(), StorageError> {
    let path = data_dir.join(NAME);
    let stored = fs::replace(&path, &encode(entries)).await;
    stored.map_err(|error| StorageError::of(&path, "replace", &error))
}
