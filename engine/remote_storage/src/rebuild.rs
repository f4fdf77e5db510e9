//! Derives a partition's head (its manifest in the bucket) from its data objects, if the stored head
//! is lost or lacks records that they have. The tools and unclean leaders all use it.

use crate::builder::header_crc;
use crate::chain::{Piece, chain, writer_of};
use crate::concurrent::for_each;
use crate::failure::{Failure, unless_lost};
use crate::holdings::Holdings;
use crate::object::MAGIC;
use crate::objects::{Archive, Listing};
use crate::{Chunk, Entry, Footer, Head, ObjectName, Writer};
use model::{LeaderEpoch, Offset, RecordBatch, TopicPartition};
use partition::Aborted;
use runtime::clock;
use std::ops::Range;

/// The search for a footer first reads 64 KiB from the end of an object, and 64 MiB if it finds no
/// footer there.
const TAIL_BYTES: [u64; 2] = [64 << 10, 64 << 20];
const CONCURRENCY: usize = 4;
/// The writer's token in a rebuilt head. A head with the token 0 may start after objects that were
/// merely missing, so its start offset is no record of a deletion.
const REBUILT_TOKEN: u64 = 1;

/// What the bucket has of one partition.
pub struct Inventory<'a> {
    /// The partition.
    pub id: TopicPartition,
    /// The stored head, or `Head::absent` if it is missing or corrupt.
    pub head: &'a Head,
    /// The data objects, as listed after the head was read.
    pub listing: &'a Listing,
    /// The offsets that the bucket records outside the heads.
    pub holdings: &'a Holdings,
    /// Whether a leader is uploading, so that objects after the head's end are about to be listed.
    pub is_uploading: bool,
    /// Whether the log may continue with objects that were missing during an earlier restore. Only a
    /// restore without a cut can allow that, because a running broker reuses their offsets.
    pub allows_late: bool,
}

/// A head that has every record of a partition's objects.
pub struct Rebuilt {
    /// The new head. It has an entry without bytes for each piece in `unwritten`.
    pub head: Head,
    /// The objects that the stored head does not list.
    pub attached: Vec<Entry>,
    /// The offsets for which only an object from before a compaction is left. Its keys may have been
    /// deleted since, so the new head needs the operator's consent.
    pub uncompacted: Vec<Range<Offset>>,
    /// The offsets that need a new object, because they are lost or are only a part of an object.
    pub unwritten: Vec<Piece>,
    /// Whether the stored head is certainly outdated. Otherwise the attached objects may belong to an
    /// upload that is in progress or was interrupted.
    pub is_certain: bool,
}

impl Rebuilt {
    /// The first offsets for which only `weir remote repair` can store this head.
    #[must_use]
    pub fn needs_repair(&self) -> Option<&Range<Offset>> {
        self.unwritten.first().map(|piece| &piece.offsets).or(self.uncompacted.first())
    }
}

impl Inventory<'_> {
    fn is_present(&self, entry: &Entry) -> bool {
        self.listing.has(entry) && !self.is_dropped(entry)
    }

    fn is_dropped(&self, entry: &Entry) -> bool {
        self.holdings.is_dropped(self.id, entry) && !self.is_late(entry.name)
    }

    /// Whether an object follows the head, to which no restored cluster has added anything.
    fn is_late(&self, name: ObjectName) -> bool {
        let head = self.head;
        self.allows_late
            && name.base >= head.end
            && name.generation < head.writer.generation
            && head.entries.last().is_none_or(|last| last.name.generation <= name.generation)
            && head.aborted.iter().all(|aborted| aborted.last < head.end)
            && self.listing.0.keys().any(|next| next.base == head.end)
    }

    /// The offsets that the head must cover. Only a recorded log start offset removes any.
    fn needed(&self) -> Range<Offset> {
        let Self { id, head, listing, holdings, .. } = self;
        let mut recorded = holdings.ranges.get(id).map_or(Offset::ZERO, |range| range.start);
        // A head that was empty can start earlier again, when tiering is enabled a second time.
        if let Some(first) = head.entries.iter().find(|entry| self.is_present(entry))
            && holdings.expected(*id).is_none()
        {
            recorded = recorded.min(first.base());
        }
        let start = match head.writer.token {
            0 => listing.orphans(head).map(|(name, _)| name.base).fold(head.start, Offset::min),
            _ => head.start,
        };
        let evicted = holdings.evicted.get(id).cloned().unwrap_or_default();
        let reported = holdings.starts.get(&id.to_string()).copied().map_or(start, Offset);
        let of_lost_head = holdings.expected(*id).filter(|_| head.sequence == 0);
        start.max(recorded).max(reported).max(evicted.start)..of_lost_head.unwrap_or(evicted).end
    }

    /// Whether an object after the head's end is known to have been part of the log.
    fn was_listed(&self, name: ObjectName) -> bool {
        let recorded = self.holdings.expected(self.id).unwrap_or_default().end;
        let writer = self.head.writer;
        // A leader claims the head before it uploads.
        name.base.max(self.head.end) < recorded
            || (name.generation, name.epoch) > (writer.generation, writer.epoch)
    }

    /// Whether an object after the head's end belongs to the log. One from before the last claim
    /// does not, because the new leader may have other records at its offsets.
    fn continues(&self, name: ObjectName) -> bool {
        let writer = self.head.writer;
        let is_current = (name.generation, name.epoch) == (writer.generation, writer.epoch);
        !self.is_uploading && (is_current || self.was_listed(name) || self.is_late(name))
    }

    /// Whether the stored head already serves these offsets from intact objects.
    fn serves(&self, offsets: &Range<Offset>, start: Offset) -> bool {
        offsets.start.max(start) >= self.head.start
            && self.head.supersedes(offsets, |entry| self.is_present(entry))
    }
}

impl Archive {
    /// Rebuilds the manifest entry of a data object with this name and size from its footer.
    /// Returns `None` if the footer is corrupt, or the object has been deleted.
    pub async fn entry_of(
        &self,
        id: TopicPartition,
        name: ObjectName,
        size: u64,
    ) -> Result<Option<Entry>, Failure> {
        let key = self.layout.object(id, name);
        for length in TAIL_BYTES.map(|length| length.min(size)).into_iter().filter(|_| size > 0) {
            let tail = self.range((&key, name), size - length, length as u32).await;
            let Some(tail) = unless_lost(tail)? else { break };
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

    /// Returns `None` if the objects add nothing to the stored head. For an intact head without
    /// orphans, it sends no request.
    pub async fn rebuild(&self, found: &Inventory<'_>) -> Result<Option<Rebuilt>, Failure> {
        let (&Inventory { id, head, listing, .. }, needed) = (found, found.needed());
        // A merged object can start inside the head and end after it, so its name decides nothing.
        let is_continued = listing.orphans(head).any(|(name, _)| found.continues(name));
        let offsets = needed.start.min(head.start)..needed.end.max(head.end);
        if head.is_closed || !is_continued && found.serves(&offsets, offsets.start) {
            return Ok(None);
        }
        let read = async |(name, size): (ObjectName, u64)| self.usable(found, name, size).await;
        let orphans = for_each(listing.orphans(head), CONCURRENCY, read).await?;
        let all = orphans.into_iter().flatten().chain(head.entries.iter().copied());
        let (intact, substitutes): (Vec<Entry>, Vec<Entry>) = all
            .filter(|entry| !found.is_dropped(entry))
            .partition(|entry| listing.has(entry) && !entry.name.is_filler());
        let pieces = chain(head, intact, &substitutes, needed.clone());
        let is_orphan = |entry: &Entry| !head.names(entry.name);
        let mut added = pieces.iter().filter(|piece| {
            piece.source.as_ref().is_none_or(is_orphan)
                && !found.serves(&piece.offsets, needed.start)
        });
        let names_deleted = head.entries.iter().any(|entry| {
            found.is_dropped(entry) || entry.end <= needed.start && !listing.has(entry)
        });
        if added.clone().next().is_none() && !names_deleted {
            return Ok(None);
        }
        let is_certain = names_deleted
            || needed.end > head.end
            || added.any(|piece| {
                let listed = piece.offsets.start..piece.offsets.end.min(head.end);
                !listed.is_empty() && !found.serves(&listed, needed.start)
                    || piece.source.is_some_and(|entry| found.was_listed(entry.name))
            });
        let attached = Vec::from_iter(pieces.iter().filter_map(|one| one.source).filter(is_orphan));
        let uncompacted = attached.iter().filter(|entry| head.has_compacted(entry));
        Ok(Some(Rebuilt {
            uncompacted: uncompacted.map(Entry::offsets).collect(),
            head: self.head_of(id, head, &pieces, needed.start).await?,
            attached,
            unwritten: pieces.into_iter().filter(|piece| piece.whole().is_none()).collect(),
            is_certain,
        }))
    }

    /// The entry of an orphan, if it can become part of the log.
    async fn usable(
        &self,
        found: &Inventory<'_>,
        name: ObjectName,
        size: u64,
    ) -> Result<Option<Entry>, Failure> {
        let Some(entry) = self.entry_of(found.id, name, size).await? else { return Ok(None) };
        if entry.end > found.head.end && !found.continues(name) {
            return Ok(None);
        }
        // A filler may have replaced this very object because of a corrupt chunk.
        let same_base = ObjectName { random: 0, ..name }..=ObjectName { random: u64::MAX, ..name };
        if found.listing.0.range(same_base).any(|(other, _)| other.is_filler()) {
            return Ok(unless_lost(self.scan(found.id, &entry, |_| true).await)?.map(|_| entry));
        }
        Ok(Some(entry))
    }

    /// Builds the head of these pieces. It reads only the objects that `stored` does not list.
    async fn head_of(
        &self,
        id: TopicPartition,
        stored: &Head,
        pieces: &[Piece],
        start: Offset,
    ) -> Result<Head, Failure> {
        let (mut head, mut listed) = (Head::absent(), Vec::<Aborted>::new());
        head.start_at(pieces.first().map_or(start, |first| first.offsets.start));
        for (index, piece @ Piece { offsets, source }) in pieces.iter().enumerate() {
            let (mut epochs, mut crc) = (stored.epochs.clone(), stored.last_header_crc);
            if let Some(orphan) = source.filter(|entry| !stored.names(entry.name)) {
                let footer = self.footer(id, &orphan).await?;
                // Finds the transactions that a restore or an unclean leader aborted after the
                // footers of the earlier objects were written.
                let is_late = |one: &&Aborted| one.first < offsets.start && !listed.contains(one);
                head.aborted.extend(footer.aborted.iter().filter(is_late));
                // The caller's verification of the new head finds a corrupt chunk.
                let read = self.epochs_of(id, (&orphan, &footer), head.last_epoch()).await;
                (epochs, crc) = unless_lost(read)?.unwrap_or_default();
                listed = footer.aborted;
            }
            epochs.retain(|(_, first)| *first < offsets.end);
            let entry = piece.whole().unwrap_or_else(|| self.placeholder(pieces, index));
            head.append(entry, &epochs, crc);
        }
        if head.epochs.is_empty() && !pieces.is_empty() {
            head.epochs.push((LeaderEpoch(0), head.start));
        }
        // Compaction may have removed the abort markers of the objects that it has replaced.
        let is_kept = |old: &Entry| head.names(old.name) || old.name.is_filler();
        let aborted = stored.aborted.iter().filter(|one| !head.aborted.contains(one));
        let aborted =
            Vec::from_iter(aborted.filter(|one| stored.entry_at(one.last).is_none_or(is_kept)));
        head.aborted.extend(aborted);
        (head.cleaned_to, head.horizon_ms) = (stored.cleaned_to.min(head.end), stored.horizon_ms);
        head.start_at(start);
        // The writer's epoch fences all leaders before the last one that has uploaded an object.
        let last = pieces.iter().filter_map(|piece| piece.source.as_ref().map(writer_of)).max();
        let writer =
            match last.filter(|last| *last > (stored.writer.generation, stored.writer.epoch)) {
                Some((generation, epoch)) => {
                    Writer { generation, epoch: LeaderEpoch(epoch.0 - 1), token: REBUILT_TOKEN }
                }
                None => stored.writer,
            };
        let (sequence, local_start) = (stored.sequence, stored.local_start.min(head.end));
        Ok(Head { writer, sequence, local_start, ..head })
    }

    /// The entry that stands for a piece until a repair has written its object. A gap gets the times
    /// of the next object, so that retention deletes it no earlier than the lost records.
    fn placeholder(&self, pieces: &[Piece], index: usize) -> Entry {
        let Piece { offsets, source } = &pieces[index];
        let (generation, epoch) =
            source.as_ref().map_or((self.generation, LeaderEpoch(0)), writer_of);
        let next = pieces[index..].iter().find_map(|piece| piece.source);
        Entry {
            name: ObjectName { generation, epoch, base: offsets.start, random: 0 },
            end: offsets.end,
            data_bytes: 0,
            snapshot_bytes: 0,
            footer_bytes: 0,
            max_timestamp: next.map_or(-1, |next| next.max_timestamp),
            written_ms: next.map_or_else(clock::unix_ms, |next| next.written_ms),
        }
    }

    /// The leader epochs of an object, and the CRC of its last batch's header. It reads only the last
    /// chunk if that is still in the epoch `before`.
    async fn epochs_of(
        &self,
        id: TopicPartition,
        (entry, footer): (&Entry, &Footer),
        before: Option<LeaderEpoch>,
    ) -> Result<(Vec<(LeaderEpoch, Offset)>, u32), Failure> {
        let (mut epochs, mut crc) = (Vec::new(), 0);
        let mut visit = |batch: RecordBatch<'_>| {
            if epochs.last().is_none_or(|(epoch, _)| *epoch != batch.leader_epoch()) {
                epochs.push((batch.leader_epoch(), batch.base_offset().max(entry.base())));
            }
            crc = header_crc(batch);
            true
        };
        let last = &footer.chunks[footer.chunks.len() - 1..];
        let parts = self.covering_chunks(id, entry, last).await?;
        let batches = || parts.iter().flat_map(|part| Chunk::batches(part));
        if batches().all(|batch| Some(batch.leader_epoch()) == before) {
            batches().all(&mut visit);
        } else {
            self.scan(id, entry, visit).await?;
        }
        Ok((epochs, crc))
    }
}
