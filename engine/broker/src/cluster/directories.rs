//! Tells the controllers in which data directory each replica is (KIP-858): what a disk that fails takes along, others lead
//! then. So they do with a replica that fails alone, cannot be mended, or leads on a slow or full disk: it is told as lost.

use crate::cluster::controllers;
use crate::partitions::hosted_partition::Host;
use crate::shard::partition_watch::PartitionWatch;
use crate::shard::shard::Shard;
use client::ClientError;
use config::logging::{info, warning};
use metadata::image::{MetadataImage, NOBODY, PartitionImage, TopicImage};
use model::{BrokerId, ErrorCode, TopicId, TopicPartition};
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

/// Controllers take so many at a time.
const AT_A_TIME: usize = 2000;
const RETRY: Duration = Duration::from_secs(1);
/// Not all that takes a replica offline says so.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Since this level of `metadata.version` (3.7-IV2) controllers know directories.
const KNOWN_SINCE: i16 = 17;

/// Whether the controllers know of directories at all.
pub(crate) fn are_known(image: &MetadataImage) -> bool {
    image.features.0.get("metadata.version").is_some_and(|level| *level >= KNOWN_SINCE)
}

/// Whether a partition can do without its replica on `me`: enough others are in sync, and two at least, for one may have rot, too.
pub(crate) fn is_spare(image: &MetadataImage, id: TopicPartition, me: BrokerId) -> bool {
    let Some(topic) = image.by_id.get(&id.topic_id) else { return false };
    let in_sync = topic.placed(id.partition.0).map_or(&[][..], |placed| &placed.in_sync);
    let others = in_sync.iter().filter(|other| **other != me).count();
    others >= topic.in_sync_min.max(2)
}

/// Tells it whenever the metadata has it differently, for ever.
pub(crate) async fn tell_for_ever(shard: Rc<Shard>) {
    let mut were_full = vec![false; shard.homes().len()];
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
                    (shard.hosted_ids().into_iter().collect(), clock::now() + LOOK_EVERY)
            }
        }
        let moved = moved(&shard, &image, &mut candidates).await;
        if !moved.is_empty()
            && let Err(why) = tell(&shard, &moved).await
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
        lost.filter_map(|(id, _)| shard.replica(*id)).for_each(|hosted| hosted.on_told_lost());
        let is_new = || {
            let has_failed = shard.membership.has_failed.take();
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

/// Notices which directories have filled up or have room again, and has every shard look at its replicas there.
async fn follow_full_disks(shard: &Rc<Shard>, were_full: &mut [bool]) -> bool {
    let mut has_changed = false;
    for (home, was_full) in shard.homes().iter().zip(were_full) {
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

/// Whether a replica on a full disk is reported as lost, which keeps it from being elected. A leader hands over if the
/// other replicas can accept `acks=all` without it, and it stays ineligible unless the partition has no leader.
fn avoids_leading(topic: &TopicImage, placed: &PartitionImage, me: BrokerId) -> bool {
    if placed.directory_on(me) == Some(LOST) {
        return placed.leader != NOBODY;
    }
    let others = || placed.in_sync.iter().filter(|other| **other != me);
    let has_heir = others().any(|other| placed.directory_on(*other) != Some(LOST));
    placed.leader == me && has_heir && others().count() >= topic.in_sync_min
}

/// Replicas that are in another directory than the controllers know, with theirs. Of a partition that nobody leads nothing
/// is told: a disk that was replaced has none of its records, and would be taken for one that may lead. Only one that was
/// told as lost is told as back, if it has records or nobody counts on them.
/// The other replicas are removed from `candidates`.
async fn moved(
    shard: &Shard,
    image: &MetadataImage,
    candidates: &mut BTreeSet<TopicPartition>,
) -> Vec<(TopicPartition, TopicId)> {
    if !are_known(image) {
        candidates.clear();
        return Vec::new();
    }
    let me = shard.node.id();
    let is_at = |hosted: &Rc<crate::partitions::hosted_partition::HostedPartition>| {
        let directory = hosted.log.home().id();
        let topic = image.by_id.get(&hosted.id.topic_id)?;
        let placed = topic.placed(hosted.id.partition.0)?;
        let told = placed.directory_on(me);
        if hosted.log.is_offline() {
            // Of a directory that fails the heartbeats tell; but the controllers may take it for another one, after a move.
            let is_alone = !hosted.log.home().health().is_offline() || told != Some(directory);
            let is_spared = placed.in_sync.contains(&me) && placed.in_sync.len() > 1;
            return (is_alone && is_spared && told != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.is_given_up.get() {
            let has_heir = placed.leader == me && placed.in_sync.len() > 1;
            let may_go = has_heir || is_spare(image, hosted.id, me);
            return (may_go && told != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.gives_way() {
            // Only while it leads: then it is told as back, and is in sync again once it has caught up.
            return (told != Some(LOST)).then_some((hosted.id, LOST));
        }
        if hosted.log.home().reserve().is_disk_full() && avoids_leading(topic, placed, me) {
            return (told != Some(LOST)).then_some((hosted.id, LOST));
        }
        let counted_on = [&placed.in_sync, &placed.eligible, &placed.last_eligible];
        let is_counted_on = counted_on.iter().any(|ids| ids.contains(&me));
        let is_back = told == Some(LOST) && (hosted.log.log_end().0 > 0 || !is_counted_on);
        let is_told = told == Some(directory);
        (!is_told && (placed.leader != NOBODY || is_back)).then_some((hosted.id, directory))
    };
    let (mut moved, mut slice) = (Vec::new(), Slice::begin());
    while moved.len() < AT_A_TIME
        && let Some(id) = candidates.pop_first()
    {
        moved.extend(shard.replica(id).as_ref().and_then(is_at));
        slice.rest().await;
    }
    candidates.extend(moved.iter().map(|(id, _)| *id));
    moved
}

async fn tell(shard: &Shard, moved: &[(TopicPartition, TopicId)]) -> Result<(), ClientError> {
    let mut directories: BTreeMap<TopicId, BTreeMap<TopicId, Vec<AssignedPartition>>> =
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
    let answer: AssignReplicasToDirsResponse = connection.ask(&request).await?;
    match ErrorCode::from_code(answer.error_code) {
        // One that is refused has changed: new metadata comes.
        ErrorCode::None => Ok(()),
        error => Err(error.into()),
    }
}
