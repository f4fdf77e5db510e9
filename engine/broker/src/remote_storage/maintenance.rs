//! Schedules the work on a shard's tiered partitions, with one task at a time for each.

use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::remote_log::{LeaderState, Stall, TierStatus};
use crate::remote_storage::compaction::Compaction;
use crate::remote_storage::leader::Leadership;
use crate::remote_storage::{
    bootstrap, buffering, compaction, disabling, eviction, garbage, identity, reads, rollback,
    sole_process, topic_deletion, upload,
};
use crate::shard::partition_watch::PartitionWatch;
use crate::shard::shard::Shard;
use metadata::image::{MetadataImage, TopicImage};
use model::{LeaderEpoch, Offset};
use remote_storage::Fenced;
use remote_storage::failure::Failure;
use runtime::budget::Budget;
use runtime::clock::{self, Nanos};
use runtime::{Slice, spawn, timer};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The number of partitions of a shard that are maintained at the same time, beyond those that upload.
const CONCURRENCY: usize = 12;
/// The backoff after failures grows to this many task intervals.
const BACKOFF_INTERVALS_MAX: u32 = 6;
/// After a start, a leader's round waits at most this long for the broker to read the checkpoint.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(1);

/// Work that a replica must finish before it can follow or lead. It does not queue behind uploads.
#[derive(Clone, Copy)]
enum Urgent {
    Follow(LeaderEpoch),
    Reconcile(LeaderEpoch),
}

/// Starts the tasks of tiered storage on a shard, if the broker has a store.
pub(crate) fn start(shard: &Rc<Shard>) {
    if !shard.node.tiers() {
        return;
    }
    shard.remote.enable(shard.node.cluster_id());
    spawn(schedule(Rc::clone(shard)));
    spawn(buffering::follow_tail_cache(Rc::clone(shard)));
    if shard.id() == 0 {
        spawn(identity::establish(Rc::clone(shard)));
        spawn(rollback::watch(Rc::clone(shard)));
        spawn(sole_process::watch(Rc::clone(shard)));
        spawn(topic_deletion::purge_periodically(Rc::clone(shard)));
    }
}

fn apply_rates(shard: &Shard, image: &MetadataImage) {
    let (remote, config) = (&shard.node.remote, &shard.node.config.remote);
    let rate = |name: &str| image.dynamic.get(name).and_then(|set| set.value.trim().parse().ok());
    let copy = rate("remote.log.manager.copy.max.bytes.per.second");
    let fetch = rate("remote.log.manager.fetch.max.bytes.per.second");
    remote.copy_throttle.set(copy.or(config.copy_bytes_per_s));
    remote.fetch_throttle.set(fetch.or(config.fetch_bytes_per_s));
}

async fn schedule(shard: Rc<Shard>) {
    let slots = Budget::new(CONCURRENCY + shard.node.config.remote.uploads_max);
    let (mut next_round, mut watch) = (Nanos(0), PartitionWatch::default());
    while !shard.is_stopping() {
        let (image, now) = (shard.image(), clock::now());
        let changed = watch.advance(&shard, &image);
        let is_round = now >= next_round;
        if is_round {
            next_round = now + shard.node.config.remote.task_interval;
            shard.node.remote.buffers().trim(now);
            shard
                .remote
                .bootstrapped
                .borrow_mut()
                .retain(|id, _| image.by_id.contains_key(&id.topic_id));
        }
        apply_rates(&shard, &image);
        let mut slice = Slice::begin();
        for id in changed.filter(|_| !is_round).unwrap_or_else(|| shard.hosted_ids()) {
            if let Some(hosted) = shard.replica(id) {
                consider(&shard, &hosted, is_round.then_some(&slots));
            }
            slice.yield_if_over().await;
        }
        let is_same = || watch.is_current(&shard, &shard.image());
        let changed = shard.membership.changed.until(|| (!is_same()).then_some(()));
        timer::before(Some(next_round), changed).await;
    }
}

fn urgent_work(shard: &Shard, hosted: &HostedPartition, topic: &TopicImage) -> Option<Urgent> {
    let placed = topic.placed(hosted.id.partition.0)?;
    let epoch = placed.leader_epoch;
    if placed.leader == shard.node.id() {
        return hosted.must_reconcile(topic, placed).then_some(Urgent::Reconcile(epoch));
    }
    let uses_bucket = topic.tiering.is_enabled || shard.lacks_local_records(hosted);
    let is_new = uses_bucket && hosted.tier.compared_in.get() != Some(epoch);
    (is_new && shard.is_spare_replica(hosted.id, epoch)).then_some(Urgent::Follow(epoch))
}

/// Starts a maintenance task for a tiered partition, unless one is running. Without `slots`, the
/// limit on concurrent routine tasks, it starts only the work that must precede following or
/// leading.
fn consider(shard: &Rc<Shard>, hosted: &Rc<HostedPartition>, slots: Option<&Rc<Budget>>) {
    let (image, tier) = (shard.image(), &hosted.tier);
    let Some(topic) = image.by_id.get(&hosted.id.topic_id) else { return };
    let is_tiered =
        topic.tiering.is_enabled || topic.tiering.deletes_on_disable || tier.start().is_some();
    if !is_tiered {
        return tier.report(|status| status.stall = None);
    }
    if tier.is_busy.get() || hosted.is_closing() || hosted.log.is_offline() {
        return;
    }
    // A repair may have removed the cause of a mismatch, so it ends the backoff.
    let may_be_repaired = hosted.role() == Role::Leader
        && tier.status.get().stall == Some(Stall::Mismatch)
        && tier.head_read_in.get().0 != shard.node.remote.pause.comparison.load(Relaxed);
    let (urgent, is_rested) =
        (urgent_work(shard, hosted, topic), may_be_repaired || clock::now() >= tier.retry.get().0);
    if let Some(work) = urgent.filter(|work| is_rested || matches!(work, Urgent::Follow(_))) {
        tier.is_busy.set(true);
        spawn(run_urgent(Rc::clone(shard), Rc::clone(hosted), work));
    } else if let Some(slots) = slots.filter(|_| is_rested && !hosted.awaits_repair()) {
        tier.is_busy.set(true);
        spawn(run_routine(Rc::clone(shard), Rc::downgrade(hosted), Rc::clone(slots)));
    }
}

/// Starts a round of tiered storage maintenance for a partition now, unless one is running or the
/// partition is backing off after a failure.
pub(super) fn hurry(shard: &Rc<Shard>, hosted: &Rc<HostedPartition>) {
    consider(shard, hosted, Some(&Budget::new(1)));
}

async fn run_urgent(shard: Rc<Shard>, hosted: Rc<HostedPartition>, work: Urgent) {
    let result = match work {
        Urgent::Reconcile(epoch) => {
            hosted.tier.report(|status| status.stall = status.stall.or(Some(Stall::Store)));
            bootstrap::reconcile(&shard, &hosted, epoch).await
        }
        Urgent::Follow(epoch) => {
            let was_held = shard.awaits_bootstrap(&hosted, epoch);
            let result = match shard.is_tiered(hosted.id) {
                true => bootstrap::follow(&shard, &hosted, epoch).await,
                false => disabling::copy_again(&shard, &hosted, epoch).await,
            };
            // After a failed comparison with the bucket, the follower fetches from its leader,
            // which may still have all records.
            hosted.tier.compared_in.set(Some(epoch));
            let was_held = was_held || hosted.log.log_end() == Offset::ZERO;
            if was_held {
                shard.hosted_changes.note(hosted.id);
            }
            result
        }
    };
    settle(&shard, &hosted, result.map(|()| true));
    hosted.tier.is_busy.set(false);
    shard.membership.changed.notify();
}

/// Runs rounds of routine maintenance for one tiered partition until no work remains. `hosted` is a
/// weak reference while the task queues, so that the partition can move to another shard.
async fn run_routine(shard: Rc<Shard>, hosted: Weak<HostedPartition>, slots: Rc<Budget>) {
    let (mut compaction, mut has_more) = (Compaction::default(), false);
    loop {
        if !std::mem::take(&mut has_more) {
            compaction.until_first(shard.node.config.remote.task_interval).await;
        }
        let _slot = slots.take(1).await;
        let Some(hosted) = hosted.upgrade() else { return };
        let topic = shard.image().by_id.get(&hosted.id.topic_id).cloned();
        let mut compacts = false;
        if let Some(topic) = topic.filter(|_| !hosted.is_closing() && !shard.is_stopping()) {
            hosted.tier.is_working.set(true);
            let result =
                Box::pin(maintain(&shard, &hosted, &topic, &mut has_more, &mut compaction)).await;
            has_more &= result.is_ok();
            compacts = compaction.continues(result.is_ok());
            settle(&shard, &hosted, result);
            if hosted.role() == Role::Leader && topic.tiering.copies && !hosted.is_closing() {
                upload::report_lag(&hosted).await;
            }
            hosted.tier.is_working.set(false);
        }
        if !has_more && !compacts {
            return hosted.tier.is_busy.set(false);
        }
    }
}

/// Reports the result of a round of tiered storage maintenance, and delays the partition's next
/// round unless the result is `Ok(true)` or `Failure::Ended`.
fn settle(shard: &Shard, hosted: &HostedPartition, result: Result<bool, Failure>) {
    let (tier, interval) = (&hosted.tier, shard.node.config.remote.task_interval);
    let backoff = match result {
        // A pause of all tiering costs no requests, and should end for all partitions at once.
        Err(Failure::Foreign(_)) => interval / 2,
        Ok(true) | Err(Failure::Ended) => Duration::ZERO,
        _ => (tier.retry.get().1 * 2).clamp(interval, interval * BACKOFF_INTERVALS_MAX),
    };
    tier.retry.set((clock::now() + backoff, backoff));
    let has_failed_before = tier.status.get().stall.is_some_and(|it| it != Stall::Transaction);
    let stall = match &result {
        Ok(_) => tier.status.get().stall.filter(|stall| *stall == Stall::Transaction),
        Err(Failure::Ended | Failure::Fenced(Fenced::Deleted)) => None,
        Err(Failure::Fenced(_)) => Some(Stall::Fenced),
        Err(Failure::Mismatch(_) | Failure::Foreign(_) | Failure::Corrupt(_)) => {
            Some(Stall::Mismatch)
        }
        Err(Failure::NoStore | Failure::Store(_) | Failure::Local(_)) => Some(Stall::Store),
    };
    tier.report(|status| status.stall = stall);
    // One failed request is ordinary, and the broker reports a pause of all tiering itself.
    let lasting = result.as_ref().err().filter(|failure| match failure {
        Failure::Foreign(_) => false,
        Failure::Mismatch(_) | Failure::Corrupt(_) => true,
        _ => has_failed_before && stall.is_some(),
    });
    tier.failure.replace(lasting.map(Failure::to_string));
    note_dispute(shard, hosted, &result);
    if let (Err(failure), Some(_)) = (result, stall)
        && !matches!(failure, Failure::Foreign(_))
    {
        shard.node.remote.count(&failure);
        config::logging::warning_of!(
            None,
            "Tiering of the partition is paused, and its records stay local.",
            partition = hosted.name,
            error = failure
        );
    }
}

/// Records whether a partition's objects in the bucket may belong to another broker process, so
/// that this process never deletes them.
fn note_dispute(shard: &Shard, hosted: &HostedPartition, result: &Result<bool, Failure>) {
    let (remote, is_standalone) = (&shard.node.remote, !shard.node.is_in_cluster());
    match result {
        Ok(_) => _ = remote.disputed().remove(&hosted.id),
        Err(Failure::Fenced(Fenced::Cloned | Fenced::Deposed)) if is_standalone => {
            remote.is_clone.store(true, Relaxed);
            remote.disputed().insert(hosted.id);
        }
        Err(Failure::Fenced(Fenced::Cloned) | Failure::Mismatch(_)) => {
            _ = remote.disputed().insert(hosted.id)
        }
        Err(_) => {}
    }
}

/// Runs one round of tiered storage maintenance for a replica: the leader's work on the bucket, and
/// then the eviction of local segments. Returns false if a follower waits for its leader's uploads.
async fn maintain(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    topic: &TopicImage,
    has_more: &mut bool,
    compaction: &mut Compaction,
) -> Result<bool, Failure> {
    let rules = &topic.tiering;
    if rules.is_enabled && hosted.tier.start().is_none() && hosted.log.log_end() > Offset::ZERO {
        hosted.record_start().await?;
    }
    let state = hosted.tier.leader.take();
    if hosted.role() == Role::Leader {
        let epoch = hosted.leader.borrow().epoch();
        let mut state =
            state.filter(|state| state.epoch == epoch).unwrap_or_else(|| new_state(shard, epoch));
        let led = lead(shard, hosted, topic, &mut state, has_more, compaction).await;
        hosted.tier.leader.set(Some(state));
        led?;
    } else {
        hosted
            .tier
            .status
            .set(TierStatus { stall: hosted.tier.status.get().stall, ..Default::default() });
        let comparison = shard.node.remote.pause.comparison.load(Relaxed);
        if hosted.tier.head_read_in.get().0 != comparison && hosted.tier.head().is_some() {
            reads::head(shard, hosted.id, |_| false).await?;
        }
        hosted.tier.head_read_in.set((comparison, LeaderEpoch(-1)));
    }
    if !rules.is_enabled || hosted.log.log_end() == Offset::ZERO {
        return Ok(true);
    }
    Ok(eviction::evict(shard, hosted, topic).await? || hosted.role() == Role::Leader)
}

fn new_state(shard: &Shard, epoch: LeaderEpoch) -> Box<LeaderState> {
    Box::new(LeaderState {
        epoch,
        stored: None,
        is_claimed: false,
        swapped_at: None,
        producers: None,
        pending_since_ms: None,
        settled: None,
        starts: VecDeque::new(),
        retired: VecDeque::new(),
        orphans_end: None,
        sweep_at: clock::now() + shard.node.config.remote.delete_delay,
    })
}

/// Compares the leader's log with its head if that is due, which it also does during a pause.
async fn compare(leader: &mut Leadership<'_>) -> Result<(), Failure> {
    let (pause, hosted) = (&leader.shard.node.remote.pause, leader.hosted);
    let started = clock::now();
    while pause.comparison.load(Relaxed) == 0 {
        if pause.findings().verdict.is_some() || clock::now() >= started + CHECKPOINT_WAIT {
            return Err(pause.check().err().unwrap_or(Failure::Ended));
        }
        timer::sleep(CHECKPOINT_WAIT / 100).await;
    }
    let current = (pause.comparison.load(Relaxed), leader.state.epoch);
    let is_known = leader.state.stored.is_some() && hosted.tier.head_read_in.get() == current;
    if is_known && !pause.findings().conflicts.contains_key(&hosted.id) {
        return Ok(());
    }
    let result = leader.refresh().await;
    if !matches!(result, Err(Failure::Foreign(_))) {
        hosted.tier.head_read_in.set(current);
    }
    result
}

async fn lead(
    shard: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    topic: &TopicImage,
    state: &mut LeaderState,
    has_more: &mut bool,
    compaction: &mut Compaction,
) -> Result<(), Failure> {
    let (rules, mut is_unneeded) = (&topic.tiering, Ok(false));
    if !rules.is_enabled {
        let has_objects = hosted.tier.head().is_some_and(|head| !head.entries.is_empty());
        if rules.deletes_on_disable && (has_objects || shard.lacks_local_records(hosted)) {
            is_unneeded = Box::pin(disabling::delete_remote_records(shard, hosted, topic)).await;
        }
    }
    let archive = shard.remote.despite_pause().await?;
    let leader = &mut Leadership { shard, hosted, topic, archive, state };
    let round = async {
        compare(leader).await?;
        shard.node.remote.pause.check()?;
        if is_unneeded? && leader.may_delete() {
            garbage::clear(leader).await?;
        }
        garbage::apply_retention(leader).await?;
        if leader.may_delete() {
            garbage::trim(leader).await?;
        }
        match rules.copies {
            true => {
                *has_more = upload::upload_due(leader, (rules, topic.compaction.is_some())).await?
            }
            false => hosted.tier.report(|status| (status.lag_bytes, status.due_since) = (0, None)),
        }
        if !leader.may_delete() {
            return Ok(());
        }
        if let Some(cleaning) = shard.deletion_rules(topic).1.filter(|_| rules.is_enabled) {
            Box::pin(compaction::compact_if_due(leader, cleaning, compaction)).await?;
        }
        garbage::collect(leader, !rules.is_enabled && rules.deletes_on_disable).await
    };
    let result = round.await;
    if result.is_err() {
        leader.sweep_soon();
    }
    result
}
