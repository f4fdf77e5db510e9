//! The slabs of all logs of a shard. They are allocated on demand, and the oldest written one is
//! evicted first.

use crate::directory::erasure::ErasureTimer;
use crate::directory::tenant::Tenant;
use crate::log::active_logs::ActiveLogs;
use crate::log::cache_budget::CacheBudget;
use model::io_sizes::WRITE_BEHIND_BYTES;
use model::limits::SLAB_BYTES;
use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::clock::{self, Nanos};
use runtime::lasting::TailMemory;
use runtime::notify::Notify;
use runtime::{Slice, left_memory};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// When the tail cache needs memory, one round of eviction makes at most this number of logs write
/// their cached bytes to their segments.
const WRITE_BEHIND_LOGS_MAX: usize = 8;
/// The interval between checks that the shared-memory file still exists.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of calls of `trim` in one period. Memory beyond the budget stays until a whole period
/// has not needed it, so that a sustained overload does not free and allocate the same pages.
const PERIOD_TRIMS: u8 = 3;
/// Unneeded memory is released only above this size and above an eighth of the budget, because a
/// release splits huge pages. The shared-memory file grows in pages of this size.
const EXCESS_BYTES_MIN: usize = 2 << 20;
/// `until_advanced` returns once new slabs have taken this fraction of the cache. Its caller then has
/// the time of all other parts to read the records before they are evicted.
const ADVANCE_DIVISOR: usize = 8;

/// The slab sizes. A few logs get large slabs. Many logs get small ones, so that all fit into the
/// budget.
const CLASSES: [usize; 3] = [8 * 1024, 32 * 1024, SLAB_BYTES];

/// Owns the memory that the logs of one shard append to and read from.
pub struct TailCache {
    /// The size to which this cache may grow without claiming more from the memory budget that all
    /// shards share.
    budget_bytes: Cell<usize>,
    /// This cache's fair share of the memory budget that all shards share. The next field,
    /// `bytes_max`, is the most that it ever claims.
    fair_bytes: Cell<usize>,
    bytes_max: usize,
    /// The bytes by which this cache has extended that budget for its active logs.
    extra_bytes: Cell<usize>,
    /// The largest size beyond the budget since the last release, and in the current period.
    peak_bytes: Cell<Option<usize>>,
    period_peak_bytes: Cell<usize>,
    /// The number of calls of `trim` in the current period.
    trims: Cell<u8>,
    shared: OnceCell<Arc<CacheBudget>>,
    pools: RefCell<[ChunkPool; 3]>,
    /// The eviction queue: one entry per slab, with the log that took it, oldest first.
    oldest: RefCell<VecDeque<Weak<dyn Tenant>>>,
    /// The length at which `oldest` is next purged of dropped logs.
    oldest_max: Cell<usize>,
    /// The number of logs that hold slabs.
    holders: Cell<usize>,
    pub(crate) active_logs: ActiveLogs,
    /// Set while `evict_unwritten` runs.
    is_evicting: Cell<bool>,
    /// The size of the slabs that logs have taken since `until_advanced` last returned.
    advanced_bytes: Cell<usize>,
    on_advanced: Notify,
    /// The shared memory that backs the slabs, if any.
    lasting: Option<Arc<TailMemory>>,
    /// Whether the shared-memory file still existed at the last check, and the time of that check.
    lasts: Cell<(bool, Nanos)>,
    erasure: ErasureTimer,
    /// The number of deleted logs that have returned slabs, which can be long after their removal.
    deleted_holders: Cell<u64>,
}

impl TailCache {
    /// Every cache may hold this much, whatever the budget.
    pub const BYTES_MIN: usize = 4 * SLAB_BYTES;

    /// A cache of at most `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Rc<Self> {
        Self::in_memory(bytes, None)
    }

    /// Creates a cache of at most `bytes` in shared memory under `dir`, so that the records kept
    /// there survive a process crash. `owner` is the broker's first log directory, and `run` is the
    /// id of this broker process that `LeftTails::record_run` recorded.
    ///
    /// # Errors
    /// A one-line message if the shared memory cannot be created.
    pub fn lasting(
        bytes: usize,
        dir: &Path,
        owner: &Path,
        run: Option<left_memory::Run>,
    ) -> Result<Rc<Self>, String> {
        assert!(!owner.as_os_str().is_empty(), "the owner's log directory has a path");
        let memory = left_memory::make(dir, owner, run, bytes.max(Self::BYTES_MIN));
        let memory = memory.map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(Self::in_memory(bytes, Some(memory)))
    }

    /// Makes an empty cache claim its memory from `budget`, and sets its fair share of that.
    pub fn share(&self, budget: &Arc<CacheBudget>, fair_bytes: usize) {
        if self.shared.set(Arc::clone(budget)).is_ok() {
            assert_eq!(self.bytes_made(), 0, "a cache joins a budget before it is used");
            self.budget_bytes.set(Self::BYTES_MIN);
        }
        assert!(
            self.shared.get().is_some_and(|own| Arc::ptr_eq(own, budget)),
            "a cache has one budget"
        );
        self.fair_bytes.set(fair_bytes.clamp(Self::BYTES_MIN, self.bytes_max));
    }

    /// Adds `bytes` to the shared budget on behalf of this cache, in place of its earlier addition.
    pub fn extend_budget(&self, bytes: usize) {
        let shared = self.shared.get().expect("the cache has joined a budget");
        shared.extend(self.extra_bytes.replace(bytes), bytes);
    }

    /// Whether it cannot grow because the file system of its shared memory is full.
    #[must_use]
    pub fn is_out_of_shared_memory(&self) -> bool {
        self.lasting.as_ref().is_some_and(|memory| memory.is_full())
    }

    /// Raises this cache's memory limit by one large slab, if the budget that all shards share has
    /// room. Returns whether it did.
    fn claim(&self) -> bool {
        let bytes = self.budget_bytes.get() + SLAB_BYTES;
        assert!(bytes.is_multiple_of(SLAB_BYTES), "a cache claims whole slabs");
        let may_grow = bytes <= self.bytes_max && !self.is_out_of_shared_memory();
        let shared = self.shared.get().filter(|_| may_grow);
        let is_claimed =
            shared.is_some_and(|shared| shared.claim(SLAB_BYTES, bytes <= self.fair_bytes.get()));
        if is_claimed {
            self.budget_bytes.set(bytes);
        }
        is_claimed
    }

    /// Releases the memory that this cache may no longer hold. The shard calls it once a second.
    /// Slabs that are not written yet, or that responses hold, are left for a later call.
    pub fn trim(self: &Rc<Self>) {
        self.active_logs.tick();
        self.return_borrowed();
        self.trims.set((self.trims.get() + 1) % PERIOD_TRIMS);
        if self.trims.get() == 0 {
            self.release_excess();
        }
    }

    /// Returns the memory beyond this cache's fair share to the budget that all shards share, if
    /// that budget is short.
    fn return_borrowed(self: &Rc<Self>) {
        let (before, fair) = (self.budget_bytes.get(), self.fair_bytes.get());
        let shared = self.shared.get().filter(|shared| before > fair && shared.is_contended());
        let Some(shared) = shared else { return };
        self.shrink_to(fair);
        let bytes = self.bytes_made().max(fair).next_multiple_of(SLAB_BYTES).min(before);
        assert!(bytes >= Self::BYTES_MIN, "a cache keeps the memory that it never claimed");
        if bytes < before {
            self.budget_bytes.set(bytes);
            shared.release(before - bytes);
            self.lasting.iter().for_each(|memory| memory.release_free());
        }
        // Without shared memory, the allocator keeps the pages of small slabs.
        if self.lasting.is_none() && before - bytes >= EXCESS_BYTES_MIN {
            runtime::process::trim_heap();
        }
        if bytes > fair && !self.is_evicting.replace(true) {
            runtime::spawn(Rc::clone(self).evict_unwritten());
        }
    }

    /// Evicts the oldest slabs beyond the fair share, after writing their logs one at a time. An idle
    /// log has no other reason to write the bytes that the journal holds for it.
    async fn evict_unwritten(self: Rc<Self>) {
        let (slabs, mut slice) = (self.oldest.borrow().len(), Slice::begin());
        for _ in 0..slabs {
            while self.bytes_made() > self.fair_bytes.get() && self.release_one() {}
            if self.bytes_made() <= self.fair_bytes.get() {
                break;
            }
            let oldest = self.oldest.borrow().front().and_then(Weak::upgrade);
            if let Some(log) = oldest.filter(|log| log.is_behind())
                && log.write_paced().await.is_err()
            {
                break;
            }
            self.evict_oldest(&mut 0);
            slice.yield_if_over().await;
        }
        self.is_evicting.set(false);
    }

    /// Frees one slab that no log and no response holds. Returns whether there was one.
    fn release_one(&self) -> bool {
        self.pools.borrow_mut().iter_mut().any(ChunkPool::release_one)
    }

    /// Returns the memory that an earlier burst took beyond the budget to the system, except what
    /// the last period needed. Freeing a slab alone leaves its pages in the shared-memory file, or
    /// in the allocator.
    fn release_excess(&self) {
        let budget = self.budget_bytes.get();
        let needed = self.period_peak_bytes.take().max(budget);
        let Some(peak) = self.peak_bytes.get() else { return };
        let held = peak.max(self.lasting.as_ref().map_or(0, |memory| memory.file_bytes()));
        if held > needed + EXCESS_BYTES_MIN.max(budget / 8) {
            self.shrink_to(needed);
            self.lasting.iter().for_each(|memory| memory.release_free());
            runtime::process::trim_heap();
            self.peak_bytes.set(self.is_over_budget().then(|| self.bytes_made()));
        }
    }

    /// Frees unused slabs and evicts written ones until at most `bytes` are allocated, or until it
    /// has tried every slab.
    fn shrink_to(&self, bytes: usize) {
        let (mut tries, mut behind) = (self.oldest.borrow().len(), 0);
        while self.bytes_made() > bytes {
            if !self.release_one() {
                let Some(left) = tries.checked_sub(1) else { break };
                tries = left;
                self.evict_oldest(&mut behind);
            }
        }
    }

    /// Evicts the oldest slab if its bytes are written to their segment. Otherwise it starts a
    /// background write of the log that owns the slab, and counts that write in `behind`.
    fn evict_oldest(&self, behind: &mut usize) {
        let Some(oldest) = self.oldest.borrow_mut().pop_front() else { return };
        let Some(owner) = oldest.upgrade() else { return };
        match owner.evict_oldest_slab() {
            Some(slab) => self.retire(slab),
            None if owner.caches_slabs() => {
                self.oldest.borrow_mut().push_back(oldest);
                if *behind < WRITE_BEHIND_LOGS_MAX && owner.is_behind() {
                    *behind += 1;
                    owner.write_behind();
                }
            }
            None => {}
        }
    }

    /// Zeroes all shared memory that holds no cached records, if that is due after `removals`
    /// removed partitions in total. Free slabs and the ends of reused ones keep their old records.
    pub(crate) fn erase_if_due(&self, removals: u64) {
        let Some(memory) = &self.lasting else { return };
        let count = removals + self.deleted_holders.get();
        if self.erasure.is_due(count) {
            self.erasure.on_started(count);
            let mut logs = Vec::from_iter(self.oldest.borrow().iter().filter_map(Weak::upgrade));
            logs.sort_by_key(|log| Rc::as_ptr(log).addr());
            logs.dedup_by_key(|log| Rc::as_ptr(log).addr());
            logs.iter().for_each(|log| log.zero_unused_memory());
            self.pools.borrow_mut().iter_mut().for_each(ChunkPool::mark_retired_stale);
            memory.release_free();
        }
        self.pools.borrow_mut().iter_mut().for_each(ChunkPool::zero_stale);
    }

    /// Counts a deleted log that has returned its slabs.
    pub(crate) fn on_deleted_holder(&self) {
        self.deleted_holders.set(self.deleted_holders.get() + 1);
    }

    /// The shared-memory file of the cache, if it has one.
    pub(crate) fn shared_memory(&self) -> Option<Arc<TailMemory>> {
        self.lasting.clone()
    }

    /// Whether the cache is in shared memory that the next process would find.
    #[must_use]
    pub fn lasts(&self) -> bool {
        let (lasts, as_of) = self.lasts.get();
        let Some(memory) = self.lasting.as_ref().filter(|_| lasts) else { return false };
        let now = clock::now();
        if now < as_of + FILE_CHECK_INTERVAL {
            return true;
        }
        self.lasts.set((memory.is_linked(), now));
        self.lasts.get().0
    }

    fn in_memory(bytes: usize, lasting: Option<Arc<TailMemory>>) -> Rc<Self> {
        assert!(CLASSES.is_sorted() && CLASSES[2] == SLAB_BYTES, "classes ascend");
        let slabs = bytes.max(Self::BYTES_MIN) / SLAB_BYTES;
        // Large slabs are in huge pages. With full batches, that cut the broker's CPU per GB by 4%
        // for produce and by 6% with consumers (medians of interleaved runs). It did not help the
        // small slabs of thousands of logs.
        let pool = |class: usize| match &lasting {
            Some(memory) => ChunkPool::in_shared_memory(class, memory),
            None if class == SLAB_BYTES => ChunkPool::of_huge_pages(class, usize::MAX, 0),
            None => ChunkPool::new(class, usize::MAX, 0),
        };
        Rc::new(Self {
            budget_bytes: Cell::new(slabs * SLAB_BYTES),
            fair_bytes: Cell::new(slabs * SLAB_BYTES),
            bytes_max: slabs * SLAB_BYTES,
            extra_bytes: Cell::new(0),
            peak_bytes: Cell::new(None),
            period_peak_bytes: Cell::new(0),
            trims: Cell::new(0),
            shared: OnceCell::new(),
            pools: RefCell::new(CLASSES.map(pool)),
            oldest: RefCell::default(),
            oldest_max: Cell::new(slabs * 2),
            holders: Cell::new(0),
            active_logs: ActiveLogs::default(),
            is_evicting: Cell::new(false),
            advanced_bytes: Cell::new(0),
            on_advanced: Notify::default(),
            lasts: Cell::new((lasting.is_some(), Nanos::default())),
            lasting,
            erasure: ErasureTimer::default(),
            deleted_holders: Cell::new(0),
        })
    }

    /// The number of logs that hold slabs, which are the most recently written ones.
    pub(crate) fn holders(&self) -> usize {
        self.holders.get()
    }

    /// The size at which every active log can collect a full write-behind.
    #[must_use]
    pub fn wanted_bytes(&self) -> usize {
        self.holders.get().min(self.active_logs.count_max()) * (WRITE_BEHIND_BYTES.1 + SLAB_BYTES)
    }

    /// The journaled bytes that each log can collect before the cache needs their slabs.
    pub(crate) fn write_behind_bytes(&self) -> u32 {
        let (least, most) = WRITE_BEHIND_BYTES;
        let bytes = (2 * self.share_bytes()).saturating_sub(CLASSES[self.class_for(0)]);
        ((bytes + least / 2) / least * least).clamp(least, most) as u32
    }

    /// The bytes that each log may hold so that half of the cache stays free.
    pub(crate) fn share_bytes(&self) -> usize {
        let fair = if self.is_out_of_shared_memory() { 0 } else { self.fair_bytes.get() };
        self.budget_bytes.get().max(fair) / 2 / (self.holders.get() + 1)
    }

    /// The size class of a slab for `bytes`: that of a log's fair share, or a larger one if a batch
    /// needs it.
    fn class_for(&self, bytes: usize) -> usize {
        let share = self.share_bytes();
        let fits = |class: &usize| *class >= bytes;
        let fair = CLASSES.iter().rposition(|class| *class <= share).unwrap_or(0);
        assert!(share <= self.bytes_max, "a log's share is within the cache's limit");
        fair.max(CLASSES.iter().position(fits).unwrap_or(CLASSES.len() - 1))
    }

    /// Takes a slab for `log`, which needs `bytes`. If the budget is used up, the oldest written
    /// slab is evicted. If none is written yet, it allocates beyond the budget, which the appends
    /// in flight bound.
    pub(crate) fn take(&self, log: Weak<dyn Tenant>, bytes: usize) -> ChunkWriter {
        let class = self.class_for(bytes);
        let slab = self.take_within_budget(class).unwrap_or_else(|| {
            let tries = self.oldest.borrow().len();
            let mut behind = 0;
            for _ in 0..tries {
                self.evict_oldest(&mut behind);
                if behind == WRITE_BEHIND_LOGS_MAX {
                    break;
                }
                if let Some(slab) = self.take_within_budget(class) {
                    return slab;
                }
            }
            let size = self.bytes_made() + CLASSES[class];
            self.peak_bytes.set(self.peak_bytes.get().max(Some(size)));
            self.period_peak_bytes.set(self.period_peak_bytes.get().max(size));
            self.pools.borrow_mut()[class].allocate()
        });
        let mut oldest = self.oldest.borrow_mut();
        if oldest.len() >= self.oldest_max.get() {
            oldest.retain(|log| log.strong_count() > 0);
            self.oldest_max.set((self.bytes_max / SLAB_BYTES * 2).max(2 * oldest.len()));
        }
        oldest.push_back(log);
        self.advanced_bytes.set(self.advanced_bytes.get() + CLASSES[class]);
        if self.has_advanced() {
            self.on_advanced.notify();
        }
        assert_eq!(slab.filled(), 0, "a fresh slab is empty");
        assert_eq!(slab.capacity(), CLASSES[class], "the slab has the requested size class");
        slab
    }

    /// Waits until appends have filled another part of the cache. It serves one task, which must
    /// read all new records before they are evicted.
    pub async fn until_advanced(&self) {
        self.on_advanced.until(|| self.has_advanced().then_some(())).await;
        self.advanced_bytes.set(0);
    }

    fn has_advanced(&self) -> bool {
        self.advanced_bytes.get() >= self.budget_bytes.get() / ADVANCE_DIVISOR
    }

    /// Takes an empty slab of the same size as `other`. The cache is within its budget again once
    /// `other` is retired.
    pub(crate) fn take_as(&self, other: &ChunkWriter) -> ChunkWriter {
        let class = CLASSES.iter().position(|class| *class == other.capacity());
        let Some(class) = class else { return ChunkWriter::with_capacity(other.capacity()) };
        let mut pools = self.pools.borrow_mut();
        pools[class].take_retired().unwrap_or_else(|| pools[class].allocate())
    }

    fn take_within_budget(&self, class: usize) -> Option<ChunkWriter> {
        let mut pools = self.pools.borrow_mut();
        if let Some(slab) = pools[class].take_retired() {
            return Some(slab);
        }
        loop {
            let created: usize = pools.iter().map(ChunkPool::allocated_bytes).sum();
            if created + CLASSES[class] <= self.budget_bytes.get() {
                return Some(pools[class].allocate());
            }
            // Release an idle slab of another class before claiming more memory.
            let others = (0..CLASSES.len()).filter(|other| *other != class);
            if !others.into_iter().any(|other| pools[other].release_one()) && !self.claim() {
                return None;
            }
        }
    }

    /// The total size of all allocated slabs. It exceeds the budget only while appends in flight
    /// and readers hold more than that.
    #[must_use]
    pub fn bytes_made(&self) -> usize {
        self.pools.borrow().iter().map(ChunkPool::allocated_bytes).sum()
    }

    /// The bytes that responses must release, if the evicted slabs that they hold leave less than a
    /// quarter of the cache for new records. A slab counts once, however many responses hold it.
    #[must_use]
    pub fn pinned_excess_bytes(&self) -> usize {
        let pinned: usize = self.pools.borrow().iter().map(ChunkPool::pinned_bytes).sum();
        let budget = self.budget_bytes.get().max(self.fair_bytes.get());
        if pinned > budget / 4 * 3 { pinned - budget / 2 } else { 0 }
    }

    pub(crate) fn is_over_budget(&self) -> bool {
        self.bytes_made() > self.budget_bytes.get()
    }

    /// Takes back a slab whose bytes are in their segment or no longer needed.
    pub(crate) fn retire(&self, slab: ChunkWriter) {
        // Unmark it for crash recovery, or its records could return after a truncation and a crash.
        slab.publish(0);
        assert!(slab.capacity() > 0, "a slab has a positive capacity");
        let mut pools = self.pools.borrow_mut();
        let Some(class) = CLASSES.iter().position(|class| *class == slab.capacity()) else {
            return;
        };
        pools[class].retire(slab);
        if pools.iter().map(ChunkPool::allocated_bytes).sum::<usize>() > self.budget_bytes.get() {
            pools[class].release_one();
        }
    }

    /// Withdraws a slab from reuse, because it has the only copy of records that the next process
    /// must recover.
    pub(crate) fn leave(&self, slab: &ChunkWriter) {
        assert!(slab.capacity() > 0, "a slab has a positive capacity");
        let mut pools = self.pools.borrow_mut();
        if let Some(class) = CLASSES.iter().position(|class| *class == slab.capacity()) {
            pools[class].preserve(slab);
        }
    }

    /// Counts a log that took its first slab, or returned its last one.
    pub(crate) fn on_holder(&self, holds: bool) {
        let holders = self.holders.get();
        assert!(holds || holders > 0, "the count of logs with slabs is positive");
        self.holders.set(if holds { holders + 1 } else { holders - 1 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Log, LogDir};
    use model::record_batch::BatchBuilder;
    use model::{
        Compression, LeaderEpoch, LogSettings, PartitionIndex, RecordBatch, TopicId, TopicPartition,
    };
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, fs};
    use std::path::Path;
    use std::sync::Arc;

    /// A slab that was returned to the cache must be invisible to the next process. Otherwise
    /// truncated records could reappear after a crash.
    #[test]
    fn next_process_finds_slabs_left_for_crash_recovery_but_not_those_returned_for_reuse() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let dir = Path::new("/memory");
            let cache = TailCache::lasting(0, dir, Path::new("/d"), None).unwrap();
            let left = || {
                left_memory::OrphanedMemory::find(dir, Path::new("/d"))
                    .next()
                    .unwrap()
                    .chunks(|_| true)
                    .unwrap()
                    .len()
            };
            let published = || {
                let mut slab = cache.take_as(&ChunkWriter::with_capacity(SLAB_BYTES));
                slab.append(b"records");
                slab.set_label(&[7; runtime::lasting::LABEL_BYTES]);
                slab.publish(7);
                slab
            };
            let (one, other) = (published(), published());
            assert_eq!(left(), 2);
            cache.retire(one);
            assert_eq!(left(), 1);
            cache.leave(&other);
            drop(other);
            // This process never reuses the memory of the slab that was left for recovery.
            let all: Vec<ChunkWriter> = (0..8).map(|_| published()).collect();
            assert_eq!(left(), 4, "the shared memory has four slabs");
            assert_eq!(all.iter().filter(|slab| slab.is_in_shared_memory()).count(), 3);
        };
        machine.block_on(body).unwrap();
    }

    #[test]
    fn a_cache_borrows_unused_memory_and_returns_it_when_another_needs_its_share() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let (data, budget) = (Path::new("/d"), Arc::new(CacheBudget::default()));
            fs::create_dir_all(&data.join("partitions")).unwrap();
            budget.set_limit((8 << 20) - 2 * TailCache::BYTES_MIN);
            let shard = |number| {
                let cache = TailCache::lasting(8 << 20, Path::new("/memory"), data, None).unwrap();
                cache.share(&budget, 4 << 20);
                let home = LogDir::new(data, true, &cache, None, Arc::default());
                let partition = PartitionIndex(number);
                let id = TopicPartition { topic_id: TopicId([1; 16]), partition };
                (cache, Log::create(&home, id, LogSettings::default()).unwrap())
            };
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(&[7; 100_000]), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            let fill = async |log: &Log| {
                for _ in 0..100 {
                    log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                    log.flush(false).await.unwrap();
                }
            };
            let ((first, one), (second, other)) = (shard(0), shard(1));
            let kib = || [first.bytes_made() >> 10, second.bytes_made() >> 10];
            assert_eq!(kib(), [0, 0]);
            fill(&one).await;
            first.trim();
            assert_eq!(kib(), [7680, 0]);
            fill(&other).await;
            assert_eq!(kib(), [7680, 512]);
            first.trim();
            fill(&one).await;
            fill(&other).await;
            assert_eq!(kib(), [4096, 4096]);
            budget.set_limit(0);
            second.share(&budget, 0);
            second.trim();
            assert_eq!(kib(), [4096, 512]);
        };
        machine.block_on(body).unwrap();
    }

    /// Appends that outrun the disk take slabs beyond the budget. Their pages must return to the
    /// system whether the log stays idle, continues within the budget or keeps exceeding it a little.
    #[test]
    fn memory_beyond_the_budget_returns_to_the_system_after_a_burst() {
        const BUDGET: usize = 4 << 20;
        let dir = fs::TemporaryDir::new(Path::new("/dev/shm"), "tail-cache").unwrap();
        let data = fs::TemporaryDir::new(&std::env::temp_dir(), "tail-cache").unwrap();
        let body = async {
            fs::create_dir_all(&data.path().join("partitions")).unwrap();
            let cache = TailCache::lasting(8 * BUDGET, dir.path(), data.path(), None).unwrap();
            let budget = Arc::new(CacheBudget::default());
            budget.set_limit(BUDGET - TailCache::BYTES_MIN);
            cache.share(&budget, BUDGET);
            let file_bytes = || cache.lasting.as_ref().unwrap().file_bytes();
            let home = LogDir::new(data.path(), true, &cache, None, Arc::default());
            let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, id, LogSettings::default()).unwrap();
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(&[7; 100_000]), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            let append = async |batches| {
                for _ in 0..batches {
                    log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                }
                log.flush(false).await.unwrap();
            };
            for later_batches in [0, 3, 45] {
                append(240).await;
                (0..PERIOD_TRIMS).for_each(|_| cache.trim());
                assert!(file_bytes() > 5 * BUDGET, "the pages stay for the next burst");
                for _ in 0..PERIOD_TRIMS {
                    append(later_batches).await;
                    cache.trim();
                }
                let needed = BUDGET.max((later_batches + 1) * SLAB_BYTES);
                assert!(cache.bytes_made() <= needed, "{} bytes", cache.bytes_made());
                // The kernel may keep the huge pages that the remaining slabs partly use.
                assert!(file_bytes() < needed + 2 * BUDGET, "{} bytes", file_bytes());
            }
        };
        Runtime::new(Io::Host).unwrap().block_on(body).unwrap();
    }

    /// Within the budget nothing is evicted, but the eviction queue must still drop the entries of
    /// dropped logs. Repeatedly discarded appends must not accumulate memory.
    #[test]
    fn dropped_logs_and_rejected_appends_leak_no_memory() {
        let disk = Disk::default();
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let cache = TailCache::new(8 << 20);
            let home = LogDir::new(data, true, &cache, None, Arc::default());
            let mut builder = BatchBuilder::default();
            builder.begin(0);
            builder.push(0, None, Some(&[7; 2_000]), &[]);
            let bytes = builder.finish(Compression::None).to_vec();
            let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
            let id = |number| TopicPartition {
                topic_id: TopicId([1; 16]),
                partition: PartitionIndex(number),
            };
            for number in 0..1_000 {
                let log = Log::create(&home, id(number), LogSettings::default()).unwrap();
                log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            }
            let slabs = (8 << 20) / SLAB_BYTES;
            assert!(cache.oldest.borrow().len() <= 2 * slabs + 1);
            let log = Log::create(&home, id(1_000), LogSettings::default()).unwrap();
            log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
            log.flush(false).await.unwrap();
            disk.set_capacity(Some(1));
            while log.append(batch, log.log_end(), LeaderEpoch(1)).is_ok()
                && log.flush(false).await.is_ok()
            {}
            for _ in 0..1_000 {
                log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                assert!(log.flush(false).await.is_err());
                let pools = cache.pools.borrow();
                let spare: usize = pools.iter().map(ChunkPool::spare).sum();
                assert!(cache.bytes_made() <= 8 << 20 && spare <= slabs, "{spare} spare slabs");
            }
        };
        machine.block_on(body).unwrap();
    }
}
