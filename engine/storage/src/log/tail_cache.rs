//! The slabs of all logs of a shard. They are allocated on demand, and the oldest written one is
//! evicted first.

use crate::directory::tenant::Tenant;
use crate::log::cache_budget::CacheBudget;
use model::limits::SLAB_BYTES;
use runtime::buffer::{ChunkPool, ChunkWriter};
use runtime::clock::{self, Nanos};
use runtime::lasting::LastingMemory;
use runtime::left_memory;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// Logs whose journaled bytes are moved to their segments when memory is short, at a time.
const WRITTEN_BEHIND: usize = 8;
/// So often it is looked whether memory that is to outlive the process still has its name.
const LOOKS_EACH: Duration = Duration::from_secs(1);

/// Sizes of slabs. Few logs have large ones; with many, each has a small one and all fit the budget.
const CLASSES: [usize; 3] = [8 * 1024, 32 * 1024, SLAB_BYTES];

/// Owns the memory that logs append to and read from. Lives on one shard.
pub struct TailCache {
    /// The size to which it may grow without a claim on `shared`.
    budget_bytes: Cell<usize>,
    /// Its fair share of `shared`, and the most that it ever claims.
    fair_bytes: Cell<usize>,
    bytes_max: usize,
    shared: OnceCell<Arc<CacheBudget>>,
    pools: RefCell<[ChunkPool; 3]>,
    /// Logs in the order in which they took slabs, one entry a slab.
    oldest: RefCell<VecDeque<Weak<dyn Tenant>>>,
    /// When there are so many it is looked which logs are gone.
    oldest_max: Cell<usize>,
    /// Logs that hold slabs.
    holders: Cell<usize>,
    /// Where they are, if that outlives the process.
    lasting: Option<Arc<LastingMemory>>,
    /// Whether it still does, as of then.
    lasts: Cell<(bool, Nanos)>,
}

impl TailCache {
    /// Every cache may hold this much, whatever the budget.
    pub const BYTES_MIN: usize = 4 * SLAB_BYTES;

    /// A cache of at most `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Rc<Self> {
        Self::in_memory(bytes, None)
    }

    /// As `new`, in memory under `dir` that outlives the process: what a log keeps there is safe from its end.
    /// `owner` is where its data are, and `run` what `LeftTails::tell_next` has noted there.
    ///
    /// # Errors
    /// There is no such memory: one line.
    pub fn lasting(
        bytes: usize,
        dir: &Path,
        owner: &Path,
        run: Option<left_memory::Run>,
    ) -> Result<Rc<Self>, String> {
        assert!(!owner.as_os_str().is_empty(), "its owner has a data directory");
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
        assert!(self.shared.get().is_some_and(|own| Arc::ptr_eq(own, budget)), "it has one budget");
        self.fair_bytes.set(fair_bytes.clamp(Self::BYTES_MIN, self.bytes_max));
    }

    /// Whether it cannot grow because the file system of its shared memory is full.
    #[must_use]
    pub fn is_out_of_shared_memory(&self) -> bool {
        self.lasting.as_ref().is_some_and(|memory| memory.is_full())
    }

    /// Raises its own budget by one large slab, if the shared budget has room.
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

    /// Returns the memory beyond its fair share if the shared budget needs it. Slabs that are not
    /// written yet, or that responses hold, are left for a later call.
    pub fn trim(&self) {
        let (before, fair) = (self.budget_bytes.get(), self.fair_bytes.get());
        let shared = self.shared.get().filter(|shared| before > fair && shared.is_contended());
        let Some(shared) = shared else { return };
        let release_one = || self.pools.borrow_mut().iter_mut().any(ChunkPool::release_one);
        let (mut tries, mut behind) = (self.oldest.borrow().len(), 0);
        while self.bytes_made() > fair {
            if !release_one() {
                let Some(left) = tries.checked_sub(1) else { break };
                tries = left;
                self.evict_oldest(&mut behind);
            }
        }
        let bytes = self.bytes_made().max(fair).next_multiple_of(SLAB_BYTES).min(before);
        assert!(bytes >= Self::BYTES_MIN, "a cache keeps the memory that it never claimed");
        if bytes < before {
            self.budget_bytes.set(bytes);
            shared.release(before - bytes);
            self.lasting.iter().for_each(|memory| memory.release_free());
        }
    }

    /// Evicts the oldest slab if it is in its segment. Otherwise it starts a write of that log, and
    /// counts it in `behind`.
    fn evict_oldest(&self, behind: &mut usize) {
        let Some(oldest) = self.oldest.borrow_mut().pop_front() else { return };
        let Some(owner) = oldest.upgrade() else { return };
        match owner.evict_oldest_slab() {
            Some(slab) => self.retire(slab),
            None if owner.caches_slabs() => {
                self.oldest.borrow_mut().push_back(oldest);
                if *behind < WRITTEN_BEHIND && owner.is_behind() {
                    *behind += 1;
                    owner.write_behind();
                }
            }
            None => {}
        }
    }

    /// Nothing of it is to be found by the next process: all logs were closed.
    pub fn end(&self) {
        self.lasting.iter().for_each(|memory| memory.remove());
    }

    /// Whether the next process would find what is here.
    #[must_use]
    pub fn lasts(&self) -> bool {
        let (lasts, as_of) = self.lasts.get();
        let Some(memory) = self.lasting.as_ref().filter(|_| lasts) else { return false };
        let now = clock::now();
        if now < as_of + LOOKS_EACH {
            return true;
        }
        self.lasts.set((memory.is_there(), now));
        self.lasts.get().0
    }

    fn in_memory(bytes: usize, lasting: Option<Arc<LastingMemory>>) -> Rc<Self> {
        assert!(CLASSES.is_sorted() && CLASSES[2] == SLAB_BYTES, "classes ascend");
        let slabs = bytes.max(Self::BYTES_MIN) / SLAB_BYTES;
        // Large slabs lie in huge pages: with full batches the broker's CPU per GB fell by 4 % coming in, by 6 %
        // with readers (medians of interleaved runs). With small ones of thousands of logs it did not.
        let pool = |class: usize| match &lasting {
            Some(memory) => ChunkPool::of_lasting(class, memory),
            None if class == SLAB_BYTES => ChunkPool::of_huge_pages(class, usize::MAX, 0),
            None => ChunkPool::new(class, usize::MAX, 0),
        };
        Rc::new(Self {
            budget_bytes: Cell::new(slabs * SLAB_BYTES),
            fair_bytes: Cell::new(slabs * SLAB_BYTES),
            bytes_max: slabs * SLAB_BYTES,
            shared: OnceCell::new(),
            pools: RefCell::new(CLASSES.map(pool)),
            oldest: RefCell::default(),
            oldest_max: Cell::new(slabs * 2),
            holders: Cell::new(0),
            lasts: Cell::new((lasting.is_some(), Nanos::default())),
            lasting,
        })
    }

    /// What each log may hold so that half is left.
    pub(crate) fn share_bytes(&self) -> usize {
        self.budget_bytes.get().max(self.fair_bytes.get()) / 2 / (self.holders.get() + 1)
    }

    /// The class of a slab that is to take `bytes`: a fair share, or larger if one batch needs it.
    fn class_for(&self, bytes: usize) -> usize {
        let share = self.share_bytes();
        let fits = |class: &usize| *class >= bytes;
        let fair = CLASSES.iter().rposition(|class| *class <= share).unwrap_or(0);
        assert!(share <= self.bytes_max, "a share is a part");
        fair.max(CLASSES.iter().position(fits).unwrap_or(CLASSES.len() - 1))
    }

    /// A slab for `log`, which is to take `bytes`. When the budget is used up the oldest slab that is
    /// safely on disk goes; if all are still being written, one more is made: appends in flight bound
    /// how many.
    pub(crate) fn take(&self, log: Weak<dyn Tenant>, bytes: usize) -> ChunkWriter {
        let class = self.class_for(bytes);
        let slab = self.take_within_budget(class).unwrap_or_else(|| {
            let tries = self.oldest.borrow().len();
            let mut behind = 0;
            for _ in 0..tries {
                self.evict_oldest(&mut behind);
                if behind == WRITTEN_BEHIND {
                    break;
                }
                if let Some(slab) = self.take_within_budget(class) {
                    return slab;
                }
            }
            self.pools.borrow_mut()[class].make()
        });
        let mut oldest = self.oldest.borrow_mut();
        if oldest.len() >= self.oldest_max.get() {
            oldest.retain(|log| log.strong_count() > 0);
            self.oldest_max.set((self.bytes_max / SLAB_BYTES * 2).max(2 * oldest.len()));
        }
        oldest.push_back(log);
        assert_eq!(slab.filled(), 0, "a slab comes empty");
        assert_eq!(slab.capacity(), CLASSES[class], "a slab of the class that was asked for");
        slab
    }

    /// An empty slab like another one, which is about to be retired: within the budget once it is.
    pub(crate) fn take_as(&self, other: &ChunkWriter) -> ChunkWriter {
        let class = CLASSES.iter().position(|class| *class == other.capacity());
        let Some(class) = class else { return ChunkWriter::with_capacity(other.capacity()) };
        let mut pools = self.pools.borrow_mut();
        pools[class].take_retired().unwrap_or_else(|| pools[class].make())
    }

    fn take_within_budget(&self, class: usize) -> Option<ChunkWriter> {
        let mut pools = self.pools.borrow_mut();
        if let Some(slab) = pools[class].take_retired() {
            return Some(slab);
        }
        loop {
            let made: usize = pools.iter().map(ChunkPool::bytes_made).sum();
            if made + CLASSES[class] <= self.budget_bytes.get() {
                return Some(pools[class].make());
            }
            // Memory of another class may lie idle.
            let others = (0..CLASSES.len()).filter(|other| *other != class);
            if !others.into_iter().any(|other| pools[other].release_one()) && !self.claim() {
                return None;
            }
        }
    }

    /// Bytes of all slabs made so far; above the budget only while more is in flight, or held by readers,
    /// than it holds.
    #[must_use]
    pub fn bytes_made(&self) -> usize {
        self.pools.borrow().iter().map(ChunkPool::bytes_made).sum()
    }

    pub(crate) fn is_over_budget(&self) -> bool {
        self.bytes_made() > self.budget_bytes.get()
    }

    /// Takes back a slab of which nothing is needed, or all of it is in its segment.
    pub(crate) fn retire(&self, slab: ChunkWriter) {
        // What it held could come back behind a cut otherwise.
        slab.tell(0);
        assert!(slab.capacity() > 0, "a slab takes something");
        let mut pools = self.pools.borrow_mut();
        let Some(class) = CLASSES.iter().position(|class| *class == slab.capacity()) else {
            return;
        };
        pools[class].retire(slab);
        if pools.iter().map(ChunkPool::bytes_made).sum::<usize>() > self.budget_bytes.get() {
            pools[class].release_one();
        }
    }

    /// Gives up a slab of which nothing else holds something: it is the next process's.
    pub(crate) fn leave(&self, slab: &ChunkWriter) {
        assert!(slab.capacity() > 0, "a slab takes something");
        let mut pools = self.pools.borrow_mut();
        if let Some(class) = CLASSES.iter().position(|class| *class == slab.capacity()) {
            pools[class].leave(slab);
        }
    }

    /// A log took its first slab, or gave back its last one.
    pub(crate) fn on_holder(&self, holds: bool) {
        let holders = self.holders.get();
        assert!(holds || holders > 0, "who gives back had taken");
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

    /// What was cut could come back behind the cut else.
    #[test]
    fn what_is_retired_is_nothing_to_the_next_process_and_what_is_left_is_all() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let dir = Path::new("/memory");
            let cache = TailCache::lasting(0, dir, Path::new("/d"), None).unwrap();
            let left = || {
                left_memory::LeftMemory::find(dir, Path::new("/d"))[0]
                    .chunks(|_| true)
                    .unwrap()
                    .len()
            };
            let told = || {
                let mut slab = cache.take_as(&ChunkWriter::with_capacity(SLAB_BYTES));
                slab.append(b"records");
                slab.set_label(&[7; runtime::lasting::LABEL_BYTES]);
                slab.tell(7);
                slab
            };
            let (one, other) = (told(), told());
            assert_eq!(left(), 2);
            cache.retire(one);
            assert_eq!(left(), 1);
            cache.leave(&other);
            drop(other);
            // Nobody here gets that memory again.
            let all: Vec<ChunkWriter> = (0..8).map(|_| told()).collect();
            assert_eq!(left(), 4, "there are four");
            assert_eq!(all.iter().filter(|slab| slab.lasts()).count(), 3);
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

    /// Within the budget nothing asks for the oldest slabs: those of logs that are gone go all the same. And what is
    /// dropped again and again takes no memory.
    #[test]
    fn logs_and_refusals_that_come_and_go_leave_nothing_behind() {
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
