//! Background work of a share partition: persists state, expires acquisition locks and writes dead
//! letters.

use crate::coordinators::share_coordinator;
use crate::partitions::hosted_partition::{Host, HostedPartition};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::{Changed, LoadState, SharedPartition};
use crate::share_groups::dead_letters;
use config::logging::event;
use coordinator::{DeliveryBatch, SharePartitionKey, ShareStateUpdate};
use metadata::group_settings::{ShareRules, share_rules};
use model::TopicPartition;
use runtime::clock::{self, Nanos};
use runtime::{spawn, timer};
use share_partition::{DeadRecords, ShareLimits, StateBatch};
use std::rc::Rc;
use std::time::Duration;

/// The number of records that are written to a dead letter queue between two writes of the share
/// state.
const DEAD_LETTERS_PER_ROUND: i64 = 500;
/// The longest sleep of the lock timer. A later lock can expire sooner, because the group's lock
/// duration may change.
const LOCK_CHECK_INTERVAL_MS: u64 = 1000;

/// The group's effective share settings.
pub(crate) fn rules_of(shard: &Shard, group: &str) -> ShareRules {
    share_rules(shard.image().on_group(group), &shard.node.config.set)
}

pub(crate) fn limits_of(rules: &ShareRules) -> ShareLimits {
    let ShareRules { lock_ms, deliveries_max, in_flight_max, has_dead_letters, .. } = *rules;
    ShareLimits { lock_ms, deliveries_max, in_flight_max, has_dead_letters }
}

/// The monotonic time in milliseconds, by which acquisition locks expire.
pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

/// The share coordinator's key for a group's partition.
pub(crate) fn key_of(group: &str, id: TopicPartition) -> SharePartitionKey {
    SharePartitionKey { group: group.into(), topic: id.topic_id, partition: id.partition.0 }
}

/// Handles a state change: starts to persist it and to write dead letters, and wakes the waiting
/// fetches.
pub(crate) fn on_state_change(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &Rc<SharedPartition>,
) -> Changed {
    let change = shared.change();
    let archived = shared.window.borrow_mut().take_archived();
    if let Some(offset) = archived {
        hosted.warn_limited(&event!(
            "Archived a record at the delivery count limit; check why the consumers fail on it.",
            group = shared.group,
            offset = offset,
            archived_total = shared.window.borrow().counts().archived
        ));
    }
    persist(owner, hosted, shared);
    write_dead_letters(owner, hosted, shared);
    for token in shared.take_waiters() {
        owner.wake_fetch(token);
    }
    change
}

/// Queues the share partition for a write to the share coordinator, unless one is queued or running.
/// The partitions of a group that are queued together, as by one request, share that write.
fn persist(owner: &Rc<Shard>, hosted: &Rc<HostedPartition>, shared: &Rc<SharedPartition>) {
    if shared.writer_runs.replace(true) {
        return;
    }
    let mut unwritten = owner.share_partitions.unwritten.borrow_mut();
    let queued = unwritten.entry(Rc::clone(&shared.group)).or_default();
    queued.push((Rc::clone(hosted), Rc::clone(shared)));
    if queued.len() == 1 {
        spawn(write_queued(Rc::clone(owner), Rc::clone(&shared.group)));
    }
}

/// Writes the states of a group's queued partitions. Each includes all changes so far.
async fn write_queued(owner: Rc<Shard>, group: Rc<str>) {
    let queued = owner.share_partitions.unwritten.borrow_mut().remove(&group).unwrap_or_default();
    let (mut updates, mut written) = (Vec::new(), Vec::new());
    for (hosted, shared) in queued {
        let Some(changes) = shared.unpersisted_changes() else {
            shared.writer_runs.set(false);
            continue;
        };
        let update = update_of(&hosted, &shared);
        written.push((changes, update.start_offset, hosted, Rc::clone(&shared)));
        updates.push((key_of(&group, shared.id), update));
    }
    let results = share_coordinator::write(&owner, updates).await;
    for ((changes, start_offset, hosted, shared), result) in written.into_iter().zip(results) {
        match result {
            Ok(()) => {
                shared.persisted_start.set(start_offset);
                shared.on_persisted(changes);
            }
            Err(error) => {
                hosted.warn_limited(&event!(
                    "Failed to persist share group state; records may be redelivered.",
                    group = group,
                    error = error.name()
                ));
                shared.unload(Nanos::default());
            }
        }
        shared.writer_runs.set(false);
        if shared.unpersisted_changes().is_some() {
            persist(&owner, &hosted, &shared);
        }
    }
}

fn update_of(hosted: &HostedPartition, shared: &SharedPartition) -> ShareStateUpdate {
    let kept = shared.window.borrow().persistent_state();
    let batch = |batch: &StateBatch| DeliveryBatch {
        first_offset: batch.first.0,
        last_offset: batch.last.0,
        delivery_state: batch.state.code(),
        delivery_count: batch.deliveries,
    };
    ShareStateUpdate {
        state_epoch: shared.state_epoch.get(),
        leader_epoch: hosted.leader.borrow().epoch().0,
        start_offset: kept.start.0,
        completed: i32::try_from(kept.completed()).unwrap_or(i32::MAX),
        batches: kept.batches.iter().map(batch).collect(),
    }
}

/// The next records to write to the dead letter queue.
fn next_dead(hosted: &HostedPartition, shared: &SharedPartition) -> Vec<DeadRecords> {
    if shared.loading.get() != LoadState::Loaded || hosted.is_closing() {
        return Vec::new();
    }
    shared.window.borrow().dead(DEAD_LETTERS_PER_ROUND)
}

/// Starts the task that writes pending records to the dead letter queue and archives them, unless
/// it is running.
pub(crate) fn write_dead_letters(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &Rc<SharedPartition>,
) {
    if next_dead(hosted, shared).is_empty() || shared.dead_letter_writer_runs.replace(true) {
        return;
    }
    let (owner, hosted, shared) = (Rc::clone(owner), Rc::clone(hosted), Rc::clone(shared));
    spawn(async move {
        loop {
            let dead = next_dead(&hosted, &shared);
            let (Some(first), Some(last)) = (dead.first(), dead.last()) else { break };
            // The records are first persisted as pending. A restart then resumes them, so each
            // reaches the queue at least once.
            if shared.until_persisted(shared.last_change()).await.is_err() {
                continue;
            }
            let group = &shared.group;
            if let Err(why) = dead_letters::write(&owner, &hosted, group, &dead).await {
                if hosted.is_closing() {
                    break;
                }
                // As in Kafka, a failing queue does not block the group.
                hosted.warn_limited(&event!(
                    "Failed to write some archived records to the dead letter queue.",
                    group = group,
                    first_offset = first.first,
                    last_offset = last.last,
                    error = why
                ));
                let records = dead.iter().map(|one| one.last.since(one.first) + 1).sum();
                owner.node.dead_letters.lost(records);
            }
            shared.window.borrow_mut().archive(&dead);
            on_state_change(&owner, &hosted, &shared);
        }
        shared.dead_letter_writer_runs.set(false);
    });
}

/// Starts the task that expires acquisition locks, unless it is running. The task ends when no lock
/// remains.
pub(crate) fn start_lock_timer(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &Rc<SharedPartition>,
) {
    if shared.lock_timer_runs.replace(true) {
        return;
    }
    // A strong reference would keep the partition from changing shards while records are acquired.
    let (owner, hosted, shared) = (Rc::clone(owner), Rc::downgrade(hosted), Rc::clone(shared));
    spawn(async move {
        while shared.loading.get() == LoadState::Loaded {
            let Some(at) = shared.window.borrow().next_deadline() else { break };
            let now = now_ms();
            if at > now {
                timer::sleep(Duration::from_millis((at - now).min(LOCK_CHECK_INTERVAL_MS))).await;
                continue;
            }
            let Some(hosted) = hosted.upgrade().filter(|hosted| !hosted.is_closing()) else {
                break;
            };
            let rules = rules_of(&owner, &shared.group);
            let ended = shared.window.borrow_mut().on_time(now, &limits_of(&rules));
            if ended {
                on_state_change(&owner, &hosted, &shared);
            }
        }
        shared.lock_timer_runs.set(false);
    });
}
