//! Runs on shard 0: moves partitions between shards, without an error or a reordering for clients.
//!
//! A batch of partitions is fsynced while requests continue. Then all shards pause the requests for
//! those partitions. As soon as some have none in progress, their old owners release them, and the
//! new owners take them over. A partition whose requests make no progress stays, for a later
//! attempt.

use crate::shard::handover::Handover;
use crate::shard::placement::{Placement, shard_of};
use crate::shard::routes::Traffic;
use crate::shard::shard::Shard;
use crate::share_groups::maintenance;
use model::{Offset, TopicName, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::turns::Turn;
use runtime::{Slice, spawn, timer};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A shard hands at most this many partitions to other shards in one pause of their requests. Each
/// partition needs an fsync during the pause.
const PARTITIONS_PER_PAUSE: usize = 32;
/// A partition that is ready to move to another shard waits for the others of its batch for the
/// timeout divided by this number.
const ROUNDS_PER_TIMEOUT: u32 = 10;
/// While partitions wait to move between shards, a shard that is decompressing batches counts as
/// progress of their requests, for at most this many timeouts.
const BUSY_TIMEOUTS_MAX: u32 = 20;

type Named = Vec<(TopicPartition, TopicName)>;

/// Divides the partitions that must move to another shard into batches. The most recently written
/// partitions come first, because they cause the load. It also forgets the partitions that have
/// left this broker.
pub(crate) async fn batches(first: &Rc<Shard>) -> Vec<Vec<TopicPartition>> {
    let (image, placement) = (first.image(), Arc::clone(&first.routes.placement()));
    let is_here = |id: &TopicPartition| {
        image.placed(*id).is_some_and(|placed| placed.replicas.contains(&first.node.id()))
    };
    if !placement.pending.keys().all(is_here) {
        set_active(first, placement.active).await;
    }
    let own = async |shard: Rc<Shard>| {
        let (placement, mut own, mut slice) =
            (Arc::clone(&shard.routes.placement()), Vec::new(), Slice::begin());
        for (&id, _) in placement.pending.iter().filter(|(_, owner)| **owner == shard.id()) {
            let log = shard
                .replica(id)
                .map(|hosted| Rc::clone(&hosted.log))
                .filter(|log| log.log_end() > Offset::ZERO);
            own.push((Reverse(log.map(|log| log.last_write_at(log.log_end()))), id));
            slice.yield_if_over().await;
        }
        own.sort_unstable();
        own
    };
    let mut batches = Vec::new();
    for own in on_each(first, |_| own).await {
        batches.resize(batches.len().max(own.len().div_ceil(PARTITIONS_PER_PAUSE)), Vec::new());
        for (batch, part) in batches.iter_mut().zip(own.chunks(PARTITIONS_PER_PAUSE)) {
            batch.extend(part.iter().map(|(_, id)| *id));
        }
    }
    batches
}

/// Changes the number of active shards. It pauses nothing, because the existing partitions keep
/// their owners until `hand_over`.
pub(crate) async fn set_active(first: &Rc<Shard>, active: usize) {
    let _exclusive = exclude_metadata_changes(first).await;
    let (mut placement, mut slice) =
        (Placement::new(first.mailbox.shards(), active), Slice::begin());
    let owned = on_each(first, |_| async |shard: Rc<Shard>| shard.user_partitions()).await;
    for (owner, ids) in owned.into_iter().enumerate() {
        for id in ids.into_iter().filter(|id| shard_of(*id, active) != owner) {
            placement.pending.insert(id, owner);
            slice.yield_if_over().await;
        }
    }
    install(first, placement, Vec::new()).await;
}

/// Moves those partitions of a batch that become ready to their new shards, and returns their
/// number. It stops waiting for their requests after `timeout` without progress, or once
/// `is_cancelled`.
pub(crate) async fn hand_over(
    first: &Rc<Shard>,
    batch: Vec<TopicPartition>,
    timeout: Duration,
    is_cancelled: &Cell<bool>,
) -> usize {
    let prepare = |_| {
        let ids = batch.clone();
        async move |shard: Rc<Shard>| sync(&shard, ids, clock::now() + 4 * timeout).await
    };
    let synced = on_each(first, prepare).await.into_iter().flatten();
    // Let a long metadata change end before the partitions' requests are paused.
    drop(exclude_metadata_changes(first).await);
    let image = first.image();
    let named = |id: TopicPartition| Some((id, image.by_id.get(&id.topic_id)?.name.clone()));
    let mut waiting: Named = synced.filter_map(named).collect();
    let (began, mut moved) = (clock::now(), 0);
    let (mut deadline, mut older_before) = (began + timeout, usize::MAX);
    while !waiting.is_empty() && clock::now() < deadline && !is_cancelled.get() {
        let round = clock::now() + timeout / ROUNDS_PER_TIMEOUT;
        let (busy, older, is_working) = drain(first, Traffic::Produce, &waiting, round).await;
        let ready: Named = waiting.extract_if(.., |(id, _)| !busy.contains(id)).collect();
        if !ready.is_empty() {
            moved += transfer(first, ready, timeout).await;
        }
        let is_working = is_working && clock::now() < began + timeout * BUSY_TIMEOUTS_MAX;
        if older < std::mem::replace(&mut older_before, older) || is_working {
            deadline = clock::now() + timeout;
        }
    }
    open(first, &waiting).await;
    first.node.scaling.paused_ns.fetch_add(clock::now().since(began), Relaxed);
    moved
}

/// Pauses a kind of traffic for these partitions, and waits for it. Returns the partitions that are
/// still busy, the number of requests from before the pause, and whether a shard is recompressing.
async fn drain(
    first: &Rc<Shard>,
    traffic: Traffic,
    partitions: &Named,
    deadline: Nanos,
) -> (BTreeSet<TopicPartition>, usize, bool) {
    let step = |_| {
        let partitions = partitions.clone();
        async move |shard: Rc<Shard>| {
            shard.routes.pause(traffic, &partitions);
            (shard.routes.drain(traffic, deadline).await, shard.budgets.decompression.is_used())
        }
    };
    let (mut busy, mut older, mut is_working) = (BTreeSet::new(), 0, false);
    for (drained, is_unpacking) in on_each(first, step).await {
        busy.extend(drained.busy);
        (older, is_working) = (older + drained.older, is_working || is_unpacking);
    }
    (busy, older, is_working)
}

async fn open(first: &Rc<Shard>, partitions: &[(TopicPartition, TopicName)]) {
    let step = |_| {
        let ids: Vec<_> = partitions.iter().map(|(id, _)| *id).collect();
        async move |shard: Rc<Shard>| shard.routes.open(&ids)
    };
    if !partitions.is_empty() {
        on_each(first, step).await;
    }
}

/// Moves partitions that have no produce in progress to their new shards, and resumes their paused
/// requests. Returns how many partitions moved.
async fn transfer(first: &Rc<Shard>, mut ready: Named, timeout: Duration) -> usize {
    let Some(_exclusive) =
        timer::before(Some(clock::now() + timeout), exclude_metadata_changes(first)).await
    else {
        open(first, &ready).await;
        return 0;
    };
    for traffic in [Traffic::Call, Traffic::Fetch] {
        let (busy, ..) = drain(first, traffic, &ready, clock::now() + timeout).await;
        open(first, &Vec::from_iter(ready.extract_if(.., |(id, _)| busy.contains(id)))).await;
    }
    let step = |_| {
        let ids = ready.iter().map(|(id, _)| *id).collect();
        async move |shard: Rc<Shard>| release(&shard, ids, timeout).await
    };
    let released: Vec<Handover> = on_each(first, step).await.into_iter().flatten().collect();
    let (mut placement, count) = (Placement::clone(&first.routes.placement()), released.len());
    released.iter().for_each(|handover| _ = placement.pending.remove(&handover.id));
    install(first, placement, released).await;
    first.node.scaling.handovers.fetch_add(count as u64, Relaxed);
    open(first, &ready).await;
    count
}

/// Waits for, and then excludes, topic changes, role changes and high watermark checkpoints. Each
/// of them visits the shards one by one, and would miss a partition that moves meanwhile.
async fn exclude_metadata_changes(first: &Shard) -> [Turn<()>; 2] {
    let catalog = first.catalogue().turns.take(());
    catalog.wait().await;
    let checkpoint = first.membership.checkpoint_turns.take(());
    checkpoint.wait().await;
    [catalog, checkpoint]
}

/// Runs the step that `step_for` returns for each shard on that shard, all at the same time.
async fn on_each<T, S, F>(first: &Rc<Shard>, mut step_for: impl FnMut(usize) -> S) -> Vec<T>
where
    T: Send + 'static,
    S: FnOnce(Rc<Shard>) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
{
    let outputs: Vec<_> = (0..first.mailbox.shards()).map(|_| Cell::new(None)).collect();
    let calls = outputs.iter().enumerate().map(|(to, output)| {
        let step = step_for(to);
        async move { output.set(Some(first.call(to, step).await)) }
    });
    runtime::all(calls.collect()).await;
    outputs.into_iter().filter_map(Cell::into_inner).collect()
}

/// Fsyncs the movable partitions among `ids`, and returns those that succeeded by the deadline. An
/// fsync must not be cancelled, so each runs in a task of its own.
async fn sync(shard: &Shard, ids: Vec<TopicPartition>, deadline: Nanos) -> Vec<TopicPartition> {
    let logs: Vec<_> =
        ids.into_iter().filter_map(|id| Some(Rc::clone(&shard.movable(id)?.log))).collect();
    let (count, done) = (logs.len(), Rc::new((RefCell::new(Vec::new()), Notify::default())));
    for log in logs {
        let done = Rc::clone(&done);
        spawn(async move {
            let synced = log.sync_for_handover().await;
            done.0.borrow_mut().push(synced.ok().map(|()| log.id()));
            done.1.notify();
        });
    }
    let (results, changed) = &*done;
    let all_done = changed.until(|| (results.borrow().len() == count).then_some(()));
    timer::before(Some(deadline), all_done).await;
    results.take().into_iter().flatten().collect()
}

/// Fsyncs the partitions among `ids` and removes them from this shard, so that other shards can
/// take them over. A partition that is not ready within the timeout stays.
async fn release(shard: &Rc<Shard>, ids: Vec<TopicPartition>, timeout: Duration) -> Vec<Handover> {
    // Drop parked fetches, whose next read would find their partitions on other shards.
    shard.fetches.parked.forget_all();
    let synced = sync(shard, ids, clock::now() + timeout).await;
    // Yield, so that the partitions' flush tasks see the completed fsyncs.
    timer::next_turn().await;
    let (released, deadline) = (RefCell::new(Vec::new()), Some(clock::now() + timeout));
    let void_entries = async |handover: Handover| match timer::before(
        deadline,
        shard.logs.forget_older(&handover.log),
    )
    .await
    {
        Some(Ok(())) => released.borrow_mut().push(handover),
        Some(Err(_)) | None => take_over(shard, handover),
    };
    let handovers = synced.into_iter().filter_map(|id| shard.release(id));
    runtime::all(handovers.map(void_entries).collect()).await;
    released.into_inner()
}

/// Gives every shard the new assignment of partitions to shards, and those of the `released`
/// partitions that it now owns.
async fn install(first: &Rc<Shard>, placement: Placement, mut released: Vec<Handover>) {
    let moved: Vec<TopicPartition> = released.iter().map(|handover| handover.id).collect();
    let step_for = |to: usize| {
        let own: Vec<Handover> =
            released.extract_if(.., |one| placement.owner(one.id, false) == to).collect();
        // Each shard gets its own copy of the assignment, so that it counts only its references.
        let (placement, moved) = (Arc::new(placement.clone()), moved.clone());
        async move |shard: Rc<Shard>| {
            shard.routes.replace(placement, &moved);
            shard.take_resources();
            own.into_iter().for_each(|handover| take_over(&shard, handover));
            // Notify the replica fetchers, so that the new shard fetches each moved partition.
            moved.into_iter().for_each(|id| shard.hosted_changes.note(id));
            shard.membership.changed.notify();
        }
    };
    on_each(first, step_for).await;
}

fn take_over(shard: &Rc<Shard>, handover: Handover) {
    let hosted = shard.take_over(handover);
    for shared in shard.share_partitions.of_partition(hosted.id) {
        maintenance::start_lock_timer(shard, &hosted, &shared);
    }
}
