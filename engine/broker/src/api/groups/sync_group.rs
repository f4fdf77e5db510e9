//! SyncGroup 0-5: v3 static members, v4 flexible, v5 protocol type and name (KIP-559).

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::DelayedResponse;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{SyncGroupRequest, SyncGroupResponse};

/// The first version in which a member must state its protocol type and name.
const PROTOCOL_REQUIRED_SINCE: i16 = 5;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: Request,
) -> Result<SyncGroupResponse, WireError> {
    let body = read::<SyncGroupRequest>(&request)?;
    let may = groups.authorizer(&request).group(Operation::Read, &body.group_id);
    let version = request.version;
    drop(request);
    let says_protocol = body.protocol_type.is_some() && body.protocol_name.is_some();
    if version >= PROTOCOL_REQUIRED_SINCE && !says_protocol {
        let error_code = ErrorCode::InconsistentGroupProtocol.code();
        let response = SyncGroupResponse { error_code, ..Default::default() };
        return Ok(response);
    }
    if let Err(error) = may {
        return Ok(SyncGroupResponse { error_code: error.code(), ..Default::default() });
    }
    let group = body.group_id.clone();
    let step = groups.parked(&group, move |here, coordinator, now, ticket| {
        coordinator.sync(now, &body, &here.topics(), ticket);
    });
    let response = match step.await {
        Ok(DelayedResponse::Sync(response)) => response,
        Ok(DelayedResponse::Join(_)) => unreachable!("a SyncGroup gets a SyncGroup response"),
        // The Java consumer would throw on this error. REBALANCE_IN_PROGRESS makes it rejoin.
        Err(ErrorCode::CoordinatorLoadInProgress) => SyncGroupResponse {
            error_code: ErrorCode::RebalanceInProgress.code(),
            ..Default::default()
        },
        Err(error) => SyncGroupResponse { error_code: error.code(), ..Default::default() },
    };
    Ok(response)
}
