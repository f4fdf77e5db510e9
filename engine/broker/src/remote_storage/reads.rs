//! Serves records from the bucket.
//!
//! A fetch reads only the cache. On a miss it gets nothing for that partition, and a download
//! starts that belongs to the shard and wakes the partition's fetches. Cold partitions therefore
//! load in parallel, and hot ones never wait. A download that waits for memory or for the throttle
//! ends when no fetch asks for it any more. A request that has been sent completes, so that a consumer
//! that fetches rarely still advances.

use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::aborted_list::AbortedList;
use crate::remote_storage::reader::Reader;
use crate::shard::shard::Shard;
use config::logging::event;
use model::{ErrorCode, Offset, ProducerId, TopicPartition};
use partition::Aborted;
use remote_storage::cache::{CachedChunk, Download, Progress};
use remote_storage::failure::Failure;
use remote_storage::{Chunk, Entry, Footer, Head, ObjectName};
use runtime::buffer::SharedBytes;
use runtime::turns::Turn;
use runtime::{clock, spawn, timer};
use std::rc::Rc;
use std::time::Duration;

/// After a failed download, fetches of its offset get an error for this time.
const RETRY: Duration = Duration::from_secs(1);
const TRIM_INTERVAL: Duration = Duration::from_millis(50);
const THROTTLE_WAIT: Duration = Duration::from_millis(20);
/// The number of offsets that a shard's fetches may wait for. Further fetches wait until their
/// timeout.
const REQUESTED_MAX: usize = 10_000;
/// A sequential reader's read-ahead window grows to 2, 8 and then this number of chunks.
const WINDOW_MAX: usize = 48;
/// With chunks below this size, the read-ahead window grows to 16 chunks in its first step.
const SMALL_CHUNK_BYTES: usize = 64 * 1024;
/// An object is downloaded with one request if it has at most this size, and at most a quarter of
/// the configured object size.
const SMALL_BYTES: u64 = 256 * 1024;
/// One request reads ahead at most this many chunks.
const CHUNKS_PER_REQUEST: usize = 4;
/// A fetch waits for further chunks if they would add this much to it.
const LARGE_GAP_BYTES: usize = 1024 * 1024;
/// That wait ends before the one of a default fetch, and before unread chunks may be evicted.
const AWAIT_MAX: Duration = Duration::from_millis(400);
/// A partition remembers this number of offsets at which a fetch has waited for further chunks.
const AWAITED_MAX: usize = 1024;
/// A partition remembers this number of offset ranges without records.
const EMPTY_RANGES_MAX: usize = 1024;

/// Returns the offset at which a consumer's read must start to get a record, as far as the cached
/// chunks show. The result is remembered, because the cache may not hold all those chunks at once.
pub(crate) fn skip_empty_chunks(
    shard: &Shard,
    hosted: &HostedPartition,
    offset: Offset,
    below: Offset,
) -> Offset {
    let mut ranges = hosted.tier.empty_ranges.borrow_mut();
    let mut next = ranges.get(&offset).copied().filter(|end| *end < below).unwrap_or(offset);
    while hosted.is_remote(next)
        && let Some(chunk) = shard.remote.cache.find(hosted.id, next)
        && let end = chunk.end.min(hosted.log.log_start())
        && end < below
        && Chunk::batches(&chunk.bytes).all(|it| it.last_offset() < next || it.record_count() == 0)
    {
        on_read(shard, hosted.id, &chunk, Progress::Finished);
        if ranges.len() == EMPTY_RANGES_MAX {
            ranges.clear();
        }
        ranges.insert(offset, end);
        next = end;
    }
    next
}

/// Records a read of a cached chunk, and reads ahead if the reader is sequential.
fn on_read(shard: &Shard, id: TopicPartition, chunk: &CachedChunk, progress: Progress) {
    if chunk.on_read(progress) {
        let most = WINDOW_MAX.min(shard.remote.cache.window_max(chunk.bytes.len()));
        let is_small =
            chunk.bytes.len() < SMALL_CHUNK_BYTES.min(shard.node.config.remote.object_bytes / 16);
        let growth = if is_small { 16 } else { 2 * chunk.window };
        spawn(read_ahead(shard.rc(), id, chunk.end, most.min(growth * chunk.window)));
    }
}

/// Whether a large fetch should wait for more chunks than those that are cached from `offset` on. If
/// so, it starts their downloads, which wake the fetch. After that wait, the fetch takes what is there.
pub(crate) fn awaits_more(
    shard: &Shard,
    hosted: &HostedPartition,
    (offset, below): (Offset, Offset),
    bytes_max: usize,
) -> bool {
    let (id, below, cache) = (hosted.id, below.min(hosted.log.log_start()), &shard.remote.cache);
    let (mut next, mut bytes, mut chunks) = (offset, 0, 0);
    while bytes + LARGE_GAP_BYTES <= bytes_max && next < below {
        if let Some(chunk) = cache.find(id, next) {
            (next, bytes, chunks) = (chunk.end, bytes + chunk.bytes.len(), chunks + 1);
            continue;
        }
        let mut awaited = hosted.tier.awaited.borrow_mut();
        if let Some(is_waiting) = awaited.get(&offset).copied().or((chunks == 0).then_some(false)) {
            if !is_waiting {
                awaited.remove(&offset);
            }
            return is_waiting;
        }
        if awaited.len() == AWAITED_MAX {
            awaited.clear();
        }
        awaited.insert(offset, true);
        let chunk_bytes = (bytes / chunks).max(1);
        let window = (bytes_max - bytes).div_ceil(chunk_bytes).min(WINDOW_MAX);
        let (window, shard) = (window.min(cache.window_max(chunk_bytes)), shard.rc());
        spawn(async move {
            let mut downloads = Box::pin(async {
                read_ahead(Rc::clone(&shard), id, next, window).await;
                until_downloaded(&shard, id, next, window).await;
            });
            let is_late = timer::within(AWAIT_MAX, downloads.as_mut()).await.is_none();
            if let Some(hosted) = shard.replica(id) {
                hosted.tier.awaited.borrow_mut().entry(offset).and_modify(|waits| *waits = false);
                hosted.wake_all(&*shard);
            }
            if is_late {
                downloads.await;
            }
        });
        return true;
    }
    false
}

/// Waits until none of the `window` chunks from an offset on is being downloaded.
async fn until_downloaded(shard: &Shard, id: TopicPartition, from: Offset, window: usize) {
    // The cache learns of a small object's chunks only when they have arrived.
    let head = shard.replica(id).and_then(|hosted| hosted.tier.head());
    let entries = head.iter().flat_map(|head| head.entries_from(from)).take(window);
    for entry in entries.filter(|entry| is_small(shard, entry)) {
        shard.remote.reading.take((id, Some(entry.name))).wait().await;
    }
    shard.remote.cache.until_downloaded(id, from, window).await;
}

/// Appends whole batches from the one that holds `offset`, below `below` and up to `bytes_max`, but
/// at least one with records. Returns the aborted transactions among them. Appends nothing if they
/// are not cached.
///
/// # Errors
/// `KafkaStorageError` after a failed download. An offset is never out of range here, because
/// consumers would then skip records.
pub(crate) fn read_cached(
    shard: &Shard,
    id: TopicPartition,
    (offset, below): (Offset, Offset),
    bytes_max: usize,
    out: &mut Vec<SharedBytes>,
) -> Result<Vec<Aborted>, ErrorCode> {
    let (mut next, mut total, mut aborted) = (offset, 0, AbortedList::default());
    let mut has_records = false;
    while next < below {
        let Some(chunk) = shard.remote.cache.find(id, next) else {
            if total == 0 {
                request(shard, id, offset)?;
            }
            break;
        };
        let (from, mut range) = (next, 0..0);
        for batch in Chunk::batches(&chunk.bytes) {
            let bytes = batch.bytes().len();
            if batch.last_offset() < from {
                range = range.end + bytes..range.end + bytes;
            } else if batch.base_offset() < below && (!has_records || total + bytes <= bytes_max) {
                has_records |= batch.record_count() > 0;
                if batch.is_control() {
                    aborted.on_marker(ProducerId(batch.producer_id()), batch.base_offset());
                }
                (range.end, total, next) =
                    (range.end + bytes, total + bytes, batch.last_offset().plus(1));
            } else {
                break;
            }
        }
        if range.is_empty() {
            break;
        }
        // A small part must not keep the whole chunk in memory after its eviction.
        out.push(match range.len() < chunk.bytes.len() / 2 {
            true => SharedBytes::copy_of(&chunk.bytes[range]),
            false => chunk.bytes.slice(range),
        });
        aborted.add(&chunk.aborted, from..next);
        let progress = if next < chunk.end { Progress::Started } else { Progress::Finished };
        on_read(shard, id, &chunk, progress);
        if progress == Progress::Started {
            break;
        }
    }
    Ok(aborted.finish())
}

fn request(shard: &Shard, id: TopicPartition, offset: Offset) -> Result<(), ErrorCode> {
    let mut requested = shard.remote.requested.borrow_mut();
    match requested.get(&(id, offset)) {
        Some(None) => return Err(ErrorCode::KafkaStorageError),
        None if requested.len() >= REQUESTED_MAX => return Ok(()),
        _ => {}
    }
    if requested.insert((id, offset), Some(clock::now())).is_some() {
        return Ok(());
    }
    let shard = shard.rc();
    spawn(async move {
        let failure = load_for(&shard, id, offset, Reader::Fetch(offset)).await.err();
        let failure = failure.filter(|failure| {
            !matches!(failure, Failure::Ended) || !Reader::has_left(&shard, id, offset)
        });
        if let Some(failure) = &failure {
            report(&shard, id, offset, failure);
            shard.remote.requested.borrow_mut().insert((id, offset), None);
        }
        shard.replica(id).inspect(|hosted| hosted.wake_all(&*shard));
        if failure.is_some() {
            timer::sleep(RETRY).await;
        }
        shard.remote.requested.borrow_mut().remove(&(id, offset));
    });
    Ok(())
}

/// Counts and logs a failed read.
pub(super) fn report(shard: &Shard, id: TopicPartition, offset: Offset, failure: &Failure) {
    shard.node.remote.count(failure);
    if let Some(hosted) = shard.replica(id).filter(|_| !matches!(failure, Failure::Ended)) {
        hosted.warn_limited(&event!(
            "Failed to read from the bucket.",
            offset = offset,
            error = failure
        ));
    }
}

/// Remembers a head object (the partition's manifest in the bucket) that was read or written, and
/// drops the cached chunks of the data objects that it no longer lists.
pub(super) fn see(shard: &Shard, hosted: &HostedPartition, head: &Rc<Head>) {
    if let Some(before) = hosted.tier.head().filter(|before| before.sequence < head.sequence) {
        let replaced = before.entries.iter().filter(|entry| !head.names(entry.name));
        for entry in replaced {
            shard.remote.cache.forget(hosted.id, entry);
            hosted.tier.empty_ranges.borrow_mut().clear();
        }
    }
    hosted.tier.see(head);
}

/// Returns the head object (the partition's manifest in the bucket): the cached version if
/// `is_enough` accepts it, or else the current version from the bucket.
pub(super) async fn head(
    shard: &Shard,
    id: TopicPartition,
    is_enough: impl Fn(&Head) -> bool,
) -> Result<Rc<Head>, Failure> {
    let turn = shard.remote.reading.take((id, None));
    turn.wait().await;
    let known = shard.replica(id).ok_or(Failure::Ended)?.tier.head();
    if let Some(known) = known.filter(|known| is_enough(known)) {
        return Ok(known);
    }
    let head = shard.remote.readable().await?.head(id).await?.head;
    shard.replica(id).inspect(|hosted| see(shard, hosted, &head));
    Ok(head)
}

/// The footer of an object, from the cache if possible.
pub(super) async fn footer(
    shard: &Shard,
    id: TopicPartition,
    entry: &Entry,
) -> Result<Rc<Footer>, Failure> {
    let (cache, turn) = (&shard.remote.cache, shard.remote.reading.take((id, Some(entry.name))));
    turn.wait().await;
    if let Some(footer) = cache.footer(id, entry.name) {
        return Ok(footer);
    }
    let footer = Rc::new(shard.remote.readable().await?.footer(id, entry).await?);
    let bytes = entry.footer_bytes as usize;
    cache.keep_footer((id, entry.name), Rc::clone(&footer), bytes, shard.routes.active_shards());
    Ok(footer)
}

/// Returns the chunk that covers an offset, and downloads it if necessary.
pub(crate) async fn load(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offset: Offset,
) -> Result<Rc<CachedChunk>, Failure> {
    load_for(shard, id, offset, Reader::Task).await
}

async fn load_for(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offset: Offset,
    reader: Reader,
) -> Result<Rc<CachedChunk>, Failure> {
    if let Some(chunk) = shard.remote.cache.find(id, offset) {
        return Ok(chunk);
    }
    let known = head(shard, id, |head| offset < head.end).await?;
    match Box::pin(load_by(shard, id, offset, &known, reader)).await {
        // Compaction or a repair may have replaced the object.
        Err(failure) if failure.is_lost_object() => {
            let newer = head(shard, id, |head| head.sequence > known.sequence).await?;
            Box::pin(load_by(shard, id, offset, &newer, reader)).await
        }
        loaded => loaded,
    }
}

async fn load_by(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offset: Offset,
    head: &Head,
    reader: Reader,
) -> Result<Rc<CachedChunk>, Failure> {
    let entry = head.entry_at(offset).ok_or_else(|| {
        Failure::Mismatch(format!(
            "the bucket has only the offsets from {} to {}",
            head.start, head.end
        ))
    })?;
    if is_small(shard, entry) {
        let turn = shard.remote.reading.take((id, Some(entry.name)));
        load_small(shard, id, (head, entry), turn, reader).await?;
    }
    let (footer, cache) = (footer(shard, id, entry).await?, &shard.remote.cache);
    let chunk = &footer.chunks[footer.chunk_index(offset)];
    loop {
        if let Some(cached) = cache.find(id, offset) {
            return Ok(cached);
        }
        let Some(mut download) = cache.begin(id, chunk) else {
            reader.wait(shard, id, cache.until_settled(id, chunk)).await?;
            continue;
        };
        reader.wait(shard, id, download.reserve(chunk)).await?;
        let wanted = vec![(download, *chunk)];
        let loaded = fetch(shard, id, (head, entry, &footer), wanted, reader).await?.pop();
        return loaded.ok_or(Failure::Ended)?;
    }
}

fn is_small(shard: &Shard, entry: &Entry) -> bool {
    entry.object_bytes() <= SMALL_BYTES.min(shard.node.config.remote.object_bytes as u64 / 4)
}

/// Downloads a small object with one request, unless its footer is cached already. Caches the
/// footer, and as many chunks as the free memory allows. `turn` orders the readers of the object.
async fn load_small(
    shard: &Rc<Shard>,
    id: TopicPartition,
    (head, entry): (&Head, &Entry),
    turn: Turn<(TopicPartition, Option<ObjectName>)>,
    reader: Reader,
) -> Result<(), Failure> {
    let cache = &shard.remote.cache;
    turn.wait().await;
    if cache.footer(id, entry.name).is_some() {
        return Ok(());
    }
    reader.wait(shard, id, begin_download(shard, entry.data_bytes as usize)).await?;
    let (footer, data) = shard.remote.readable().await?.whole(id, entry).await?;
    let footer = Rc::new(footer);
    let (key, shards) = ((id, entry.name), shard.routes.active_shards());
    cache.keep_footer(key, Rc::clone(&footer), entry.footer_bytes as usize, shards);
    let reserve = |chunk: &Chunk| {
        let bytes =
            data.slice(chunk.position as usize..chunk.position as usize + chunk.bytes as usize);
        let mut download = cache.begin(id, chunk).filter(|_| chunk.matches(&bytes))?;
        download.try_reserve(chunk).then_some(((download, *chunk), Ok(bytes)))
    };
    complete(shard, id, (head, entry, &footer), footer.chunks.iter().filter_map(reserve), reader);
    Ok(())
}

/// Waits until the broker's limit on downloads allows these bytes.
async fn begin_download(shard: &Rc<Shard>, bytes: usize) {
    let throttle = &shard.node.remote.fetch_throttle;
    while throttle.is_spent(clock::now()) {
        timer::sleep(THROTTLE_WAIT).await;
    }
    throttle.charge(bytes, clock::now());
}

/// Downloads consecutive chunks of an object into the cache.
async fn fetch(
    shard: &Rc<Shard>,
    id: TopicPartition,
    (head, entry, footer): (&Head, &Entry, &Footer),
    wanted: Vec<(Download, Chunk)>,
    reader: Reader,
) -> Result<Vec<Result<Rc<CachedChunk>, Failure>>, Failure> {
    let chunks: Vec<Chunk> = wanted.iter().map(|(_, chunk)| *chunk).collect();
    let bytes = chunks.iter().map(|chunk| chunk.bytes as usize).sum();
    reader.wait(shard, id, begin_download(shard, bytes)).await?;
    let parts = shard.remote.readable().await?.chunks(id, entry, &chunks).await?;
    Ok(complete(shard, id, (head, entry, footer), wanted.into_iter().zip(parts), reader))
}

/// Puts downloaded chunks into the cache.
fn complete(
    shard: &Rc<Shard>,
    id: TopicPartition,
    (head, entry, footer): (&Head, &Entry, &Footer),
    parts: impl Iterator<Item = ((Download, Chunk), Result<SharedBytes, Failure>)>,
    reader: Reader,
) -> Vec<Result<Rc<CachedChunk>, Failure>> {
    if !shard.remote.trims_cache.replace(true) {
        spawn(trim_cache(Rc::clone(shard)));
    }
    let complete =
        |((download, chunk), bytes): ((Download, Chunk), Result<SharedBytes, Failure>)| {
            let all = footer.aborted.iter().chain(&head.aborted);
            let aborted = all.filter(|one| one.first < chunk.end && one.last >= chunk.base);
            Ok(download.complete(bytes?, aborted.copied().collect(), reader.window()))
        };
    let loaded = parts.map(complete).collect();
    // Compaction may have replaced the object during the download.
    let newest = shard.replica(id).and_then(|hosted| hosted.tier.head());
    if newest.is_some_and(|newest| !newest.names(entry.name)) {
        shard.remote.cache.forget(id, entry);
    }
    loaded
}

/// Starts to download the `window` chunks from an offset on, also of later objects, as far as
/// memory is free. A failure is left to the reader that needs the chunk.
async fn read_ahead(shard: Rc<Shard>, id: TopicPartition, from: Offset, window: usize) {
    let known = |hosted: Rc<HostedPartition>| Some((hosted.tier.head()?, hosted.log.log_start()));
    let Some((head, local_start)) = shard.replica(id).and_then(known) else { return };
    let reader = Reader::Ahead(window);
    let (mut left, is_wide) = (window, window >= 2 * CHUNKS_PER_REQUEST);
    for entry in head.entries_from(from).iter().take_while(|entry| entry.base() < local_start) {
        // With a wide window the next footer is loaded early, so that downloads never wait for it.
        if left == 0 && !is_wide {
            return;
        }
        if is_small(&shard, entry) && shard.remote.cache.footer(id, entry.name).is_none() {
            if left == 0 {
                return;
            }
            left -= 1;
            if !shard.remote.reading.has_queue(&(id, Some(entry.name))) {
                let turn = shard.remote.reading.take((id, Some(entry.name)));
                let (shard, head, entry) = (Rc::clone(&shard), Rc::clone(&head), *entry);
                spawn(
                    async move { drop(load_small(&shard, id, (&head, &entry), turn, reader).await) },
                );
            }
            continue;
        }
        let Ok(footer) = footer(&shard, id, entry).await else { return };
        if left == 0 {
            return;
        }
        let first = footer.chunk_index(from);
        // Round up to whole groups of chunks, so that requests stay large as the window slides.
        let group = if is_wide { CHUNKS_PER_REQUEST } else { 1 };
        let end = (first + left).next_multiple_of(group).min(footer.chunks.len());
        left = left.saturating_sub(end - first);
        let mut runs: Vec<Vec<(Download, Chunk)>> = Vec::new();
        for chunk in footer.chunks[first..end].iter().take_while(|chunk| chunk.base < local_start) {
            let Some(mut download) = shard.remote.cache.begin(id, chunk) else { continue };
            if !download.try_reserve(chunk) {
                left = 0;
                break;
            }
            match runs
                .last_mut()
                .filter(|run| run.len() < group && run[run.len() - 1].1.end == chunk.base)
            {
                Some(run) => run.push((download, *chunk)),
                None => runs.push(vec![(download, *chunk)]),
            }
        }
        for run in runs {
            let (shard, head, entry, footer) =
                (Rc::clone(&shard), Rc::clone(&head), *entry, Rc::clone(&footer));
            spawn(
                async move { drop(fetch(&shard, id, (&head, &entry, &footer), run, reader).await) },
            );
        }
    }
}

async fn trim_cache(shard: Rc<Shard>) {
    while shard.remote.cache.trim() {
        timer::sleep(TRIM_INTERVAL).await;
    }
    shard.remote.trims_cache.set(false);
}
