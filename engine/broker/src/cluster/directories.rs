//! Reports each replica's log directory to the controller (KIP-858), so that it can move the
//! leaderships of a failed disk.
//!
//! To move the leadership of a single replica, the broker reports it in Kafka's special directory
//! `LOST`. It does so if only that replica is offline, if it cannot be repaired, or if it leads on
//! a slow or full disk.

use crate::cluster::{controllers, peers};
use crate::partitions::hosted_partition::{Host, HostedPartition};
use crate::shard::partition_watch::PartitionWatch;
use crate::shard::shard::Shard;
use client::ClientError;
use config::logging::{info, warning};
use metadata::features::ELIGIBLE_LEADERS;
use metadata::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use model::{BrokerId, DirectoryId, ErrorCode, TopicId, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::{Slice, timer};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::messages::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, AssignedDirectory,
    AssignedPartition, AssignedTopic,
};
use wire::metadata_records::LOST;

/// The maximum number of assignments per request, within the controller's limit.
const ASSIGNMENTS_PER_REQUEST: usize = 2000;
const RETRY: Duration = Duration::from_secs(1);
/// The interval of a full scan, which is needed because some failures take a replica offline
/// without a notification.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The first level of `metadata.version` (3.7-IV2) with directory assignments.
const KNOWN_SINCE: i16 = 17;

/// Whether the cluster's metadata version supports directory assignments.
pub(crate) fn are_supported(image: &MetadataImage) -> bool {
    image.features.0.get("metadata.version").is_some_and(|level| *level >= KNOWN_SINCE)
}

/// Whether the partition can do without the replica on `me`. The other ISR members must satisfy
/// `min.insync.replicas` and number at least two, because one of them may also be corrupt.
pub(crate) fn is_redundant(image: &MetadataImage, id: TopicPartition, me: BrokerId) -> bool {
    let Some(topic) = image.by_id.get(&id.topic_id) else { return false };
    let in_sync = topic.placed(id.partition.0).map_or(&[][..], |placed| &placed.in_sync);
    let others = in_sync.iter().filter(|other| **other != me).count();
    others >= topic.in_sync_min.max(2)
}

/// Reports the assignments that differ from the metadata, for the lifetime of the shard.
pub(crate) async fn run_reporter(shard: Rc<Shard>) {
    let mut were_full = vec![false; shard.log_dirs().len()];
    let (mut watch, mut candidates, mut look_at) =
        (PartitionWatch::default(), BTreeSet::new(), Nanos(0));
    loop {
        if follow_full_disks(&shard, &mut were_full).await {
            look_at = Nanos(0);
        }
        let (image, moves) = (shard.image(), shard.moves.done.get());
        match watch.advance(&shard, &image).filter(|_| clock::now() < look_at) {
            Some(changed) => candidates.extend(changed),
            None => {
                (candidates, look_at) =
                    (shard.hosted_ids().into_iter().collect(), clock::now() + SCAN_INTERVAL)
            }
        }
        let moved = changed_assignments(&shard, &image, &mut candidates).await;
        if !moved.is_empty()
            && let Err(why) = send_assignments(&shard, &moved).await
        {
            warning!(
                "Failed to report log directory assignments to the controller; retrying.",
                error = why
            );
            controllers::forget(&shard);
            timer::sleep(RETRY).await;
            continue;
        }
        let lost = moved.iter().filter(|(_, directory)| *directory == LOST);
        lost.filter_map(|(id, _)| shard.replica(*id)).for_each(|hosted| hosted.on_reported_lost());
        let is_new = || {
            let has_failed = shard.membership.needs_directory_scan.take();
            let has_moved = moves != shard.moves.done.get();
            let concerns_all = has_failed || has_moved;
            (concerns_all || !Arc::ptr_eq(&image, &shard.image())).then_some(concerns_all)
        };
        if timer::before(Some(look_at), shard.membership.changed.until(is_new)).await == Some(true)
        {
            look_at = Nanos(0);
        }
    }
}

/// Detects the directories that have filled up or have space again, and makes every shard check its
/// replicas. Returns whether any has changed.
async fn follow_full_disks(shard: &Rc<Shard>, were_full: &mut [bool]) -> bool {
    let mut has_changed = false;
    for (home, was_full) in shard.log_dirs().iter().zip(were_full) {
        let path = home.path().display();
        if *was_full && home.reserve().look_for_space() {
            info!(
                "The disk has free space again, and its replicas can become leaders.",
                dir = path
            );
        }
        let is_full = home.reserve().is_disk_full();
        if is_full && !*was_full && shard.id() == 0 {
            warning!(
                "The disk is full; leadership moves to other replicas where the ISR is large \
                 enough.",
                dir = path
            );
        }
        has_changed |= std::mem::replace(was_full, is_full) != is_full;
    }
    for to in (0..shard.mailbox.shards()).filter(|to| has_changed && *to != shard.id()) {
        shard.call(to, |other| async move { other.on_disk_full() }).await;
    }
    has_changed
}

/// Whether a replica on a full disk should be reported in the special directory `LOST`, which keeps
/// it from being elected. A leader is reported so if the other replicas can accept `acks=all`
/// without it. The replica then stays ineligible unless the partition has no leader.
fn avoids_leading(topic: &TopicImage, placed: &PartitionImage, me: BrokerId) -> bool {
    if placed.directory_on(me) == Some(LOST) {
        return placed.leader != NO_LEADER;
    }
    let others = || placed.in_sync.iter().filter(|other| **other != me);
    let has_heir = others().any(|other| placed.directory_on(*other) != Some(LOST));
    placed.leader == me && has_heir && others().count() >= topic.in_sync_min
}

/// Whether this replica is reported as lost, and its partition has no leader and no record on any
/// replica. Electing it then truncates nothing, even if its disk was replaced.
async fn is_lost_and_unused(
    shard: &Shard,
    image: &MetadataImage,
    hosted: &HostedPartition,
) -> bool {
    let (id, me) = (hosted.id, shard.node.id());
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    let waits =
        |one: &&PartitionImage| one.leader == NO_LEADER && one.directory_on(me) == Some(LOST);
    let Some(placed) = placed.filter(waits).filter(|_| hosted.log.log_end().0 == 0) else {
        return false;
    };
    for other in placed.replicas.iter().filter(|other| **other != me) {
        if peers::follower_end_of(shard, *other, id).await != Ok(0) {
            return false;
        }
    }
    placed.replicas.len() > 1
}

/// Returns the replicas whose directory differs from the metadata, with the directory to report.
/// All others are removed from `candidates`.
///
/// No directory is reported for a partition without a leader, because an empty replica on a
/// replaced disk would then become electable. The exception is a replica that was reported as lost:
/// it is reported again if it has records, if no replica has any, if the controller does not count
/// on it, or if it is in the ISR or the ELR of a cluster with ELR, from which a replaced disk would
/// have removed it.
async fn changed_assignments(
    shard: &Shard,
    image: &MetadataImage,
    candidates: &mut BTreeSet<TopicPartition>,
) -> Vec<(TopicPartition, DirectoryId)> {
    if !are_supported(image) {
        candidates.clear();
        return Vec::new();
    }
    let me = shard.node.id();
    let is_at = |hosted: &HostedPartition, is_unused: bool| {
        let directory = hosted.log.home().id();
        let topic = image.by_id.get(&hosted.id.topic_id)?;
        let placed = topic.placed(hosted.id.partition.0)?;
        let assigned = placed.directory_on(me);
        if hosted.log.is_offline() {
            // Heartbeats report a failed directory. That misses this replica if it failed alone, or
            // if the controller still has its directory from before a move.
            let is_alone = !hosted.log.home().health().is_offline() || assigned != Some(directory);
            let is_spared = placed.in_sync.contains(&me) && placed.in_sync.len() > 1;
            return (is_alone && is_spared && assigned != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.needs_resync.get() {
            let has_heir = placed.leader == me && placed.in_sync.len() > 1;
            let may_go = has_heir || is_redundant(image, hosted.id, me);
            return (may_go && assigned != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.should_step_down() {
            // The replica is reported as lost only while it leads. Afterwards its real directory is
            // reported again, and it rejoins the ISR once it has caught up.
            return (assigned != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.log.home().reserve().is_disk_full() && avoids_leading(topic, placed, me) {
            return (assigned != Some(LOST)).then_some((hosted.id, LOST));
        }
        let counted_on = [&placed.in_sync, &placed.eligible, &placed.last_eligible];
        let is_counted_on = counted_on.iter().any(|ids| ids.contains(&me));
        let has_elr = image.features.0.get(ELIGIBLE_LEADERS).is_some_and(|level| *level > 0);
        let is_whole = has_elr && (placed.in_sync.contains(&me) || placed.eligible.contains(&me));
        let is_back = assigned == Some(LOST)
            && (hosted.log.log_end().0 > 0 || is_unused || !is_counted_on || is_whole);
        let is_assigned = assigned == Some(directory);
        (!is_assigned && (placed.leader != NO_LEADER || is_back)).then_some((hosted.id, directory))
    };
    let (mut moved, mut slice) = (Vec::new(), Slice::begin());
    while moved.len() < ASSIGNMENTS_PER_REQUEST
        && let Some(id) = candidates.pop_first()
    {
        if let Some(hosted) = shard.replica(id) {
            moved.extend(match is_at(&hosted, false) {
                None if is_lost_and_unused(shard, image, &hosted).await => is_at(&hosted, true),
                changed => changed,
            });
        }
        slice.yield_if_over().await;
    }
    candidates.extend(moved.iter().map(|(id, _)| *id));
    moved
}

async fn send_assignments(
    shard: &Shard,
    moved: &[(TopicPartition, DirectoryId)],
) -> Result<(), ClientError> {
    let mut directories: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<AssignedPartition>>> =
        BTreeMap::new();
    for &(id, directory) in moved {
        let partitions = directories.entry(directory).or_default().entry(id.topic_id).or_default();
        partitions.push(AssignedPartition { partition_index: id.partition.0 });
    }
    let topic = |(topic_id, partitions)| AssignedTopic { topic_id, partitions };
    let directory = |(id, topics): (_, BTreeMap<_, _>)| AssignedDirectory {
        id,
        topics: topics.into_iter().map(topic).collect(),
    };
    let request = AssignReplicasToDirsRequest {
        broker_id: shard.node.id().0,
        broker_epoch: shard.node.broker_epoch(),
        directories: directories.into_iter().map(directory).collect(),
    };
    let mut connection = controllers::open(shard).await?;
    let response: AssignReplicasToDirsResponse = connection.request(&request).await?;
    match ErrorCode::from_code(response.error_code) {
        // Errors of single partitions are ignored. Such a partition has changed, so new metadata
        // will follow.
        ErrorCode::None => Ok(()),
        error => Err(error.into()),
    }
}
