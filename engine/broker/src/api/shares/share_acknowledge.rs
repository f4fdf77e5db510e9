//! ShareAcknowledge 1-2 (KIP-932): v2 lock renewal (KIP-1222). It acknowledges records as a
//! ShareFetch does, but acquires none.

use super::share_fetch::{
    Refusal, RequestedPartitions, authorize_group, member_of, member_request, session,
};
use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use crate::shard::share_sessions::CLOSE_EPOCH;
use crate::share_groups::acquisition::SharePartitionResult;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    ShareAcknowledgePartitionResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<ShareAcknowledgeResponse, WireError> {
    let body = read::<ShareAcknowledgeRequest>(request)?;
    let lock_ms = shares.rules_of(body.group_id.as_deref().unwrap_or("")).lock_ms;
    let mut response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: i32::try_from(lock_ms).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let mut given = match acknowledge(shares, request, &body).await {
        Ok(given) => given,
        Err((error, why)) => {
            let (error_code, error_message) = (error.code(), Some(why.to_owned()));
            return Ok(ShareAcknowledgeResponse {
                error_code,
                error_message,
                ..Default::default()
            });
        }
    };
    given.sort_by_key(|one| one.id);
    for SharePartitionResult { id, acknowledged, .. } in given {
        let Some(error) = acknowledged else { continue };
        let partition = ShareAcknowledgePartitionResponse {
            partition_index: id.partition.0,
            error_code: error.code(),
            ..Default::default()
        };
        match response.responses.last_mut().filter(|topic| topic.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => response.responses.push(ShareAcknowledgeTopicResponse {
                topic_id: id.topic_id,
                partitions: vec![partition],
            }),
        }
    }
    Ok(response)
}

async fn acknowledge(
    shares: Shares<'_>,
    request: &Request,
    body: &ShareAcknowledgeRequest,
) -> Result<Vec<SharePartitionResult>, Refusal> {
    let authorizer = authorize_group(shares, request, body.group_id.as_deref())?;
    let member = member_of(body.group_id.as_deref(), body.member_id.as_deref())?;
    let epoch = body.share_session_epoch;
    if epoch == 0 {
        let error = ErrorCode::InvalidShareSessionEpoch;
        return Err((error, "Only a ShareFetch request can open a share session."));
    }
    let mut named = RequestedPartitions::read(&authorizer, shares.image(), &body.topics, &[]);
    // Acknowledging records of a partition does not add it to the session.
    named.added.clear();
    let partitions = session(shares, request, &member, epoch, &named)?;
    let ends = epoch == CLOSE_EPOCH;
    let (acknowledgements, all) =
        (std::mem::take(&mut named.acknowledgements), if ends { &partitions[..] } else { &[] });
    let mut given = shares.serve(member_request(&member, all, acknowledgements, ends)).await;
    given.append(&mut named.rejected);
    Ok(given)
}
