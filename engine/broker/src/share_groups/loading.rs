//! Loads the states of share partitions from the share coordinator, on the shard that owns them.
//!
//! The partitions of one fetch load together, so that they share their calls and their fsyncs.

use crate::cluster::peers::{self, remote_leader};
use crate::coordinators::groups::partition_for_group;
use crate::coordinators::share_coordinator;
use crate::coordinators::state_log::{StepContext, step_at};
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::lookup;
use crate::shard::lists::{CONCURRENT_READS, overlap, unless_failed};
use crate::shard::shard::Shard;
use crate::shard::shared_partition::{LoadState, SharedPartition};
use crate::share_groups::maintenance::{key_of, limits_of, rules_of, write_dead_letters};
use coordinator::{DeliveryBatch, GroupCoordinator, ShareState, ShareStateUpdate};
use metadata::group_settings::ShareStart;
use model::{ErrorCode, Offset, TopicPartition};
use runtime::clock;
use share_partition::{DeliveryState, PersistentState, SharePartition, StateBatch};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

/// The backoff after a failed load of share state.
const RETRY: Duration = Duration::from_secs(1);

/// A share partition whose state is being loaded.
struct Load {
    hosted: Rc<HostedPartition>,
    shared: Rc<SharedPartition>,
    leader_epoch: i32,
}

/// Discards each cached state that has been reset at the share coordinator. An empty group's
/// offsets are altered at its coordinator, which does not notify leaders on other brokers.
pub(super) async fn forget_if_reset(owner: &Rc<Shard>, group: &str, ids: &[TopicPartition]) {
    let cached = ids.iter().filter_map(|id| owner.share_partitions.find(*id, group));
    let loaded = cached.filter(|known| known.loading.get() == LoadState::Loaded);
    let loaded = Vec::from_iter(
        loaded.map(|known| (known.last_change(), known.unpersisted_changes().is_none(), known)),
    );
    let keys = loaded.iter().map(|(.., known)| key_of(group, known.id));
    let states = share_coordinator::summaries(owner, keys).await;
    for ((before, is_kept, known), state) in loaded.into_iter().zip(states) {
        let Ok(state) = state else { continue };
        // A deleted state restarts its epochs, so the start offsets are also compared if no write
        // is in progress.
        let is_calm = is_kept && known.last_change() == before;
        let is_same = state.is_some_and(|state| {
            state.state_epoch == known.state_epoch.get()
                && (!is_calm || state.start_offset == known.persisted_start.get())
        });
        if !is_same && !known.is_unloaded_since(before) {
            owner.share_partitions.remove(known.id, group);
        }
    }
}

/// Loads those of a group's share partitions that are unloaded and not in a backoff. Returns the
/// errors of the loads that failed. The caller must not be cancelled.
pub(super) async fn load(
    owner: &Rc<Shard>,
    group: &str,
    ids: &[TopicPartition],
) -> BTreeMap<TopicPartition, ErrorCode> {
    let begin = |id: &TopicPartition| {
        let hosted = owner.hosted(*id).filter(|hosted| !hosted.log.is_offline())?;
        let shared = owner.share_partitions.of(*id, group);
        let LoadState::Unloaded { retry_at } = shared.loading.get() else { return None };
        (clock::now() >= retry_at).then(|| {
            shared.loading.set(LoadState::Loading);
            let leader_epoch = hosted.leader.borrow().epoch().0;
            Load { hosted, shared, leader_epoch }
        })
    };
    let (loads, mut errors) = (Vec::from_iter(ids.iter().filter_map(begin)), BTreeMap::new());
    if loads.is_empty() {
        return errors;
    }
    let states = Box::pin(read_states(owner, group, &loads)).await;
    let limits = limits_of(&rules_of(owner, group));
    for (Load { hosted, shared, .. }, state) in loads.iter().zip(states) {
        match state {
            // The share partition was discarded during the load, and another broker may lead now.
            _ if shared.loading.get() != LoadState::Loading => {}
            Ok(state) => {
                *shared.window.borrow_mut() = SharePartition::restore(&kept_of(&state), &limits);
                shared.persisted_start.set(state.start_offset);
                shared.state_epoch.set(state.state_epoch);
                shared.loading.set(LoadState::Loaded);
                shared.changed.notify();
                write_dead_letters(owner, hosted, shared);
            }
            Err(error) => {
                match error {
                    // Clients can send arbitrary group IDs, which must not leave entries behind.
                    ErrorCode::GroupIdNotFound => owner.share_partitions.remove(shared.id, group),
                    _ => shared.unload(clock::now() + RETRY),
                }
                errors.insert(shared.id, error);
            }
        }
    }
    errors
}

/// Reads the states from the share coordinator. For a state without a start offset, it chooses and
/// persists one.
async fn read_states(
    owner: &Rc<Shard>,
    group: &str,
    loads: &[Load],
) -> Vec<Result<ShareState, ErrorCode>> {
    let from_earliest = starts_at_earliest(owner, group, loads).await;
    let wanted = |(load, known): (&Load, &Result<bool, ErrorCode>)| {
        known.map(|_| (key_of(group, load.shared.id), load.leader_epoch))
    };
    let wanted = loads.iter().zip(&from_earliest).map(wanted).collect();
    let states = unless_failed(wanted, async |all| share_coordinator::read(owner, all).await).await;
    // The group may date from before this broker formed a cluster, and so have no initialized state.
    let is_missing = |state: &Option<ShareState>| state.is_none() && owner.image().has_peers();
    let subscribed = match states.iter().flatten().any(is_missing) {
        true => Some(subscribed_topics(owner, group).await),
        false => None,
    };
    let rules = rules_of(owner, group);
    // A new start offset comes with the update that persists it.
    let complete = async |((load, state), from_earliest): ((&Load, Result<_, _>), Result<_, _>)| {
        let (state, begins_with_all) = (state?, from_earliest?);
        if let (None, Some(subscribed)) = (&state, &subscribed) {
            check_subscription(owner, subscribed.as_ref().map_err(|it| *it)?, load.shared.id)?;
        }
        let state = state.unwrap_or(ShareState { start_offset: -1, ..Default::default() });
        if state.start_offset >= 0 {
            return Ok((state, None));
        }
        let start = if begins_with_all { ShareStart::Earliest } else { rules.start };
        let start_offset = first_offset(owner, &load.hosted, start).await?.0;
        let (state_epoch, leader_epoch) = (state.state_epoch, load.leader_epoch);
        let batches = Vec::new();
        let update =
            ShareStateUpdate { state_epoch, leader_epoch, start_offset, completed: 0, batches };
        let state = ShareState { state_epoch, start_offset, ..Default::default() };
        Ok((state, Some((key_of(group, load.shared.id), update))))
    };
    let read = loads.iter().zip(states).zip(from_earliest).collect();
    let states: Vec<Result<_, ErrorCode>> = overlap(read, CONCURRENT_READS, complete).await;
    let updates = states.iter().flatten().filter_map(|(_, update)| update.clone()).collect();
    let mut written = share_coordinator::write(owner, updates).await.into_iter();
    let mut persisted = |(state, update): (ShareState, Option<_>)| {
        update.and_then(|_| written.next()).unwrap_or(Ok(())).map(|()| state)
    };
    states.into_iter().map(|state| state.and_then(&mut persisted)).collect()
}

/// Whether the group starts each partition at its first record. An unknown group must not create
/// state, so it gets an error. In a cluster the group coordinator may be remote, so it stores the
/// start offset in the share state instead.
async fn starts_at_earliest(
    owner: &Rc<Shard>,
    group: &str,
    loads: &[Load],
) -> Vec<Result<bool, ErrorCode>> {
    if owner.image().has_peers() {
        return vec![Ok(false); loads.len()];
    }
    let (name, ids) = (group.to_owned(), Vec::from_iter(loads.iter().map(|it| it.shared.id)));
    let step = step_at::<GroupCoordinator, _>(owner, group, move |_, groups, _| {
        let starts = |id: TopicPartition| {
            let known = groups.share_starts_at_earliest(&name, id.topic_id, id.partition.0);
            known.ok_or(ErrorCode::GroupIdNotFound)
        };
        ids.into_iter().map(starts).collect()
    });
    step.await.unwrap_or_else(|error| vec![Err(error); loads.len()])
}

/// The topics to which the group's members subscribe, from its coordinator on any broker.
async fn subscribed_topics(owner: &Rc<Shard>, group: &str) -> Result<BTreeSet<String>, ErrorCode> {
    let (home, name) = (partition_for_group(owner, group).await?, group.to_owned());
    let described = match remote_leader(owner, home) {
        None => {
            let describe = move |here: StepContext<'_>, groups: &mut GroupCoordinator, _| {
                groups.describe_share_group(&name, &here.topics())
            };
            Some(step_at(owner, group, describe).await?)
        }
        Some(broker) => {
            let request = ShareGroupDescribeRequest { group_ids: vec![name], ..Default::default() };
            let response = peers::send::<_, ShareGroupDescribeResponse>(owner, broker, &request, 1);
            response.await.ok().and_then(|mut response| response.groups.pop())
        }
    };
    let described = described.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let topics = described.members.into_iter().flat_map(|member| member.subscribed_topic_names);
    match ErrorCode::from_code(described.error_code) {
        ErrorCode::None => Ok(topics.collect()),
        error => Err(error),
    }
}

/// Checks that a member subscribes to the partition's topic. Otherwise nothing would ever delete
/// the new state.
fn check_subscription(
    owner: &Shard,
    subscribed: &BTreeSet<String>,
    id: TopicPartition,
) -> Result<(), ErrorCode> {
    match owner.image().by_id.get(&id.topic_id) {
        Some(topic) if subscribed.contains(&*topic.name) => Ok(()),
        _ => Err(ErrorCode::GroupIdNotFound),
    }
}

/// Resolves a group's initial start offset in a partition.
async fn first_offset(
    owner: &Rc<Shard>,
    hosted: &HostedPartition,
    start: ShareStart,
) -> Result<Offset, ErrorCode> {
    let (log_start, end) = {
        let leader = hosted.leader.borrow();
        (leader.log_start(), leader.high_watermark())
    };
    let since = match start {
        ShareStart::Latest => return Ok(end),
        ShareStart::Earliest => return Ok(log_start),
        ShareStart::Since(ms) => clock::unix_ms().saturating_sub(ms),
    };
    let found = Box::pin(lookup::find_timestamp(owner, hosted, since, end)).await;
    let found = found.map_err(|_| ErrorCode::KafkaStorageError)?;
    Ok(found.map_or(end, |found| found.offset))
}

fn kept_of(state: &ShareState) -> PersistentState {
    let batch = |batch: &DeliveryBatch| StateBatch {
        first: Offset(batch.first_offset),
        last: Offset(batch.last_offset),
        state: DeliveryState::from_code(batch.delivery_state),
        deliveries: batch.delivery_count,
    };
    let start = Offset(state.start_offset);
    PersistentState { start, batches: state.batches.iter().map(batch).collect() }
}
