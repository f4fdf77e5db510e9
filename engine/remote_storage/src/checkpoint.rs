//! The checkpoint, which shows that a store or a log directory has been replaced by an older copy.
//!
//! Brokers raise a sequence number in the bucket after they start or upload, and record it in their
//! log directories. A store with a lower number has gone back in time. So has a log directory that
//! does not know its own broker's last write. A broker adds each finding to the checkpoint, so that
//! the other brokers pause too and `weir remote repair` can read it.

use crate::failure::Failure;
use crate::objects::Archive;
use crate::snapshot_format::{self as format, Header, Stamp};
use crate::{Fenced, Layout};
use model::BrokerId;
use object_store::Version;
use runtime::clock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A lost or accepted checkpoint skips this many numbers, which a stopped broker may have seen.
const SKIPPED: u64 = 1 << 24;

/// The content of the object `cut/checkpoint`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The sequence number. Zero means that it is unknown, which proves nothing.
    pub sequence: u64,
    /// The last sequence number that each broker has written.
    writers: BTreeMap<i32, u64>,
    /// A higher sequence number that a broker has seen, if the store has gone back.
    pub expected: Option<u64>,
    /// The brokers whose log directories have gone back.
    pub stale_brokers: BTreeSet<i32>,
    /// The leader's log start offset and local log start offset, for each partition whose head ends
    /// below the latter.
    pub gaps: BTreeMap<String, (i64, i64)>,
    /// While the store is behind: the log start offsets that its heads do not have yet.
    pub starts: BTreeMap<String, i64>,
    /// The number of executed repairs. When it changes, the brokers read their heads again.
    pub repairs: u64,
}

/// What a broker has recorded of the checkpoint in its log directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// The store has had this sequence number.
    pub stored: u64,
    /// The broker has written no higher one. It records this before each write.
    pub attempted: u64,
}

/// The key of the `Checkpoint`.
#[must_use]
pub fn checkpoint_key(layout: &Layout) -> String {
    format!("{}checkpoint", layout.cut_prefix())
}

impl Checkpoint {
    /// Reads the checkpoint. One that is missing or corrupt is empty, and one from before a restore
    /// precedes all that the restored cluster writes.
    pub async fn read(archive: &Archive) -> Result<(Self, Option<Version>), Failure> {
        let (bytes, version) = archive.bucket.get(&checkpoint_key(&archive.layout)).await?.unzip();
        let stored = bytes.as_ref().and_then(|bytes| format::decode(bytes).ok());
        let is_later =
            stored.is_some_and(|(header, _)| header.stamp.generation > archive.generation);
        if is_later && !archive.is_fenced {
            return Err(Failure::Fenced(Fenced::Restored));
        }
        if stored.is_some_and(|(header, _)| header.stamp.generation != archive.generation) {
            return Ok((Self { sequence: 1, ..Self::default() }, version));
        }
        let found = stored.and_then(|(_, content)| format::entries(content).ok()?.pop());
        Ok((found.unwrap_or_default(), version))
    }

    /// Replaces this version of the checkpoint.
    pub async fn write(&self, archive: &Archive, version: Option<&Version>) -> Result<(), Failure> {
        let stamp = Stamp { generation: archive.generation, ..Stamp::default() };
        let header = Header { stamp, sequence: self.sequence, taken_ms: clock::unix_ms() };
        let bytes = format::encode(header, &format::content_of([self]));
        archive.bucket.swap(&checkpoint_key(&archive.layout), &bytes, version).await?;
        Ok(())
    }

    /// Adds the findings of a broker. Only a starting broker can have an older log directory.
    pub fn compare(&mut self, broker: BrokerId, seen: Option<Seen>, is_starting: bool) {
        self.stale_brokers.remove(&broker.0);
        let Some(seen) = seen else { return };
        if is_starting && self.writers.get(&broker.0) > Some(&seen.attempted) {
            self.stale_brokers.insert(broker.0);
            return;
        }
        // This broker is current, so the cluster has not gone back, and replication updates the others.
        for stale in std::mem::take(&mut self.stale_brokers) {
            self.writers.remove(&stale);
        }
        if (1..seen.stored).contains(&self.sequence) {
            self.expected = self.expected.max(Some(seen.stored));
        }
    }

    /// Raises the sequence number in the name of a broker.
    pub fn advance(&mut self, broker: BrokerId, seen: Option<Seen>) {
        self.sequence = match seen.filter(|_| self.sequence == 0) {
            Some(seen) => seen.attempted.saturating_add(SKIPPED),
            None => self.sequence.saturating_add(1),
        };
        self.writers.insert(broker.0, self.sequence);
    }

    /// Makes a store that has gone back the current one.
    pub fn accept(&mut self) {
        if let Some(expected) = self.expected.take() {
            self.sequence = expected.saturating_add(SKIPPED);
            self.starts.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(from: &Checkpoint, broker: i32, stored: u64, attempted: u64) -> Checkpoint {
        let mut next = from.clone();
        next.compare(BrokerId(broker), Some(Seen { stored, attempted }), true);
        next
    }

    fn written_by_two_brokers() -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        [1, 2, 1, 2].into_iter().for_each(|broker| checkpoint.advance(BrokerId(broker), None));
        checkpoint
    }

    #[test]
    fn crash_around_a_write_or_a_lost_checkpoint_is_no_rollback() {
        let current = written_by_two_brokers();
        for (stored, attempted) in [(2, 3), (3, 3), (4, 5)] {
            assert_eq!(compared(&current, 1, stored, attempted), current);
        }
        assert_eq!(compared(&Checkpoint::default(), 1, 9, 9), Checkpoint::default());
    }

    #[test]
    fn older_log_directories_stay_stale_until_a_current_broker_sees_them() {
        let first = compared(&written_by_two_brokers(), 1, 2, 2);
        assert_eq!(compared(&first, 2, 2, 2).stale_brokers, [1, 2].into());
        assert!(compared(&compared(&first, 2, 4, 4), 1, 2, 2).stale_brokers.is_empty());
    }

    #[test]
    fn older_store_stays_behind_until_it_is_accepted_for_all_brokers() {
        let mut behind = compared(&compared(&written_by_two_brokers(), 1, 5, 5), 2, 4, 4);
        assert_eq!(behind.expected, Some(5));
        behind.accept();
        assert_eq!(compared(&behind, 3, 99, 99).expected, None);
    }
}
