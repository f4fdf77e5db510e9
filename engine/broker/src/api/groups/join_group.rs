//! JoinGroup 0-9: v1 rebalance timeout, v4 two-step member ids (KIP-394), v5 static members
//! (KIP-345), v6 flexible, v7 protocol type, v8 reason, v9 skip assignment (KIP-814).

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::DelayedResponse;
use wire::WireError;
use wire::messages::{JoinGroupRequest, JoinGroupResponse};

/// The first version in which the protocol name may be null.
const NULL_PROTOCOL_SINCE: i16 = 7;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: Request,
) -> Result<JoinGroupResponse, WireError> {
    let body = read::<JoinGroupRequest>(&request)?;
    let may = groups.authorizer(&request).group(Operation::Read, &body.group_id);
    let (client, version) = (request.client(), request.version);
    drop(request);
    let (group, member_id) = (body.group_id.clone(), body.member_id.clone());
    let joined = async {
        may?;
        let step = groups.parked(&group, move |here, coordinator, now, ticket| {
            coordinator.join(now, version, &body, &client, &here.topics(), ticket);
        });
        step.await
    };
    let mut response = match joined.await {
        Ok(DelayedResponse::Join(response)) => response,
        Ok(DelayedResponse::Sync(_)) => unreachable!("a JoinGroup gets a JoinGroup response"),
        Err(error) => {
            JoinGroupResponse { error_code: error.code(), member_id, ..Default::default() }
        }
    };
    if version < NULL_PROTOCOL_SINCE {
        response.protocol_name.get_or_insert_default();
    }
    Ok(response)
}
