//! OffsetForLeaderEpoch 2-4 (KIP-101, KIP-320): v3 replica id, v4 flexible. Answers the largest epoch
//! at or below the asked one, and where it ended.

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
    let asked = read::<OffsetForLeaderEpochRequest>(request)?;
    let image = held.image();
    let (mut topics, mut slice) = (Vec::new(), Slice::begin());
    let authorizer = held.authorizer(request);
    // Also whoever copies partitions asks.
    let copies = authorizer.may_on_cluster(Operation::ClusterAction);
    let is_cut_off = held.is_cut_off();
    for topic in asked.topics {
        let may = if copies { Ok(()) } else { authorizer.topic(Operation::Describe, &topic.topic) };
        // Nobody is asked about topics that there are not.
        slice.rest().await;
        let mut partitions = Vec::new();
        for asked in topic.partitions {
            let known = image.topic(&topic.topic).and_then(|t| t.partition(asked.partition));
            let index = asked.partition;
            let mut answer = match known {
                _ if may.is_err() => refused(may.unwrap_err()),
                Some(id) => {
                    let found = held.at(id, move |hosted, _| async move {
                        Ok(look_up(&hosted, asked, is_cut_off))
                    });
                    found.await.unwrap_or_else(refused)
                }
                None => refused(ErrorCode::UnknownTopicOrPartition),
            };
            answer.partition = index;
            partitions.push(answer);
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
    asked: OffsetForLeaderPartition,
    is_cut_off: bool,
) -> EpochEndOffset {
    if let Err(error) = hosted.leader.borrow().check_epoch(asked.current_leader_epoch) {
        return refused(error.error_code());
    }
    let current = hosted.leader.borrow().epoch();
    if is_cut_off && hosted.has_others() && asked.leader_epoch > Some(current) {
        // It may be the next leader's. Told that there is no such epoch, a consumer gives up its offset.
        return refused(ErrorCode::NotLeaderOrFollower);
    }
    let known = |epoch: &LeaderEpoch| (LeaderEpoch(0)..=current).contains(epoch);
    let Some(asked) = asked.leader_epoch.filter(known) else {
        return EpochEndOffset::default();
    };
    // The current epoch ends where the log ends, also before it appended anything.
    let (epoch, end) =
        if asked == current { (current, hosted.log.log_end()) } else { hosted.end_of_epoch(asked) };
    EpochEndOffset { leader_epoch: Some(epoch), end_offset: end.0, ..Default::default() }
}
