//! Builds a data object from the intact part of another, and skips the offsets that are lost.

use crate::builder::{NewObject, ObjectBuilder};
use crate::failure::{Failure, unless_lost};
use crate::objects::{Archive, Listing};
use crate::{Chunk, Entry, Head, ObjectName};
use model::{BatchBuilder, LeaderEpoch, Marker, Offset, Producer, TopicPartition};
use partition::Aborted;
use runtime::random;
use std::ops::Range;
use std::sync::Arc;

impl Archive {
    /// Builds the object that replaces `entry` in `head`. It has the intact batches that `source`
    /// has of those offsets, and empty batches for the offsets that are returned with it.
    pub async fn salvage(
        &self,
        id: TopicPartition,
        (head, listing): (&Head, &Listing),
        entry: &Entry,
        source: &Entry,
    ) -> Result<(NewObject, Vec<Range<Offset>>), Failure> {
        let footer_of = async |entry: Option<&Entry>| match entry.filter(|one| listing.has(one)) {
            Some(entry) => unless_lost(self.footer(id, entry).await),
            None => Ok(None),
        };
        let footer = footer_of(Some(source)).await?;
        let before = footer_of(head.entry_at(entry.base().plus(-1))).await?;
        let known = footer.as_ref().or(before.as_ref()).map(|footer| footer.aborted.clone());
        let mut aborted = known.unwrap_or_default();
        aborted.retain(|one| one.last >= entry.base() && one.first < entry.end);
        let mut out = ObjectBuilder::new(entry.base(), usize::MAX, Arc::default());
        let mut skipped = Vec::new();
        let chunks = footer.iter().flat_map(|footer| &footer.chunks);
        for chunk in chunks.filter(|chunk| chunk.end > entry.base() && chunk.base < entry.end) {
            let parts = unless_lost(self.covering_chunks(id, source, &[*chunk]).await)?;
            for part in parts.unwrap_or_default() {
                skipped.extend(skip_to(&mut out, chunk.base, head, &aborted));
                Chunk::batches(&part)
                    .filter(|batch| entry.offsets().contains(&batch.last_offset()))
                    .for_each(|batch| out.push(batch));
                // A filler's empty batch can reach beyond the entry.
                skip_to(&mut out, chunk.end.min(entry.end), head, &aborted);
            }
        }
        skipped.extend(skip_to(&mut out, entry.end, head, &aborted));
        let producers = match footer.filter(|_| source.end == entry.end) {
            Some(_) => unless_lost(self.producers(id, source).await)?,
            None => None,
        };
        let mut name = ObjectName { random: random::seed(), ..entry.name };
        if !skipped.is_empty() || source.name.is_filler() {
            name = name.into_filler();
        }
        let mut object =
            out.finish_as(name, &producers.unwrap_or_default(), aborted, entry.written_ms);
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
    let epoch_at = |offset: Offset| head.epoch_of(offset).unwrap_or(LeaderEpoch(0));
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
