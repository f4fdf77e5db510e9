//! Builds objects from offset ranges of the leader's log, and uploads them.
//!
//! Objects are delimited by offsets and not by segments, because replicas roll their segments at
//! different offsets. They hold only records that are durable on this broker and whose transactions
//! are decided. The records come from the upload buffer where it has them, and otherwise from the log.

use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::log_walk::walk_while;
use crate::partitions::remote_log::Stall;
use crate::remote_storage::buffering;
use crate::remote_storage::leader::Leadership;
use config::logging::{event, log_at};
use metadata::effective_config::TieringRules;
use model::{LeaderEpoch, Offset, RecordBatch};
use partition::Producers;
use remote_storage::builder::{NewObject, ObjectBuilder, header_crc};
use remote_storage::failure::Failure;
use remote_storage::pieces::{Batches, slices};
use remote_storage::upload_buffer::UploadBuffer;
use remote_storage::{Entry, Head, ObjectName};
use runtime::buffer::SharedBytes;
use runtime::{Slice, clock};
use std::sync::atomic::Ordering::Relaxed;
use storage::Log;

const READ_BYTES: usize = 1024 * 1024;
/// One update of the partition's manifest in the bucket adds at most this many objects, unless more
/// must become visible together.
const OBJECTS_PER_SWAP: usize = 4;

/// The offsets that the next objects may and must cover.
struct Due {
    /// Objects of the full size may be built from the records below this offset.
    limit: Offset,
    /// Records below this offset are uploaded even if they do not fill an object.
    forced: Offset,
    /// The uploads must reach this offset before the partition's manifest in the bucket is updated,
    /// so that the records below it become visible together.
    whole: Offset,
}

/// A data object that is ready for upload, with the leader epochs and the last batch header's CRC
/// that the partition's manifest records for it.
struct Cut {
    object: NewObject,
    epochs: Vec<(LeaderEpoch, Offset)>,
    last_header_crc: u32,
}

/// The offset at which the next object begins.
fn next_base(leader: &Leadership<'_>) -> Offset {
    let (head, start) = (leader.head(), leader.hosted.log_start());
    if head.entries.is_empty() { start } else { head.end.max(start) }
}

/// Determines which offsets from `from` on may be uploaded and which must be, in a log that is
/// committed up to `end`.
async fn due(
    leader: &Leadership<'_>,
    rules: &TieringRules,
    from: Offset,
    end: Offset,
) -> Result<Due, Failure> {
    let (log, now_ms) = (&leader.hosted.log, clock::unix_ms());
    let limit = match rules.copy_lag {
        Some(lag) => log.retained(lag, now_ms, end).await?.unwrap_or(from),
        None => end,
    };
    let interval = leader.shard.node.config.remote.upload_interval;
    let age_ms = leader.state.pending_since_ms.map(|since| now_ms.saturating_sub(since));
    // A clock that was set back must not delay the upload.
    let is_late = age_ms.is_some_and(|ms| !(0..interval.as_millis() as i64).contains(&ms));
    let is_late = is_late || leader.hosted.tier.awaited_end.get() > from;
    // A clone's upload would fence the original, so only urgent ones precede the clone check.
    let limit = if is_late || leader.may_delete() { limit } else { from };
    let expired = log.retained(rules.local_retention, now_ms, log.log_end()).await?;
    let closed = expired.unwrap_or(from).max(log.active_segment_base());
    Ok(Due { limit, forced: if is_late { limit } else { closed.min(limit) }, whole: Offset::ZERO })
}

/// Estimates the append time of the record at `offset`, whose arrival this leader did not observe,
/// from its timestamp. The producer chooses the timestamp, so an impossible one counts as long ago.
async fn appended_ms(leader: &Leadership<'_>, offset: Offset) -> i64 {
    let (log, first) = (&leader.hosted.log, std::cell::Cell::new(None));
    let visit = |batch: RecordBatch<'_>| {
        first.set(first.get().or(Some(batch.max_timestamp())));
        Ok(())
    };
    // A read error is ignored here, because the upload itself reports it.
    let _ =
        walk_while(log, offset, leader.hosted.visible_end(false), || first.get().is_none(), visit)
            .await;
    first
        .get()
        .filter(|ms| *ms <= clock::unix_ms())
        .map_or(0, |ms| ms.min(log.last_write_at(offset).saturating_add(1000)))
}

impl Due {
    /// The offset below which the object that begins at `from` may end, if one is due.
    async fn below(
        &self,
        leader: &Leadership<'_>,
        from: Offset,
    ) -> Result<Option<Offset>, Failure> {
        if self.limit <= from {
            return Ok(None);
        }
        let log = &leader.hosted.log;
        let bytes = log.bytes_from(from).await?.saturating_sub(log.bytes_from(self.limit).await?);
        let is_full = bytes >= leader.shard.node.config.remote.object_bytes as u64;
        Ok(Some(if is_full { self.limit } else { self.forced }).filter(|below| *below > from))
    }
}

/// Updates the figures of the upload lag. It needs no request, so it also works during an outage.
pub(super) async fn report_lag(hosted: &HostedPartition) {
    let from = hosted.tier.head().map_or(Offset::ZERO, |head| head.end).max(hosted.log.log_start());
    let bytes = hosted.log.bytes_from(from).await.unwrap_or(0);
    let is_due = hosted.log.active_segment_base() > from;
    hosted.tier.report(|status| {
        status.lag_bytes = bytes;
        if is_due && status.stall.is_some() {
            status.due_since.get_or_insert_with(clock::now);
        }
    });
}

/// Uploads the objects that are due, with at most one update that adds them to the partition's
/// manifest in the bucket. Returns whether it has uploaded any.
pub(super) async fn upload_due(
    leader: &mut Leadership<'_>,
    (rules, is_compacted): (&TieringRules, bool),
) -> Result<bool, Failure> {
    let (hosted, from, now_ms) = (leader.hosted, next_base(leader), clock::unix_ms());
    let (committed, stable) = (hosted.visible_end(false), hosted.last_stable_offset());
    let decided = hosted.producers.borrow().read_committed_end(from, stable).unwrap_or(from);
    if hosted.log.log_end() <= from {
        leader.state.pending_since_ms = Some(now_ms);
    } else if leader.state.pending_since_ms.is_none() && committed > from {
        leader.state.pending_since_ms = Some(appended_ms(leader, from).await);
    }
    let mut plan = due(leader, rules, from, decided).await?;
    let lost = hosted.tier.lost_object.get().filter(|base| *base < from);
    let is_due = lost.is_some() || plan.below(leader, from).await?.is_some();
    let is_blocked = !is_due
        && decided < committed
        && due(leader, rules, from, committed).await?.below(leader, from).await?.is_some();
    hosted.tier.report(|status| {
        status.due_since =
            (is_due || is_blocked).then(|| status.due_since.unwrap_or_else(clock::now));
        status.stall = is_blocked.then_some(Stall::Transaction).or(status.stall.filter(|_| is_due));
    });
    if !is_due {
        return Ok(false);
    }
    if lost.is_some() {
        (plan.whole, plan.limit) = (from, plan.limit.max(from));
    } else if is_compacted && leader.head().entries.is_empty() {
        // Each replica has compacted its own log so far, so upload the whole log at once. The next
        // leader must not continue these old values with a log that has lost their tombstones.
        if hosted.is_catching_up() {
            return Ok(false);
        }
        // That includes the records that a copy lag would hold back.
        (plan.whole, plan.limit) = (decided, decided);
    }
    plan.forced = plan.forced.max(plan.whole);
    // Wait for an fsync: the high watermark includes records with acks=1, which a power failure
    // would lose, so that their offsets would be reused.
    hosted.sync_soon(plan.limit);
    hosted.until_durable(plan.limit, hosted.failures()).await.map_err(|_| Failure::Ended)?;
    leader.claim().await?;
    let (mut head, start) = (Head::clone(&leader.head()), hosted.log_start());
    if let Some(base) = hosted.tier.lost_object.take().filter(|base| Some(*base) == lost) {
        head.truncate(base);
        Box::pin(shorten_filler(leader, &mut head)).await?;
        if head.end.max(start) < hosted.log.log_start() {
            return Ok(false);
        }
    }
    if head.entries.is_empty() || head.end < start {
        if !hosted.isr_has_deleted_below(start) || !head.entries.is_empty() && !leader.may_delete()
        {
            return Ok(false);
        }
        head.start_at(start);
    }
    hosted.tier.note_upload(&hosted.log, plan.limit).await;
    let is_uploaded = upload(leader, head, &plan).await?;
    // The records that remain to be uploaded were not committed when this round began.
    if is_uploaded && leader.head().end >= decided {
        leader.state.pending_since_ms = Some(now_ms);
    }
    Ok(is_uploaded)
}

/// If `head` was truncated at a filler whose later offsets are still local, appends the part of the
/// filler that precedes the local log.
async fn shorten_filler(leader: &mut Leadership<'_>, head: &mut Head) -> Result<(), Failure> {
    let (stored, id, end) = (leader.head(), leader.hosted.id, leader.hosted.log.log_start());
    let filler = stored.entry_at(head.end).filter(|one| one.name.is_filler() && end < one.end);
    let Some(filler) = filler.filter(|_| head.end < end) else { return Ok(()) };
    let part = Entry { name: ObjectName { base: head.end, ..filler.name }, end, ..*filler };
    let listing = leader.archive.listing(id).await?;
    let (object, _) = leader.archive.salvage(id, (&stored, &listing), &part, filler).await?;
    let epochs = Vec::from_iter(stored.epochs.iter().copied().filter(|(_, start)| *start < end));
    head.append(leader.put_object(object).await?, &epochs, 0);
    Ok(())
}

async fn upload(leader: &mut Leadership<'_>, mut head: Head, plan: &Due) -> Result<bool, Failure> {
    let from = head.end;
    for count in 0.. {
        if count >= OBJECTS_PER_SWAP && head.end >= plan.whole {
            break;
        }
        let Some(below) = plan.below(leader, head.end).await? else { break };
        let _permit = leader.permit().await?;
        let Some(cut) = cut(leader, &head, below).await? else { break };
        let entry = leader.put_object(cut.object).await?;
        head.append(entry, &cut.epochs, cut.last_header_crc);
    }
    let end = head.end;
    if end == from || end < plan.whole {
        if end > from {
            leader.sweep_soon();
        }
        return Ok(false);
    }
    leader.commit(head).await?;
    leader.shard.node.remote.pause.has_uploaded.store(true, Relaxed);
    leader.hosted.tier.report(|status| (status.due_since, status.stall) = (None, None));
    log_at!(
        Debug,
        "Uploaded records.",
        partition = leader.hosted.name,
        offset = from,
        end_offset = end
    );
    Ok(true)
}

/// The producer state at the end offset of the partition's records in the bucket. The leader's live
/// producer state is ahead of it.
async fn producers_at_end(leader: &mut Leadership<'_>, head: &Head) -> Result<Producers, Failure> {
    if let Some((producers, _)) = leader.state.producers.take().filter(|(_, at)| *at == head.end) {
        return Ok(producers);
    }
    let Some(last) = head.entries.last() else { return Ok(Producers::default()) };
    match leader.archive.producers(leader.hosted.id, last).await {
        Err(failure) if failure.is_lost_object() => {
            leader.shard.node.remote.count(&failure);
            leader.hosted.warn_limited(&event!(
                "New replicas will not know the producers that wrote only before this offset.",
                offset = head.end,
                error = failure
            ));
            Ok(Producers::default())
        }
        other => other,
    }
}

/// A data object under construction, with the state that its batches build up.
struct Draft {
    builder: ObjectBuilder,
    /// The object ends at or before this offset, and with the batch that reaches this size.
    below: Offset,
    object_bytes: usize,
    producers: Producers,
    epochs: Vec<(LeaderEpoch, Offset)>,
    last_header_crc: u32,
    joined: Vec<u8>,
}

impl Draft {
    /// Adds the batches in `pieces`, until the object is complete or one of them is corrupt. If they
    /// are from the upload buffer, `buffered_from` is their first offset, and they are not copied.
    fn add(
        &mut self,
        hosted: &HostedPartition,
        pieces: &[SharedBytes],
        buffered_from: Option<Offset>,
    ) {
        let Self { builder, producers, epochs, .. } = self;
        let written_ms = hosted.log.last_write_at(builder.end()).min(clock::unix_ms());
        let (mut batches, mut shared_bytes) = (Batches::new(pieces, &mut self.joined), 0);
        let mut base = buffered_from;
        while builder.bytes() < self.object_bytes
            && let Some(batch) = batches.next_batch()
            && (builder.end()..self.below).contains(&batch.last_offset())
        {
            if !is_intact(&hosted.log, batch, base) {
                hosted.warn_limited(&event!(
                    "A batch in memory is corrupt, and is not uploaded from there; check this \
                     machine's memory.",
                    offset = builder.end()
                ));
                break;
            }
            if epochs.last().is_none_or(|(epoch, _)| *epoch < batch.leader_epoch()) {
                epochs.push((batch.leader_epoch(), builder.end()));
            }
            producers.on_batch(batch, batch.base_offset(), written_ms);
            if buffered_from.is_some() {
                builder.push_without_bytes(batch);
                (base, shared_bytes) = (Some(builder.end()), shared_bytes + batch.bytes().len());
            } else {
                builder.push(batch);
            }
            producers.on_written(builder.end());
            self.last_header_crc = header_crc(batch);
        }
        if shared_bytes > 0 {
            builder.share(slices(pieces, 0..shared_bytes));
        }
    }
}

/// Whether a batch is unchanged. A batch from the upload buffer has its expected `base` offset, and
/// is compared with the log in the fields that its CRC does not cover.
fn is_intact(log: &Log, batch: RecordBatch<'_>, base: Option<Offset>) -> bool {
    let belongs_at = |base| {
        batch.base_offset() == base
            && log.epoch_of(batch.last_offset()).is_none_or(|epoch| epoch == batch.leader_epoch())
    };
    batch.crc_matches() && base.is_none_or(belongs_at)
}

/// Builds the partition's next data object, from the batches that follow the end offset of `head`
/// (its manifest) and end at or before `below`.
async fn cut(
    leader: &mut Leadership<'_>,
    head: &Head,
    below: Offset,
) -> Result<Option<Cut>, Failure> {
    let (hosted, config) = (leader.hosted, &leader.shard.node.config);
    let (log, object_bytes) = (&hosted.log, config.remote.object_bytes);
    let mut producers = producers_at_end(leader, head).await?;
    producers.set_limit(config.producer_ids_max);
    let builder = ObjectBuilder::new(head.end, object_bytes, leader.shard.node.remote.buffers());
    let (epochs, joined) = (Vec::new(), Vec::new());
    let mut draft =
        Draft { builder, below, object_bytes, producers, epochs, last_header_crc: 0, joined };
    let (mut pieces, mut slice) = (Vec::new(), Slice::begin());
    buffering::update(leader.shard, hosted.id, &mut pieces, &mut slice).await;
    while draft.builder.end() < below && draft.builder.bytes() < object_bytes {
        let from = draft.builder.end();
        leader.check()?;
        let buffer = &hosted.tier.upload_buffer;
        let buffered_from = buffer.borrow().as_ref().and_then(|it| it.read(from, &mut pieces));
        if buffered_from.is_none() {
            log.home()
                .paced(READ_BYTES, log.read_disk(from, READ_BYTES, below, &mut pieces))
                .await?;
        }
        draft.add(hosted, &pieces, buffered_from);
        pieces.clear();
        slice.yield_if_over().await;
        if draft.builder.end() == from {
            if buffered_from.is_none() {
                break;
            }
            // The log has these records too.
            buffer.borrow_mut().iter_mut().for_each(UploadBuffer::clear);
        }
    }
    let Draft { builder, mut producers, epochs, last_header_crc, .. } = draft;
    let end = builder.end();
    // A deletion may have removed the aborted transactions of these offsets meanwhile.
    if end == head.end || log.log_start() > head.end {
        return Ok(None);
    }
    producers.on_high_watermark(end);
    producers.on_log_start(end);
    producers.expire(clock::unix_ms().saturating_sub(leader.shard.producer_expiration_ms()));
    let aborted = hosted.producers.borrow().aborted(head.end, end).collect();
    let written_ms = log.last_write_at(end.plus(-1)).min(clock::unix_ms());
    let object = builder.finish(leader.writer(), &producers, aborted, written_ms);
    leader.state.producers = Some((producers, end));
    Ok(Some(Cut { object, epochs, last_header_crc }))
}
