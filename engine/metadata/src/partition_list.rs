//! The partitions of one topic, in chunks that successive images share.

use crate::assignment::PartitionImage;
use std::sync::Arc;

/// A change copies this many partitions, and one pointer for each chunk.
const CHUNK: usize = 64;

/// The partitions by index. Every chunk but the last is full. A lookup takes two steps at any size,
/// which a produce of many partitions depends on.
#[derive(Clone, Debug, Default)]
pub struct PartitionList(Arc<Vec<Arc<Vec<PartitionImage>>>>);

impl PartitionList {
    /// A list of equal partitions, whose full chunks are one allocation.
    #[must_use]
    pub fn repeat(partition: &PartitionImage, count: usize) -> Self {
        let chunk = |count| Arc::new(vec![partition.clone(); count]);
        let full = (count >= CHUNK).then(|| vec![chunk(CHUNK); count / CHUNK]);
        let rest = Some(count % CHUNK).filter(|rest| *rest > 0).map(chunk);
        Self(Arc::new(full.into_iter().flatten().chain(rest).collect()))
    }

    /// The number of partitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * CHUNK + last.len())
    }

    /// Whether it has no partition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The partition with this index.
    #[must_use]
    pub fn get(&self, index: i32) -> Option<&PartitionImage> {
        let index = usize::try_from(index).ok()?;
        self.0.get(index / CHUNK)?.get(index % CHUNK)
    }

    /// The partition with this index, whose chunk is copied first if another list has it.
    pub fn get_mut(&mut self, index: i32) -> Option<&mut PartitionImage> {
        let index = usize::try_from(index).ok()?;
        Arc::make_mut(Arc::make_mut(&mut self.0).get_mut(index / CHUNK)?).get_mut(index % CHUNK)
    }

    /// Adds a partition at the end.
    pub fn push(&mut self, partition: PartitionImage) {
        let chunks = Arc::make_mut(&mut self.0);
        match chunks.last_mut().filter(|last| last.len() < CHUNK) {
            Some(last) => Arc::make_mut(last).push(partition),
            None => {
                chunks.reserve_exact(usize::from(chunks.is_empty()));
                chunks.push(Arc::new(vec![partition]));
            }
        }
    }

    /// The partitions in the order of their indexes.
    pub fn iter(&self) -> impl Iterator<Item = &PartitionImage> {
        self.0.iter().flat_map(|chunk| chunk.iter())
    }

    /// The indexes at which the two lists differ, in order. Shared chunks are skipped.
    pub fn differences<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = i32> + 'a {
        let count =
            if Arc::ptr_eq(&self.0, &before.0) { 0 } else { self.0.len().max(before.0.len()) };
        let is_shared = |at: &usize| {
            self.0.get(*at).zip(before.0.get(*at)).is_some_and(|(new, old)| Arc::ptr_eq(new, old))
        };
        let indexes =
            (0..count).filter(move |at| !is_shared(at)).flat_map(|at| at * CHUNK..(at + 1) * CHUNK);
        indexes.map(|index| index as i32).filter(|index| self.get(*index) != before.get(*index))
    }
}

impl FromIterator<PartitionImage> for PartitionList {
    fn from_iter<I: IntoIterator<Item = PartitionImage>>(partitions: I) -> Self {
        let mut list = Self::default();
        partitions.into_iter().for_each(|partition| list.push(partition));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_copies_one_chunk_and_shows_as_one_difference() {
        for count in [1, 63, 64, 65, 1000] {
            let before = PartitionList::repeat(&PartitionImage::unassigned(), count);
            let (mut after, last) = (before.clone(), count as i32 - 1);
            after.get_mut(last).unwrap().partition_epoch = 9;
            after.push(PartitionImage::unassigned());
            assert_eq!(
                (before.len(), after.len(), after.iter().count()),
                (count, count + 1, count + 1)
            );
            assert!(after.differences(&before).eq([last, last + 1]));
            assert!(before.differences(&after).eq([last, last + 1]));
            let copied =
                before.0.iter().zip(after.0.iter()).filter(|(old, new)| !Arc::ptr_eq(old, new));
            assert!(copied.count() == 1 && after.get(-1).is_none());
        }
    }
}
