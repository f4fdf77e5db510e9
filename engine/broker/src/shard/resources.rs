//! Gives a shard its part of the broker's journal space, open files and tail cache.

use crate::network::open_files::SHARE_MIN;
use crate::shard::shard::Shard;
use config::logging::warning;
use std::sync::atomic::Ordering::Relaxed;
use storage::TailCache;
use storage::journal::known::{FILE_BYTES_MIN, JOURNAL_FILES};

impl Shard {
    /// Resizes this shard's share of the journal space, the open files and the tail cache for the
    /// current number of active shards.
    pub(crate) fn take_resources(&self) {
        let (placement, config) = (self.routes.placement(), &self.node.config);
        let part = |total, min| placement.part_of(total, min, self.id());
        let journal = |total| part(total, JOURNAL_FILES * FILE_BYTES_MIN);
        self.logs.resize_journals(journal(config.journal_bytes), journal(config.journal_bytes_max));
        let files = part(self.node.open_files.of_log_dir as u64, SHARE_MIN as u64);
        self.log_dirs().iter().for_each(|home| home.keep_open(files as usize));
        self.size_tail_cache();
    }

    /// Gives the tail cache its share of the budget, and extends both for many active partitions.
    fn size_tail_cache(&self) {
        let (placement, config) = (self.routes.placement(), &self.node.config);
        // A broker with one active shard keeps as many recent records as one with two.
        let counted = placement.active.max(2).min(placement.shards);
        let part = |total| if self.id() < placement.active { total / placement.active } else { 0 };
        let fair = part(config.tail_cache_bytes * counted);
        let grown = self.cache.wanted_bytes().min(part(config.tail_cache_bytes_max)).max(fair);
        self.cache.share(&self.node.cache_budget, grown);
        self.cache.extend_budget(grown - fair);
        let claimable = config.tail_cache_bytes.saturating_sub(TailCache::BYTES_MIN);
        self.node.cache_budget.set_limit(claimable * counted);
    }

    /// Releases some of the journal space and memory that this shard holds beyond its part, and
    /// erases the records of removed partitions from both.
    pub(crate) fn release_excess(&self) {
        self.logs.shrink_journals();
        self.logs.erase_removed();
        self.size_tail_cache();
        self.cache.trim();
        self.node.fetch_memory.want_slabs(self.cache.pinned_excess_bytes(), runtime::clock::now());
        if self.cache.is_out_of_shared_memory()
            && !self.node.has_logged_memory_failure.swap(true, Relaxed)
        {
            warning!(
                "The tail cache cannot grow, and writes with acks=1 may wait for the disk, because \
                 the file system of weir.tail.shared is full; enlarge it or lower \
                 weir.tail.cache.bytes."
            );
        }
    }
}
