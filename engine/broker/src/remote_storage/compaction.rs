//! Schedules compaction in the bucket: one pass at a time on a shard, and one step of that pass in
//! each round of the partition's maintenance task.
//!
//! A pass belongs to the task that maintains its partition, and ends with any failure or change of
//! the leader. The next pass starts again from the head object (the partition's manifest), which
//! every step leaves correct.

use crate::remote_storage::compaction_pass::Pass;
use crate::remote_storage::leader::Leadership;
use crate::shard::cleaner_memory::Claim;
use crate::shard::cleaning;
use config::logging::warning;
use metadata::effective_config::CompactionRules;
use metadata::topic_settings::TRANSACTIONS_TOPIC;
use model::{Offset, try_at_once};
use remote_storage::CompactionPolicy;
use remote_storage::failure::Failure;
use runtime::turns::Turn;
use runtime::{clock, timer};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::KeyMap;

/// A partition's position in its shard's queue for compaction in the bucket, and its compaction
/// pass once it is first in that queue.
struct Job {
    turn: Turn<()>,
    pass: Option<Pass>,
    /// The memory of the pass's key map, which all shards share.
    memory: Option<Claim>,
}

/// What a partition's maintenance task keeps of compaction between two rounds.
#[derive(Default)]
pub(super) struct Compaction {
    job: Option<Job>,
    /// Whether the current round of the partition's maintenance task has called `compact_if_due`.
    is_attended: bool,
}

impl Compaction {
    /// Ends a round of the partition's maintenance task, and returns whether compaction needs
    /// another. After a round that failed or did not compact, the partition leaves the shard's
    /// compaction queue.
    pub(super) fn continues(&mut self, has_succeeded: bool) -> bool {
        if !(std::mem::take(&mut self.is_attended) && has_succeeded) {
            self.job = None;
        }
        self.job.is_some()
    }

    /// Waits for the passes of other partitions, but at most until the next uploads are due.
    pub(super) async fn until_first(&self, timeout: Duration) {
        if let Some(job) = &self.job {
            let may_start = async {
                job.turn.wait().await;
                if let Some(memory) = &job.memory {
                    memory.until_granted().await;
                }
            };
            timer::before(Some(clock::now() + timeout), may_start).await;
        }
    }
}

/// The offset up to which a compaction pass should collect record keys, if one is due. The search
/// for transactions that a restore could still abort needs requests to the object store, so it runs
/// only when it could change the result.
async fn due(
    leader: &mut Leadership<'_>,
    rules: CompactionRules,
) -> Result<Option<Offset>, Failure> {
    let head = leader.head();
    let limit = due_below(leader, rules, head.end);
    if limit.is_none() || leader.shard.image().topic(TRANSACTIONS_TOPIC).is_none() {
        return Ok(limit);
    }
    let requested = (leader.shard.node.remote.cut_ms.load(Relaxed), head.end);
    let settled_end = match leader.state.settled.filter(|(known, _)| *known == requested) {
        Some((_, end)) => end,
        None => leader.archive.settled_end(leader.hosted.id, &head, requested.0).await?,
    };
    leader.state.settled = Some((requested, settled_end));
    Ok(due_below(leader, rules, settled_end))
}

fn due_below(
    leader: &Leadership<'_>,
    rules: CompactionRules,
    settled_end: Offset,
) -> Option<Offset> {
    let policy = CompactionPolicy {
        settled_end,
        dirty_ratio_min: rules.dirty_ratio_min,
        lag_ms_min: rules.lag_ms_min,
        lag_ms_max: rules.lag_ms_max,
        grace_ms: cleaning::grace_ms(leader.shard, leader.hosted),
        local_start: leader.hosted.log.log_start(),
        active_base: leader.hosted.log.active_segment_base(),
    };
    leader.head().compaction_due(&policy, clock::unix_ms())
}

/// Puts the partition into the shard's compaction queue if a pass is due, and performs one step of
/// the pass once the partition is first.
pub(super) async fn compact_if_due(
    leader: &mut Leadership<'_>,
    rules: CompactionRules,
    compaction: &mut Compaction,
) -> Result<(), Failure> {
    compaction.is_attended = true;
    let (shard, hosted, job) = (leader.shard, leader.hosted, compaction.job.take());
    let is_running = job.as_ref().is_some_and(|job| job.pass.is_some());
    let is_allowed = shard.node.config.compacts && !hosted.is_compaction_backing_off();
    let step = async {
        if !is_allowed || !is_running && due(leader, rules).await?.is_none() {
            return Ok(None);
        }
        let mut job = job.unwrap_or_else(|| Job {
            turn: shard.remote.compacting.take(()),
            pass: None,
            memory: None,
        });
        Ok(advance(leader, rules, &mut job).await?.then_some(job))
    };
    match step.await {
        Ok(job) => compaction.job = job,
        // Uploads and eviction do not depend on the old objects, so they continue.
        Err(failure) if Failure::is_lost_object(&failure) => {
            shard.node.remote.count(&failure);
            warning!("Compaction in the bucket failed.", partition = hosted.name, error = failure);
            hosted.back_off_compaction();
            leader.sweep_soon();
        }
        Err(failure) => return Err(failure),
    }
    Ok(())
}

/// Performs one step of the partition's compaction pass if the partition is first in the shard's
/// queue. Returns whether work remains.
async fn advance(
    leader: &mut Leadership<'_>,
    rules: CompactionRules,
    job: &mut Job,
) -> Result<bool, Failure> {
    if try_at_once(job.turn.wait()).is_pending() {
        return Ok(true);
    }
    leader.claim().await?;
    if job.pass.is_none()
        && let Some(limit) = due(leader, rules).await?
    {
        let (shard, offsets) = (leader.shard, limit.since(leader.head().dirty_start()).max(0));
        let (wanted, budget) = (KeyMap::bytes_for(offsets as u64), shard.cleaner_map_bytes());
        let claim = || shard.node.key_maps.remote.claim(wanted, budget);
        let memory = job.memory.get_or_insert_with(claim);
        if !memory.is_granted() {
            return Ok(true);
        }
        job.pass = Some(Pass::new(leader, limit, memory.bytes));
    }
    match &mut job.pass {
        Some(pass) => pass.step(leader, rules).await,
        None => Ok(false),
    }
}
