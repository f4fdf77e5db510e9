//! ShareGroupHeartbeat 1 (KIP-932).

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use metadata::features::SHARE_GROUPS;
use wire::WireError;
use wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<ShareGroupHeartbeatResponse, WireError> {
    let body = read::<ShareGroupHeartbeatRequest>(request)?;
    let authorizer = groups.authorizer(request);
    let mut wanted = body.subscribed_topic_names.iter().flatten();
    let sees_all = wanted.try_for_each(|name| authorizer.topic(Operation::Describe, name));
    let is_on = groups.image().check_feature(SHARE_GROUPS);
    if let Err(error) = is_on.and(authorizer.group(Operation::Read, &body.group_id)).and(sees_all) {
        return Ok(ShareGroupHeartbeatResponse { error_code: error.code(), ..Default::default() });
    }
    let answer = groups.share_heartbeat(body, request.client());
    let response = answer.await.unwrap_or_else(|error| ShareGroupHeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    });
    Ok(response)
}
