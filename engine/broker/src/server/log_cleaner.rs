//! The log cleaner: compacts a shard's partitions one at a time, the dirtiest first.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::cleaning::{grace_ms, rests};
use crate::shard::shard::Shard;
use config::logging::{event, info, warning};
use metadata::effective_config::CompactionRules;
use model::Offset;
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use storage::{AbortedSpan, CompactionPlan, Dirt};

/// How much a log wants to be compacted: the dirty part of it; `None` while it need not be.
fn urgency(rules: &CompactionRules, dirt: Dirt, now_ms: i64) -> Option<f64> {
    let ratio = dirt.dirty_bytes as f64 / (dirt.dirty_bytes + dirt.clean_bytes).max(1) as f64;
    let is_late =
        dirt.dirty_since_ms.is_some_and(|at| now_ms.saturating_sub(at) > rules.lag_ms_max);
    let is_due = dirt.dirty_bytes > 0 && (is_late || ratio >= rules.dirty_ratio_min);
    is_due.then_some(if is_late { 1.0 + ratio } else { ratio })
}

/// Looks for logs to compact, for ever.
pub(crate) async fn look_after(shard: Rc<Shard>) {
    let every = Duration::from_millis(shard.node.config.cleaner_backoff_ms);
    loop {
        timer::sleep(every).await;
        while let Some((hosted, rules)) = dirtiest(&shard).await {
            if !compact(&shard, &hosted, rules).await {
                break;
            }
        }
    }
}

async fn dirtiest(shard: &Rc<Shard>) -> Option<(Rc<HostedPartition>, CompactionRules)> {
    let now_ms = clock::unix_ms();
    let mut found: Option<(f64, _, _)> = None;
    for hosted in shard.all_hosted() {
        let image = shard.image();
        let Some(topic) = image.by_id.get(&hosted.id.topic_id) else { continue };
        let Some(rules) = topic.compaction else { continue };
        // The leader compacts these in the bucket. Locally, a tombstone could go before its key does.
        let is_tiered = shard.is_tiered(hosted.id) || hosted.log_start() < hosted.log.log_start();
        if is_tiered
            || hosted.is_closing()
            || hosted.log.is_offline()
            || hosted.compaction_rests()
            || hosted.is_in_doubt()
        {
            continue;
        }
        let dirt = hosted.log.dirt(decided_end(&hosted), now_ms, rules.lag_ms_min).await;
        match dirt {
            Ok(dirt) => {
                let urgency = urgency(&rules, dirt, now_ms);
                if let Some(urgency) = urgency
                    && found.as_ref().is_none_or(|(most, ..)| urgency > *most)
                {
                    found = Some((urgency, Rc::clone(&hosted), rules));
                }
            }
            Err(error) => {
                hosted.complain(&event!("Failed to compute the dirty ratio.", error = error))
            }
        }
    }
    found.map(|(_, hosted, rules)| (hosted, rules))
}

/// Below it every record is known to be committed, or aborted: only the first kind may take the place of another.
fn decided_end(hosted: &HostedPartition) -> Offset {
    let (start, stable) = (hosted.log.log_start(), hosted.last_stable_offset());
    hosted.producers.borrow().sure_end(start, stable).unwrap_or(start)
}

/// Compacts one log. False: the shard stops.
async fn compact(shard: &Rc<Shard>, hosted: &Rc<HostedPartition>, rules: CompactionRules) -> bool {
    let began = clock::now();
    let stops = || hosted.is_closing() || shard.stopping.get();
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
        map_bytes: shard.node.config.cleaner_map_bytes,
        last_batches,
        aborted,
        stops: &stops,
        rest: &rest,
    };
    let forget = async |markers: &[Offset]| {
        hosted.producers.borrow_mut().forget_aborted(markers);
        hosted.save_producers_now().await
    };
    match hosted.log.compact(&plan, forget).await {
        Ok(done) if done.stopped => {
            hosted.rest_compaction();
            !shard.stopping.get()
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
            // A topic that is being deleted takes its files away.
            if !hosted.is_closing() {
                warning!("Log compaction failed.", partition = hosted.name, error = error);
                hosted.rest_compaction();
            }
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dirty_part_and_the_longest_wait_decide() {
        let rules = CompactionRules {
            dirty_ratio_min: 0.5,
            lag_ms_min: 0,
            lag_ms_max: 1_000,
            delete_retention_ms: 0,
        };
        let dirt = |clean_bytes, dirty_bytes| Dirt {
            clean_bytes,
            dirty_bytes,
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
