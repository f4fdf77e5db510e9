//! Path: hot. Reads the partitions of a Fetch request that this shard owns, from memory or disk.

use crate::api::data::list_offsets::READ_COMMITTED;
use crate::fetch::pending_requests::Token;
use crate::fetch::replica_sessions;
use crate::fetch::shard_part::ShardPart;
use crate::network::request::Request;
use crate::observe::partition_log::with_remedy;
use crate::partitions::hosted_partition::{IdleFollower, Role};
use crate::remote_storage::reads;
use crate::replication::leader_throttle;
use crate::replication::replica_selector;
use crate::shard::placement::RoutedImage;
use crate::shard::shard::Shard;
use config::logging::event;
use model::ErrorCode::NotLeaderOrFollower;
use model::{BrokerId, ErrorCode, Offset, TopicPartition};
use runtime::buffer::SharedBytes;
use std::rc::Rc;
use storage::{FetchRead, FileRecords, Read};
use wire::fetch::{EpochEnd, FetchPartition, FetchRequest, FetchResult};
use wire::fetch_reference::ThroughBucket;

/// The buffers of a fetch's disk reads may hold twice its byte limit plus this amount.
const EXTRA_BUFFER_BYTES: usize = 1024 * 1024;

/// The number of partitions that one fetch reads from disk in parallel on a shard.
const READS_AT_A_TIME: usize = 12;

/// The parameters of one shard's read for a fetch.
#[derive(Clone, Copy)]
pub(super) struct ReadParams {
    pub(super) token: Token,
    pub(super) bytes_max: usize,
    /// Whether `bytes_max` is only this shard's initial portion of the response size. A shard that
    /// may need more reports that instead of reading. See
    /// [`crate::fetch::allowance::Allowance::is_provisional`].
    pub(super) is_provisional: bool,
    /// Whether to register the fetch as a waiter with the partitions that have too little data.
    pub(super) wait: bool,
    /// Whether this read repeats the read of a waiting fetch because its partitions have advanced.
    pub(super) is_refresh: bool,
}

impl ReadParams {
    /// Lowers the read's byte limit to the fetch memory that the broker has available now.
    pub(super) fn within_memory(self, shard: &Shard) -> Self {
        Self { bytes_max: self.bytes_max.min(shard.node.fetch_memory.available()), ..self }
    }
}

/// An upper bound on the bytes that this shard could return for a fetch if only the per-partition
/// limits applied.
fn demand(shard: &Shard, image: &RoutedImage, fetch: &FetchRequest<'_>) -> usize {
    let has_records = |requested: &FetchPartition<'_>| {
        let hosted = owned(shard, image, fetch, requested).and_then(|(_, hosted)| hosted);
        hosted.is_some_and(|hosted| Offset(requested.fetch_offset) < hosted.log.log_end())
    };
    let behind = fetch.partitions().filter(has_records);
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
    let (before, params) = (part.mark(), params.within_memory(shard));
    for (index, requested) in fetch.partitions().enumerate() {
        let first_piece = part.pieces.len();
        match start_read(shard, image, (fetch, &requested, index), params, part) {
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
    part.hold(&shard.node.fetch_memory, part.bytes);
    true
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
    /// The records are in the bucket. They are read in the fetch's second round of reads, in which
    /// the shard has its final byte limit.
    Deferred,
}

/// Validates the fetch of one partition, and reads its records if they are in memory.
#[inline(always)]
fn start_read(
    shard: &Shard,
    image: &RoutedImage,
    (fetch, requested, index): (&FetchRequest<'_>, &FetchPartition<'_>, usize),
    params: ReadParams,
    part: &mut ShardPart,
) -> Started {
    let Some((id, hosted)) = owned(shard, image, fetch, requested) else {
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
    let offset = Offset(requested.fetch_offset);
    if hosted.is_remote(offset) {
        if params.is_provisional {
            return Started::Deferred;
        }
        read_remote(shard, &hosted, (fetch, requested, index), (result, below), params, part);
        return Started::Finished;
    }
    let budget = budget(requested, params, part).filter(|_| result.may_have_records());
    let cached = budget.map(|max| hosted.log.read_cached(offset, max, below, &mut part.pieces));
    let (index, bytes_max) = (index as u32, budget.unwrap_or(0));
    let (pieces, found) = (Vec::new(), FetchRead::default());
    let read = PartitionRead { index, hosted, result, offset, below, bytes_max, pieces, found };
    match cached.unwrap_or(Read::Bytes(0)) {
        Read::Bytes(bytes) => Started::Cached(read, bytes),
        Read::Miss => Started::NeedsDisk(read),
    }
}

/// Adds the result of a partition whose requested records are in the bucket to `part`, with those
/// records that are already in the download cache.
fn read_remote(
    shard: &Shard,
    hosted: &Hosted,
    (fetch, requested, index): (&FetchRequest<'_>, &FetchPartition<'_>, usize),
    (mut result, below): (FetchResult, Offset),
    params: ReadParams,
    part: &mut ShardPart,
) {
    let (first_piece, offset) = (part.pieces.len(), Offset(requested.fetch_offset));
    let mut aborted = Vec::new();
    if let Some(bytes_max) = budget(requested, params, part).filter(|_| result.may_have_records()) {
        match reads::read_cached(shard, hosted.id, (offset, below), bytes_max, &mut part.pieces) {
            Ok(found) => aborted = found,
            Err(error) => result = FetchResult::refused(error),
        }
        part.keep_within(first_piece, bytes_max);
    }
    if part.pieces.len() == first_piece {
        return finish(part, hosted, fetch, params, index as u32, result, (first_piece, None));
    }
    if fetch.replica_id >= 0 {
        part.shorten_gap(first_piece, offset);
    }
    part.push(index as u32, result, first_piece);
    // More records exist, so the response does not wait for `min_bytes`.
    part.respond_now = true;
    if fetch.isolation_level == READ_COMMITTED {
        part.add_aborted(&aborted);
    }
}

/// The read of one local partition.
struct PartitionRead {
    index: u32,
    hosted: Hosted,
    result: FetchResult,
    offset: Offset,
    below: Offset,
    bytes_max: usize,
    /// The records, if they came from disk.
    pieces: Vec<SharedBytes>,
    found: FetchRead,
}

impl PartitionRead {
    /// Reads the partition's records from disk. TLS and uploads need the records `in_memory`, and
    /// any other fetch gets file ranges for a zero-copy send.
    async fn read_disk(&mut self, in_memory: bool) {
        let Self { offset, below, bytes_max, .. } = *self;
        let (log, out) = (&self.hosted.log, &mut self.pieces);
        let read = match in_memory {
            true => log.read_shared(offset, bytes_max, below, out).await.map(drop),
            false => {
                let found = log.read_zero_copy(offset, bytes_max, below, out).await;
                found.map(|found| self.found = found)
            }
        };
        if let Err(error) = read {
            let error = with_remedy(&error);
            self.hosted.warn_limited(&event!(
                "Failed to read the log.",
                offset = offset,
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
            self.found.file = None;
            part.respond_now = true;
        }
        // More records exist, so the response does not wait for `min_bytes`.
        part.respond_now |= self.found.is_cut_short;
        if part.pieces.len() > first_piece {
            part.keep_within(first_piece, self.bytes_max);
            if fetch.replica_id >= 0 {
                part.drop_partial_batch(first_piece, self.bytes_max);
                part.shorten_gap(first_piece, self.offset);
            }
        }
        let records = (first_piece, self.found.file);
        finish(part, &self.hosted, fetch, params, self.index, self.result, records);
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
    let in_memory = is_encrypted || fetch.through_bucket != ThroughBucket::No;
    // The memory is reserved first, because other fetches read while this one waits for the disk.
    let (memory, params) = (&shard.node.fetch_memory, params.within_memory(shard));
    let params = ReadParams { is_provisional: false, ..params };
    part.hold(memory, params.bytes_max.min(demand(shard, image, fetch)));
    // Even a few records pin the whole buffer that was read to find them.
    let mut buffer_budget = 2 * params.bytes_max + EXTRA_BUFFER_BYTES;
    let mut queued: Vec<PartitionRead> = Vec::new();
    for (index, requested) in fetch.partitions().enumerate() {
        let wanted = usize::try_from(requested.partition_max_bytes).unwrap_or(0);
        let reserved: usize = queued.iter().map(|read| read.bytes_max).sum();
        // The first partition with records is read alone, because its first batch may exceed the
        // limits. Later ones are queued while all of them would fit.
        let fits = part.bytes + reserved + wanted <= params.bytes_max;
        if !queued.is_empty() && (part.bytes == 0 || !fits || queued.len() == READS_AT_A_TIME) {
            read_queued(&mut queued, (fetch, in_memory), params, part, &mut buffer_budget).await;
        }
        let first_piece = part.pieces.len();
        match start_read(shard, image, (fetch, &requested, index), params, part) {
            Started::Finished | Started::Deferred => {}
            Started::NeedsDisk(read) if buffer_budget > 0 => queued.push(read),
            Started::NeedsDisk(read) | Started::Cached(read, _) => {
                read.finish(part, fetch, params, first_piece);
            }
        }
    }
    read_queued(&mut queued, (fetch, in_memory), params, part, &mut buffer_budget).await;
    part.hold(memory, part.bytes);
}

/// Reads the queued partitions in parallel, and subtracts their memory from `buffer_budget`.
async fn read_queued(
    queued: &mut Vec<PartitionRead>,
    (fetch, in_memory): (&FetchRequest<'_>, bool),
    params: ReadParams,
    part: &mut ShardPart,
    buffer_budget: &mut usize,
) {
    runtime::all(queued.iter_mut().map(|read| read.read_disk(in_memory)).collect()).await;
    for mut read in queued.drain(..) {
        let (first_piece, held) =
            (part.pieces.len(), read.pieces.iter().map(SharedBytes::held_bytes));
        *buffer_budget = buffer_budget.saturating_sub(held.sum());
        part.pieces.append(&mut read.pieces);
        read.finish(part, fetch, params, first_piece);
    }
}

type Hosted = Rc<crate::partitions::hosted_partition::HostedPartition>;

fn owned(
    shard: &Shard,
    image: &RoutedImage,
    fetch: &FetchRequest<'_>,
    requested: &FetchPartition<'_>,
) -> Option<(TopicPartition, Option<Hosted>)> {
    let (topic, id) = image.resolve(requested.topic, requested.partition).ok()?;
    let hosted = || match fetch.may_read_followers() {
        true => shard.replica(id),
        false => shard.hosted(id),
    };
    (image.owner(topic, id) == shard.id()).then(|| (id, hosted()))
}

/// Validates the fetch of one partition. Returns its result without records, and the exclusive
/// upper bound of the offsets that may be read.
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
            replica_selector::check_follower(shard, hosted, from, epoch)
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

/// The number of bytes that this partition may add, or `None` once the response is full.
fn budget(requested: &FetchPartition<'_>, params: ReadParams, part: &ShardPart) -> Option<usize> {
    let left = params.bytes_max.saturating_sub(part.bytes);
    (left > 0 || part.bytes == 0)
        .then(|| left.min(usize::try_from(requested.partition_max_bytes).unwrap_or(0)))
}

fn finish(
    part: &mut ShardPart,
    hosted: &Hosted,
    fetch: &FetchRequest<'_>,
    params: ReadParams,
    index: u32,
    result: FetchResult,
    (first_piece, file): (usize, Option<FileRecords>),
) {
    let is_empty = part.pieces.len() == first_piece && file.is_none();
    part.unpin_slabs(&hosted.log, first_piece);
    part.push(index, result, first_piece);
    file.into_iter().for_each(|file| part.add_file(file));
    if fetch.isolation_level == READ_COMMITTED && !is_empty {
        part.collect_aborted(&hosted.producers.borrow());
    }
    if params.wait && result.may_have_records() && (is_empty || fetch.min_bytes > 1) {
        match fetch.replica_id {
            0.. => hosted.wait_for_written(params.token),
            _ => hosted.wait_for_records(params.token),
        }
    }
}

fn idle_follower(fetch: &FetchRequest<'_>, params: ReadParams) -> IdleFollower {
    let (broker, session_id) = (BrokerId(fetch.replica_id), fetch.session_id);
    IdleFollower { broker, shard: params.token.shard, session_id }
}
