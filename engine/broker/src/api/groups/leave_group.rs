//! LeaveGroup 0-5: v3 several members, also by instance id, v4 flexible, v5 reason.

use crate::api::context::Groups;
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use wire::WireError;
use wire::messages::{LeaveGroupRequest, LeaveGroupResponse, LeavingMember};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<LeaveGroupResponse, WireError> {
    let body = read::<LeaveGroupRequest>(request)?;
    if let Err(error) = groups.authorizer(request).group(Operation::Read, &body.group_id) {
        return Ok(LeaveGroupResponse { error_code: error.code(), ..Default::default() });
    }
    let (group, version) = (body.group_id.clone(), request.version);
    // A consumer that leaves names only its own member ID. Kafka's admin client gives this reason.
    let is_by_admin = |one: &LeavingMember| {
        one.member_id.is_empty()
            || one.reason.as_ref().is_some_and(|why| why.ends_with("by an admin"))
    };
    let is_removal = body.members.len() > 1 || body.members.iter().any(is_by_admin);
    let left =
        groups.step(&group, move |here, c, now| c.leave(now, version, &body, &here.topics())).await;
    let response = left.unwrap_or_else(|error| LeaveGroupResponse {
        error_code: error.code(),
        ..Default::default()
    });
    for removed in response.members.iter().filter(|one| is_removal && one.error_code == 0) {
        let member = removed.group_instance_id.as_ref().unwrap_or(&removed.member_id);
        admin_change(request, event!("Removed a group member.", group = group, member = member));
    }
    Ok(response)
}
