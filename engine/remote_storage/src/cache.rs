//! The broker's cache of downloaded chunks and footers, which all shards share.
//!
//! It evicts the least recently used chunk that no consumer claims (see `admission`). Under
//! pressure, reading ahead stops first, and then downloads queue.
// Any shard must be able to evict any chunk, and a consumer's partitions are on several shards. Only
// reads from the bucket and closing connections take the lock, and never across an await.
#![allow(clippy::disallowed_types)]

use crate::admission::{Admission, ConsumerId, Extent, Fetch, Progress, Read, Wanted, charge_for};
use crate::footer_cache::FooterCache;
use crate::{Chunk, Entry, Footer, Head, ObjectName};
use model::{Offset, TopicPartition};
use partition::Aborted;
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// An unclaimed chunk that is not used for this time is dropped even without pressure.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The footers take at most the cache's memory limit divided by this number.
const FOOTERS_DIVISOR: usize = 16;
/// A shard's download may take memory before one that has waited at most this much longer, because
/// other shards only poll.
const OVERTAKING_MAX: Duration = Duration::from_millis(20);

/// A partition, and the end offset of a chunk.
pub(crate) type Key = (TopicPartition, Offset);

/// The chunks and footers of a broker, within one memory limit.
pub struct ChunkCache {
    /// The memory for chunks.
    capacity: usize,
    used: Arc<AtomicUsize>,
    state: Mutex<State>,
}

struct State {
    /// The chunks that are cached or being downloaded. Their offset ranges do not overlap.
    slots: BTreeMap<Key, Slot>,
    /// The cached chunks, by the number of their last use.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    /// Since when each download that is first in its shard's queue has waited for memory.
    waiting: BTreeMap<Key, Nanos>,
    admission: Admission,
    footers: FooterCache,
}

/// A chunk's place in the bucket, with its content unless it is being downloaded.
struct Slot {
    extent: Extent,
    object: ObjectName,
    chunk: Option<Arc<CachedChunk>>,
    last_use: (u64, Nanos),
    is_unread: bool,
}

/// Memory of the cache, which is returned on drop.
pub(crate) struct Charge {
    used: Arc<AtomicUsize>,
    bytes: usize,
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
    /// The start and the end of its download.
    pub(crate) downloaded: (Nanos, Nanos),
    pub(crate) _charge: Charge,
}

/// What a fetch must do to get the records at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It can read them.
    Cached,
    /// It starts their download, or joins it.
    Download,
    /// Their download is postponed, and the fetch should wait at most for this time.
    Postponed(Duration),
}

fn extent_of(chunk: &Chunk) -> Extent {
    Extent { base: chunk.base, end: chunk.end, bytes: chunk.bytes as usize }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Relaxed);
    }
}

impl State {
    /// The slots of a partition, from the one that covers or follows an offset.
    fn slots_from(&self, id: TopicPartition, offset: Offset) -> impl Iterator<Item = &Slot> {
        self.slots.range((id, offset.plus(1))..=(id, Offset(i64::MAX))).map(|(_, slot)| slot)
    }

    fn covering(&self, id: TopicPartition, offset: Offset) -> Option<&Slot> {
        self.slots_from(id, offset).next().filter(|slot| slot.extent.base <= offset)
    }

    fn overlapping(&self, id: TopicPartition, chunk: &Chunk) -> impl Iterator<Item = &Slot> {
        self.slots_from(id, chunk.base).take_while(|slot| slot.extent.base < chunk.end)
    }

    /// Records the use of a cached chunk.
    fn touch(&mut self, key: Key, now: Nanos) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(&key).filter(|slot| slot.chunk.is_some())?;
        self.by_use.remove(&slot.last_use.0);
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        slot.last_use = (self.uses, now);
        Some(slot)
    }

    fn remove(&mut self, key: Key) {
        self.slots.remove(&key).map(|slot| self.by_use.remove(&slot.last_use.0));
    }

    /// The cached chunks that no consumer claims and no task reads, least recently used first.
    fn evictable(&self) -> impl Iterator<Item = (Key, &Slot)> {
        self.by_use.values().map(|key| (*key, &self.slots[key])).filter(|((id, _), slot)| {
            slot.chunk.as_ref().is_some_and(|chunk| Arc::strong_count(chunk) == 1)
                && !self.admission.is_claimed(*id, slot.extent)
        })
    }
}

impl ChunkCache {
    /// An empty cache that takes at most `bytes_max`.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        let capacity = bytes_max - bytes_max / FOOTERS_DIVISOR;
        let state = State {
            slots: BTreeMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            waiting: BTreeMap::new(),
            admission: Admission::new(capacity),
            footers: FooterCache::new(bytes_max / FOOTERS_DIVISOR),
        };
        Arc::new(Self { capacity, used: Arc::default(), state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bytes of chunks that are cached or being downloaded.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// The cached chunk that covers an offset.
    pub fn find(&self, id: TopicPartition, offset: Offset) -> Option<Arc<CachedChunk>> {
        self.state().covering(id, offset)?.chunk.clone()
    }

    /// Notes that a fetch requests an offset, and decides whether its download may start. The chunk
    /// is expected to have `bytes`.
    pub fn request(
        &self,
        fetch: Fetch,
        (id, offset): (TopicPartition, Offset),
        bytes: usize,
        now: Nanos,
    ) -> Availability {
        let mut state = self.state();
        let slot = state.covering(id, offset);
        let is_cached = slot.is_some_and(|slot| slot.chunk.is_some());
        let wanted = slot.map_or(Wanted::Missing(bytes), |slot| Wanted::Present(slot.extent));
        match state.admission.request(fetch, (id, offset), wanted, now) {
            Ok(()) if is_cached => Availability::Cached,
            Ok(()) => Availability::Download,
            Err(wait) => Availability::Postponed(wait),
        }
    }

    /// Records that a consumer has read `bytes` of a chunk, and how far that has taken it.
    /// Returns true if the chunk was unread.
    pub fn on_read(
        &self,
        (consumer, id): (ConsumerId, TopicPartition),
        chunk: &CachedChunk,
        (bytes, progress): (usize, Progress),
        now: Nanos,
    ) -> bool {
        let (mut state, (began, ended)) = (self.state(), chunk.downloaded);
        let duration = Duration::from_nanos(ended.since(began));
        // A chunk that has lain in the cache for longer than its download took was early enough.
        let awaited = (now <= ended + duration).then_some(duration);
        let read = Read { bytes, chunk_end: chunk.end, progress, awaited };
        state.admission.on_read(consumer, id, read, now);
        state.touch((id, chunk.end), now).is_some_and(|slot| std::mem::take(&mut slot.is_unread))
    }

    /// Lets a consumer's other partitions continue after a failed download.
    pub fn on_failure(&self, consumer: ConsumerId, id: TopicPartition) {
        self.state().admission.on_failure(consumer, id);
    }

    /// Ends the claims of a consumer that has disconnected.
    pub fn on_closed(&self, consumer: ConsumerId) {
        self.state().admission.on_closed(consumer);
    }

    /// The most chunks of this size that a consumer may read ahead in one partition.
    pub fn read_ahead_max(&self, consumer: ConsumerId, chunk_bytes: usize) -> usize {
        self.state().admission.read_ahead_max(consumer, chunk_bytes)
    }

    /// Claims those of these chunks for a consumer that need a download. Returns false if the
    /// consumer may not read them all ahead.
    pub fn claim_ahead(
        &self,
        (consumer, id): (ConsumerId, TopicPartition),
        chunks: &[Chunk],
        now: Nanos,
    ) -> bool {
        let mut state = self.state();
        let missing = chunks.iter().filter(|chunk| state.covering(id, chunk.base).is_none());
        let missing: Vec<Extent> = missing.map(extent_of).collect();
        missing.is_empty() || state.admission.claim_ahead(consumer, id, &missing, now)
    }

    /// Whether any of the next `chunks` from an offset on is being downloaded.
    pub(crate) fn is_downloading(&self, id: TopicPartition, from: Offset, chunks: usize) -> bool {
        self.state().slots_from(id, from).take(chunks).any(|slot| slot.chunk.is_none())
    }

    /// Whether a download overlaps a chunk.
    pub(crate) fn has_download_in(&self, id: TopicPartition, chunk: &Chunk) -> bool {
        self.state().overlapping(id, chunk).any(|slot| slot.chunk.is_none())
    }

    /// Creates the slot for a download, unless the chunk is cached or a download of its offsets is in
    /// progress. Chunks from before a compaction, which have other boundaries, are dropped.
    pub(crate) fn begin(
        &self,
        id: TopicPartition,
        object: ObjectName,
        chunk: &Chunk,
    ) -> Option<Key> {
        let (mut state, extent) = (self.state(), extent_of(chunk));
        let stale = state
            .overlapping(id, chunk)
            .map(|slot| (slot.chunk.is_some() && slot.extent != extent).then_some(slot.extent.end));
        for end in stale.collect::<Option<Vec<_>>>()? {
            state.remove((id, end));
        }
        let slot = Slot { extent, object, chunk: None, last_use: (0, Nanos(0)), is_unread: true };
        state.slots.insert((id, chunk.end), slot);
        Some((id, chunk.end))
    }

    /// Reserves the memory for a download, and evicts chunks to make room. If that frees too little,
    /// a download that `waits` goes before later ones. An empty cache accepts any one chunk, because
    /// a batch above the limit could otherwise never be read.
    pub(crate) fn reserve(&self, key: Key, waits: bool, now: Nanos) -> Option<Charge> {
        let mut state = self.state();
        let bytes = charge_for(state.slots[&key].extent.bytes);
        let since = waits.then(|| *state.waiting.entry(key).or_insert(now));
        let is_earlier = |other: &Nanos| since.is_none_or(|since| *other + OVERTAKING_MAX < since);
        if state.waiting.values().any(is_earlier) {
            return None;
        }
        while self.used() > 0 && self.used() + bytes > self.capacity {
            let oldest = state.evictable().next().map(|(key, _)| key);
            match oldest {
                Some(key) => state.remove(key),
                None if waits && state.admission.reclaim(bytes, now) => {}
                None => return None,
            }
        }
        state.waiting.remove(&key);
        self.used.fetch_add(bytes, Relaxed);
        Some(Charge { used: Arc::clone(&self.used), bytes })
    }

    /// Ends a download, with its chunk if it has succeeded.
    pub(crate) fn end(&self, key: Key, chunk: Option<Arc<CachedChunk>>) {
        let mut state = self.state();
        state.waiting.remove(&key);
        if let Some(now) = chunk.as_ref().map(|chunk| chunk.downloaded.1) {
            state.slots.entry(key).and_modify(|slot| slot.chunk = chunk);
            state.touch(key, now);
        } else {
            state.remove(key);
        }
    }

    /// Drops the cached chunks of the data objects that a head object (the partition's manifest in
    /// the bucket) does not list. They may hold a value whose tombstone compaction will remove.
    pub fn forget_unlisted(&self, id: TopicPartition, head: &Head) {
        let mut state = self.state();
        let cached = state.slots_from(id, Offset::ZERO).filter(|slot| slot.chunk.is_some());
        let unlisted = cached.filter(|slot| !head.names(slot.object)).map(|slot| slot.extent.end);
        for end in unlisted.collect::<Vec<_>>() {
            state.remove((id, end));
        }
    }

    /// Drops idle chunks, and the claims of consumers that have left. Returns whether anything is left.
    pub fn trim(&self, now: Nanos) -> bool {
        let mut state = self.state();
        let has_consumers = state.admission.expire(now);
        let idle = state.evictable().take_while(|(_, slot)| now >= slot.last_use.1 + IDLE_MAX);
        for key in idle.map(|(key, _)| key).collect::<Vec<_>>() {
            state.remove(key);
        }
        let is_used = has_consumers || !state.slots.is_empty();
        if !is_used {
            state.footers.clear();
        }
        is_used
    }

    /// The cached footer of an object.
    pub fn footer(&self, id: TopicPartition, name: ObjectName) -> Option<Arc<Footer>> {
        self.state().footers.get((id, name))
    }

    /// Caches an object's footer.
    pub fn keep_footer(&self, id: TopicPartition, entry: &Entry, footer: Arc<Footer>) {
        self.state().footers.insert((id, entry.name), footer, entry.footer_bytes as usize);
    }
}
