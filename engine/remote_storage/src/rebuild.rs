//! Rebuilds a head object (the partition's manifest in the bucket) from the partition's data
//! objects, and replaces lost data objects with ones that skip their offsets.

use crate::builder::{NewObject, ObjectBuilder, header_crc};
use crate::failure::Failure;
use crate::object::MAGIC;
use crate::objects::Archive;
use crate::{Chunk, Entry, Footer, Head, ObjectName, Writer};
use model::{BatchBuilder, LeaderEpoch, Marker, Offset, Producer, RecordBatch, TopicPartition};
use partition::{Aborted, Producers};
use runtime::clock;
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

/// The search for a footer first reads 64 KiB from the end of an object, and 64 MiB if it finds no
/// footer there.
const TAIL_BYTES: [u64; 2] = [64 << 10, 64 << 20];

/// Chooses a contiguous sequence of the `found` data objects for a partition's rebuilt manifest.
/// Failed uploads and compaction leave several objects with the same offsets. A missing offset
/// range gets a placeholder entry without bytes.
#[must_use]
pub fn chain(mut found: Vec<Entry>) -> Vec<Entry> {
    let bases: Vec<Offset> = found.iter().map(Entry::base).collect();
    let last = found.iter().map(|entry| entry.end).max();
    found.sort_by_key(|entry| {
        let is_continued = Some(entry.end) == last || bases.contains(&entry.end);
        let rank = (entry.name.generation, is_continued, entry.name.epoch, entry.end);
        (entry.base(), Reverse(rank), entry.data_bytes)
    });
    let mut chosen: Vec<Entry> = Vec::new();
    for entry in found {
        match chosen.last().copied() {
            Some(last) if entry.base() < last.end => continue,
            // This object predates a restore, which has dropped the source's objects from here on.
            Some(last)
                if entry.base() > last.end && entry.name.generation < last.name.generation =>
            {
                continue;
            }
            Some(last) if entry.base() > last.end => {
                let name = ObjectName { base: last.end, ..last.name };
                chosen.push(Entry { name, end: entry.base(), data_bytes: 0, ..last });
            }
            _ => {}
        }
        chosen.push(entry);
    }
    chosen
}

impl Archive {
    /// Rebuilds the manifest entry of a data object with this name and size from its footer.
    /// Returns `None` if the footer is corrupt.
    pub async fn entry_of(
        &self,
        id: TopicPartition,
        name: ObjectName,
        size: u64,
    ) -> Result<Option<Entry>, Failure> {
        let key = self.layout.object(id, name);
        for length in TAIL_BYTES.map(|length| length.min(size)) {
            let tail = self.range((&key, name), size - length, length as u32).await?;
            let mut starts = (0..tail.len()).rev().filter(|at| tail[*at..].starts_with(MAGIC));
            let found = starts.find_map(|at| Some((Footer::decode_of(&tail[at..], name)?, at)));
            let Some((footer, at)) = found else { continue };
            let footer_bytes = (tail.len() - at) as u32;
            let max_timestamp =
                footer.chunks.iter().map(|chunk| chunk.max_timestamp).fold(-1, i64::max);
            let written_ms =
                Some(max_timestamp).filter(|ms| *ms >= 0).unwrap_or(i64::MAX).min(clock::unix_ms());
            return Ok(footer.extent().and_then(|(end, data_bytes)| {
                let rest = size.checked_sub(data_bytes + u64::from(footer_bytes))?;
                let snapshot_bytes = rest.try_into().ok()?;
                Some(Entry {
                    name,
                    end,
                    data_bytes,
                    snapshot_bytes,
                    footer_bytes,
                    max_timestamp,
                    written_ms,
                })
            }));
        }
        Ok(None)
    }

    /// Builds a head object (the partition's manifest) that lists the contiguous data objects in
    /// `chain`. It reads the last chunk of each object, and all chunks of those in which the leader
    /// epoch changes.
    pub async fn head_of(&self, id: TopicPartition, chain: &[Entry]) -> Result<Head, Failure> {
        let (mut head, mut listed) = (Head::absent(), Vec::<Aborted>::new());
        head.start_at(chain.first().map_or(Offset::ZERO, Entry::base));
        for entry in chain {
            let (mut epochs, mut crc) = (Vec::new(), 0);
            if entry.data_bytes > 0 {
                let footer = self.footer(id, entry).await?;
                // Finds the transactions that a restore or an unclean leader aborted after the
                // footers of the earlier objects were written.
                let is_late = |one: &&Aborted| one.first < entry.base() && !listed.contains(one);
                head.aborted.extend(footer.aborted.iter().filter(is_late));
                let mut visit = |batch: RecordBatch<'_>| {
                    let start = batch.base_offset().max(entry.base());
                    if epochs.last().is_none_or(|(epoch, _)| *epoch != batch.leader_epoch()) {
                        epochs.push((batch.leader_epoch(), start));
                    }
                    crc = header_crc(batch);
                    true
                };
                let last = &footer.chunks[footer.chunks.len() - 1..];
                let parts = self.covering_chunks(id, entry, last).await?;
                let batches = || parts.iter().flat_map(|part| Chunk::batches(part));
                if batches().all(|batch| Some(batch.leader_epoch()) == head.last_epoch()) {
                    batches().all(&mut visit);
                } else {
                    self.scan(id, entry, visit).await?;
                }
                listed = footer.aborted;
            }
            head.append(*entry, &epochs, crc);
        }
        // The writer's epoch fences all leaders before the last one that has uploaded an object.
        let last = chain.iter().map(|entry| (entry.name.generation, entry.name.epoch)).max();
        let (generation, epoch) = last.unwrap_or_default();
        head.writer =
            Writer { generation, epoch: LeaderEpoch(epoch.0.saturating_sub(1)), token: 0 };
        Ok(head)
    }

    /// Builds the replacement of a missing or corrupt object. It has the intact chunks, and empty
    /// batches for the offsets that are returned with it.
    pub async fn salvage(
        &self,
        id: TopicPartition,
        head: &Head,
        entry: &Entry,
    ) -> Result<(NewObject, Vec<Range<Offset>>), Failure> {
        fn unless_lost<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
            match result {
                Err(failure) if failure.is_lost_object() => Ok(None),
                other => other.map(Some),
            }
        }
        let listed = self.bucket.list(&self.layout.partition_prefix(id)).await?;
        let is_whole = |entry: &Entry| {
            let key = self.layout.object(id, entry.name);
            listed.iter().any(|one| one.key == key && one.bytes == entry.object_bytes())
        };
        let footer_of = async |entry: Option<&Entry>| match entry.filter(|entry| is_whole(entry)) {
            Some(entry) => unless_lost(self.footer(id, entry).await),
            None => Ok(None),
        };
        let footer = footer_of(Some(entry)).await?;
        let before = footer_of(head.entry_at(entry.base().plus(-1))).await?;
        let known = footer.as_ref().or(before.as_ref()).map(|footer| footer.aborted.clone());
        let mut aborted = known.unwrap_or_default();
        aborted.retain(|one| one.last >= entry.base());
        let mut out = ObjectBuilder::new(entry.base(), usize::MAX, Arc::default());
        let mut skipped = Vec::new();
        for chunk in footer.iter().flat_map(|footer| &footer.chunks) {
            for part in
                unless_lost(self.covering_chunks(id, entry, &[*chunk]).await)?.unwrap_or_default()
            {
                skipped.extend(skip_to(&mut out, chunk.base, head, &aborted));
                Chunk::batches(&part).for_each(|batch| out.push(batch));
            }
        }
        skipped.extend(skip_to(&mut out, entry.end, head, &aborted));
        let producers = match footer {
            Some(_) => unless_lost(self.producers(id, entry).await)?,
            None => None,
        };
        let writer =
            Writer { generation: entry.name.generation, epoch: entry.name.epoch, token: 0 };
        let producers: Producers = producers.unwrap_or_default();
        let mut object = out.finish(writer, &producers, aborted, entry.written_ms);
        object.entry.max_timestamp = object.entry.max_timestamp.max(entry.max_timestamp);
        Ok((object, skipped))
    }
}

/// Fills the object up to `end`, and returns the skipped offsets. Abort markers keep their offsets,
/// because consumers would otherwise drop the producer's later transactions.
fn skip_to(
    out: &mut ObjectBuilder,
    end: Offset,
    head: &Head,
    aborted: &[Aborted],
) -> Option<Range<Offset>> {
    let skipped = Some(out.end()..end).filter(|range| !range.is_empty())?;
    let epoch_at = |offset: Offset| {
        let found = head.epochs.iter().rfind(|(_, start)| *start <= offset).or(head.epochs.first());
        found.map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    };
    let markers = aborted.iter().chain(&head.aborted).map(|one| (one.last, Some(one.producer)));
    let epoch_starts = head.epochs.iter().map(|(_, start)| (*start, None));
    let mut stops =
        Vec::from_iter(markers.chain(epoch_starts).filter(|(at, _)| skipped.contains(at)));
    stops.sort();
    for (at, producer) in stops {
        out.fill_to(at, epoch_at(out.end()));
        if let Some(id) = producer.filter(|_| out.end() == at) {
            let marker =
                Marker { producer: Producer { id, epoch: 0 }, commit: false, coordinator_epoch: 0 };
            out.push_new(marker.put(&mut BatchBuilder::default(), -1).bytes(), epoch_at(at));
        }
    }
    out.fill_to(end, epoch_at(out.end()));
    Some(skipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `chain` on objects given as (number of restores, base offset, end offset, size).
    /// Returns the base offset, end offset and size of each chosen object.
    fn chained(objects: &[(u32, i64, i64, u64)]) -> Vec<(i64, i64, u64)> {
        let entry = |&(generation, base, end, data_bytes): &(u32, i64, i64, u64)| Entry {
            name: ObjectName { generation, epoch: LeaderEpoch(1), base: Offset(base), random: 0 },
            end: Offset(end),
            data_bytes,
            snapshot_bytes: 0,
            footer_bytes: 0,
            max_timestamp: 0,
            written_ms: 0,
        };
        let chosen = chain(objects.iter().map(entry).collect());
        chosen.iter().map(|one| (one.base().0, one.end.0, one.data_bytes)).collect()
    }

    #[test]
    fn manifest_rebuild_prefers_overlapping_objects_that_are_contiguous_compacted_or_restored() {
        let failed_upload = [(0, 0, 12, 9), (0, 0, 10, 9), (0, 10, 20, 9)];
        assert_eq!(chained(&failed_upload), [(0, 10, 9), (10, 20, 9)]);
        let compacted =
            [(0, 0, 10, 9), (0, 10, 20, 9), (0, 0, 20, 3), (0, 20, 30, 9), (0, 20, 30, 2)];
        assert_eq!(chained(&compacted), [(0, 20, 3), (20, 30, 2)]);
        assert_eq!(chained(&[(0, 0, 10, 9), (0, 10, 20, 9), (1, 0, 7, 6)]), [(0, 7, 6)]);
        assert_eq!(
            chained(&[(0, 0, 10, 9), (0, 20, 30, 9)]),
            [(0, 10, 9), (10, 20, 0), (20, 30, 9)]
        );
    }
}
