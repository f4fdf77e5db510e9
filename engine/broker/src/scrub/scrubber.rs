//! Schedules the scrubber's passes over all replicas, and tracks each corrupt range that it finds
//! until the range is repaired or deleted.

use crate::cluster::registration::dirs;
use crate::observe::partition_log::partition_name;
use crate::scrub::reader::Reader;
use crate::scrub::{repair, small_files};
use crate::shard::shard::Shard;
use config::logging::{error, info};
use model::{Offset, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::{spawn, timer};
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::directory::scrub_state::ScrubState;
use storage::directory::small_files::KnownFiles;
use storage::{Corruption, Scrub};

/// The interval at which the scrubber stores its position. A restart repeats at most this much of
/// its pass over the replicas.
const STORE_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before the scrubber checks known corrupt ranges again. It doubles from the first value
/// up to the second.
const RECHECK_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// The scrubber's longest sleep before it checks its schedule again. The schedule follows the wall
/// clock, which can jump.
const SLEEP_MAX: Duration = Duration::from_secs(600);

struct Scrubber {
    shard: Rc<Shard>,
    interval_ms: i64,
    reader: Reader,
    state: ScrubState,
    files: KnownFiles,
    stored_at: Nanos,
    recheck_at: Nanos,
    recheck_delay: Duration,
}

/// Starts the scrubber on shard 0, unless it is disabled.
pub(crate) async fn start(shard: &Rc<Shard>) {
    let Some(interval) = shard.node.config.scrub_interval else { return };
    let stored = ScrubState::load(&dirs(shard)).await;
    let state = stored.unwrap_or_else(|| {
        let mut first = ScrubState::default();
        (first.started_ms, first.completed_ms) = (i64::MIN, clock::unix_ms());
        first
    });
    shard.node.scrub.publish(&state);
    let mut files = KnownFiles::default();
    for dir in dirs(shard) {
        files.remember(dir).await;
    }
    let scrubber = Scrubber {
        shard: Rc::clone(shard),
        interval_ms: interval.as_millis() as i64,
        reader: Reader::new(shard),
        state,
        files,
        stored_at: clock::now(),
        recheck_at: clock::now(),
        recheck_delay: RECHECK_DELAYS[0],
    };
    spawn(scrubber.run());
}

impl Scrubber {
    async fn run(mut self) {
        // Files can get lost while the broker is stopped, and the next pass may be days away.
        for id in self.replicas() {
            let mut pass = Some(Scrub::of_segment_ends());
            while let Some(rest) = pass.filter(|rest| rest.next_offset().is_some()) {
                pass = self.step(id, rest).await;
            }
        }
        while !self.shard.is_stopping() {
            self.recheck_if_due().await;
            let since_ms = clock::unix_ms().saturating_sub(self.state.started_ms);
            if self.state.position.is_some() || !(0..self.interval_ms).contains(&since_ms) {
                self.pass().await;
                continue;
            }
            let until_pass = Duration::from_millis((self.interval_ms - since_ms) as u64);
            let wake_at = clock::now() + until_pass.min(SLEEP_MAX);
            let has_findings = !self.state.corrupt.is_empty();
            timer::sleep_until(if has_findings { wake_at.min(self.recheck_at) } else { wake_at })
                .await;
        }
    }

    /// The replicas of this broker. They are taken from the metadata, which also lists those that
    /// are moving between two shards.
    fn replicas(&self) -> Vec<TopicPartition> {
        let (image, me) = (self.shard.image(), self.shard.node.id());
        let mut ids = Vec::new();
        for topic in image.by_id.values() {
            let is_here =
                |index: &i32| topic.placed(*index).is_some_and(|one| one.replicas.contains(&me));
            ids.extend(
                (0..topic.count()).filter(is_here).filter_map(|index| topic.partition(index)),
            );
        }
        ids.sort_unstable();
        ids
    }

    /// Verifies all replicas of this broker once, or resumes the verification that a restart has
    /// interrupted.
    async fn pass(&mut self) {
        let (resumed, bytes_before) =
            (self.state.position, self.shard.node.scrub.bytes.load(Relaxed));
        if resumed.is_none() {
            self.state.started_ms = clock::unix_ms();
        }
        small_files::scrub_directories(&self.shard, &mut self.files).await;
        for id in self.replicas() {
            match resumed {
                Some((at, _)) if id < at => {}
                Some((at, offset)) if id == at => self.scrub(id, offset).await,
                _ => self.scrub(id, Offset::ZERO).await,
            }
            if self.shard.is_stopping() {
                return;
            }
        }
        (self.state.position, self.state.completed_ms) = (None, clock::unix_ms());
        self.store().await;
        self.shard.node.scrub.passes.fetch_add(1, Relaxed);
        let bytes = self.shard.node.scrub.bytes.load(Relaxed) - bytes_before;
        if bytes > 0 {
            let corrupt = self.state.corrupt.len();
            info!("Scrubbed all replicas.", bytes = bytes, corrupt_partitions = corrupt);
        }
    }

    async fn scrub(&mut self, id: TopicPartition, from: Offset) {
        let on_owner =
            move |owner: Rc<Shard>| async move { small_files::scrub_partition(&owner, id).await };
        self.shard.call_owner(id, on_owner).await;
        let mut pass = Scrub::new(from..Offset(i64::MAX));
        while let Some(offset) = pass.next_offset() {
            self.state.position = Some((id, offset));
            if clock::now() >= self.stored_at + STORE_INTERVAL {
                self.store().await;
            }
            let Some(rest) = self.step(id, pass).await else { return };
            pass = rest;
        }
    }

    /// Verifies the next part of a replica, and records what it finds. Returns `None` if the replica
    /// cannot be read now.
    async fn step(&mut self, id: TopicPartition, pass: Scrub) -> Option<Scrub> {
        self.recheck_if_due().await;
        let (rest, found) = self.reader.step(id, pass).await?;
        for corruption in found {
            self.on_found(id, corruption.offsets).await;
        }
        Some(rest)
    }

    /// Records a corrupt range if a second read confirms it, and starts its repair.
    async fn on_found(&mut self, id: TopicPartition, offsets: Range<Offset>) {
        let Some(Some(confirmed)) = self.first_corruption(id, offsets.clone()).await else {
            return;
        };
        let offsets = confirmed.offsets.start..confirmed.offsets.end.max(offsets.end);
        if self.state.add_corrupt(id, offsets.clone()) {
            self.shard.node.scrub.corruptions.fetch_add(1, Relaxed);
            error!(
                "The scrubber found corrupt batches. They are repaired if another replica or the \
                 bucket has them; otherwise stop the broker and run `weir repair --execute`. Check this disk.",
                partition = partition_name(&self.shard.image(), id),
                first_offset = offsets.start,
                last_offset = offsets.end.plus(-1),
                directory = id
            );
            self.store().await;
            self.recheck_delay = RECHECK_DELAYS[0];
            self.recheck_at = clock::now() + self.recheck_delay;
            self.repair(id, confirmed).await;
        }
    }

    /// Reads a range of offsets again, and returns its first corruption, if any. The outer `None`
    /// means that the replica cannot be read now.
    async fn first_corruption(
        &mut self,
        id: TopicPartition,
        offsets: Range<Offset>,
    ) -> Option<Option<Corruption>> {
        let mut pass = Scrub::new(offsets.clone());
        while pass.next_offset().is_some() {
            let (rest, found) = self.reader.step(id, pass).await?;
            if let Some(first) = found.into_iter().find(|one| one.offsets.start < offsets.end) {
                return Some(Some(first));
            }
            pass = rest;
        }
        Some(None)
    }

    /// Tries to repair a corrupt range on the shard that owns the partition. The call does not keep
    /// the partition from moving to another shard, because the object store may be slow. After such
    /// a move, the scrubber's next check repeats the repair.
    async fn repair(&self, id: TopicPartition, corruption: Corruption) {
        let attempt = move |owner| async move { repair::attempt(&owner, id, &corruption).await };
        self.shard.call(self.shard.owner_of(id), attempt).await;
    }

    /// If a recheck is due, reads the known corrupt ranges again. Forgets those that were repaired
    /// or deleted, and tries again to repair the others.
    async fn recheck_if_due(&mut self) {
        if self.state.corrupt.is_empty() || clock::now() < self.recheck_at {
            return;
        }
        let (before, replicas) = (std::mem::take(&mut self.state.corrupt), self.replicas());
        for (&id, ranges) in before.iter().filter(|(id, _)| replicas.binary_search(id).is_ok()) {
            for range in ranges.iter().cloned() {
                match self.first_corruption(id, range.clone()).await {
                    None => _ = self.state.add_corrupt(id, range),
                    Some(None) => info!(
                        "The corrupt batches were repaired or deleted.",
                        partition = partition_name(&self.shard.image(), id),
                        first_offset = range.start,
                        last_offset = range.end.plus(-1)
                    ),
                    Some(Some(first)) => {
                        let end = range.end.max(first.offsets.end);
                        self.state.add_corrupt(id, first.offsets.start..end);
                        self.repair(id, first).await;
                    }
                }
            }
        }
        self.recheck_delay = (2 * self.recheck_delay).min(RECHECK_DELAYS[1]);
        if self.state.corrupt != before {
            self.recheck_delay = RECHECK_DELAYS[0];
            self.store().await;
        }
        self.recheck_at = clock::now() + self.recheck_delay;
    }

    async fn store(&mut self) {
        self.shard.node.scrub.publish(&self.state);
        if !self.shard.is_stopping() {
            self.state.store(&dirs(&self.shard)).await;
        }
        self.stored_at = clock::now();
    }
}
