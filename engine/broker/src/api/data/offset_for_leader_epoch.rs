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
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
) -> Result<OffsetForLeaderEpochResponse, WireError> {
    let body = read::<OffsetForLeaderEpochRequest>(request)?;
    let image = held.image();
    let (mut topics, mut slice) = (Vec::new(), Slice::begin());
    let authorizer = held.authorizer(request);
    // Followers also send this request, and need only ClusterAction.
    let has_cluster_action = authorizer.may_on_cluster(Operation::ClusterAction);
    let is_session_expired = held.is_session_expired();
    for topic in body.topics {
        let may = if has_cluster_action {
            Ok(())
        } else {
            authorizer.topic(Operation::Describe, &topic.topic)
        };
        // Unknown topics never wait for another shard, so the loop must yield here.
        slice.yield_if_over().await;
        let mut partitions = Vec::new();
        for requested in topic.partitions {
            let known = image.topic(&topic.topic).and_then(|t| t.partition(requested.partition));
            let index = requested.partition;
            let mut response = match known {
                _ if may.is_err() => refused(may.unwrap_err()),
                Some(id) => {
                    let found = held.at(id, move |hosted, _| async move {
                        Ok(look_up(&hosted, requested, is_session_expired))
                    });
                    found.await.unwrap_or_else(refused)
                }
                None => refused(ErrorCode::UnknownTopicOrPartition),
            };
            response.partition = index;
            partitions.push(response);
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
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
