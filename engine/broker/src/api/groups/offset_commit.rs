//! OffsetCommit 2-10: v5 no retention time, v6 leader epochs, v7 static members, v8 flexible, v9
//! errors of KIP-848, v10 topic ids.

use crate::api::context::Groups;
use crate::api::request_log::audit_first_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use model::ErrorCode;
use std::rc::Rc;
use wire::WireError;
use wire::messages::{
    OffsetCommitPartition, OffsetCommitPartitionResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic, OffsetCommitTopicResponse,
};

/// The first version that identifies topics by ID.
pub(crate) const TOPIC_IDS_SINCE: i16 = 10;
/// The maximum total size of a commit's records, each of which repeats the group ID and the topic
/// name.
pub(crate) const COMMIT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The size of an offset record without the names and the metadata.
pub(crate) const RECORD_BYTES: usize = 60;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<OffsetCommitResponse, WireError> {
    let mut body = read::<OffsetCommitRequest>(request)?;
    let version = request.version;
    if version >= TOPIC_IDS_SINCE {
        let image = groups.image();
        for topic in &mut body.topics {
            let known = image.by_id.get(&topic.topic_id);
            topic.name = known.map(|known| known.name.to_string()).unwrap_or_default();
        }
    }
    let authorizer = groups.authorizer(request);
    if let Err(error) = authorizer.group(Operation::Read, &body.group_id) {
        return Ok(refused(&body, error));
    }
    let denied =
        authorizer.remove_denied(&mut body.topics, |authorizer, topic| match topic.name.as_str() {
            // An empty name means an unknown topic ID, whose error is set after the commit.
            "" if version >= TOPIC_IDS_SINCE => Ok(()),
            name => authorizer.topic(Operation::Read, name),
        });
    let body = Rc::new(body);
    let of = |topic: &OffsetCommitTopic| {
        let fixed_bytes = body.group_id.len() + topic.name.len() + RECORD_BYTES;
        let metadata =
            |p: &OffsetCommitPartition| p.committed_metadata.as_ref().map_or(0, String::len);
        topic.partitions.iter().map(|p| fixed_bytes + metadata(p)).sum::<usize>()
    };
    if body.topics.iter().map(of).sum::<usize>() > COMMIT_BYTES_MAX {
        let response = refused(&body, ErrorCode::InvalidCommitOffsetSize);
        return Ok(response);
    }
    let for_coordinator = OffsetCommitRequest::clone(&body);
    let committed = groups
        .step(&body.group_id, move |here, coordinator, now| {
            coordinator.commit(now, version, &for_coordinator, &here.topics())
        })
        .await;
    let mut response = committed.unwrap_or_else(|error| refused(&body, error));
    if version >= TOPIC_IDS_SINCE {
        for topic in response.topics.iter_mut().filter(|topic| topic.name.is_empty()) {
            for partition in &mut topic.partitions {
                partition.error_code = ErrorCode::UnknownTopicId.code();
            }
        }
    }
    if body.member_id.is_empty() && config::audit_log::is_enabled() {
        audit_outside_commit(request, &body, &response);
    }
    for (topic, error) in denied {
        let alone = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        response.topics.extend(refused(&alone, error).topics);
    }
    Ok(response)
}

/// An offset reset looks like the commit of a consumer that assigns its own partitions.
fn audit_outside_commit(
    request: &Request,
    body: &OffsetCommitRequest,
    response: &OffsetCommitResponse,
) {
    for (topic, results) in body.topics.iter().zip(&response.topics) {
        let pairs = topic.partitions.iter().zip(&results.partitions);
        let committed = pairs.filter(|(_, result)| result.error_code == 0).map(|(one, _)| one);
        if committed.clone().next().is_some() {
            audit_first_change(request, (&body.group_id, &topic.name), || {
                let offsets = committed
                    .map(|one| format!("{}:{}", one.partition_index, one.committed_offset));
                event!(
                    "Committed offsets from outside a group.",
                    group = body.group_id,
                    topic = topic.name,
                    offsets = Vec::from_iter(offsets).join(",")
                )
            });
        }
    }
}

fn refused(request: &OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitTopicResponse {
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
