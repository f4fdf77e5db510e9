//! The position of a broker's scrubber, which checks stored batches in the background, and the
//! corruption that it found. Every log directory stores them in a file.
//!
//! The file is not fsynced. If it is lost or torn, the scrubber starts from scratch and finds the
//! same corruption again.

use model::crc32c::checksum;
use model::{Offset, TopicPartition};
use runtime::fs;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::path::Path;

/// The name of the file in a log directory.
pub const FILE: &str = "scrub";
/// The maximum number of corrupt offset ranges kept for one partition. Beyond it, the last two
/// ranges are merged.
const RANGES_MAX: usize = 16;

/// The position of the background scrubber and the corrupt offsets that it has found. All times are
/// in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubState {
    /// A counter that grows with each write, so that the newest state among several log directories
    /// can be chosen.
    generation: u64,
    /// The start time of the scrubber's current or last pass over all partitions.
    pub started_ms: i64,
    /// The end time of the scrubber's last complete pass over all partitions. Until the first pass
    /// is complete, it is the start time of that pass.
    pub completed_ms: i64,
    /// The partition and offset at which the scrubber's current pass continues, or `None` between
    /// passes.
    pub position: Option<(TopicPartition, Offset)>,
    /// The corrupt offsets of each partition, ascending and disjoint. No list is empty.
    pub corrupt: BTreeMap<TopicPartition, Vec<Range<Offset>>>,
}

impl ScrubState {
    /// Records a range of corrupt offsets of a partition. Returns false if a recorded range already
    /// covered it.
    pub fn add_corrupt(&mut self, id: TopicPartition, mut new: Range<Offset>) -> bool {
        assert!(!new.is_empty(), "a corrupt range has offsets");
        let ranges = self.corrupt.entry(id).or_default();
        let is_known = ranges.iter().any(|old| old.start <= new.start && new.end <= old.end);
        ranges.retain(|old| {
            let is_apart = old.end < new.start || new.end < old.start;
            if !is_apart {
                new = new.start.min(old.start)..new.end.max(old.end);
            }
            is_apart
        });
        ranges.insert(ranges.partition_point(|old| old.start < new.start), new);
        if ranges.len() > RANGES_MAX {
            ranges[RANGES_MAX - 1].end = ranges.remove(RANGES_MAX).end;
        }
        assert!(ranges.is_sorted_by(|one, next| one.end < next.start), "the ranges are disjoint");
        !is_known
    }

    /// The newest state in these directories, if any is readable.
    pub async fn load(dirs: &[&Path]) -> Option<Self> {
        let mut found = Vec::new();
        for dir in dirs {
            found.extend(fs::read(&dir.join(FILE)).await.ok().as_deref().and_then(Self::decode));
        }
        found.into_iter().max_by_key(|state| state.generation)
    }

    /// Writes the state to each directory that has space for it.
    pub async fn store(&mut self, dirs: &[&Path]) {
        self.generation = self.generation.wrapping_add(1);
        let text = self.encode();
        for dir in dirs {
            let _ = fs::replace_before_sync(&dir.join(FILE), text.as_bytes()).await;
        }
    }

    fn encode(&self) -> String {
        let mut text =
            format!("pass {} {} {}\n", self.generation, self.started_ms, self.completed_ms);
        if let Some((id, offset)) = self.position {
            let _ = writeln!(text, "position {id} {}", offset.0);
        }
        for (id, ranges) in &self.corrupt {
            for range in ranges {
                let _ = writeln!(text, "corrupt {id} {} {}", range.start.0, range.end.0);
            }
        }
        format!("{text}{:08x}\n", checksum(text.as_bytes()))
    }

    /// Decodes the content of a `scrub` file. Returns `None` if it is torn or corrupt. Arbitrary
    /// input is safe.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<9>()?;
        (format!("{:08x}\n", checksum(body)).as_bytes() == crc).then_some(())?;
        let offset = |text: &str| text.parse().ok().filter(|offset| *offset >= 0).map(Offset);
        let mut state = Self::default();
        for line in str::from_utf8(body).ok()?.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["pass", generation, started, completed] => {
                    state.generation = generation.parse().ok()?;
                    state.started_ms = started.parse().ok()?;
                    state.completed_ms = completed.parse().ok()?;
                }
                ["position", id, at] => state.position = TopicPartition::parse(id).zip(offset(at)),
                ["corrupt", id, start, end] => {
                    let range = Some(offset(start)?..offset(end)?).filter(|one| !one.is_empty())?;
                    state.add_corrupt(TopicPartition::parse(id)?, range);
                }
                _ => return None,
            }
        }
        Some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn scrub_state_round_trips_through_its_encoding_and_a_truncated_file_is_ignored() {
        let id = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(3) };
        let mut state = ScrubState { position: Some((id, Offset(9))), ..Default::default() };
        let mut add = |start, end| state.add_corrupt(id, Offset(start)..Offset(end));
        assert_eq!([add(5, 7), add(1, 2), add(5, 6), add(6, 9)], [true, true, false, true]);
        (0..40).for_each(|n| _ = add(100 + 2 * n, 101 + 2 * n));
        assert_eq!(state.corrupt[&id][..2], [Offset(1)..Offset(2), Offset(5)..Offset(9)]);
        assert_eq!(state.corrupt[&id][RANGES_MAX - 1..], [Offset(126)..Offset(179)]);
        let bytes = state.encode().into_bytes();
        assert_eq!(ScrubState::decode(&bytes), Some(state));
        assert!((0..bytes.len()).all(|len| ScrubState::decode(&bytes[..len]).is_none()));
    }
}
