//! OffsetForLeaderEpoch 2-4 (KIP-101, KIP-320): v3 replica id, v4 flexible. Returns the largest
//! epoch at or below the requested one, and its end offset.

use crate::api::context::Partitions;
use crate::network::request::Request;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::response::read;
use auth::acl::Operation;
use model::{ErrorCode, LeaderEpoch};
use runtime::Slice;
use wire::WireError;
use wire::messages::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopic, OffsetForLeaderTopicResult,
};

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
) -> Result<OffsetForLeaderEpochResponse, WireError> {
    let body = read::<OffsetForLeaderEpochRequest>(request)?;
    let image = held.image();
    let (mut lookups, mut slice) = (Vec::new(), Slice::begin());
    let authorizer = held.authorizer(request);
    // Followers also send this request, and need only ClusterAction.
    let has_cluster_action = authorizer.may_on_cluster(Operation::ClusterAction);
    let is_session_expired = held.is_session_expired();
    for topic in &body.topics {
        let may = if has_cluster_action {
            Ok(())
        } else {
            authorizer.topic(Operation::Describe, &topic.topic)
        };
        let known = image.topic(&topic.topic);
        lookups.extend(topic.partitions.iter().map(|requested| {
            let id = known.and_then(|topic| topic.partition(requested.partition));
            Ok((may.and(id.ok_or(ErrorCode::UnknownTopicOrPartition))?, requested.clone()))
        }));
        slice.yield_if_over().await;
    }
    let found = held.look_up_each(lookups, async move |owner, id, requested| {
        Ok(look_up(&*owner.leader(id)?, requested, is_session_expired))
    });
    let mut found = found.await.into_iter();
    let topic = |topic: OffsetForLeaderTopic| {
        let partitions = topic.partitions.iter().zip(&mut found).map(|(requested, found)| {
            EpochEndOffset { partition: requested.partition, ..found.unwrap_or_else(refused) }
        });
        OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
    };
    let topics = body.topics.into_iter().map(topic).collect();
    Ok(OffsetForLeaderEpochResponse { topics, ..Default::default() })
}

fn refused(error: ErrorCode) -> EpochEndOffset {
    EpochEndOffset { error_code: error.code(), ..Default::default() }
}

fn look_up(
    hosted: &HostedPartition,
    requested: OffsetForLeaderPartition,
    is_session_expired: bool,
) -> EpochEndOffset {
    if let Err(error) = hosted.leader.borrow().check_epoch(requested.current_leader_epoch) {
        return refused(error.error_code());
    }
    let current = hosted.leader.borrow().epoch();
    if is_session_expired && hosted.has_followers() && requested.leader_epoch > Some(current) {
        // The epoch may belong to a newer leader. If this broker reported it as unknown, the
        // consumer would reset its position.
        return refused(ErrorCode::NotLeaderOrFollower);
    }
    let known = |epoch: &LeaderEpoch| (LeaderEpoch(0)..=current).contains(epoch);
    let Some(requested) = requested.leader_epoch.filter(known) else {
        return EpochEndOffset::default();
    };
    // The current epoch ends at the log end offset, even if it has no records yet.
    let (epoch, end) = if requested == current {
        (current, hosted.log.log_end())
    } else {
        hosted.end_of_epoch(requested)
    };
    EpochEndOffset { leader_epoch: Some(epoch), end_offset: end.0, ..Default::default() }
}
