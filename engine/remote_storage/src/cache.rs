//! A shard's cache of downloaded chunks, within one memory limit for all shards.
//!
//! Under pressure, reading ahead stops first, and then downloads queue. A chunk that a reader has
//! requested is kept until it is read or its reader has left, so that the reader advances.

use crate::{Chunk, Entry, Footer, ObjectName};
use model::{Offset, TopicPartition};
use partition::Aborted;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::spare_chunks::SpareChunks;
use runtime::timer;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// Each chunk counts as at least this size against the cache's memory limit, which bounds the
/// number of chunks.
const CHARGE_MIN: usize = 64 * 1024;
/// A chunk that no reader uses for this time may be evicted under memory pressure, because its
/// reader has probably left.
const UNREAD_GRACE: Duration = Duration::from_secs(1);
/// A chunk that is not used for this time is dropped even without pressure.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A download that waits for cache memory tries to reserve it at this interval, because other
/// shards do not notify it when they free memory.
const RETRY: Duration = Duration::from_millis(5);
/// The cached object footers of all shards take at most the cache's memory limit divided by this
/// number.
const FOOTERS_DIVISOR: usize = 16;

/// The memory of all shards' caches.
pub struct CacheMemory {
    bytes_max: usize,
    used: AtomicUsize,
    /// The number of downloads that wait for memory.
    waiting: AtomicUsize,
}

/// An amount that is subtracted from a counter of `CacheMemory` when it is dropped.
struct Charge {
    memory: Arc<CacheMemory>,
    counter: fn(&CacheMemory) -> &AtomicUsize,
    amount: usize,
}

/// How far readers have read a cached chunk. Chunks in a later state are evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// No reader has used it.
    Unread,
    /// A reader has stopped inside it.
    Started,
    /// A reader has reached its end.
    Finished,
}

/// A downloaded chunk of record batches whose checksum has been verified.
pub struct CachedChunk {
    /// Its batches.
    pub bytes: SharedBytes,
    /// The offset after its last record.
    pub end: Offset,
    /// The aborted transactions that overlap it.
    pub aborted: Vec<Aborted>,
    /// The number of chunks that were being read ahead when it was requested.
    pub window: usize,
    progress: Cell<Progress>,
    used_at: Cell<Nanos>,
    _charge: Charge,
}

/// A chunk's offsets, with its content unless it is being downloaded.
struct Slot {
    base: Offset,
    chunk: Option<Rc<CachedChunk>>,
}

/// A claim on the download of one chunk, which keeps other readers from downloading it too.
/// Dropping it before completion lets other readers try again.
pub struct Download {
    cache: Rc<ChunkCache>,
    key: (TopicPartition, Offset),
    charge: Option<Charge>,
}

/// The chunks and footers of one shard.
pub struct ChunkCache {
    memory: Arc<CacheMemory>,
    /// The chunks that are cached or being downloaded, by partition and end offset. Their offset
    /// ranges do not overlap.
    slots: RefCell<BTreeMap<(TopicPartition, Offset), Slot>>,
    footers: RefCell<BTreeMap<(TopicPartition, ObjectName), Rc<Footer>>>,
    footer_bytes: Cell<usize>,
    queue: Rc<Turns<()>>,
    /// Notified whenever a download ends, with or without success.
    ended: Notify,
}

fn charge_for(chunk_bytes: usize) -> usize {
    SpareChunks::held_for(chunk_bytes).max(CHARGE_MIN)
}

impl CacheMemory {
    /// A limit of `bytes_max` for the caches of all shards.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, used: AtomicUsize::new(0), waiting: AtomicUsize::new(0) })
    }

    /// The bytes of chunks that are cached or being downloaded.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Reserves `amount` bytes of cache memory, or returns `None` if they do not fit. An empty
    /// cache accepts any one chunk, because a batch above the limit could otherwise never be read.
    fn take(self: &Arc<Self>, amount: usize) -> Option<Charge> {
        let bytes_max = self.bytes_max - self.bytes_max / FOOTERS_DIVISOR;
        let add = |used| (used == 0 || used + amount <= bytes_max).then_some(used + amount);
        self.used.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Charge { memory: Arc::clone(self), counter: |memory| &memory.used, amount })
    }

    fn wait(self: &Arc<Self>) -> Charge {
        self.waiting.fetch_add(1, Relaxed);
        Charge { memory: Arc::clone(self), counter: |memory| &memory.waiting, amount: 1 }
    }

    fn is_short(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        (self.counter)(&self.memory).fetch_sub(self.amount, Relaxed);
    }
}

impl CachedChunk {
    /// Records how far a reader has read this chunk, and the time. Returns true if the chunk was
    /// unread.
    pub fn on_read(&self, progress: Progress) -> bool {
        self.used_at.set(clock::now());
        self.progress.replace(progress) == Progress::Unread
    }

    fn may_give_way(&self, least: Progress, now: Nanos) -> bool {
        // A reader that waits for memory goes before a chunk that was only read ahead.
        let is_speculative = self.window > 1 && least == Progress::Started;
        // A consumer of many partitions takes a while to reach each.
        let grace = if least == Progress::Finished { IDLE_MAX / 3 } else { UNREAD_GRACE };
        self.progress.get() >= least || is_speculative || now >= self.used_at.get() + grace
    }
}

impl Download {
    /// Reserves cache memory for the chunk, and waits if none is free. Waiting downloads are served
    /// in the order of arrival.
    pub async fn reserve(&mut self, chunk: &Chunk) {
        let (cache, turn) = (&self.cache, self.cache.queue.take(()));
        turn.wait().await;
        let mut waiting = None;
        loop {
            self.charge = cache.charge(chunk, Progress::Started);
            if self.charge.is_some() {
                return;
            }
            waiting.get_or_insert_with(|| cache.memory.wait());
            timer::sleep(RETRY).await;
        }
    }

    /// Tries to reserve cache memory for a chunk that is read ahead, unless a download is waiting
    /// for memory. Returns whether the memory is reserved.
    pub fn try_reserve(&mut self, chunk: &Chunk) -> bool {
        if !self.cache.memory.is_short() {
            self.charge = self.cache.charge(chunk, Progress::Finished);
        }
        self.charge.is_some()
    }

    /// Puts the verified bytes into the cache. Memory must have been reserved.
    pub fn complete(
        mut self,
        bytes: SharedBytes,
        aborted: Vec<Aborted>,
        window: usize,
    ) -> Rc<CachedChunk> {
        let chunk = Rc::new(CachedChunk {
            bytes,
            end: self.key.1,
            aborted,
            window,
            progress: Cell::new(Progress::Unread),
            used_at: Cell::new(clock::now()),
            _charge: self.charge.take().expect("a download reserves its memory first"),
        });
        if let Some(slot) = self.cache.slots.borrow_mut().get_mut(&self.key) {
            slot.chunk = Some(Rc::clone(&chunk));
        }
        chunk
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let mut slots = self.cache.slots.borrow_mut();
        if slots.get(&self.key).is_some_and(|slot| slot.chunk.is_none()) {
            slots.remove(&self.key);
        }
        self.cache.ended.notify();
    }
}

impl ChunkCache {
    /// An empty cache that draws on `memory`.
    pub fn new(memory: Arc<CacheMemory>) -> Rc<Self> {
        Rc::new(Self {
            memory,
            slots: RefCell::default(),
            footers: RefCell::default(),
            footer_bytes: Cell::new(0),
            queue: Rc::default(),
            ended: Notify::default(),
        })
    }

    /// The most chunks of this size that one reader may have downloaded ahead. The partitions that are
    /// being read share half of the cache, or they would evict each other's unread chunks.
    pub fn window_max(&self, chunk_bytes: usize) -> usize {
        let (slots, mut last) = (self.slots.borrow(), None);
        let is_finished = |chunk: &Rc<CachedChunk>| chunk.progress.get() == Progress::Finished;
        let unfinished =
            slots.iter().filter(|(_, slot)| !slot.chunk.as_ref().is_some_and(is_finished));
        let partitions = unfinished.filter(|((id, _), _)| last.replace(*id) != Some(*id)).count();
        self.memory.bytes_max / 2 / partitions.max(2) / charge_for(chunk_bytes)
    }

    /// The cached chunk that covers an offset.
    pub fn find(&self, id: TopicPartition, offset: Offset) -> Option<Rc<CachedChunk>> {
        let slots = self.slots.borrow();
        let ((of, _), slot) = slots.range((id, offset.plus(1))..).next()?;
        slot.chunk.clone().filter(|_| *of == id && slot.base <= offset)
    }

    /// Waits until none of the next `chunks` from an offset on is being downloaded.
    pub async fn until_downloaded(&self, id: TopicPartition, offset: Offset, chunks: usize) {
        let is_done = || {
            let slots = self.slots.borrow();
            let mut next = slots.range((id, offset.plus(1))..).take(chunks);
            next.all(|((of, _), slot)| *of != id || slot.chunk.is_some()).then_some(())
        };
        self.ended.until(is_done).await;
    }

    /// Starts a download, unless the chunk is cached or a download of its offsets is in progress.
    /// Chunks from before a compaction, which have other boundaries, are dropped.
    pub fn begin(self: &Rc<Self>, id: TopicPartition, chunk: &Chunk) -> Option<Download> {
        let (key, mut slots) = ((id, chunk.end), self.slots.borrow_mut());
        let later = slots.range((id, chunk.base.plus(1))..);
        let overlapping = later.take_while(|((of, _), slot)| *of == id && slot.base < chunk.end);
        let stale = overlapping.map(|(other, slot)| {
            let is_same = (*other, slot.base) == (key, chunk.base);
            (slot.chunk.is_some() && !is_same).then_some(*other)
        });
        for other in stale.collect::<Option<Vec<_>>>()? {
            slots.remove(&other);
        }
        slots.insert(key, Slot { base: chunk.base, chunk: None });
        Some(Download { cache: Rc::clone(self), key, charge: None })
    }

    /// Drops the cached chunks of a data object that the head object (the partition's manifest in
    /// the bucket) no longer lists. They may hold a value whose tombstone compaction will remove.
    pub fn forget(&self, id: TopicPartition, entry: &Entry) {
        let mut slots = self.slots.borrow_mut();
        let within = slots.range((id, entry.base().plus(1))..(id, entry.end.plus(1)));
        let cached = within.filter(|(_, slot)| slot.chunk.is_some()).map(|(key, _)| *key);
        for key in cached.collect::<Vec<_>>() {
            slots.remove(&key);
        }
    }

    /// Waits until no download overlaps a chunk.
    pub async fn until_settled(&self, id: TopicPartition, chunk: &Chunk) {
        let is_settled = || {
            let slots = self.slots.borrow();
            let later = slots.range((id, chunk.base.plus(1))..);
            let mut overlapping =
                later.take_while(|((of, _), slot)| *of == id && slot.base < chunk.end);
            overlapping.all(|(_, slot)| slot.chunk.is_some()).then_some(())
        };
        self.ended.until(is_settled).await;
    }

    /// Reserves cache memory for a chunk. To make room, it evicts chunks that have been read at
    /// least as far as `least`. Returns `None` if that frees too little.
    fn charge(&self, chunk: &Chunk, least: Progress) -> Option<Charge> {
        let (mut slots, now) = (self.slots.borrow_mut(), clock::now());
        loop {
            if let Some(charge) = self.memory.take(charge_for(chunk.bytes as usize)) {
                return Some(charge);
            }
            let cached = slots.iter().filter_map(|(key, slot)| Some((*key, slot.chunk.as_ref()?)));
            let evictable = cached.filter(|(_, chunk)| chunk.may_give_way(least, now));
            let rank = |chunk: &CachedChunk| {
                (std::cmp::Reverse(chunk.progress.get()), chunk.used_at.get())
            };
            let (key, _) = evictable.min_by_key(|(_, chunk)| rank(chunk))?;
            slots.remove(&key);
        }
    }

    /// Drops idle chunks, and those that readers have seen if another shard waits for memory.
    /// Returns whether anything is left.
    pub fn trim(&self) -> bool {
        let (mut slots, now) = (self.slots.borrow_mut(), clock::now());
        let is_wanted = self.memory.is_short() && !self.queue.has_queue(&());
        slots.retain(|_, slot| {
            slot.chunk.as_ref().is_none_or(|chunk| {
                let gives_way = is_wanted && chunk.may_give_way(Progress::Started, now);
                !gives_way && now < chunk.used_at.get() + IDLE_MAX
            })
        });
        if slots.is_empty() {
            self.footers.take();
            self.footer_bytes.set(0);
        }
        !slots.is_empty()
    }

    /// The cached footer of an object.
    pub fn footer(&self, id: TopicPartition, name: ObjectName) -> Option<Rc<Footer>> {
        self.footers.borrow().get(&(id, name)).cloned()
    }

    /// Caches an object's footer, whose encoded size is `bytes`. The memory for footers is divided
    /// equally among this number of `shards`.
    pub fn keep_footer(
        &self,
        key: (TopicPartition, ObjectName),
        footer: Rc<Footer>,
        bytes: usize,
        shards: usize,
    ) {
        // A decoded footer is up to twice as large.
        let bytes = 2 * bytes;
        if self.footer_bytes.get() + bytes > self.memory.bytes_max / FOOTERS_DIVISOR / shards {
            self.footers.take();
            self.footer_bytes.set(0);
        }
        self.footer_bytes.set(self.footer_bytes.get() + bytes);
        self.footers.borrow_mut().insert(key, footer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    #[test]
    fn partitions_that_are_being_read_share_the_read_ahead_window() {
        let cache = ChunkCache::new(CacheMemory::new(400 * CHARGE_MIN));
        let windows = [1, 2, 20, 300].map(|partitions| {
            for index in 0..partitions {
                let id =
                    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) };
                for end in [1, 2].map(Offset) {
                    cache
                        .slots
                        .borrow_mut()
                        .insert((id, end), Slot { base: end.plus(-1), chunk: None });
                }
            }
            cache.window_max(1)
        });
        assert_eq!(windows, [100, 100, 10, 0]);
    }
}
