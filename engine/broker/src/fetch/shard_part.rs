//! The part of a fetch response that one shard supplies. It references log memory without copying.

use crate::fetch::allowance::{Allowance, fair_limit};
use crate::fetch::linger::Tail;
use crate::network::fetch_memory::{FetchMemory, Fetcher, HeldFetch};
use model::limits::BATCH_HEADER_BYTES;
use model::record_batch::stored_prefix;
use model::{BatchBuilder, Offset, RecordBatch};
use partition::Producers;
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::page_cache::FileRange;
use std::sync::Arc;
use std::time::Duration;
use storage::Log;
use wire::fetch::{AbortedTransaction, FetchResult};

/// A `ShardPart` (one shard's fetch results) that is kept for reuse keeps memory for at most this
/// many partitions.
const ENTRIES_KEPT: usize = 16 * 1024;

/// One shard's results for a fetch. It is boxed, sent between shards and reused.
#[derive(Default)]
pub(crate) struct ShardPart {
    pub(crate) entries: Vec<Entry>,
    pub(crate) aborted: Vec<AbortedTransaction>,
    pub(crate) pieces: Vec<SharedBytes>,
    /// The records that are sent from the page cache, each with the index of the next of `pieces`.
    pub(crate) files: Vec<(usize, FileRange)>,
    pub(crate) bytes: usize,
    /// The part of `bytes` that is in ranges of files or in the tail cache.
    pub(super) shared_bytes: usize,
    /// The further bytes that the partitions could have returned with more memory.
    pub(crate) lacking_bytes: usize,
    pub(crate) failed: bool,
    /// Set if the response must not wait for `min_bytes`, for example because a follower needs a
    /// new high watermark.
    pub(crate) respond_now: bool,
    /// Set if a limit has kept readable records out of the response.
    pub(crate) has_more: bool,
    /// Set if a download from the bucket is postponed: the longest time that the fetch should wait.
    pub(crate) wait_max: Option<Duration>,
    /// The shard that read these results. `is_refreshed` says that it read them again on its own
    /// for a waiting fetch, after which it sends no further update by itself.
    pub(crate) from: usize,
    pub(crate) is_refreshed: bool,
    /// The byte limit and options for the read. They are set while this empty `ShardPart` is on its
    /// way to the shard that fills it.
    pub(crate) allowance: Option<Allowance>,
    /// If the shard read nothing because its initial portion of the response size was too small,
    /// the most bytes that it could return. Otherwise 0.
    pub(crate) demand: usize,
    pub(crate) held: Option<HeldFetch>,
    /// The other shards' results for the fetch. Only the connection's shard uses this field and the
    /// next two: the position of each partition's result, and the positions at which records are
    /// inserted into the encoded response.
    pub(crate) others: Vec<Box<Self>>,
    pub(crate) order: Vec<(u32, u32)>,
    pub(crate) cuts: Vec<usize>,
}

/// One partition's fetch result, with the positions of its records and aborted transactions.
pub(crate) struct Entry {
    pub(crate) index: u32,
    pub(crate) result: FetchResult,
    pub(crate) pieces: (u32, u32),
    pub(crate) files: (u32, u32),
    /// Whether the pieces are in the tail cache.
    pub(crate) is_shared: bool,
    pub(crate) aborted: (u32, u32),
}

impl ShardPart {
    pub(crate) fn clear(&mut self) {
        self.clear_own();
        self.is_refreshed = false;
        self.others.clear();
        self.order.clear();
        self.cuts.clear();
        self.entries.shrink_to(ENTRIES_KEPT);
        self.order.shrink_to(ENTRIES_KEPT);
        self.cuts.shrink_to(ENTRIES_KEPT);
    }

    /// Whether the response must be sent regardless of its size.
    pub(crate) fn is_urgent(&self) -> bool {
        self.failed || self.respond_now || self.others.iter().any(|other| other.is_urgent())
    }

    /// The shortest time to which any shard limits the fetch's wait.
    pub(crate) fn shortest_wait(&self) -> Option<Duration> {
        self.others.iter().filter_map(|other| other.wait_max).chain(self.wait_max).min()
    }

    /// Whether a limit has kept readable records of any shard out of the response.
    pub(crate) fn is_truncated(&self) -> bool {
        self.has_more || self.others.iter().any(|other| other.has_more)
    }

    /// Whether these results suffice to send the fetch response, regardless of what other shards
    /// return.
    pub(crate) fn is_enough(&self, min_bytes: i32) -> bool {
        self.bytes as i64 >= i64::from(min_bytes) || self.failed || self.respond_now
    }

    /// Summarizes the response for the decision whether to delay the consumer's next fetch (the
    /// fetch linger). Returns `None` unless the response is small, not empty, and reaches the
    /// visible end of each partition that has records.
    pub(crate) fn tail(&self, read_committed: bool) -> Option<Tail> {
        /// From this size on, the fixed cost of a fetch is negligible.
        const BYTES_MAX: usize = 256 * 1024;
        let parts = || std::iter::once(self).chain(self.others.iter().map(|other| &**other));
        if !(1..BYTES_MAX).contains(&parts().map(|part| part.bytes).sum()) {
            return None;
        }
        let (mut ends, mut batches) = (0i64, 0);
        for part in parts() {
            for Entry { result, pieces, files, .. } in &part.entries {
                if files.0 < files.1 {
                    return None;
                }
                ends = ends.wrapping_add(result.high_watermark);
                let records = &part.pieces[pieces.0 as usize..pieces.1 as usize];
                let Some((_, to)) = span_of(records) else { continue };
                let end =
                    if read_committed { result.last_stable_offset } else { result.high_watermark };
                if to.0 < end || result.records_bytes == 0 {
                    return None;
                }
                batches += heads(records).take(2).count();
            }
        }
        Some(Tail { ends, has_several_batches: batches > 1 })
    }

    /// Clears this shard's results, and keeps the other shards' parts.
    pub(crate) fn clear_own(&mut self) {
        self.entries.clear();
        self.aborted.clear();
        self.pieces.clear();
        self.files.clear();
        (self.bytes, self.failed, self.respond_now, self.has_more) = (0, false, false, false);
        (self.demand, self.shared_bytes, self.lacking_bytes) = (0, 0, 0);
        self.wait_max = None;
        self.held.iter().for_each(|held| held.set(0));
    }

    /// Counts `bytes` against the broker's budget until this part is cleared.
    pub(crate) fn hold(&mut self, memory: &Arc<FetchMemory>, fetcher: Fetcher, bytes: usize) {
        self.held.get_or_insert_with(|| memory.hold()).set_for(fetcher, bytes);
    }

    /// The bytes of this shard's records that only the response holds in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes - self.shared_bytes
    }

    /// The fetch results that the shard with this number has returned, if any.
    pub(crate) fn of(&self, shard: usize) -> Option<&Self> {
        self.others.iter().map(|other| &**other).find(|other| other.from == shard)
    }

    /// The byte limit per shard for a second round of reads, if any shard has reported that its
    /// initial portion of the response size was too small.
    pub(crate) fn second_limit(&self, bytes_max: usize) -> Option<usize> {
        let parts = std::iter::once(self).chain(self.others.iter().map(|other| &**other));
        parts.clone().any(|part| part.demand > 0).then(|| {
            let read: usize = parts.clone().map(|part| part.bytes).sum();
            fair_limit(bytes_max.saturating_sub(read), &parts.map(|part| part.demand))
        })
    }

    /// Replaces the record buffers from the index `first` on with a copy if the tail cache is over
    /// its budget. A response pins the slabs that it references, whereas a copy that the client
    /// does not read holds only its own bytes. Returns whether it has copied them.
    pub(crate) fn unpin_slabs(&mut self, log: &Log, first: usize) -> bool {
        if !log.home().cache_is_over_budget() || self.pieces.len() == first {
            return false;
        }
        let bytes = self.pieces[first..].iter().map(|piece| piece.len()).sum();
        let mut copy = ChunkWriter::with_capacity(bytes);
        for piece in self.pieces.drain(first..) {
            copy.append(&piece);
        }
        self.pieces.push(copy.share(0..bytes));
        true
    }

    /// Drops the batch that was just read if it exceeds `bytes_max`. Only the first partition with
    /// records may exceed the limit, so that the client makes progress (KIP-74). Returns whether
    /// the records stay.
    pub(crate) fn keep_within(&mut self, first_piece: usize, bytes_max: usize) -> bool {
        let read: usize = self.pieces[first_piece..].iter().map(|piece| piece.len()).sum();
        let fits = self.bytes == 0 || read <= bytes_max;
        if !fits {
            self.pieces.truncate(first_piece);
        }
        fits
    }

    /// Drops the last batch that was just read if `bytes_max` has truncated it, because the
    /// follower would discard it and fetch it again. Only the first `SEARCHED_MAX` batches are
    /// searched, since small ones waste little.
    pub(crate) fn drop_partial_batch(&mut self, first_piece: usize, bytes_max: usize) {
        const SEARCHED_MAX: usize = 32;
        let pieces = &self.pieces[first_piece..];
        let mut read: usize = pieces.iter().map(|piece| piece.len()).sum();
        if read < bytes_max {
            return;
        }
        let is_partial = |(at, head): &(usize, Head)| {
            RecordBatch::total_bytes(head).is_some_and(|bytes| at + bytes > read)
        };
        let Some((whole @ 1.., _)) = heads(pieces).take(SEARCHED_MAX).find(is_partial) else {
            return;
        };
        while let Some(last) = self.pieces.pop_if(|_| read > whole) {
            read -= last.len();
            if read < whole {
                self.pieces.push(last.slice(0..whole - read));
            }
        }
    }

    /// If the records start with an empty batch that covers a gap in the offsets, and the
    /// follower's log ends inside that gap, rewrites the batch to start at `from`. Kafka's
    /// followers reject a batch that starts below their log end offset. That drops the later
    /// batches. Returns whether the records stay as they are.
    pub(crate) fn shorten_gap(&mut self, first_piece: usize, from: Offset) -> bool {
        let mut head = [0; BATCH_HEADER_BYTES];
        let read = self.pieces[first_piece..].iter().flat_map(|piece| piece.iter());
        head.iter_mut().zip(read).for_each(|(place, byte)| *place = *byte);
        // Only a batch without records parses from its header alone.
        let Ok((gap, _)) = RecordBatch::split_first(&head) else { return true };
        if gap.base_offset() >= from || gap.last_offset() < from || gap.producer().is_some() {
            return true;
        }
        let mut builder = BatchBuilder::default();
        let rest = builder.gap(gap.last_offset().since(from) as i32 + 1);
        let (rest, _) = RecordBatch::split_first(rest).expect("the builder's batch is whole");
        let prefix = stored_prefix(rest, from, gap.leader_epoch());
        self.pieces.truncate(first_piece);
        self.pieces.push(SharedBytes::copy_of(&[&prefix, &rest.bytes()[prefix.len()..]].concat()));
        false
    }

    /// Adds another shard's fetch results. Returns that shard's previous results, for the reuse of
    /// their memory.
    pub(crate) fn put(&mut self, other: Box<Self>) -> Option<Box<Self>> {
        match self.others.iter_mut().find(|before| before.from == other.from) {
            Some(before) => Some(std::mem::replace(before, other)),
            None => {
                self.others.push(other);
                None
            }
        }
    }

    /// Drops the records of the last partitions until the results of all shards together fit in
    /// `bytes_max`. The first partition with records keeps them. This is needed because each shard
    /// may exceed its byte limit by one batch.
    pub(crate) fn trim(&mut self, bytes_max: usize) {
        let mut excess = self.read_bytes().saturating_sub(bytes_max);
        if excess == 0 {
            return;
        }
        self.has_more = true;
        let mut all: Vec<&mut Entry> = self.entries.iter_mut().collect();
        all.extend(self.others.iter_mut().flat_map(|other| &mut other.entries));
        all.retain(|entry| entry.result.records_bytes > 0);
        all.sort_by_key(|entry| entry.index);
        for entry in all.into_iter().skip(1).rev() {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(entry.result.records_bytes);
            entry.result.records_bytes = 0;
            entry.aborted.1 = entry.aborted.0;
        }
    }

    /// The bytes of records that all shards have read, before `trim`.
    pub(crate) fn read_bytes(&self) -> usize {
        self.bytes + self.others.iter().map(|other| other.bytes).sum::<usize>()
    }

    /// The bytes of records that all shards contribute to the response, after `trim`.
    pub(crate) fn records_bytes(&self) -> usize {
        let of_others = self.others.iter().flat_map(|other| &other.entries);
        self.entries.iter().chain(of_others).map(|entry| entry.result.records_bytes).sum()
    }

    /// Adds the aborted transactions that overlap the records of the partition result that was
    /// added last. Those cover at least `offsets`. If that `is_all`, no batch is visited.
    pub(crate) fn collect_aborted(
        &mut self,
        producers: &Producers,
        (from, to): (Offset, Offset),
        is_all: bool,
    ) {
        if producers.none_aborted() {
            return;
        }
        let entry = self.entries.last_mut().expect("the caller has pushed an entry");
        let records = &self.pieces[entry.pieces.0 as usize..entry.pieces.1 as usize];
        let span = (!is_all).then(|| span_of(records)).flatten();
        let to = span.map_or(to, |(_, end)| end.max(to));
        self.aborted.extend(producers.aborted(from, to).map(|aborted| AbortedTransaction {
            producer_id: aborted.producer.0,
            first_offset: aborted.first.0,
        }));
        entry.aborted.1 = self.aborted.len() as u32;
    }

    /// The current sizes of this shard's own fetch results, to which `roll_back` can later truncate
    /// them.
    pub(crate) fn mark(&self) -> [usize; 5] {
        [self.entries.len(), self.aborted.len(), self.pieces.len(), self.bytes, self.shared_bytes]
    }

    /// Truncates this shard's own fetch results to the sizes that `mark` returned earlier.
    pub(crate) fn roll_back(&mut self, [entries, aborted, pieces, bytes, shared]: [usize; 5]) {
        self.entries.truncate(entries);
        self.aborted.truncate(aborted);
        self.pieces.truncate(pieces);
        (self.bytes, self.shared_bytes, self.lacking_bytes) = (bytes, shared, 0);
        self.failed = self.entries.iter().any(|entry| entry.result.error != model::ErrorCode::None);
    }

    /// Attaches these aborted transactions to the partition result that was added last. This is for
    /// records from the bucket, which come with their aborted transactions.
    pub(crate) fn add_aborted(&mut self, aborted: &[partition::Aborted]) {
        self.aborted.extend(aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer.0,
            first_offset: aborted.first.0,
        }));
        self.entries.last_mut().expect("the caller has pushed an entry").aborted.1 =
            self.aborted.len() as u32;
    }

    #[inline]
    pub(crate) fn push(&mut self, index: u32, mut result: FetchResult, first_piece: usize) {
        let range = first_piece..self.pieces.len();
        result.records_bytes = self.pieces[range.clone()].iter().map(|piece| piece.len()).sum();
        self.bytes += result.records_bytes;
        self.failed |= !result.may_have_records();
        let pieces = (range.start as u32, range.end as u32);
        let aborted = (self.aborted.len() as u32, self.aborted.len() as u32);
        self.entries.push(Entry {
            index,
            result,
            pieces,
            files: (0, 0),
            is_shared: false,
            aborted,
        });
    }

    /// Attaches ranges of files to the partition result that was added last. Each comes with the
    /// number of that result's buffers that precede it.
    pub(crate) fn add_files(&mut self, files: impl Iterator<Item = (usize, FileRange)>) {
        let entry = self.entries.last_mut().expect("the caller has pushed an entry");
        entry.files.0 = self.files.len() as u32;
        for (before, range) in files {
            entry.result.records_bytes += range.len();
            self.bytes += range.len();
            self.shared_bytes += range.len();
            self.files.push((entry.pieces.0 as usize + before, range));
        }
        entry.files.1 = self.files.len() as u32;
    }

    /// Appends the records of one of these results to those of a response.
    pub(crate) fn append_records(
        &self,
        entry: &Entry,
        pieces: &mut Vec<SharedBytes>,
        files: &mut Vec<(usize, FileRange)>,
    ) {
        let (first, last) = (entry.pieces.0 as usize, entry.pieces.1 as usize);
        let ranges = &self.files[entry.files.0 as usize..entry.files.1 as usize];
        files.extend(ranges.iter().map(|(at, range)| (pieces.len() + at - first, range.clone())));
        pieces.extend_from_slice(&self.pieces[first..last]);
    }

    /// Records that all records of the partition result that was added last are in the tail cache.
    pub(crate) fn mark_shared(&mut self) {
        let entry = self.entries.last_mut().expect("the caller has pushed an entry");
        entry.is_shared = true;
        self.shared_bytes += entry.result.records_bytes;
    }
}

/// The prefix of a batch header that contains the batch's length and offsets.
type Head = [u8; 27];

/// The position and header prefix of each batch in these bytes. The last batch may be partial.
pub(super) fn heads(mut pieces: &[SharedBytes]) -> impl Iterator<Item = (usize, Head)> {
    let (mut next, mut passed) = (Some(0), 0);
    std::iter::from_fn(move || {
        let at = next?;
        while passed + pieces.first()?.len() <= at {
            passed += pieces[0].len();
            pieces = &pieces[1..];
        }
        let rest = &pieces[0][at - passed..];
        let head = rest.first_chunk().copied().or_else(|| {
            let mut bytes = rest.iter().chain(pieces[1..].iter().flat_map(|piece| piece.iter()));
            let mut head = Head::default();
            for place in &mut head {
                *place = *bytes.next()?;
            }
            Some(head)
        })?;
        next = RecordBatch::total_bytes(&head).map(|bytes| at + bytes);
        Some((at, head))
    })
}

/// The base offset of the first batch in these bytes, and the offset after the last batch.
fn span_of(pieces: &[SharedBytes]) -> Option<(Offset, Offset)> {
    let mut span = None;
    for (_, head) in heads(pieces) {
        RecordBatch::total_bytes(&head)?;
        let base = i64::from_be_bytes(head[..8].try_into().expect("8 bytes"));
        let delta = i32::from_be_bytes(head[23..].try_into().expect("4 bytes"));
        let (first, _) = *span.get_or_insert((Offset(base), Offset(base)));
        span = Some((first, Offset(base.saturating_add(i64::from(delta) + 1))));
    }
    span
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_counts_as_caught_up_only_if_it_reaches_the_visible_end_of_its_partitions() {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(&[7; 40]), &[]);
        let batch = SharedBytes::copy_of(builder.finish(model::Compression::None));
        let part_of = |last_stable_offset, high_watermark| {
            let mut part = ShardPart::default();
            part.pieces.push(batch.clone());
            let none = FetchResult::refused(model::ErrorCode::None);
            part.push(0, FetchResult { high_watermark, last_stable_offset, ..none }, 0);
            part
        };
        let seen = |part: &ShardPart, read_committed| {
            part.tail(read_committed).map(|tail| (tail.ends, tail.has_several_batches))
        };
        assert_eq!(seen(&ShardPart::default(), false), None);
        let mut part = part_of(1, 1);
        assert_eq!(seen(&part, false), Some((1, false)));
        part.others.push(Box::new(part_of(1, 5)));
        assert_eq!([seen(&part, true), seen(&part, false)], [Some((6, true)), None]);
    }

    #[test]
    fn partial_last_batch_is_dropped_however_the_records_are_split_into_buffers() {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(&[7; 40]), &[]);
        let batch = builder.finish(model::Compression::None).to_vec();
        let log = batch.repeat(3);
        for (read, piece_bytes) in
            (1..=log.len()).flat_map(|read| [(read, 5), (read, batch.len()), (read, 999)])
        {
            let mut part = ShardPart::default();
            part.pieces.push(SharedBytes::copy_of(b"of another partition"));
            part.pieces.extend(log[..read].chunks(piece_bytes).map(SharedBytes::copy_of));
            part.drop_partial_batch(1, read);
            let left: Vec<u8> = part.pieces[1..].iter().flat_map(|piece| piece.to_vec()).collect();
            // A partial batch stays if it is the only one, or if its header prefix is incomplete.
            let stays = read < batch.len() || read % batch.len() < size_of::<Head>();
            assert_eq!(left, log[..if stays { read } else { read - read % batch.len() }]);
        }
    }
}
