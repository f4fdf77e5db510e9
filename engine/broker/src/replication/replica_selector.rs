//! Fetching from followers (KIP-392): selects the preferred read replica and defines a follower's
//! responses to consumers.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset};

/// Selects the preferred read replica for a consumer in `rack_id`: the most advanced ISR follower
/// in that rack that can serve `from`. Returns `None` if the consumer should stay with the leader.
pub(crate) fn preferred_read_replica(
    shard: &Shard,
    hosted: &HostedPartition,
    rack_id: &str,
    from: Offset,
) -> Option<BrokerId> {
    let member =
        shard.node.config.member.as_ref().filter(|member| member.selects_replica_by_rack)?;
    if member.rack.as_deref() == Some(rack_id) {
        return None;
    }
    let image = shard.image();
    let is_there = |id: &BrokerId| {
        image.brokers.get(id).is_some_and(|broker| broker.rack.as_deref() == Some(rack_id))
    };
    hosted.furthest_follower(from, is_there)
}

/// Checks that a follower can serve a consumer's offset and leader epoch.
///
/// # Errors
/// The epochs differ, or the offset is outside the log. An offset beyond the log end gets
/// OFFSET_NOT_AVAILABLE, so that the consumer returns to the leader and does not reset its
/// position. A consumer without a leader epoch notices no leader change, so a follower outside the
/// ISR rejects it at `readable_end`, where it would otherwise wait for records that others have.
pub(crate) fn check_follower(
    shard: &Shard,
    hosted: &HostedPartition,
    from: Offset,
    readable_end: Option<Offset>,
    current_leader_epoch: Option<LeaderEpoch>,
) -> Result<(), ErrorCode> {
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let placed = topic.placed(hosted.id.partition.0).ok_or(ErrorCode::NotLeaderOrFollower)?;
    match current_leader_epoch {
        Some(epoch) if epoch < placed.leader_epoch => Err(ErrorCode::FencedLeaderEpoch),
        Some(epoch) if epoch > placed.leader_epoch => Err(ErrorCode::UnknownLeaderEpoch),
        None if Some(from) >= readable_end && !placed.in_sync.contains(&shard.node.id()) => {
            Err(ErrorCode::NotLeaderOrFollower)
        }
        _ if from > hosted.log.log_end() => Err(ErrorCode::OffsetNotAvailable),
        _ if from < hosted.log_start() => Err(ErrorCode::OffsetOutOfRange),
        _ => Ok(()),
    }
}
