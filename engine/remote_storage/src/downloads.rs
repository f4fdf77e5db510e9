//! A shard's downloads into the broker's cache, and their waits for memory and for the broker's
//! limit on concurrent requests.
//!
//! Shards do not notify each other, so the first waiter of each shard also polls.

use crate::cache::{CachedChunk, Charge, ChunkCache, Key};
use crate::{Chunk, ObjectName};
use model::{Offset, TopicPartition};
use partition::Aborted;
use runtime::budget::Budget;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::timer;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The interval at which a shard's first waiter looks for memory or for a permit.
const POLL: Duration = Duration::from_millis(5);
/// The interval at which a task looks for the end of a download that may belong to another shard,
/// from which its partition has moved.
const MOVED_POLL: Duration = Duration::from_millis(100);
/// A `Budget` of this size, of which each waiter takes all, is a queue that wakes one task at a time.
const WHOLE: usize = 2;

/// The limit on a broker's concurrent requests for records. Each request draws a ticket, so that the
/// waiting shards take turns.
pub struct RequestLimit {
    drawn: AtomicUsize,
    /// The tickets below this number may send their requests.
    admitted: AtomicUsize,
}

/// One shard's access to the cache's memory and to the limit on requests.
pub struct Downloads {
    cache: Arc<ChunkCache>,
    limit: Arc<RequestLimit>,
    memory_queue: Rc<Budget>,
    request_queue: Rc<Budget>,
    /// Notified whenever a download ends, with or without success.
    ended: Notify,
    permit_returned: Notify,
}

/// The right to send one request, which is returned on drop.
pub struct Permit<'a>(&'a Downloads);

/// The download of one chunk, which keeps other readers from downloading it too. Dropping it before
/// completion lets other readers try again.
pub struct Download {
    downloads: Rc<Downloads>,
    key: Key,
    /// The reserved memory, and the time of the reservation.
    charge: Option<(Charge, Nanos)>,
    chunk: Option<Arc<CachedChunk>>,
}

impl RequestLimit {
    /// A limit of `requests_max` requests at a time.
    pub fn new(requests_max: usize) -> Arc<Self> {
        Arc::new(Self { drawn: AtomicUsize::new(0), admitted: AtomicUsize::new(requests_max) })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.limit.admitted.fetch_add(1, Relaxed);
        self.0.permit_returned.notify();
    }
}

impl Download {
    fn take_memory(&mut self, waits: bool) -> bool {
        let now = clock::now();
        self.charge = self.downloads.cache.reserve(self.key, waits, now).map(|taken| (taken, now));
        self.charge.is_some()
    }

    /// Reserves cache memory for the chunk, and waits if none is free. Waiting downloads are served
    /// in the order of arrival.
    pub async fn reserve(&mut self) {
        let _first = self.downloads.memory_queue.take(WHOLE).await;
        while !self.take_memory(true) {
            timer::sleep(POLL).await;
        }
    }

    /// Tries to reserve cache memory for a chunk that is read ahead, unless a download is waiting
    /// for memory. Returns whether the memory is reserved.
    pub fn try_reserve(&mut self) -> bool {
        self.take_memory(false)
    }

    /// Puts the verified bytes into the cache. Memory must have been reserved.
    pub fn complete(
        mut self,
        bytes: SharedBytes,
        aborted: Vec<Aborted>,
        window: usize,
    ) -> Arc<CachedChunk> {
        let (charge, began) = self.charge.take().expect("a download reserves its memory first");
        let (end, downloaded) = (self.key.1, (began, clock::now()));
        let chunk = CachedChunk { bytes, end, aborted, window, downloaded, _charge: charge };
        Arc::clone(self.chunk.insert(Arc::new(chunk)))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.downloads.cache.end(self.key, self.chunk.take());
        self.downloads.ended.notify();
    }
}

/// Waits until `is_done`, which is checked at each notification and after each `interval`.
async fn until(notify: &Notify, interval: Duration, is_done: impl Fn() -> bool) {
    while !is_done() {
        timer::within(interval, notify.until(|| is_done().then_some(()))).await;
    }
}

impl Downloads {
    /// The downloads of the calling shard.
    pub fn new(cache: Arc<ChunkCache>, limit: Arc<RequestLimit>) -> Rc<Self> {
        let (memory_queue, request_queue) = (Budget::new(WHOLE), Budget::new(WHOLE));
        let (ended, permit_returned) = Default::default();
        Rc::new(Self { cache, limit, memory_queue, request_queue, ended, permit_returned })
    }

    /// Waits until the broker may send another request.
    pub async fn permit(&self) -> Permit<'_> {
        let _first = self.request_queue.take(WHOLE).await;
        // A cancelled wait returns its ticket too.
        let (ticket, permit) = (self.limit.drawn.fetch_add(1, Relaxed), Permit(self));
        until(&self.permit_returned, POLL, || ticket < self.limit.admitted.load(Relaxed)).await;
        permit
    }

    /// Starts the download of an object's chunk, unless it is cached or a download of its offsets is
    /// in progress.
    pub fn begin(
        self: &Rc<Self>,
        id: TopicPartition,
        object: ObjectName,
        chunk: &Chunk,
    ) -> Option<Download> {
        let key = self.cache.begin(id, object, chunk)?;
        Some(Download { downloads: Rc::clone(self), key, charge: None, chunk: None })
    }

    /// Waits until none of the next `chunks` from an offset on is being downloaded.
    pub async fn until_downloaded(&self, id: TopicPartition, from: Offset, chunks: usize) {
        until(&self.ended, MOVED_POLL, || !self.cache.is_downloading(id, from, chunks)).await;
    }

    /// Waits until no download overlaps a chunk.
    pub async fn until_settled(&self, id: TopicPartition, chunk: &Chunk) {
        until(&self.ended, MOVED_POLL, || !self.cache.has_download_in(id, chunk)).await;
    }
}
