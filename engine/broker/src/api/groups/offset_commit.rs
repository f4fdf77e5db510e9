//! OffsetCommit 2-10: v5 no retention of one's own, v6 leader epochs, v7 static members, v8 flexible,
//! v9 errors of KIP-848, v10 topic ids.

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use model::ErrorCode;
use std::rc::Rc;
use wire::WireError;
use wire::messages::{
    OffsetCommitPartition, OffsetCommitPartitionResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic, OffsetCommitTopicResponse,
};

/// From this version on topics are named by their ids.
pub(crate) const TOPIC_IDS_SINCE: i16 = 10;
/// What the records of a commit may take together: each has the names of its group and its topic.
pub(crate) const COMMIT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// What a record takes beside them.
pub(crate) const RECORD_BYTES: usize = 60;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<OffsetCommitResponse, WireError> {
    let mut asked = read::<OffsetCommitRequest>(request)?;
    let version = request.version;
    if version >= TOPIC_IDS_SINCE {
        let image = groups.image();
        for topic in &mut asked.topics {
            let known = image.by_id.get(&topic.topic_id);
            topic.name = known.map(|known| known.name.to_string()).unwrap_or_default();
        }
    }
    let authorizer = groups.authorizer(request);
    if let Err(error) = authorizer.group(Operation::Read, &asked.group_id) {
        return Ok(refused(&asked, error));
    }
    let not_read =
        authorizer.take_out(&mut asked.topics, |authorizer, topic| match topic.name.as_str() {
            // There is none of this id.
            "" if version >= TOPIC_IDS_SINCE => Ok(()),
            name => authorizer.topic(Operation::Read, name),
        });
    let asked = Rc::new(asked);
    let of = |topic: &OffsetCommitTopic| {
        let beside = asked.group_id.len() + topic.name.len() + RECORD_BYTES;
        let metadata =
            |p: &OffsetCommitPartition| p.committed_metadata.as_ref().map_or(0, String::len);
        topic.partitions.iter().map(|p| beside + metadata(p)).sum::<usize>()
    };
    if asked.topics.iter().map(of).sum::<usize>() > COMMIT_BYTES_MAX {
        let response = refused(&asked, ErrorCode::InvalidCommitOffsetSize);
        return Ok(response);
    }
    let for_coordinator = OffsetCommitRequest::clone(&asked);
    let committed = groups
        .step(&asked.group_id, move |here, coordinator, now| {
            coordinator.commit(now, version, &for_coordinator, &here.topics())
        })
        .await;
    let mut response = committed.unwrap_or_else(|error| refused(&asked, error));
    if version >= TOPIC_IDS_SINCE {
        for topic in response.topics.iter_mut().filter(|topic| topic.name.is_empty()) {
            for partition in &mut topic.partitions {
                partition.error_code = ErrorCode::UnknownTopicId.code();
            }
        }
    }
    for (topic, error) in not_read {
        let alone = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        response.topics.extend(refused(&alone, error).topics);
    }
    Ok(response)
}

fn refused(asked: &OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse {
    let topics = asked.topics.iter().map(|topic| OffsetCommitTopicResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.code(),
            })
            .collect(),
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
