//! ShareAcknowledge 1-2 (KIP-932): v2 locks that are renewed (KIP-1222). What a ShareFetch says beside, without records.

use super::share_fetch::{Named, Refusal, ask_of, member_of, reads_group, session};
use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use crate::shard::share_sessions::ENDS;
use crate::share_groups::acquisition::Given;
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
    let asked = read::<ShareAcknowledgeRequest>(request)?;
    let lock_ms = shares.rules_of(asked.group_id.as_deref().unwrap_or("")).lock_ms;
    let mut response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: i32::try_from(lock_ms).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let mut given = match acknowledge(shares, request, &asked).await {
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
    for Given { id, acknowledged, .. } in given {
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
    asked: &ShareAcknowledgeRequest,
) -> Result<Vec<Given>, Refusal> {
    let authorizer = reads_group(shares, request, asked.group_id.as_deref())?;
    let member = member_of(asked.group_id.as_deref(), asked.member_id.as_deref())?;
    let epoch = asked.share_session_epoch;
    if epoch == 0 {
        let error = ErrorCode::InvalidShareSessionEpoch;
        return Err((error, "Only a ShareFetch request can open a share session."));
    }
    let mut named = Named::read(&authorizer, shares.image(), &asked.topics, &[]);
    // Who speaks of a partition does not fetch from it for that.
    named.added.clear();
    let partitions = session(shares, request, &member, epoch, &named)?;
    let ends = epoch == ENDS;
    let (said, all) = (std::mem::take(&mut named.said), if ends { &partitions[..] } else { &[] });
    let mut given = shares.ask(ask_of(&member, all, said, ends)).await;
    given.append(&mut named.unknown);
    Ok(given)
}
