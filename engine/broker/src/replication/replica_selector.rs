//! Fetching from followers (KIP-392): selects the preferred read replica and defines a follower's
//! responses to consumers.

use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::shard::Shard;
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset};

/// Who is to give the records from an offset on to a consumer that stands in `rack_id`: the replica there that is
/// furthest; `None`: the leader, who is asked here.
pub(crate) fn nearer(
    shard: &Shard,
    hosted: &HostedPartition,
    rack_id: &str,
    from: Offset,
) -> Option<BrokerId> {
    let member = shard.node.config.member.as_ref().filter(|member| member.sends_to_nearest)?;
    if member.rack.as_deref() == Some(rack_id) {
        return None;
    }
    let image = shard.image();
    let is_there = |id: &BrokerId| {
        image.brokers.get(id).is_some_and(|broker| broker.rack.as_deref() == Some(rack_id))
    };
    hosted.furthest_follower(from, is_there)
}

/// Whether a follower may answer a consumer that reads from an offset on, and believes in a leader's epoch.
///
/// # Errors
/// One of the two knows an older epoch; or the follower has less than the consumer, which asks the leader then: its own
/// offset is not to be thought out of range.
pub(crate) fn check_follower(
    shard: &Shard,
    hosted: &HostedPartition,
    from: Offset,
    current_leader_epoch: Option<LeaderEpoch>,
) -> Result<(), ErrorCode> {
    let image = shard.image();
    let topic = image.by_id.get(&hosted.id.topic_id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let placed = topic.placed(hosted.id.partition.0).ok_or(ErrorCode::NotLeaderOrFollower)?;
    match current_leader_epoch {
        Some(epoch) if epoch < placed.leader_epoch => Err(ErrorCode::FencedLeaderEpoch),
        Some(epoch) if epoch > placed.leader_epoch => Err(ErrorCode::UnknownLeaderEpoch),
        _ if from > hosted.log.log_end() => Err(ErrorCode::OffsetNotAvailable),
        _ if from < hosted.log_start() => Err(ErrorCode::OffsetOutOfRange),
        _ => Ok(()),
    }
}
