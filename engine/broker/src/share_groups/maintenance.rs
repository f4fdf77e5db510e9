//! Background work of a share partition: persists state, expires acquisition locks and writes dead
//! letters.

use crate::coordinators::share_coordinator;
use crate::partitions::hosted_partition::{Host, HostedPartition};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::{Changed, Loading, SharedPartition};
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

/// Records that are written to a dead letter queue before their state is kept again.
const DEAD_AT_A_TIME: i64 = 500;
/// A later lock may be shorter, for the group's setting may change.
const LOOKS_EVERY_MS: u64 = 1000;

/// What holds for a group now.
pub(crate) fn rules_of(shard: &Shard, group: &str) -> ShareRules {
    share_rules(shard.image().on_group(group), &shard.node.config.set)
}

pub(crate) fn limits_of(rules: &ShareRules) -> ShareLimits {
    let ShareRules { lock_ms, deliveries_max, in_flight_max, has_dead_letters, .. } = *rules;
    ShareLimits { lock_ms, deliveries_max, in_flight_max, has_dead_letters }
}

/// Milliseconds of the clock that locks run out by.
pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

/// What the share coordinator knows a group's partition by.
pub(crate) fn key_of(group: &str, id: TopicPartition) -> SharePartitionKey {
    SharePartitionKey { group: group.to_owned(), topic: id.topic_id, partition: id.partition.0 }
}

/// The state has changed: it is kept, and whoever waits for records looks again.
pub(crate) fn touched(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &Rc<SharedPartition>,
) -> Changed {
    let change = shared.change();
    keep(owner, hosted, shared);
    bury(owner, hosted, shared);
    for token in shared.take_waiters() {
        owner.answer_moved(token);
    }
    change
}

/// Brings what has changed to the share coordinator, one write at a time: what changes meanwhile goes with the next.
fn keep(owner: &Rc<Shard>, hosted: &Rc<HostedPartition>, shared: &Rc<SharedPartition>) {
    if shared.writer_runs.replace(true) {
        return;
    }
    let (owner, hosted, shared) = (Rc::clone(owner), Rc::clone(hosted), Rc::clone(shared));
    spawn(async move {
        while let Some(changes) = shared.to_keep() {
            let key = key_of(&shared.group, shared.id);
            let kept = shared.window.borrow().kept();
            let batch = |batch: &StateBatch| DeliveryBatch {
                first_offset: batch.first.0,
                last_offset: batch.last.0,
                delivery_state: batch.state.code(),
                delivery_count: batch.deliveries,
            };
            let update = ShareStateUpdate {
                state_epoch: shared.state_epoch.get(),
                leader_epoch: hosted.leader.borrow().epoch().0,
                start_offset: kept.start.0,
                completed: i32::try_from(kept.completed()).unwrap_or(i32::MAX),
                batches: kept.batches.iter().map(batch).collect(),
            };
            match share_coordinator::keep(&owner, &key, &update).await {
                Ok(()) => {
                    shared.kept_start.set(update.start_offset);
                    shared.on_kept(changes);
                }
                Err(error) => {
                    let (group, error) = (&shared.group, error.name());
                    hosted.complain(&event!(
                        "Failed to persist share group state; records may be redelivered.",
                        group = group,
                        error = error
                    ));
                    shared.forget(Nanos::default());
                }
            }
        }
        shared.writer_runs.set(false);
    });
}

/// What is to be written to the dead letter queue next.
fn next_dead(hosted: &HostedPartition, shared: &SharedPartition) -> Vec<DeadRecords> {
    if shared.loading.get() != Loading::Loaded || hosted.is_closing() {
        return Vec::new();
    }
    shared.window.borrow().dead(DEAD_AT_A_TIME)
}

/// Writes what the group has given up to its dead letter queue, as long as there is any.
pub(crate) fn bury(owner: &Rc<Shard>, hosted: &Rc<HostedPartition>, shared: &Rc<SharedPartition>) {
    if next_dead(hosted, shared).is_empty() || shared.burier_runs.replace(true) {
        return;
    }
    let (owner, hosted, shared) = (Rc::clone(owner), Rc::clone(hosted), Rc::clone(shared));
    spawn(async move {
        loop {
            let dead = next_dead(&hosted, &shared);
            let (Some(first), Some(last)) = (dead.first(), dead.last()) else { break };
            // It is kept first that they are on their way: a start goes on with them, so that each comes there at least
            // once.
            if shared.until_kept(shared.last_change()).await.is_err() {
                continue;
            }
            let group = &shared.group;
            if let Err(why) = dead_letters::write(&owner, &hosted, group, &dead).await {
                if hosted.is_closing() {
                    break;
                }
                // As Kafka has it: a queue that takes nothing does not hold up the group.
                hosted.complain(&event!(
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
            touched(&owner, &hosted, &shared);
        }
        shared.burier_runs.set(false);
    });
}

/// Ends locks that run out, as long as there are any.
pub(crate) fn look_after(
    owner: &Rc<Shard>,
    hosted: &Rc<HostedPartition>,
    shared: &Rc<SharedPartition>,
) {
    if shared.keeper_runs.replace(true) {
        return;
    }
    // A strong reference would prevent a handover for as long as any record is acquired.
    let (owner, hosted, shared) = (Rc::clone(owner), Rc::downgrade(hosted), Rc::clone(shared));
    spawn(async move {
        while shared.loading.get() == Loading::Loaded {
            let Some(at) = shared.window.borrow().next_deadline() else { break };
            let now = now_ms();
            if at > now {
                timer::sleep(Duration::from_millis((at - now).min(LOOKS_EVERY_MS))).await;
                continue;
            }
            let Some(hosted) = hosted.upgrade().filter(|hosted| !hosted.is_closing()) else {
                break;
            };
            let rules = rules_of(&owner, &shared.group);
            let ended = shared.window.borrow_mut().on_time(now, &limits_of(&rules));
            if ended {
                touched(&owner, &hosted, &shared);
            }
        }
        shared.keeper_runs.set(false);
    });
}
