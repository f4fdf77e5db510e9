//! The log cleaner: compacts a shard's partitions one at a time, the dirtiest first.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::cleaning::{grace_ms, rests};
use crate::shard::shard::Shard;
use config::logging::{event, info, warning};
use metadata::effective_config::CompactionRules;
use model::{Offset, TopicPartition};
use runtime::{Slice, clock, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use storage::{AbortedSpan, CompactionPlan, DirtyStats, KeyMap, StorageError};

const BACKOFF_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The priority of a log's compaction: its dirty ratio, plus 1 after `max.compaction.lag.ms`.
/// Returns `None` if no compaction is due.
fn urgency(rules: &CompactionRules, dirt: DirtyStats, now_ms: i64) -> Option<f64> {
    let ratio = dirt.dirty_bytes as f64 / (dirt.dirty_bytes + dirt.clean_bytes).max(1) as f64;
    let is_late =
        dirt.dirty_since_ms.is_some_and(|at| now_ms.saturating_sub(at) > rules.lag_ms_max);
    let is_due = dirt.dirty_bytes > 0 && (is_late || ratio >= rules.dirty_ratio_min);
    is_due.then_some(if is_late { 1.0 + ratio } else { ratio })
}

/// Periodically compacts all logs that are due.
pub(crate) async fn run(shard: Rc<Shard>) {
    loop {
        // A shorter dynamic interval also ends the wait that is in progress.
        let began = clock::now();
        let left =
            || shard.cleaner_backoff().checked_sub(Duration::from_nanos(clock::now().since(began)));
        while let Some(left) = left().filter(|left| !left.is_zero()) {
            timer::sleep(left.min(BACKOFF_CHECK_INTERVAL)).await;
        }
        while compact_due(&shard).await {}
    }
}

/// Compacts each log that is due once, the dirtiest first. Returns whether to look for more.
async fn compact_due(shard: &Rc<Shard>) -> bool {
    let (mut due, mut slice) = (Vec::new(), Slice::begin());
    for id in shard.hosted_ids() {
        due.extend(candidate(shard, id).await.map(|it| (it.urgency, id, it.dirt.dirty_offsets)));
        slice.yield_if_over().await;
    }
    due.sort_by(|a, b| b.0.total_cmp(&a.0));
    for &(_, id, offsets) in &due {
        let (wanted, budget) = (KeyMap::bytes_for(offsets), shard.cleaner_map_bytes());
        let memory = shard.node.key_maps.local.claim(wanted, budget);
        memory.until_granted().await;
        // The partition or its settings may have changed during the earlier compactions.
        if let Some(Candidate { hosted, rules, .. }) = candidate(shard, id).await
            && !compact(shard, &hosted, rules, memory.bytes).await
        {
            return false;
        }
    }
    !due.is_empty()
}

/// A log whose compaction is due.
struct Candidate {
    hosted: Rc<HostedPartition>,
    rules: CompactionRules,
    dirt: DirtyStats,
    urgency: f64,
}

async fn candidate(shard: &Shard, id: TopicPartition) -> Option<Candidate> {
    let image = shard.image();
    let topic = image.by_id.get(&id.topic_id)?;
    let rules = topic.compaction.and_then(|_| shard.deletion_rules(topic).1)?;
    let hosted = shard.replica(id)?;
    // Skip tiered partitions, which the leader compacts in the bucket. Local compaction could
    // remove a tombstone while the bucket still has its key.
    let is_tiered = shard.is_tiered(hosted.id) || hosted.log_start() < hosted.log.log_start();
    if is_tiered
        || hosted.is_closing()
        || hosted.log.is_offline()
        || hosted.is_compaction_backing_off()
        || hosted.awaits_repair()
    {
        return None;
    }
    let now_ms = clock::unix_ms();
    let dirt = hosted.log.dirty_stats(decided_end(&hosted), now_ms, rules.lag_ms_min).await;
    let warn = |error: &StorageError| {
        hosted.warn_limited(&event!("Failed to compute the dirty ratio.", error = error));
    };
    let dirt = dirt.inspect_err(warn).ok()?;
    Some(Candidate { urgency: urgency(&rules, dirt, now_ms)?, hosted, rules, dirt })
}

/// The offset below which every record is known to be committed or aborted. Compaction stops there,
/// because only a committed record may replace an earlier one.
fn decided_end(hosted: &HostedPartition) -> Offset {
    let (start, stable) = (hosted.log.log_start(), hosted.last_stable_offset());
    hosted.producers.borrow().read_committed_end(start, stable).unwrap_or(start)
}

/// Compacts one log. Returns false if the shard is stopping.
async fn compact(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    rules: CompactionRules,
    map_bytes: usize,
) -> bool {
    let began = clock::now();
    let stops = || hosted.is_closing() || shard.is_stopping();
    let (last_batches, aborted) = {
        let producers = hosted.producers.borrow();
        let span = |aborted: partition::Aborted| AbortedSpan {
            producer: aborted.producer,
            first: aborted.first,
            last: aborted.last,
        };
        let last_batches: BTreeMap<_, _> = producers.last_batches().collect();
        let from = hosted.log.log_start();
        (last_batches, producers.aborted(from, hosted.log.log_end()).map(span).collect())
    };
    let rest = rests(shard);
    let plan = CompactionPlan {
        below: decided_end(hosted),
        now_ms: clock::unix_ms(),
        min_lag_ms: rules.lag_ms_min,
        delete_retention_ms: rules.delete_retention_ms,
        grace_ms: grace_ms(shard, hosted),
        map_bytes,
        last_batches,
        aborted,
        is_cancelled: &stops,
        pause: &rest,
    };
    let forget = async |markers: &[Offset]| {
        hosted.producers.borrow_mut().forget_aborted(markers);
        hosted.save_producers_now().await
    };
    match hosted.log.compact(&plan, forget).await {
        Ok(done) if done.stopped => {
            hosted.back_off_compaction();
            !shard.is_stopping()
        }
        Ok(done) => {
            info!(
                "Compacted the log.",
                partition = hosted.name,
                cleaned_to_offset = done.cleaned_to,
                bytes_before = done.bytes_before,
                bytes_after = done.bytes_after,
                elapsed_ms = clock::now().since(began) / 1_000_000
            );
            true
        }
        Err(error) => {
            // An error is expected while the topic is being deleted, because its files disappear.
            if !hosted.is_closing() {
                warning!("Log compaction failed.", partition = hosted.name, error = error);
                hosted.back_off_compaction();
            }
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_priority_follows_dirty_ratio_and_maximum_lag() {
        let rules = CompactionRules {
            dirty_ratio_min: 0.5,
            lag_ms_min: 0,
            lag_ms_max: 1_000,
            delete_retention_ms: 0,
        };
        let dirt = |clean_bytes, dirty_bytes| DirtyStats {
            clean_bytes,
            dirty_bytes,
            dirty_offsets: dirty_bytes,
            dirty_since_ms: (dirty_bytes > 0).then_some(5_000),
        };
        assert_eq!(urgency(&rules, dirt(100, 99), 5_500), None);
        assert_eq!(urgency(&rules, dirt(100, 100), 5_500), Some(0.5));
        assert_eq!(urgency(&rules, dirt(0, 1), 5_500), Some(1.0));
        assert_eq!(urgency(&rules, dirt(100, 0), 9_000), None);
        assert!(urgency(&rules, dirt(900, 100), 6_001).is_some_and(|urgency| urgency > 1.0));
        assert_eq!(urgency(&rules, dirt(900, 100), 6_000), None);
    }
}
