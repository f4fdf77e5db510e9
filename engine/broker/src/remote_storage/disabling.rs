//! Turns tiering off without losing a record that any replica has on its disk.
//!
//! Replicas evict at different offsets, and one that started from the bucket has only recent
//! records. The leader therefore deletes below the lowest local start, and keeps the objects that a
//! replica still needs. Such a replica copies the leader's log when it is next outside the ISR.

use crate::cluster::peers;
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::eviction;
use crate::shard::shard::Shard;
use config::logging::event;
use metadata::image::{PartitionImage, TopicImage};
use model::{BrokerId, LeaderEpoch, Offset};
use remote_storage::failure::Failure;
use std::rc::Rc;

async fn local_start(
    shard: &Shard,
    hosted: &HostedPartition,
    broker: BrokerId,
) -> Result<Offset, Failure> {
    if broker == shard.node.id() {
        return Ok(hosted.log.log_start());
    }
    peers::local_start_of(shard, broker, hosted.id).await.map(Offset).map_err(|error| {
        Failure::Local(format!(
            "the remote records stay until broker {broker} reports which ones it has locally ({}); \
             start that broker, or reassign its replica",
            error.name()
        ))
    })
}

/// Deletes the records that no replica has locally. Returns whether no replica needs the bucket any
/// more.
pub(super) async fn delete_remote_records(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    topic: &TopicImage,
) -> Result<bool, Failure> {
    let PartitionImage { replicas, .. } =
        topic.placed(hosted.id.partition.0).ok_or(Failure::Ended)?;
    let mut starts = vec![(hosted.log.log_start(), shard.node.id())];
    for broker in replicas.iter().filter(|_| shard.node.is_in_cluster()) {
        starts.push((local_start(shard, hosted, *broker).await?, *broker));
    }
    shard.check_cleanup_settings(topic)?;
    starts.sort();
    let ((lowest, _), (highest, broker)) = (starts[0], starts[starts.len() - 1]);
    if lowest > hosted.log_start() {
        hosted.delete_records(Some(lowest)).await.map_err(|_| Failure::Ended)?;
        hosted.wake_followers(&**shard);
        hosted.warn_limited(&event!(
            "Tiering was disabled, which deleted the remote records.",
            log_start_offset = lowest
        ));
        // A follower may have evicted more before it learned of the change, so the next round asks
        // again.
        return Ok(false);
    }
    if highest > hosted.log_start() {
        hosted.warn_limited(&event!(
            "Tiering was disabled, but the bucket keeps the records that a replica lacks; restart \
             that broker, so that it copies them from the leader.",
            broker = broker,
            local_log_start_offset = highest
        ));
    }
    Ok(highest <= hosted.log_start())
}

/// Discards a replica outside the ISR that depends on the bucket, if the leader has all records
/// locally.
pub(super) async fn copy_again(
    shard: &Rc<Shard>,
    hosted: &HostedPartition,
    epoch: LeaderEpoch,
) -> Result<(), Failure> {
    let leader = peers::remote_leader(shard, hosted.id).ok_or(Failure::Ended)?;
    let has_all = local_start(shard, hosted, leader).await? <= hosted.log_start();
    if has_all && shard.is_spare_replica(hosted.id, epoch) {
        hosted.warn_limited(&event!(
            "Tiering was disabled, so the replica copies the leader's whole log."
        ));
        eviction::discard(shard, hosted, epoch, hosted.log.log_end()).await?;
    }
    Ok(())
}
