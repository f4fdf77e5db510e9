//! One pass of compaction over a partition's objects in the bucket, in steps of bounded size.
//!
//! The pass collects the record keys of the dirty objects, and then cleans all objects, oldest
//! first. A step commits its objects with one compare-and-swap of the partition's manifest. A
//! tombstone or transaction marker therefore gets its delete horizon only when the older objects no
//! longer have the records that it deletes or ends. Only a later pass removes it.

use crate::remote_storage::leader::Leadership;
use crate::shard::cleaning;
use config::logging::info;
use metadata::effective_config::CompactionRules;
use model::limits::BATCH_HEADER_BYTES;
use model::{Offset, ProducerId, RecordBatch};
use partition::Aborted;
use remote_storage::builder::ObjectBuilder;
use remote_storage::failure::Failure;
use remote_storage::{Chunk, Entry, Footer, Head, Writer};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::{Slice, random};
use std::collections::{BTreeMap, BTreeSet};
use storage::{AbortedSpan, CleanedBatches, Cleaning, CompactionPlan, KeyMap};

/// One request downloads at most this many chunks.
const CHUNKS_PER_REQUEST: usize = 4;
/// One step of a compaction pass reads at most the bytes of this many full objects, because the
/// partition's uploads wait meanwhile.
const STEP_FULL_OBJECTS: u64 = 8;
/// A step reads at most this many objects of any size.
const STEP_OBJECTS: usize = 64;

/// The state of one compaction pass over a partition's objects in the bucket.
pub(super) struct Pass {
    writer: Writer,
    started: Nanos,
    map: KeyMap,
    /// `map` has the record keys from the partition's first dirty offset up to this offset.
    mapped_to: Offset,
    /// The offset up to which keys are collected. A full map lowers it to `mapped_to`.
    limit: Offset,
    /// Whether the map has the keys of a batch yet.
    has_keys: bool,
    /// The objects below this offset are cleaned.
    cursor: Offset,
    /// The producers whose transaction is open at the offset `cursor`, and has records that
    /// compaction has kept.
    with_data: BTreeSet<ProducerId>,
    /// The earliest delete horizon of a kept tombstone or marker that a later pass must remove.
    horizon_ms: i64,
    bytes_before: u64,
    bytes_after: u64,
}

/// A compacted object under construction, which will replace one or more source objects.
struct Output {
    builder: ObjectBuilder,
    /// The aborted transactions that have records in this object, by the offset of their abort
    /// marker.
    aborted: BTreeMap<Offset, Aborted>,
    /// A stand-in for the batch that compaction has just removed. It is appended if no other batch
    /// follows, so that the object still covers its last offset.
    tail: Option<Vec<u8>>,
    /// The header of the source batch that is being cleaned. Any change of the records changes the
    /// header, so a comparison shows whether compaction has changed the batch.
    header: [u8; BATCH_HEADER_BYTES],
    /// Describes what remains of the source batch that is being cleaned. It is `None` if compaction
    /// keeps none of its records.
    kept: Option<Kept>,
    is_changed: bool,
}

/// Describes a batch that still has records after compaction.
#[derive(Clone, Copy)]
struct Kept {
    horizon_ms: Option<i64>,
}

fn header_of(batch: RecordBatch<'_>) -> [u8; BATCH_HEADER_BYTES] {
    *batch.bytes().first_chunk().expect("a batch has a header")
}

impl CleanedBatches for Output {
    fn push(&mut self, batch: RecordBatch<'_>) {
        self.kept =
            (batch.record_count() != 0).then(|| Kept { horizon_ms: batch.delete_horizon() });
        self.is_changed |= header_of(batch) != self.header;
        self.builder.push(batch);
    }

    fn set_tail(&mut self, tail: Option<(Vec<u8>, Option<Offset>)>) {
        self.tail = tail.map(|(bytes, _)| bytes);
    }
}

/// The objects that the next step of a compaction pass reads: those from the offset `from` on that
/// start below `below`, within the step's limits on bytes and objects.
fn step_sources<'h>(
    leader: &Leadership<'_>,
    head: &'h Head,
    from: Offset,
    below: Offset,
) -> &'h [Entry] {
    let entries = head.entries_from(from);
    let mut left = STEP_FULL_OBJECTS * leader.shard.node.config.remote.object_bytes as u64;
    let is_included = |entry: &&Entry| {
        let has_room = left > 0;
        left = left.saturating_sub(entry.data_bytes);
        has_room && entry.base() < below
    };
    &entries[..entries.iter().take(STEP_OBJECTS).take_while(is_included).count()]
}

/// Reads an object's footer, and gives the plan the aborted transactions that overlap the object.
async fn open(
    leader: &Leadership<'_>,
    entry: &Entry,
    plan: &mut CompactionPlan<'_>,
) -> Result<Footer, Failure> {
    let (footer, head) = (leader.archive.footer(leader.hosted.id, entry).await?, leader.head());
    let span = |&Aborted { producer, first, last }: &Aborted| AbortedSpan { producer, first, last };
    plan.aborted = footer.aborted.iter().chain(&head.aborted).map(span).collect();
    Ok(footer)
}

/// Downloads consecutive chunks without using the chunk cache, and checks that their batches cover
/// their offsets.
async fn download(
    leader: &Leadership<'_>,
    entry: &Entry,
    chunks: &[Chunk],
) -> Result<Vec<SharedBytes>, Failure> {
    leader.check()?;
    leader.archive.covering_chunks(leader.hosted.id, entry, chunks).await
}

impl Pass {
    /// Starts a compaction pass that collects the record keys below `limit`. The leader must
    /// already have taken over the head object (the partition's manifest) for writing.
    pub(super) fn new(leader: &Leadership<'_>, limit: Offset, map_bytes: usize) -> Self {
        let from = leader.head().dirty_start();
        Self {
            writer: leader.writer(),
            started: clock::now(),
            map: KeyMap::new(map_bytes, (random::seed(), random::seed())),
            mapped_to: from,
            limit,
            has_keys: false,
            cursor: Offset::ZERO,
            with_data: BTreeSet::new(),
            horizon_ms: i64::MAX,
            bytes_before: 0,
            bytes_after: 0,
        }
    }

    /// Performs one step, and returns whether another must follow. After an error the pass is
    /// unusable.
    pub(super) async fn step(
        &mut self,
        leader: &mut Leadership<'_>,
        rules: CompactionRules,
    ) -> Result<bool, Failure> {
        // Under one writer, the manifest only gains new objects and loses its oldest between steps.
        if leader.writer() != self.writer {
            return Ok(false);
        }
        let (shard, hosted) = (leader.shard, leader.hosted);
        let rest = cleaning::rests(shard);
        let mut plan = CompactionPlan {
            below: self.limit,
            now_ms: clock::unix_ms(),
            min_lag_ms: rules.lag_ms_min,
            delete_retention_ms: rules.delete_retention_ms,
            grace_ms: cleaning::grace_ms(shard, hosted),
            // The pass has its own key map.
            map_bytes: 0,
            last_batches: hosted.producers.borrow().last_batches().collect(),
            aborted: Default::default(),
            is_cancelled: &|| false,
            pause: &rest,
        };
        if self.mapped_to < self.limit {
            self.map_step(leader, &mut plan).await?;
            return Ok(true);
        }
        self.clean_step(leader, &mut plan).await
    }

    async fn map_step(
        &mut self,
        leader: &Leadership<'_>,
        plan: &mut CompactionPlan<'_>,
    ) -> Result<(), Failure> {
        let head = leader.head();
        let sources = step_sources(leader, &head, self.mapped_to, self.limit);
        for entry in sources {
            if !self.map_object(leader, entry, plan).await? {
                self.limit = self.mapped_to;
                break;
            }
        }
        if sources.is_empty() {
            // Retention has deleted the remaining objects.
            self.limit = self.mapped_to;
        }
        Ok(())
    }

    /// Collects the keys of an object. Returns false if the map is full.
    async fn map_object(
        &mut self,
        leader: &Leadership<'_>,
        entry: &Entry,
        plan: &mut CompactionPlan<'_>,
    ) -> Result<bool, Failure> {
        let footer = open(leader, entry, plan).await?;
        let (plan, mut scratch, mut slice) = (&*plan, Vec::new(), Slice::begin());
        let mut pause = async || plan.end_slice(&mut slice).await;
        let from = self.mapped_to;
        for chunks in footer.chunks[footer.chunk_index(from)..].chunks(CHUNKS_PER_REQUEST) {
            let parts = download(leader, entry, chunks).await?;
            let batches = parts.iter().flat_map(|part| Chunk::batches(part));
            for batch in batches.filter(|batch| batch.last_offset() >= from) {
                if !batch.is_control() && plan.aborted.span_of(batch).is_none() {
                    // One batch must fit, so that every pass makes progress.
                    let may_grow = !std::mem::replace(&mut self.has_keys, true);
                    if !self.map.insert_batch(batch, from, may_grow, &mut scratch, &mut pause).await
                    {
                        return Ok(false);
                    }
                }
                self.mapped_to = batch.last_offset().plus(1);
                pause().await;
            }
        }
        Ok(true)
    }

    /// Cleans the next objects and commits them. Returns whether more remain.
    async fn clean_step(
        &mut self,
        leader: &mut Leadership<'_>,
        plan: &mut CompactionPlan<'_>,
    ) -> Result<bool, Failure> {
        let before = leader.head();
        let mut head = Head::clone(&before);
        let mut sources = step_sources(leader, &before, self.cursor, self.mapped_to);
        while !sources.is_empty() {
            let count = self.rewrite(leader, sources, plan, &mut head).await?;
            sources = &sources[count..];
        }
        head.on_cleaned_below(self.cursor);
        let has_more = !step_sources(leader, &before, self.cursor, self.mapped_to).is_empty();
        if has_more {
            head.horizon_ms = head.horizon_ms.min(self.horizon_ms);
        } else {
            (head.cleaned_to, head.horizon_ms) = (self.mapped_to, self.horizon_ms);
        }
        if head != *before {
            leader.shard.check_cleanup_settings(leader.topic)?;
            leader.commit(head).await?;
        }
        if !has_more {
            info!(
                "Compacted the log in the bucket.",
                partition = leader.hosted.name,
                cleaned_to_offset = self.mapped_to,
                bytes_before = self.bytes_before,
                bytes_after = self.bytes_after,
                elapsed_ms = clock::now().since(self.started) / 1_000_000
            );
        }
        Ok(has_more)
    }

    /// Compacts one or more of the first `sources` into one object. Unless the result equals its
    /// only source, uploads it and lists it in `head` (the partition's manifest) in their place.
    /// Returns the number of sources that it has used.
    async fn rewrite(
        &mut self,
        leader: &mut Leadership<'_>,
        sources: &[Entry],
        plan: &mut CompactionPlan<'_>,
        head: &mut Head,
    ) -> Result<usize, Failure> {
        let _permit = leader.permit().await?;
        let (base, object_bytes) =
            (sources[0].base(), leader.shard.node.config.remote.object_bytes);
        let mut out = Output {
            builder: ObjectBuilder::new(base, object_bytes, leader.shard.node.remote.buffers()),
            aborted: BTreeMap::new(),
            tail: None,
            header: [0; BATCH_HEADER_BYTES],
            kept: None,
            is_changed: false,
        };
        let (mut count, mut listed, mut written_ms) = (0, Vec::new(), i64::MIN);
        for source in sources {
            if count > 0
                && !head.merges(base, out.builder.bytes() as u64, source, object_bytes as u64)
            {
                break;
            }
            let footer = open(leader, source, plan).await?;
            self.clean_object(leader, source, &footer, plan, &mut out).await?;
            (count, listed) = (count + 1, footer.aborted);
            written_ms = written_ms.max(source.written_ms);
            self.bytes_before += source.data_bytes;
        }
        // The last batch stays, so that the objects are contiguous and every read makes progress.
        if let Some(tail) = out.tail.take() {
            Chunk::batches(&tail).for_each(|batch| out.push(batch));
        }
        let (last, bytes) = (&sources[count - 1], out.builder.bytes() as u64);
        self.cursor = last.end;
        self.bytes_after += bytes;
        let aborted: Vec<Aborted> = out.aborted.into_values().collect();
        if count > 1 || out.is_changed || bytes != last.data_bytes || aborted != listed {
            let producers = leader.archive.producers(leader.hosted.id, last).await?;
            let object = out.builder.finish(self.writer, &producers, aborted, written_ms);
            head.replace(leader.put_object(object).await?);
        }
        Ok(count)
    }

    async fn clean_object(
        &mut self,
        leader: &Leadership<'_>,
        entry: &Entry,
        footer: &Footer,
        plan: &CompactionPlan<'_>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let (mut cleaning, mut slice) =
            (Cleaning::new(plan, &self.map, self.mapped_to), Slice::begin());
        cleaning.with_data = std::mem::take(&mut self.with_data);
        // Above this offset, the local logs may still serve the records that a tombstone deletes.
        cleaning.expires_below = leader.head().cleaned_to;
        for chunks in footer.chunks.chunks(CHUNKS_PER_REQUEST) {
            let parts = download(leader, entry, chunks).await?;
            for batch in parts.iter().flat_map(|part| Chunk::batches(part)) {
                (out.header, out.kept) = (header_of(batch), None);
                cleaning.clean(batch, out).await;
                plan.end_slice(&mut slice).await;
                let Some(kept) = out.kept else { continue };
                if batch.is_transactional() && !batch.is_control() {
                    // An unreadable batch stays whole, and needs its marker too.
                    cleaning.with_data.extend(batch.producer().map(|producer| producer.id));
                    if let Some(AbortedSpan { producer, first, last }) = plan.aborted.span_of(batch)
                    {
                        out.aborted.insert(last, Aborted { producer, first, last });
                    }
                }
                // A batch that is kept although its delete horizon has passed must not start one
                // compaction pass after another.
                let is_pending = |at: &i64| {
                    *at > plan.now_ms - plan.grace_ms
                        || batch.last_offset() >= cleaning.expires_below
                };
                if let Some(at) = kept.horizon_ms.filter(is_pending)
                    && batch.base_offset() < self.mapped_to
                {
                    self.horizon_ms = self.horizon_ms.min(at);
                }
            }
        }
        self.with_data = cleaning.with_data;
        Ok(())
    }
}
