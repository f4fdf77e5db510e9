//! LeaveGroup 0-5: v3 several members, also by instance id, v4 flexible, v5 reason.

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use wire::WireError;
use wire::messages::{LeaveGroupRequest, LeaveGroupResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<LeaveGroupResponse, WireError> {
    let body = read::<LeaveGroupRequest>(request)?;
    if let Err(error) = groups.authorizer(request).group(Operation::Read, &body.group_id) {
        return Ok(LeaveGroupResponse { error_code: error.code(), ..Default::default() });
    }
    let (group, version) = (body.group_id.clone(), request.version);
    let left =
        groups.step(&group, move |here, c, now| c.leave(now, version, &body, &here.topics())).await;
    let response = left.unwrap_or_else(|error| LeaveGroupResponse {
        error_code: error.code(),
        ..Default::default()
    });
    Ok(response)
}
