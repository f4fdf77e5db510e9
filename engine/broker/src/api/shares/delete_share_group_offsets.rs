//! DeleteShareGroupOffsets 0 (KIP-932): deletes an empty share group's state for some topics.

use crate::api::context::{Groups, Shares};
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use model::{ErrorCode, TopicId};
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
        false => shares.check_empty(&body.group_id).await.map(drop),
    };
    if let Err(error) = checked {
        response.error_code = error.code();
        response.error_message = Some(error.meaning().to_owned());
        return Ok(response);
    }
    let image = groups.image();
    for topic in body.topics {
        let known = image.topic(&topic.topic_name);
        let may = authorizer.topic(Operation::Read, &topic.topic_name);
        let deleted = match known {
            _ if may.is_err() => Err(may.unwrap_err()),
            Some(known) => shares.delete_state(&body.group_id, Some(known.id)).await,
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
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
