//! DeleteShareGroupOffsets 0 (KIP-932): deletes an empty share group's state for some topics.

use crate::api::context::{Groups, Shares};
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use model::{ErrorCode, TopicId};
use runtime::Slice;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareOffsetsTopicResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    shares: Shares<'_>,
    request: &Request,
) -> Result<DeleteShareGroupOffsetsResponse, WireError> {
    let body = read::<DeleteShareGroupOffsetsRequest>(request)?;
    let authorizer = groups.authorizer(request);
    if let Err(error) = authorizer.group(Operation::Delete, &body.group_id) {
        return Ok(DeleteShareGroupOffsetsResponse {
            error_code: error.code(),
            ..Default::default()
        });
    }
    let mut response = DeleteShareGroupOffsetsResponse::default();
    let checked = match body.group_id.is_empty() {
        true => Err(ErrorCode::InvalidGroupId),
        false => shares.check_empty(&body.group_id).await,
    };
    let mut states: BTreeMap<TopicId, Vec<i32>> = match checked {
        Ok(states) => states.into_iter().collect(),
        Err(error) => {
            response.error_code = error.code();
            response.error_message = Some(error.meaning().to_owned());
            return Ok(response);
        }
    };
    let (image, mut slice) = (groups.image(), Slice::begin());
    let (mut checked, mut wanted) = (Vec::new(), Vec::new());
    for topic in &body.topics {
        let may = authorizer.topic(Operation::Read, &topic.topic_name);
        let known = image.topic(&topic.topic_name).ok_or(ErrorCode::UnknownTopicOrPartition);
        let id = may.and(known).map(|topic| topic.id);
        wanted.extend(id.ok().and_then(|id| states.remove_entry(&id)));
        checked.push(id);
        slice.yield_if_over().await;
    }
    let topics = wanted.iter().map(|(id, partitions)| (&*body.group_id, *id, &partitions[..]));
    let results = shares.delete_states(&Vec::from_iter(topics)).await;
    let results: BTreeMap<_, _> = wanted.iter().map(|(id, _)| *id).zip(results).collect();
    for (topic, id) in body.topics.into_iter().zip(checked) {
        slice.yield_if_over().await;
        let known = image.topic(&topic.topic_name);
        let deleted = id.and_then(|id| results.get(&id).copied().unwrap_or(Ok(())));
        let error = deleted.err();
        if error.is_none() {
            let (group, topic) = (&body.group_id, &topic.topic_name);
            admin_change(
                request,
                event!("Deleted a share group's offsets.", group = group, topic = topic),
            );
        }
        response.responses.push(DeleteShareOffsetsTopicResponse {
            topic_id: known.map_or(TopicId::ZERO, |topic| topic.id),
            topic_name: topic.topic_name,
            error_code: error.unwrap_or(ErrorCode::None).code(),
            error_message: error.map(|error| error.meaning().to_owned()),
        });
    }
    Ok(response)
}
