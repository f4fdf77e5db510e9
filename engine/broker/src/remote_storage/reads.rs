//! Serves records from the bucket.
//!
//! A fetch reads only the cache. On a miss it gets nothing for that partition, and a download
//! starts, if `remote_storage::admission` admits it, that belongs to the shard and wakes the
//! partition's fetches. Cold partitions therefore load in parallel, and hot ones never wait. A
//! download that waits for memory or for the throttle ends when no fetch requests it any more. A
//! request that has been sent completes, so that a consumer that fetches rarely still advances.

use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::aborted_list::AbortedList;
use crate::remote_storage::reader::Reader;
use crate::shard::shard::Shard;
use config::logging::event;
use model::{ErrorCode, Offset, ProducerId, TopicPartition};
use partition::Aborted;
use remote_storage::admission::{ConsumerId, Fetch, Progress};
use remote_storage::builder::chunk_bytes_max;
use remote_storage::cache::{Availability, CachedChunk};
use remote_storage::downloads::Download;
use remote_storage::failure::Failure;
use remote_storage::objects::Archive;
use remote_storage::{Chunk, Entry, Footer, Head};
use runtime::buffer::SharedBytes;
use runtime::{clock, spawn, timer};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// After a failed download, fetches of its offset get an error for this time.
const RETRY: Duration = Duration::from_secs(1);
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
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
/// That wait ends before the one of a default fetch.
const AWAIT_MAX: Duration = Duration::from_millis(400);
/// A partition remembers this number of offsets at which a fetch has waited for further chunks.
const AWAITED_MAX: usize = 1024;
/// A partition remembers this number of offset ranges without records.
const EMPTY_RANGES_MAX: usize = 1024;
/// The reads of a share group within this time count as one fetch.
const SHARE_FETCH_NS: u64 = 250_000_000;

/// Returns the offset at which a consumer's read must start to get a record, as far as the cached
/// chunks show. The result is remembered, because the cache may not hold all those chunks at once.
pub(crate) fn skip_empty_chunks(
    shard: &Shard,
    hosted: &HostedPartition,
    consumer: ConsumerId,
    (offset, below): (Offset, Offset),
) -> Offset {
    let mut ranges = hosted.tier.empty_ranges.borrow_mut();
    let mut next = ranges.get(&offset).copied().filter(|end| *end < below).unwrap_or(offset);
    while hosted.is_remote(next)
        && let Some(chunk) = shard.node.remote.cache.find(hosted.id, next)
        && let end = chunk.end.min(hosted.log.log_start())
        && end < below
        && Chunk::batches(&chunk.bytes).all(|it| it.last_offset() < next || it.record_count() == 0)
    {
        on_read(shard, (consumer, hosted.id), &chunk, (chunk.bytes.len(), Progress::Finished));
        if ranges.len() == EMPTY_RANGES_MAX {
            ranges.clear();
        }
        ranges.insert(offset, end);
        next = end;
    }
    next
}

/// Records a read of a cached chunk, with its size and its progress. Reads ahead
/// if the consumer is the chunk's first reader.
fn on_read(
    shard: &Shard,
    (consumer, id): (ConsumerId, TopicPartition),
    chunk: &CachedChunk,
    read: (usize, Progress),
) {
    let cache = &shard.node.remote.cache;
    if cache.on_read((consumer, id), chunk, read, clock::now()) {
        let most = WINDOW_MAX.min(cache.read_ahead_max(consumer, chunk.bytes.len()));
        let is_small =
            chunk.bytes.len() < SMALL_CHUNK_BYTES.min(shard.node.config.remote.object_bytes / 16);
        let growth = if is_small { 16 } else { 2 * chunk.window };
        if most > 0 {
            let window = most.min(growth * chunk.window);
            spawn(read_ahead(shard.rc(), (consumer, id), chunk.end, window));
        }
    }
}

/// Whether a large fetch should wait for more chunks than those that are cached from `offset` on. If
/// so, it starts their downloads, which wake the fetch. After that wait, the fetch takes what is there.
pub(crate) fn awaits_more(
    shard: &Shard,
    hosted: &HostedPartition,
    consumer: ConsumerId,
    (offset, below): (Offset, Offset),
    bytes_max: usize,
) -> bool {
    let (id, below, cache) =
        (hosted.id, below.min(hosted.log.log_start()), &shard.node.remote.cache);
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
        let chunk_bytes = (bytes / chunks).max(1);
        let window = (bytes_max - bytes).div_ceil(chunk_bytes).min(WINDOW_MAX);
        let (window, shard) = (window.min(cache.read_ahead_max(consumer, chunk_bytes)), shard.rc());
        if window == 0 {
            return false;
        }
        if awaited.len() == AWAITED_MAX {
            awaited.clear();
        }
        awaited.insert(offset, true);
        spawn(async move {
            let mut downloads = Box::pin(async {
                read_ahead(Rc::clone(&shard), (consumer, id), next, window).await;
                shard.remote.downloads.until_downloaded(id, next, window).await;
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

/// Appends whole batches from the one that holds `offset`, below `below` and up to `bytes_max`, but
/// at least one with records. Returns the aborted transactions among them. Appends nothing if they
/// are not cached. `consumer` has requested the offset.
pub(crate) fn read_cached(
    shard: &Shard,
    hosted: &HostedPartition,
    consumer: Option<ConsumerId>,
    (offset, below): (Offset, Offset),
    bytes_max: usize,
    out: &mut Vec<SharedBytes>,
) -> Vec<Aborted> {
    let (mut next, mut total, mut aborted) = (offset, 0, AbortedList::default());
    let mut has_records = false;
    while next < below
        && let Some(chunk) = shard.node.remote.cache.find(hosted.id, next)
    {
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
        if let Some(consumer) = consumer {
            let progress = match next < chunk.end && hosted.is_remote(next) {
                true => Progress::Started,
                false if total > bytes_max => Progress::Offered,
                false => Progress::Finished,
            };
            on_read(shard, (consumer, hosted.id), &chunk, (range.len(), progress));
        }
        // A small part must not keep the whole chunk in memory after its eviction.
        out.push(match range.len() < chunk.bytes.len() / 2 {
            true => SharedBytes::copy_of(&chunk.bytes[range]),
            false => chunk.bytes.slice(range),
        });
        aborted.add(&chunk.aborted, from..next);
        if next < chunk.end {
            break;
        }
    }
    aborted.finish()
}

/// The current fetch of a share group. Its members take the records of each partition in order, so
/// they count as one consumer.
pub(crate) fn share_fetch(group: &str) -> Fetch {
    let (consumer, number) = (ConsumerId::of(group), clock::now().0 / SHARE_FETCH_NS);
    Fetch { consumer, number, bytes_max: 0, partition_bytes_max: 0 }
}

/// Notes that a fetch requests an offset in the bucket, and starts its download if that is needed
/// and admitted. If it is postponed, returns the longest time that the fetch should wait.
///
/// # Errors
/// `KafkaStorageError` after a failed download. An offset is never out of range here, because
/// consumers would then skip records.
pub(crate) fn request(
    shard: &Shard,
    hosted: &HostedPartition,
    fetch: Fetch,
    offset: Offset,
) -> Result<Option<Duration>, ErrorCode> {
    let (id, cache) = (hosted.id, &shard.node.remote.cache);
    let has_failed = shard.remote.requested.borrow().get(&(id, offset)) == Some(&None);
    if has_failed && cache.find(id, offset).is_none() {
        cache.on_failure(fetch.consumer, id);
        return Err(ErrorCode::KafkaStorageError);
    }
    keep_trimming(shard);
    let object_bytes = hosted.tier.head().and_then(|head| Some(head.entry_at(offset)?.data_bytes));
    let bytes = chunk_bytes_max(shard.node.config.remote.object_bytes)
        .min(object_bytes.map_or(usize::MAX, |bytes| bytes as usize));
    match cache.request(fetch, (id, offset), bytes, clock::now()) {
        Availability::Cached => {}
        Availability::Download => download(shard, id, offset),
        Availability::Postponed(wait_max) => return Ok(Some(wait_max)),
    }
    Ok(None)
}

/// Starts the download for the fetches of an offset, or keeps it alive.
fn download(shard: &Shard, id: TopicPartition, offset: Offset) {
    let mut requested = shard.remote.requested.borrow_mut();
    let is_full = requested.len() >= REQUESTED_MAX && !requested.contains_key(&(id, offset));
    if is_full || requested.insert((id, offset), Some(clock::now())).is_some() {
        return;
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
    let before = hosted.tier.head();
    // A partition that has moved to this shard has chunks in the cache, but no head.
    if before.as_ref().is_none_or(|before| before.sequence < head.sequence) {
        shard.node.remote.cache.forget_unlisted(hosted.id, head);
        if before.is_some_and(|before| before.entries.iter().any(|it| !head.names(it.name))) {
            hosted.tier.empty_ranges.borrow_mut().clear();
        }
    }
    hosted.tier.see(head);
}

/// Sends a request to the store, within the broker's limit on concurrent ones.
async fn send<T>(
    shard: &Shard,
    request: impl AsyncFnOnce(&Archive) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let archive = shard.remote.readable().await?;
    let _permit = shard.remote.downloads.permit().await;
    request(&archive).await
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
    let head = send(shard, async |archive| archive.head(id).await).await?.head;
    shard.replica(id).inspect(|hosted| see(shard, hosted, &head));
    Ok(head)
}

/// The footer of an object, from the cache if possible.
pub(super) async fn footer(
    shard: &Shard,
    id: TopicPartition,
    entry: &Entry,
) -> Result<Arc<Footer>, Failure> {
    let (cache, turn) =
        (&shard.node.remote.cache, shard.remote.reading.take((id, Some(entry.name))));
    turn.wait().await;
    if let Some(footer) = cache.footer(id, entry.name) {
        return Ok(footer);
    }
    let footer = Arc::new(send(shard, async |archive| archive.footer(id, entry).await).await?);
    cache.keep_footer(id, entry, Arc::clone(&footer));
    keep_trimming(shard);
    Ok(footer)
}

/// The footer by which an object is downloaded. A small object counts as one chunk, and its real
/// footer arrives with that chunk.
async fn layout(shard: &Shard, id: TopicPartition, entry: &Entry) -> Result<Arc<Footer>, Failure> {
    if !is_small(shard, entry) {
        return footer(shard, id, entry).await;
    }
    let (base, bytes) = (entry.base(), entry.data_bytes as u32);
    let Entry { end, max_timestamp, .. } = *entry;
    let chunks = vec![Chunk { base, end, position: 0, bytes, crc: 0, max_timestamp }];
    Ok(Arc::new(Footer { chunks, aborted: Vec::new() }))
}

/// Returns the chunk that covers an offset, and downloads it if necessary.
pub(crate) async fn load(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offset: Offset,
) -> Result<Arc<CachedChunk>, Failure> {
    load_for(shard, id, offset, Reader::Task).await
}

async fn load_for(
    shard: &Rc<Shard>,
    id: TopicPartition,
    offset: Offset,
    reader: Reader,
) -> Result<Arc<CachedChunk>, Failure> {
    if let Some(chunk) = shard.node.remote.cache.find(id, offset) {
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
) -> Result<Arc<CachedChunk>, Failure> {
    let entry = head.entry_at(offset).ok_or_else(|| {
        Failure::Mismatch(format!(
            "the bucket has only the offsets from {} to {}",
            head.start, head.end
        ))
    })?;
    let (footer, downloads) = (layout(shard, id, entry).await?, &shard.remote.downloads);
    let chunk = &footer.chunks[footer.chunk_index(offset)];
    loop {
        if let Some(cached) = shard.node.remote.cache.find(id, offset) {
            return Ok(cached);
        }
        let Some(mut download) = downloads.begin(id, entry.name, chunk) else {
            reader.wait(shard, id, downloads.until_settled(id, chunk)).await?;
            continue;
        };
        reader.wait(shard, id, download.reserve()).await?;
        let wanted = vec![(download, *chunk)];
        let loaded = fetch(shard, id, (head, entry, &footer), wanted, reader).await?.pop();
        return loaded.ok_or(Failure::Ended)?;
    }
}

fn is_small(shard: &Shard, entry: &Entry) -> bool {
    entry.object_bytes() <= SMALL_BYTES.min(shard.node.config.remote.object_bytes as u64 / 4)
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
) -> Result<Vec<Result<Arc<CachedChunk>, Failure>>, Failure> {
    let chunks: Vec<Chunk> = wanted.iter().map(|(_, chunk)| *chunk).collect();
    let bytes = chunks.iter().map(|chunk| chunk.bytes as usize).sum();
    reader.wait(shard, id, begin_download(shard, bytes)).await?;
    if is_small(shard, entry) {
        let (footer, data) = send(shard, async |archive| archive.whole(id, entry).await).await?;
        let parts = wanted.into_iter().zip([Ok(data)]);
        return Ok(complete(shard, id, (head, entry, &footer), parts, reader));
    }
    let parts = send(shard, async |archive| archive.chunks(id, entry, &chunks).await).await?;
    Ok(complete(shard, id, (head, entry, footer), wanted.into_iter().zip(parts), reader))
}

/// Puts downloaded chunks into the cache.
fn complete(
    shard: &Rc<Shard>,
    id: TopicPartition,
    (head, entry, footer): (&Head, &Entry, &Footer),
    parts: impl Iterator<Item = ((Download, Chunk), Result<SharedBytes, Failure>)>,
    reader: Reader,
) -> Vec<Result<Arc<CachedChunk>, Failure>> {
    keep_trimming(shard);
    let complete =
        |((download, chunk), bytes): ((Download, Chunk), Result<SharedBytes, Failure>)| {
            let all = footer.aborted.iter().chain(&head.aborted);
            let aborted = all.filter(|one| one.first < chunk.end && one.last >= chunk.base);
            Ok(download.complete(bytes?, aborted.copied().collect(), reader.window()))
        };
    let loaded = parts.map(complete).collect();
    // Compaction may have replaced the object during the download.
    let newest = shard.replica(id).and_then(|hosted| hosted.tier.head());
    if let Some(newest) = newest.filter(|newest| !newest.names(entry.name)) {
        shard.node.remote.cache.forget_unlisted(id, &newest);
    }
    loaded
}

/// Starts to download the `window` chunks from an offset on, also of later objects, as far as
/// the consumer may claim them. A failure is left to the reader that needs the chunk.
async fn read_ahead(
    shard: Rc<Shard>,
    (consumer, id): (ConsumerId, TopicPartition),
    from: Offset,
    window: usize,
) {
    let known = |hosted: Rc<HostedPartition>| Some((hosted.tier.head()?, hosted.log.log_start()));
    let Some((head, local_start)) = shard.replica(id).and_then(known) else { return };
    let reader = Reader::Ahead(window);
    let (mut left, is_wide) = (window, window >= 2 * CHUNKS_PER_REQUEST);
    for entry in head.entries_from(from).iter().take_while(|entry| entry.base() < local_start) {
        // With a wide window the next footer is loaded early, so that downloads never wait for it.
        if left == 0 && !is_wide {
            return;
        }
        let Ok(footer) = layout(&shard, id, entry).await else { return };
        if left == 0 {
            return;
        }
        let first = footer.chunk_index(from);
        // Round up to whole groups of chunks, so that requests stay large as the window slides.
        let group = if is_wide { CHUNKS_PER_REQUEST } else { 1 };
        let end = (first + left).next_multiple_of(group).min(footer.chunks.len());
        left = left.saturating_sub(end - first);
        for start in (first / group * group..end).step_by(group) {
            let chunks = &footer.chunks[start.max(first)..end.min(start + group)];
            let chunks = &chunks[..chunks.partition_point(|chunk| chunk.base < local_start)];
            if !shard.node.remote.cache.claim_ahead((consumer, id), chunks, clock::now()) {
                return;
            }
            let mut runs: Vec<Vec<(Download, Chunk)>> = Vec::new();
            for chunk in chunks {
                let download = shard.remote.downloads.begin(id, entry.name, chunk);
                let Some(mut download) = download else { continue };
                if !download.try_reserve() {
                    break;
                }
                match runs.last_mut().filter(|run| run[run.len() - 1].1.end == chunk.base) {
                    Some(run) => run.push((download, *chunk)),
                    None => runs.push(vec![(download, *chunk)]),
                }
            }
            for run in runs {
                let (shard, head, entry, footer) =
                    (Rc::clone(&shard), Rc::clone(&head), *entry, Arc::clone(&footer));
                spawn(async move {
                    drop(fetch(&shard, id, (&head, &entry, &footer), run, reader).await);
                });
            }
        }
    }
}

/// Starts the task that trims the cache until it is empty, unless this shard runs it.
fn keep_trimming(shard: &Shard) {
    if !shard.remote.trims_cache.replace(true) {
        let shard = shard.rc();
        spawn(async move {
            timer::sleep(TRIM_INTERVAL).await;
            while shard.node.remote.cache.trim(clock::now()) {
                timer::sleep(TRIM_INTERVAL).await;
            }
            shard.remote.trims_cache.set(false);
        });
    }
}
