//! AlterShareGroupOffsets 0 (KIP-932): sets the start offsets of an empty or new share group.

use crate::api::context::{Groups, Shares};
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use metadata::features::SHARE_GROUPS;
use metadata::image::MetadataImage;
use model::{ErrorCode, TopicId};
use runtime::Slice;
use wire::WireError;
use wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareOffsetsPartitionResponse, AlterShareOffsetsTopic, AlterShareOffsetsTopicResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    request: &Request,
) -> Result<AlterShareGroupOffsetsResponse, WireError> {
    let body = read::<AlterShareGroupOffsetsRequest>(request)?;
    let authorizer = groups.authorizer(request);
    let mut response = AlterShareGroupOffsetsResponse::default();
    let is_on = groups.image().check_feature(SHARE_GROUPS);
    if let Err(error) = is_on.and(authorizer.group(Operation::Read, &body.group_id)) {
        return Ok(AlterShareGroupOffsetsResponse { error_code: error.code(), ..response });
    }
    let (image, mut slice) = (groups.image(), Slice::begin());
    if let Err(error) = prepare_group(shares, &image, &body).await {
        response.error_code = error.code();
        response.error_message = Some(error.meaning().to_owned());
        return Ok(response);
    }
    let mut starts = Vec::new();
    for topic in &body.topics {
        let (name, known) = (topic.topic_name.as_str(), image.topic(&topic.topic_name));
        let may = authorizer.topic(Operation::Read, name);
        starts.extend(topic.partitions.iter().map(|partition| {
            may?;
            match known.and_then(|topic| topic.partition(partition.partition_index)) {
                None => Err(ErrorCode::UnknownTopicOrPartition),
                Some(_) if partition.start_offset < 0 => Err(ErrorCode::InvalidRequest),
                Some(id) => Ok((name, id, partition.start_offset)),
            }
        }));
        slice.yield_if_over().await;
    }
    let mut altered = shares.reset_start_offsets(&body.group_id, starts).await.into_iter();
    for topic in body.topics {
        let known = image.topic(&topic.topic_name);
        let mut results = Vec::new();
        for (partition, altered) in topic.partitions.into_iter().zip(&mut altered) {
            slice.yield_if_over().await;
            let (index, start) = (partition.partition_index, partition.start_offset);
            let error = altered.err();
            if error.is_none() {
                log_reset(request, &body.group_id, (&topic.topic_name, index), start);
            }
            results.push(AlterShareOffsetsPartitionResponse {
                partition_index: index,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
            });
        }
        response.responses.push(AlterShareOffsetsTopicResponse {
            topic_id: known.map_or(TopicId::ZERO, |topic| topic.id),
            topic_name: topic.topic_name,
            partitions: results,
        });
    }
    Ok(response)
}

/// Checks that the group is empty, and creates it if necessary.
async fn prepare_group(
    shares: Shares<'_>,
    image: &MetadataImage,
    body: &AlterShareGroupOffsetsRequest,
) -> Result<(), ErrorCode> {
    let is_there = |topic: &AlterShareOffsetsTopic| {
        let mut indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        indexes.any(|index| image.has(&topic.topic_name, index))
    };
    let (mut slice, mut any_is_there) = (Slice::begin(), false);
    for topic in &body.topics {
        any_is_there |= is_there(topic);
        slice.yield_if_over().await; // A request may name very many unknown topics.
    }
    match body.group_id.as_str() {
        "" => Err(ErrorCode::InvalidGroupId),
        group if any_is_there => shares.ensure_empty_group(group).await,
        // No requested partition exists, so the group is not created.
        group => match shares.check_empty(group).await {
            Err(ErrorCode::GroupIdNotFound) if shares.could_be_share_group(group).await => Ok(()),
            other => other.map(drop),
        },
    }
}

fn log_reset(request: &Request, group: &str, (topic, index): (&str, i32), offset: i64) {
    let name = format!("{topic}-{index}");
    let text =
        event!("Reset a share group's offset.", group = group, partition = name, offset = offset);
    admin_change(request, text);
}
