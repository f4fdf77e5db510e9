//! Bounds the bytes that a start replays for the producer state of each log directory.
//!
//! Shard 0 watches the bytes that all shards append. Once the partitions of a directory together
//! lag behind its checkpoint by the limit, it collects their states and replaces the file.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use config::logging::warning_of;
use runtime::{Slice, clock, timer};
use std::rc::Rc;
use std::time::Duration;
use storage::directory::producer_checkpoint::{self, Entries};

/// The bytes that recovery may replay in one directory. Smaller journals lower it to their size.
const LAG_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A checkpoint is replaced only after this multiple of its own size was appended, which bounds its
/// share of the writes.
const APPENDS_PER_CHECKPOINT: u64 = 16;
/// This fraction of the limit is the fewest bytes between two checks, and between two checkpoints.
const STEP_DIVISOR: u64 = 4;
/// The interval at which shard 0 reads the shards' counters while they append, and otherwise.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];
/// The interval at which a directory above its limit is checked although nothing is appended. Its
/// logs may have been fsynced in the background.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The time for which a checkpoint waits for the flushes in progress.
const FLUSH_WAIT: Duration = Duration::from_millis(100);

/// The state of one directory's partitions.
#[derive(Default)]
struct Collected {
    entries: Entries,
    /// The bytes that recovery would replay after these entries.
    lag_bytes: u64,
    /// By how many bytes these entries are ahead of those of the last collection.
    gained_bytes: u64,
}

/// What shard 0 remembers of one directory's checkpoint.
#[derive(Clone, Copy, Default)]
struct Progress {
    file_bytes: u64,
    /// By how many bytes the partitions' entries are ahead of the file.
    unstored_bytes: u64,
}

fn lag_bytes_max(shard: &Shard) -> u64 {
    match shard.node.config.journal_bytes {
        0 => LAG_BYTES_MAX,
        journal_bytes => journal_bytes.min(LAG_BYTES_MAX),
    }
}

/// Runs on shard 0.
pub(crate) async fn run(shard: Rc<Shard>) {
    let appended = || shard.node.requests.iter().map(|counts| counts.appended_bytes()).sum::<u64>();
    let mut dirs = vec![Progress::default(); shard.node.dirs.len()];
    let (mut polled, mut check_at, mut retry_at) = (0, lag_bytes_max(&shard), None);
    loop {
        let is_idle = std::mem::replace(&mut polled, appended()) == polled;
        timer::sleep(POLL_INTERVALS[usize::from(is_idle)]).await;
        if appended() >= check_at || retry_at.is_some_and(|at| clock::now() >= at) {
            let turn = shard.phase.producer_checkpoints.take(());
            turn.wait().await;
            if shard.is_stopping() {
                return;
            }
            let (checked, mut room) = (appended(), lag_bytes_max(&shard));
            for (dir, progress) in dirs.iter_mut().enumerate() {
                room = room.min(advance(&shard, dir, progress).await);
            }
            check_at = checked + room.max(lag_bytes_max(&shard) / STEP_DIVISOR);
            retry_at = (room == 0).then(|| clock::now() + RETRY_INTERVAL);
        }
    }
}

/// Replaces a directory's checkpoint if that is due. Returns the bytes that may be appended before
/// the directory reaches its limit.
async fn advance(shard: &Rc<Shard>, dir: usize, progress: &mut Progress) -> u64 {
    let limit = lag_bytes_max(shard).max(APPENDS_PER_CHECKPOINT * progress.file_bytes);
    let mut lag_bytes = progress.unstored_bytes;
    for to in 0..shard.mailbox.shards() {
        let lag_of = |hosted: Rc<HostedPartition>| hosted.producers.checkpointed().lag_bytes();
        let sum = async move |owner: Rc<Shard>| hosted_in(&owner, dir).map(lag_of).sum::<u64>();
        lag_bytes += shard.call(to, sum).await;
    }
    if shard.node.dirs[dir].health.is_offline() {
        return limit;
    }
    if lag_bytes < limit {
        return limit - lag_bytes;
    }
    let mut all = Collected::default();
    for to in 0..shard.mailbox.shards() {
        let mut own = shard.call(to, move |owner| collect(owner, dir)).await;
        all.entries.append(&mut own.entries);
        all.lag_bytes += own.lag_bytes;
        progress.unstored_bytes += own.gained_bytes;
    }
    if progress.unstored_bytes >= limit / STEP_DIVISOR && store(shard, dir, &all.entries).await {
        let file_bytes = all.entries.values().map(|entry| entry.bytes() as u64).sum();
        *progress = Progress { file_bytes, unstored_bytes: 0 };
    }
    limit.saturating_sub(all.lag_bytes + progress.unstored_bytes)
}

fn hosted_in(shard: &Shard, dir: usize) -> impl Iterator<Item = Rc<HostedPartition>> {
    shard.all_hosted().into_iter().filter(move |it| shard.logs.dir_index_of(&it.log) == dir)
}

/// Takes new entries of a shard's partitions in one directory, and returns those that are durable.
async fn collect(shard: Rc<Shard>, dir: usize) -> Collected {
    // A reference to a partition would keep it from moving to another shard during a wait.
    let ids = Vec::from_iter(hosted_in(&shard, dir).map(|hosted| hosted.id));
    let hosted = || ids.iter().filter_map(|id| shard.replica(*id));
    let (mut collected, mut slice) = (Collected::default(), Slice::begin());
    for id in &ids {
        collected.gained_bytes += shard.replica(*id).map_or(0, |it| it.advance_checkpoint(true));
        slice.yield_if_over().await;
    }
    let deadline = clock::now() + FLUSH_WAIT;
    while clock::now() < deadline && hosted().any(|it| it.producers.checkpointed().is_pending()) {
        timer::sleep(FLUSH_WAIT / 10).await;
        collected.gained_bytes += hosted().map(|it| it.advance_checkpoint(false)).sum::<u64>();
    }
    for hosted in hosted() {
        let state = hosted.producers.checkpointed();
        collected.entries.extend(state.durable().map(|entry| (hosted.id, entry.clone())));
        collected.lag_bytes += state.lag_bytes();
    }
    collected
}

/// Replaces a directory's checkpoint, and returns whether that has succeeded.
pub(super) async fn store(shard: &Shard, dir: usize, entries: &Entries) -> bool {
    let stored = producer_checkpoint::store(&shard.node.dirs[dir].path, entries).await;
    if let Err(error) = &stored {
        warning_of!(
            None,
            "Failed to write the producer checkpoint, so the next start reads more of the logs.",
            error = error
        );
    }
    stored.is_ok()
}
