//! Path: hot. Reads the partitions of a Fetch request that this shard owns, from memory or disk.

use crate::api::data::list_offsets::READ_COMMITTED;
use crate::cluster::peers::ANY_REPLICA;
use crate::fetch::empty_batches;
use crate::fetch::pending_requests::Token;
use crate::fetch::replica_sessions;
use crate::fetch::shard_part::ShardPart;
use crate::network::fetch_memory::Fetcher;
use crate::network::request::Request;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::{IdleSession, Role};
use crate::remote_storage::reads;
use crate::replication::leader_throttle;
use crate::replication::replica_selector;
use crate::shard::placement::{RoutedImage, Router};
use crate::shard::shard::Shard;
use config::logging::event;
use model::ErrorCode::NotLeaderOrFollower;
use model::{BrokerId, ErrorCode, Offset, TopicPartition};
use remote_storage::admission::{ConsumerId, Fetch};
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use std::hint::black_box;
use std::rc::Rc;
use std::time::Duration;
use storage::{Delivery, FetchBounds, FetchRead};
use wire::fetch::{EpochEnd, FetchPartition, FetchRequest, FetchResult};
use wire::fetch_reference::ThroughBucket;

/// The buffers of a fetch's disk reads may hold twice its byte limit plus this amount.
const EXTRA_BUFFER_BYTES: usize = 1024 * 1024;

/// The number of partitions that one fetch reads from disk in parallel on a shard.
const READS_AT_A_TIME: usize = 12;

/// No read from disk starts once less than this fraction of the response size is left.
const LEFT_DIVISOR: usize = 32;

/// A fetch that has records reads no more after this time, so that it stays within its client's timeout.
const DISK_TIME_MAX: Duration = Duration::from_secs(1);

/// The number of partitions that a wide fetch prefetches at a time.
const PREFETCHED: usize = 32;

/// The parameters of one shard's read for a fetch.
#[derive(Clone, Copy)]
pub(super) struct ReadParams {
    pub(super) token: Token,
    /// The reader for which records are downloaded from the bucket.
    pub(super) consumer: ConsumerId,
    pub(super) bytes_max: usize,
    /// Whether `bytes_max` is only this shard's initial portion of the response size. A shard that
    /// may need more reports that instead of reading. See
    /// [`crate::fetch::allowance::Allowance::is_provisional`].
    pub(super) is_provisional: bool,
    /// Whether to register the fetch as a waiter with the partitions that have too little data.
    pub(super) wait: bool,
    /// Whether this read repeats the read of a waiting fetch because its partitions have advanced.
    pub(super) is_refresh: bool,
    /// The consumer's session that idle partitions notify of their next change, if any.
    pub(super) session: Option<i32>,
}

impl ReadParams {
    /// The bytes of records that the read may hold in memory now.
    fn memory_max(self, shard: &Shard, fetch: &FetchRequest<'_>) -> usize {
        self.bytes_max.min(shard.node.fetch_memory.available(Fetcher::of(fetch)))
    }
}

/// Counts the memory of a finished read, which had `memory_max`, and reports what it has lacked.
fn hold_memory(shard: &Shard, fetch: &FetchRequest<'_>, memory_max: usize, part: &mut ShardPart) {
    let (memory, held) = (&shard.node.fetch_memory, part.memory_bytes());
    part.hold(memory, Fetcher::of(fetch), held);
    if part.lacking_bytes > 0 {
        let wanted = (held + part.lacking_bytes).min(fetch.max_bytes.max(0) as usize);
        memory.on_shrunk(memory_max, wanted, clock::now());
    }
}

/// An upper bound on the bytes that this shard could return for a fetch if only the per-partition
/// limits applied.
fn demand(shard: &Shard, image: &RoutedImage, fetch: &FetchRequest<'_>) -> usize {
    let mut router = image.router();
    let behind = fetch.partitions().filter(|requested| {
        let hosted = owned(shard, &mut router, fetch, requested).and_then(|(_, hosted)| hosted);
        hosted.is_some_and(|hosted| Offset(requested.fetch_offset) < hosted.log.log_end())
    });
    behind.map(|requested| usize::try_from(requested.partition_max_bytes).unwrap_or(0)).sum()
}

/// Postpones this shard's read to the fetch's second round of reads if its initial portion of the
/// response size may be too small. Records the bytes that it needs in `part`, and returns whether
/// the read is postponed.
pub(super) fn defer(
    shard: &Shard,
    image: &RoutedImage,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
    part: &mut ShardPart,
) -> bool {
    let demand = params.is_provisional.then(|| demand(shard, image, fetch));
    part.demand = demand.filter(|demand| *demand > params.bytes_max).unwrap_or(0);
    part.demand > 0
}

/// Reads this shard's partitions of a fetch from memory. Returns false, and keeps none of their
/// records, if the read needs the disk or uses up the shard's initial portion of the response size.
pub(super) fn read_cached(
    shard: &Shard,
    image: &RoutedImage,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
    part: &mut ShardPart,
) -> bool {
    let (before, memory_max) = (part.mark(), params.memory_max(shard, fetch));
    let mut router = image.router();
    let (mut partitions, mut ahead) = (fetch.partitions(), (fetch.partitions(), image.router()));
    for index in 0.. {
        let Some(requested) = partitions.next() else { break };
        if index % PREFETCHED == 0 && fetch.partition_count > 4 * PREFETCHED {
            prefetch(shard, &mut ahead);
        }
        let first_piece = part.pieces.len();
        match start_read(shard, &mut router, (fetch, &requested, index), (params, memory_max), part)
        {
            Started::Finished => {}
            Started::Cached(read, bytes)
                if bytes == 0
                    || !params.is_provisional
                    || part.bytes + bytes < params.bytes_max =>
            {
                read.finish(part, fetch, params, first_piece);
            }
            Started::Cached(..) | Started::Deferred | Started::NeedsDisk(_) => {
                part.roll_back(before);
                return false;
            }
        }
    }
    hold_memory(shard, fetch, memory_max, part);
    true
}

/// Loads the state of the next partitions into the CPU's cache. Their reads would each wait for a
/// chain of cache misses, whereas the misses of these short loops overlap.
fn prefetch<'a>(
    shard: &Shard,
    (partitions, router): &mut (impl Iterator<Item = FetchPartition<'a>>, Router<'a>),
) {
    let mut ids = [None; PREFETCHED];
    for id in &mut ids {
        let Some(requested) = partitions.next() else { break };
        *id = router
            .route(requested.topic, requested.partition)
            .ok()
            .filter(|(_, owner)| *owner == shard.id());
    }
    let all = shard.hosted.borrow();
    let found = ids.map(|id| all.get(&id?.0));
    for hosted in found.iter().flatten() {
        let high_watermark = hosted.leader.borrow().high_watermark();
        black_box((Rc::strong_count(hosted), hosted.role(), hosted.tier.start(), high_watermark));
    }
    for hosted in found.iter().flatten() {
        black_box((hosted.log.is_offline(), hosted.log.log_start()));
    }
}

/// The state of one partition's read after the steps that need no disk.
enum Started {
    /// The partition belongs to another shard, or its result has been added.
    Finished,
    /// This number of bytes was read from memory. The records are the last buffers in
    /// `ShardPart::pieces`.
    Cached(PartitionRead, usize),
    /// The records are only on disk.
    NeedsDisk(PartitionRead),
    /// The records are in the bucket. Their read needs the shard's final byte limit, and must be able
    /// to wait for further chunks. Neither a first round of reads nor a refresh offers both.
    Deferred,
}

/// Validates the fetch of one partition, and reads its records if they are in memory.
#[inline(always)]
fn start_read<'a>(
    shard: &Shard,
    router: &mut Router<'a>,
    (fetch, requested, index): (&FetchRequest<'_>, &FetchPartition<'a>, usize),
    (params, memory_max): (ReadParams, usize),
    part: &mut ShardPart,
) -> Started {
    let Some((id, hosted)) = owned(shard, router, fetch, requested) else {
        return Started::Finished;
    };
    let Some(hosted) = hosted else {
        part.push(
            index as u32,
            FetchResult::refused(shard.unavailable_error(id)),
            part.pieces.len(),
        );
        return Started::Finished;
    };
    let (result, below) = check_partition(shard, &hosted, requested, fetch, params, part);
    let mut offset = Offset(requested.fetch_offset);
    if offset >= below {
        // Most partitions of a wide fetch have nothing new.
        if let Some(session_id) = params.session {
            hosted
                .watch(shard, IdleSession { broker: None, shard: params.token.shard, session_id });
        }
        part.push(index as u32, result, part.pieces.len());
        wait_unless_enough(&hosted, part, fetch, params);
        return Started::Finished;
    }
    if is_client(fetch) && hosted.is_remote(offset) {
        offset = reads::skip_empty_chunks(shard, &hosted, params.consumer, (offset, below));
    }
    let limit = |max: usize, used: usize| {
        let (left, wanted) = (max.saturating_sub(used), requested.partition_max_bytes.max(0));
        // The first batch of a response is returned whatever its size.
        (result.may_have_records() && (left > 0 || part.bytes == 0))
            .then(|| left.min(wanted as usize))
    };
    let bytes_max = limit(params.bytes_max, part.bytes);
    let memory_bytes_max = bytes_max.min(limit(memory_max, part.memory_bytes()));
    let bounds = FetchBounds {
        below,
        bytes_max: bytes_max.unwrap_or(0),
        memory_bytes_max,
        is_first: part.bytes == 0,
        is_background: fetch.replica_id < 0
            || offset.0 < result.high_watermark && fetch.through_bucket == ThroughBucket::No,
        // Each further response would take another round trip through the store.
        spans_segments: is_through_bucket(fetch),
        until: Nanos(u64::MAX),
    };
    let (index, found) = (index as u32, FetchRead { files: Vec::new(), end: offset });
    let (pieces, cached_max) = (Vec::new(), None);
    let read = PartitionRead { index, hosted, result, offset, bounds, pieces, found, cached_max };
    if read.hosted.is_remote(offset) {
        if params.is_provisional || params.is_refresh {
            return Started::Deferred;
        }
        read.finish_remote(shard, part, (fetch, requested), params);
        return Started::Finished;
    }
    if bytes_max.is_none() {
        return Started::Cached(read, 0);
    }
    let is_full = params.bytes_max.saturating_sub(part.bytes) < params.bytes_max / LEFT_DIVISOR;
    read.try_tail_cache(fetch, is_full, part)
}

/// Whether a fetch is from a client. Followers and repairs need the batches as they are stored.
fn is_client(fetch: &FetchRequest<'_>) -> bool {
    fetch.replica_id < 0 && fetch.replica_id != ANY_REPLICA
}

/// Whether a follower's response may travel through the bucket.
pub(super) fn is_through_bucket(fetch: &FetchRequest<'_>) -> bool {
    fetch.replica_id >= 0 && fetch.through_bucket != ThroughBucket::No
}

/// The read of one partition.
struct PartitionRead {
    index: u32,
    hosted: Hosted,
    result: FetchResult,
    offset: Offset,
    bounds: FetchBounds,
    /// The records, if they came from disk.
    pieces: Vec<SharedBytes>,
    found: FetchRead,
    /// The limit of the read, if the records came from the tail cache.
    cached_max: Option<usize>,
}

impl PartitionRead {
    /// Appends the records to `part.pieces` if the tail cache has them. `is_full` says that the
    /// response has no room worth a read from disk.
    fn try_tail_cache(
        mut self,
        fetch: &FetchRequest<'_>,
        is_full: bool,
        part: &mut ShardPart,
    ) -> Started {
        let (log, FetchBounds { below, bytes_max, memory_bytes_max, .. }) =
            (&self.hosted.log, self.bounds);
        // References to the tail cache need no memory, unless they may have to become copies.
        let may_copy = || {
            is_client(fetch) && log.may_have_empty_batch(self.offset)
                || log.home().cache_is_over_budget()
        };
        let is_limited = memory_bytes_max != Some(bytes_max) && may_copy();
        let max = if is_limited { memory_bytes_max } else { Some(bytes_max) };
        let first_piece = part.pieces.len();
        match max.and_then(|max| log.read_tail(self.offset, max, below, &mut part.pieces)) {
            // The cached read has ended with its segment.
            Some(cached)
                if self.bounds.spans_segments && cached.end < below && Some(cached.bytes) < max =>
            {
                part.pieces.truncate(first_piece);
                Started::NeedsDisk(self)
            }
            Some(cached) => {
                (self.found.end, self.cached_max) = (cached.end, max);
                Started::Cached(self, cached.bytes)
            }
            // Without memory, only a response that has ranges of files already looks for more.
            None if is_full || memory_bytes_max.is_none() && part.memory_bytes() == part.bytes => {
                Started::Cached(self, 0)
            }
            None => Started::NeedsDisk(self),
        }
    }

    async fn read_disk(&mut self, delivery: Delivery) {
        let read =
            self.hosted.log.read_for_fetch(self.offset, self.bounds, delivery, &mut self.pieces);
        let read = read.await.map(|found| self.found = found);
        if let Err(error) = read {
            let error = with_remedy(&error);
            self.hosted.warn_limited(&event!(
                "Failed to read the log.",
                offset = self.offset,
                error = error
            ));
            self.result = FetchResult::refused(ErrorCode::KafkaStorageError);
        }
    }

    /// Adds the partition's result to `part`, this shard's results for the fetch. The buffers in
    /// `part.pieces` from `first_piece` on are the partition's records.
    fn finish(
        mut self,
        part: &mut ShardPart,
        fetch: &FetchRequest<'_>,
        params: ReadParams,
        first_piece: usize,
    ) {
        if self.hosted.is_remote(self.offset) {
            // An eviction during the read has dropped the aborted transactions of these records.
            // The response goes out at once, and the next fetch reads from the bucket.
            part.pieces.truncate(first_piece);
            self.found.files.clear();
            part.respond_now = true;
        }
        // Ranges of files have only whole batches with records, and so have the buffers before them.
        let last = first_piece + self.found.files.last().map_or(0, |(before, _)| *before);
        let mut is_shared = self.cached_max.is_some();
        if part.pieces.len() > last {
            if is_client(fetch) && self.hosted.log.may_have_empty_batch(self.offset) {
                let producers = self.hosted.producers.borrow();
                is_shared &=
                    !empty_batches::omit(&mut part.pieces, last, &producers, fetch.version);
            }
            let mut is_whole = self.cached_max.is_none_or(|max| part.keep_within(first_piece, max));
            if fetch.replica_id >= 0 {
                part.drop_partial_batch(last, self.cached_max.unwrap_or(0));
                is_whole &= !self.found.files.is_empty() || part.shorten_gap(last, self.offset);
            }
            if !is_whole {
                self.found.end = self.offset;
            }
            is_shared = is_shared && !part.unpin_slabs(&self.hosted.log, first_piece);
        }
        let has_records = self.add_result(part, fetch, params, first_piece);
        if is_shared {
            part.mark_shared();
        }
        if has_records && fetch.isolation_level == READ_COMMITTED {
            let (producers, end) = (self.hosted.producers.borrow(), self.found.end);
            part.collect_aborted(&producers, (self.offset, end), end >= self.bounds.below);
        }
    }

    /// Adds the result of a partition whose requested records are in the bucket to `part`, with
    /// those records that are already in the download cache.
    fn finish_remote(
        mut self,
        shard: &Shard,
        part: &mut ShardPart,
        (fetch, requested): (&FetchRequest<'_>, &FetchPartition<'_>),
        params: ReadParams,
    ) {
        let (first_piece, mut aborted) = (part.pieces.len(), Vec::new());
        let consumer = params.consumer;
        // A partition is requested even if the response is full, because the next one will take it.
        if self.result.may_have_records() {
            let [bytes_max, partition_bytes_max] =
                [fetch.max_bytes, requested.partition_max_bytes].map(|it| it.max(0) as usize);
            let wanted =
                Fetch { consumer, number: params.token.number(), bytes_max, partition_bytes_max };
            match reads::request(shard, &self.hosted, wanted, self.offset) {
                Ok(wait_max) => part.wait_max = wait_max.or(part.wait_max),
                Err(error) => self.result = FetchResult::refused(error),
            }
        }
        if let Some(bytes_max) = self.bounds.memory_bytes_max
            && self.result.may_have_records()
        {
            let (hosted, offsets) = (&self.hosted, (self.offset, self.bounds.below));
            if !(params.wait && reads::awaits_more(shard, hosted, consumer, offsets, bytes_max)) {
                let out = &mut part.pieces;
                aborted =
                    reads::read_cached(shard, hosted, Some(consumer), offsets, bytes_max, out);
            }
            if is_client(fetch) {
                let producers = self.hosted.producers.borrow();
                empty_batches::omit(&mut part.pieces, first_piece, &producers, fetch.version);
            }
            part.keep_within(first_piece, bytes_max);
        }
        if fetch.replica_id >= 0 {
            part.shorten_gap(first_piece, self.offset);
        }
        if self.add_result(part, fetch, params, first_piece)
            && fetch.isolation_level == READ_COMMITTED
        {
            part.add_aborted(&aborted);
        }
    }

    /// Adds the result to `part`, and returns whether it has records.
    ///
    /// This is the one place that decides whether a fetch waits for a partition. If the read ended
    /// before the readable records did, for whatever limit, waiting would add nothing to it.
    fn add_result(
        &mut self,
        part: &mut ShardPart,
        fetch: &FetchRequest<'_>,
        params: ReadParams,
        first_piece: usize,
    ) -> bool {
        let (has_files, before) = (!self.found.files.is_empty(), part.bytes);
        let has_records = part.pieces.len() > first_piece || has_files;
        part.push(self.index, self.result, first_piece);
        let FetchBounds { below, bytes_max, memory_bytes_max, .. } = self.bounds;
        if has_files {
            part.add_files(self.found.files.drain(..));
        } else if self.found.end < below
            && self.cached_max.or(memory_bytes_max).unwrap_or(0) < bytes_max
        {
            part.lacking_bytes += bytes_max.saturating_sub(part.bytes - before);
        }
        // An empty response still waits, for example for a download, or its client would spin.
        part.has_more |= self.found.end < self.bounds.below && part.bytes > 0;
        part.respond_now |= part.has_more;
        wait_unless_enough(&self.hosted, part, fetch, params);
        has_records
    }
}

/// Registers the fetch with a partition, unless the results so far already end its wait.
#[inline(always)]
fn wait_unless_enough(
    hosted: &Hosted,
    part: &ShardPart,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
) {
    if params.wait && !part.is_enough(fetch.min_bytes) {
        match fetch.replica_id {
            0.. => hosted.wait_for_written(params.token),
            _ => hosted.wait_for_records(params.token),
        }
    }
}

/// Reads this shard's partitions of a fetch. Records that are not in memory are read from disk,
/// several partitions at a time.
pub(super) async fn read_with_disk(
    shard: &Shard,
    image: &RoutedImage,
    (request, fetch): (&Request, &FetchRequest<'_>),
    params: ReadParams,
    part: &mut ShardPart,
) {
    let is_encrypted = shard.node.listeners[usize::from(request.listener)].protocol.has_tls();
    let fetcher = Fetcher::of(fetch);
    let delivery = if fetch.through_bucket != ThroughBucket::No {
        Delivery::InMemory
    } else if shard.node.config.fetch.checks_crcs || is_encrypted || fetcher == Fetcher::Follower {
        Delivery::ZeroCopy
    } else {
        Delivery::ZeroCopyUnverified
    };
    // The memory is reserved first, because other fetches read while this one waits for the disk.
    let (memory, memory_max) = (&shard.node.fetch_memory, params.memory_max(shard, fetch));
    let params = ReadParams { is_provisional: false, ..params };
    part.hold(memory, fetcher, memory_max.min(demand(shard, image, fetch)));
    // Even a few records pin the whole buffer that was read to find them.
    let mut buffer_budget = 2 * memory_max + EXTRA_BUFFER_BYTES;
    let (mut queued, until) = (Vec::<PartitionRead>::new(), clock::now() + DISK_TIME_MAX);
    let mut router = image.router();
    for (index, requested) in fetch.partitions().enumerate() {
        let wanted = usize::try_from(requested.partition_max_bytes).unwrap_or(0);
        let reserved: usize = queued.iter().map(|read| read.bounds.bytes_max).sum();
        // The first partition with records is read alone, because its first batch may exceed the
        // limits. Later ones are queued while all of them would fit.
        let fits = part.bytes + reserved + wanted <= params.bytes_max
            && part.memory_bytes() + reserved + wanted <= memory_max;
        if !queued.is_empty() && (part.bytes == 0 || !fits || queued.len() == READS_AT_A_TIME) {
            read_queued(&mut queued, (fetch, delivery), params, part, &mut buffer_budget).await;
        }
        let first_piece = part.pieces.len();
        match start_read(shard, &mut router, (fetch, &requested, index), (params, memory_max), part)
        {
            Started::Finished | Started::Deferred => {}
            Started::NeedsDisk(mut read)
                if buffer_budget > 0 && (part.bytes == 0 || clock::now() < until) =>
            {
                read.bounds.until = until;
                queued.push(read);
            }
            Started::NeedsDisk(read) | Started::Cached(read, _) => {
                read.finish(part, fetch, params, first_piece);
            }
        }
    }
    read_queued(&mut queued, (fetch, delivery), params, part, &mut buffer_budget).await;
    hold_memory(shard, fetch, memory_max, part);
}

/// Reads the queued partitions in parallel, and subtracts their memory from `buffer_budget`.
async fn read_queued(
    queued: &mut Vec<PartitionRead>,
    (fetch, delivery): (&FetchRequest<'_>, Delivery),
    params: ReadParams,
    part: &mut ShardPart,
    buffer_budget: &mut usize,
) {
    runtime::all(queued.iter_mut().map(|read| read.read_disk(delivery)).collect()).await;
    for mut read in queued.drain(..) {
        let (first_piece, held) =
            (part.pieces.len(), read.pieces.iter().map(SharedBytes::held_bytes));
        *buffer_budget = buffer_budget.saturating_sub(held.sum());
        part.pieces.append(&mut read.pieces);
        read.finish(part, fetch, params, first_piece);
    }
}

type Hosted = Rc<crate::partitions::hosted_partition::HostedPartition>;

#[inline(always)]
fn owned<'a>(
    shard: &Shard,
    router: &mut Router<'a>,
    fetch: &FetchRequest<'_>,
    requested: &FetchPartition<'a>,
) -> Option<(TopicPartition, Option<Hosted>)> {
    let (id, owner) = router.route(requested.topic, requested.partition).ok()?;
    let hosted = || match fetch.may_read_followers() {
        true => shard.replica(id),
        false => shard.hosted(id),
    };
    (owner == shard.id()).then(|| (id, hosted()))
}

/// Validates the fetch of one partition. Returns its result without records, and the exclusive
/// upper bound of the offsets that may be read.
#[inline(always)]
fn check_partition(
    shard: &Shard,
    hosted: &Hosted,
    requested: &FetchPartition<'_>,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
    part: &mut ShardPart,
) -> (FetchResult, Offset) {
    let replica_check = (fetch.replica_id >= 0)
        .then(|| check_replica_fetch(shard, hosted, requested, fetch, params));
    if let Some(Err(error)) = replica_check {
        return (FetchResult::refused(error), Offset::ZERO);
    }
    let last_stable = hosted.last_stable_offset();
    let leader = hosted.leader.borrow();
    if hosted.log.is_offline() {
        return (FetchResult::refused(ErrorCode::KafkaStorageError), Offset::ZERO);
    }
    let diverging = replica_check.and_then(Result::ok).flatten();
    // A waiting fetch's repeated read reports no high watermark, as its request may have ended.
    part.respond_now |= replica_check.is_some()
        && !params.is_refresh
        && hosted.report_high_watermark(shard, BrokerId(fetch.replica_id));
    let (from, epoch) = (Offset(requested.fetch_offset), requested.current_leader_epoch);
    let readable_end = match fetch.isolation_level {
        READ_COMMITTED => hosted.producers.borrow().read_committed_end(from, last_stable),
        _ => Ok(leader.high_watermark()),
    };
    let checked = match diverging {
        // This replica's producer state is incomplete, so it cannot list the aborted transactions.
        None if fetch.isolation_level == READ_COMMITTED && hosted.awaits_repair() => {
            Err(NotLeaderOrFollower)
        }
        None if hosted.role() == Role::Follower => {
            replica_selector::check_follower(shard, hosted, from, readable_end.ok(), epoch)
        }
        // During a deletion the log start offset rises at once, but `leader` is updated only after
        // the files are removed.
        None if from < hosted.log_start() && leader.check_epoch(epoch).is_ok() => {
            Err(ErrorCode::OffsetOutOfRange)
        }
        None if may_be_from_successor(shard, hosted, fetch, from) => Err(NotLeaderOrFollower),
        None => leader.check_fetch(from, epoch).map_err(partition::FetchError::error_code),
        Some(_) => Ok(()),
    };
    let checked = checked.inspect_err(|error| count_if_below_start(hosted, from, *error));
    let checked = checked.and(readable_end.map(drop));
    let may_redirect = checked.is_ok() && fetch.replica_id < 0 && !fetch.rack_id.is_empty();
    let result = FetchResult {
        error: checked.err().unwrap_or(ErrorCode::None),
        high_watermark: leader.high_watermark().0,
        last_stable_offset: last_stable.0,
        log_start_offset: leader.log_start().0,
        diverging,
        preferred_read_replica: may_redirect
            .then(|| replica_selector::preferred_read_replica(shard, hosted, fetch.rack_id, from))
            .flatten(),
        records_bytes: 0,
    };
    if replica_sessions::is_full_scan(fetch) && replica_sessions::is_idle(requested, &result) {
        hosted.wait_idle(shard, idle_follower(fetch, params), from);
    }
    let below = match replica_check {
        Some(_) if gets_no_records_now(shard, hosted, fetch, from) => from,
        // A follower may read all written records, because a disk error never rolls them back.
        Some(_) => leader.written(),
        None => readable_end.unwrap_or(from),
    };
    (result, below)
}

/// Counts a consumer's fetch that has failed because its records were deleted.
fn count_if_below_start(hosted: &Hosted, from: Offset, error: ErrorCode) {
    if error == ErrorCode::OffsetOutOfRange && from < hosted.log_start() {
        hosted.fetches_below_start.update(|count| count + 1);
    }
}

/// Whether a follower is throttled, or waits for the next upload to the bucket.
fn gets_no_records_now(
    shard: &Shard,
    hosted: &Hosted,
    fetch: &FetchRequest<'_>,
    from: Offset,
) -> bool {
    fetch.through_bucket == ThroughBucket::Later
        || leader_throttle::is_throttled(shard, hosted, from)
}

/// Whether a newer leader may have served this offset to the consumer. OFFSET_OUT_OF_RANGE from
/// this possibly stale leader would make the consumer reset its position.
fn may_be_from_successor(
    shard: &Shard,
    hosted: &Hosted,
    fetch: &FetchRequest<'_>,
    from: Offset,
) -> bool {
    fetch.replica_id < 0
        && from > hosted.log.log_end()
        && hosted.has_followers()
        && shard.node.is_session_expired()
}

/// Validates a replica fetch. Returns the diverging epoch if the follower's log diverges (KIP-595).
/// Otherwise it records that the follower has all records below the fetch offset.
fn check_replica_fetch(
    shard: &Shard,
    hosted: &Hosted,
    requested: &FetchPartition<'_>,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
) -> Result<Option<EpochEnd>, ErrorCode> {
    let from = Offset(requested.fetch_offset);
    let checked = hosted.leader.borrow().check_epoch(requested.current_leader_epoch);
    checked.map_err(partition::FetchError::error_code)?;
    if let Some(last) = requested.last_fetched_epoch {
        let (epoch, end) = hosted.end_of_epoch(last);
        if epoch < last || end < from {
            return Ok(Some(EpochEnd { epoch: epoch.0, end_offset: end.0 }));
        }
    }
    if from < hosted.log_start() || from > hosted.log.log_end() {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let replica = (BrokerId(fetch.replica_id), fetch.replica_epoch);
    if !params.is_refresh {
        // A waiting fetch's repeated read carries no new follower position, and an update would
        // wake parked fetches while one of them is borrowed.
        let follower_offsets = Offset(requested.log_start_offset)..from;
        hosted.on_fetched(shard, replica, params.token.number(), follower_offsets)?;
    }
    Ok(None)
}

fn idle_follower(fetch: &FetchRequest<'_>, params: ReadParams) -> IdleSession {
    let (broker, session_id) = (Some(BrokerId(fetch.replica_id)), fetch.session_id);
    IdleSession { broker, shard: params.token.shard, session_id }
}
