//! Runs on shard 0: moves partitions between shards, without an error or a reordering for clients.
//!
//! A batch of partitions is fsynced while requests continue. Then all shards pause their requests,
//! the old owners release the partitions, and the new owners take them over. Every wait in the
//! pause has a timeout. A partition that is not ready by then stays where it is, for a later try.

use crate::shard::handover::Handover;
use crate::shard::placement::{Placement, shard_of};
use crate::shard::routes::Traffic;
use crate::shard::shard::Shard;
use crate::share_groups::maintenance;
use model::TopicPartition;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::turns::Turn;
use runtime::{spawn, timer};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A shard releases at most this many partitions in one pause. Each needs an fsync in it.
const PARTITIONS_PER_PAUSE: usize = 32;

/// For each shard, the partitions that it is to release.
pub(crate) type Batch = Vec<Vec<TopicPartition>>;

/// Divides the pending handovers into batches.
pub(crate) fn batches(placement: &Placement) -> Vec<Batch> {
    let mut all: Batch = vec![Vec::new(); placement.shards];
    placement.pending.iter().for_each(|(id, owner)| all[*owner].push(*id));
    all.iter_mut().for_each(|ids| ids.sort_unstable());
    let count = all.iter().map(|ids| ids.len().div_ceil(PARTITIONS_PER_PAUSE)).fold(0, usize::max);
    let batch = |number| {
        let part = |ids: &Vec<_>| ids.chunks(PARTITIONS_PER_PAUSE).nth(number).map(<[_]>::to_vec);
        all.iter().map(|ids| part(ids).unwrap_or_default()).collect()
    };
    (0..count).map(batch).collect()
}

/// Changes the number of active shards. Existing partitions keep their owners until `hand_over`.
/// Returns false, and changes nothing, if the requests in progress did not end within `timeout`.
pub(crate) async fn set_active(first: &Rc<Shard>, active: usize, timeout: Duration) -> bool {
    let _exclusive = exclude_metadata_changes(first).await;
    let mut placement = Placement::new(first.mailbox.shards(), active);
    let owned = on_each(first, |_| async |shard: Rc<Shard>| shard.user_partitions()).await;
    for (owner, ids) in owned.into_iter().enumerate() {
        let misplaced = ids.into_iter().filter(|id| shard_of(*id, active) != owner);
        placement.pending.extend(misplaced.map(|id| (id, owner)));
    }
    paused(first, timeout, async || install(first, placement, Vec::new()).await).await.is_some()
}

/// Hands over those partitions of a batch that are ready, and returns their number. Returns `None`
/// if the requests in progress did not end within `timeout`.
pub(crate) async fn hand_over(first: &Rc<Shard>, batch: Batch, timeout: Duration) -> Option<usize> {
    let prepare = |to: usize| {
        let ids = batch[to].clone();
        async move |shard: Rc<Shard>| sync(&shard, ids, clock::now() + 4 * timeout).await
    };
    let batch = on_each(first, prepare).await;
    if batch.iter().all(Vec::is_empty) {
        forget_deleted(first, timeout).await;
        return Some(0);
    }
    let _exclusive = exclude_metadata_changes(first).await;
    let body = async || {
        let release = |to: usize| {
            let ids = batch[to].clone();
            async move |shard: Rc<Shard>| release(&shard, ids, timeout).await
        };
        let released: Vec<Handover> = on_each(first, release).await.into_iter().flatten().collect();
        let (mut placement, count) = (Placement::clone(&first.routes.placement()), released.len());
        released.iter().for_each(|handover| _ = placement.pending.remove(&handover.id));
        install(first, placement, released).await;
        first.node.scaling.handovers.fetch_add(count as u64, Relaxed);
        count
    };
    paused(first, timeout, body).await
}

/// Ends the pending handovers of partitions that have left this broker, if there are any.
async fn forget_deleted(first: &Rc<Shard>, timeout: Duration) {
    let (image, placement) = (first.image(), Arc::clone(&first.routes.placement()));
    let is_here = |id: &TopicPartition| {
        let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
        placed.is_some_and(|placed| placed.replicas.contains(&first.node.id()))
    };
    if !placement.pending.keys().all(is_here) {
        set_active(first, placement.active, timeout).await;
    }
}

/// Waits for, and then excludes, topic changes, role changes and high watermark checkpoints. Each
/// of them visits the shards one by one, and would miss a partition that moves meanwhile.
async fn exclude_metadata_changes(first: &Shard) -> [Turn<()>; 2] {
    let catalog = first.catalogue().turns.take(());
    catalog.come().await;
    let checkpoint = first.membership.noting.take(());
    checkpoint.come().await;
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

/// Runs `body` while nothing is routed to any partition, unless reaching that state times out.
async fn paused<T>(
    first: &Rc<Shard>,
    timeout: Duration,
    body: impl AsyncFnOnce() -> T,
) -> Option<T> {
    let (began, mut is_drained) = (clock::now(), true);
    for traffic in Traffic::ALL {
        let drain = async move |shard: Rc<Shard>| {
            timer::before(Some(began + timeout), shard.routes.drain(traffic)).await.is_some()
        };
        is_drained = is_drained && !on_each(first, |_| drain).await.contains(&false);
    }
    let output = if is_drained { Some(body().await) } else { None };
    on_each(first, |_| async |shard: Rc<Shard>| shard.routes.open()).await;
    first.node.scaling.paused_ns.fetch_add(clock::now().since(began), Relaxed);
    output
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

/// Releases the partitions among `ids` that are ready.
async fn release(shard: &Rc<Shard>, ids: Vec<TopicPartition>, timeout: Duration) -> Vec<Handover> {
    // A parked fetch would be read again with other owners than its first read had.
    shard.parked_fetches.forget_all();
    let synced = sync(shard, ids, clock::now() + timeout).await;
    // The partitions' flush tasks learn of the fsyncs.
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

/// Gives every shard the placement, and the partitions that it owns under it.
async fn install(first: &Rc<Shard>, placement: Placement, mut released: Vec<Handover>) {
    let placement = Arc::new(placement);
    let step_for = |to: usize| {
        let own = released.extract_if(.., |one| placement.owner(one.id, false) == to);
        let (own, placement): (Vec<Handover>, _) = (own.collect(), Arc::clone(&placement));
        async move |shard: Rc<Shard>| {
            shard.routes.replace(placement);
            shard.take_resources();
            own.into_iter().for_each(|handover| take_over(&shard, handover));
            // The replica fetchers follow the partitions.
            shard.membership.changed.notify();
        }
    };
    on_each(first, step_for).await;
}

fn take_over(shard: &Rc<Shard>, handover: Handover) {
    let hosted = shard.take_over(handover);
    for shared in shard.shared.of_partition(hosted.id) {
        maintenance::look_after(shard, &hosted, &shared);
    }
}
