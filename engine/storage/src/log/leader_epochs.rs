//! A partition's leader epoch cache: the start offset of each leader epoch (KIP-101).

use model::{LeaderEpoch, Offset, crc32c};

const MAGIC: &[u8; 8] = b"WEIREPOC";

/// Leader epochs with their start offsets. Invariant: both ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    starts: Vec<(LeaderEpoch, Offset)>,
}

impl LeaderEpochs {
    /// Records an append of `epoch` at `offset`. Returns true if the epoch is new.
    pub fn on_append(&mut self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if self.latest().is_some_and(|latest| latest >= epoch) {
            return false;
        }
        let follows = self.starts.last().is_none_or(|(_, start)| *start < offset);
        assert!(follows, "each epoch starts after its predecessor");
        self.starts.push((epoch, offset));
        true
    }

    /// The newest epoch that has appended records.
    #[must_use]
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.starts.last().map(|(epoch, _)| *epoch)
    }

    /// The largest epoch at or below `requested` that still has records, and its end offset
    /// (KIP-279). An epoch older than all remaining records ends where those start, so a client
    /// that has read that far continues there.
    #[must_use]
    pub fn end_of(
        &self,
        requested: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
    ) -> (LeaderEpoch, Offset) {
        assert!(log_start <= log_end, "the log start offset is at most the log end offset");
        let first = self.starts.partition_point(|(_, start)| *start <= log_start).saturating_sub(1);
        let left = &self.starts[first..];
        let after = left.partition_point(|(epoch, _)| *epoch <= requested);
        let end = left.get(after).map_or(log_end, |(_, start)| (*start).max(log_start));
        let epoch = after.checked_sub(1).map_or(requested, |at| left[at].0);
        (epoch, end)
    }

    /// The epoch that appended `offset`.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.starts.partition_point(|(_, start)| *start <= offset);
        Some(self.starts.get(after.checked_sub(1)?)?.0)
    }

    /// Removes the epochs that start at or after `log_end`.
    pub fn truncate(&mut self, log_end: Offset) {
        self.starts.retain(|(_, start)| *start < log_end);
    }

    /// Each epoch with its start offset.
    #[must_use]
    pub fn starts(&self) -> &[(LeaderEpoch, Offset)] {
        &self.starts
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&(self.starts.len() as u32).to_be_bytes());
        for (epoch, start) in &self.starts {
            out.extend_from_slice(&epoch.0.to_be_bytes());
            out.extend_from_slice(&start.0.to_be_bytes());
        }
        let crc = crc32c::checksum(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes the `epochs` file. Accepts arbitrary bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        let entries = body.strip_prefix(MAGIC)?.get(4..)?;
        if u32::from_be_bytes(*crc) != crc32c::checksum(body) || !entries.len().is_multiple_of(12) {
            return None;
        }
        let starts = entries.as_chunks::<12>().0.iter().map(|entry| {
            let epoch = i32::from_be_bytes(entry[..4].try_into().expect("4 bytes"));
            let start = i64::from_be_bytes(entry[4..].try_into().expect("8 bytes"));
            (LeaderEpoch(epoch), Offset(start))
        });
        Some(Self { starts: starts.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_an_epoch_is_the_start_of_the_next() {
        let mut epochs = LeaderEpochs::default();
        assert!(epochs.on_append(LeaderEpoch(2), Offset(0)));
        assert!(!epochs.on_append(LeaderEpoch(2), Offset(5)));
        assert!(epochs.on_append(LeaderEpoch(5), Offset(10)));
        let end = |epoch| epochs.end_of(LeaderEpoch(epoch), Offset(0), Offset(20));
        assert_eq!(end(1), (LeaderEpoch(1), Offset(0)), "an epoch older than all known ones");
        assert_eq!(end(2), (LeaderEpoch(2), Offset(10)));
        assert_eq!(end(4), (LeaderEpoch(2), Offset(10)));
        assert_eq!(end(9), (LeaderEpoch(5), Offset(20)));
        assert_eq!(epochs.epoch_of(Offset(10)), Some(LeaderEpoch(5)));
        assert_eq!(LeaderEpochs::decode(&epochs.encode()), Some(epochs));
    }

    /// The expected values are Apache Kafka 4.1's responses for epochs 0, 2 and 4, which start at
    /// offsets 0, 10 and 20.
    #[test]
    fn epoch_with_deleted_records_ends_at_the_log_start_offset() {
        let mut epochs = LeaderEpochs::default();
        for (epoch, start) in [(0, 0), (2, 10), (4, 20)] {
            epochs.on_append(LeaderEpoch(epoch), Offset(start));
        }
        let ends = |epochs: &LeaderEpochs, log_start| {
            let end = |epoch| epochs.end_of(LeaderEpoch(epoch), Offset(log_start), Offset(30));
            [0, 1, 2, 3, 4].map(end).map(|(epoch, end)| (epoch.0, end.0))
        };
        assert_eq!(ends(&epochs, 0), [(0, 10), (0, 10), (2, 20), (2, 20), (4, 30)]);
        assert_eq!(ends(&epochs, 15), [(0, 15), (1, 15), (2, 20), (2, 20), (4, 30)]);
        assert_eq!(ends(&epochs, 30), [(0, 30), (1, 30), (2, 30), (3, 30), (4, 30)]);
        assert_eq!(ends(&LeaderEpochs::default(), 30)[3], (3, 30), "nothing was ever appended");
    }
}
