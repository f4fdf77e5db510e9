//! SyncGroup 0-5: v3 static members, v4 flexible, v5 protocol type and name (KIP-559).

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::Answer;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{SyncGroupRequest, SyncGroupResponse};

/// From here on a member says which protocol it means.
const SAYS_PROTOCOL_SINCE: i16 = 5;

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: Request,
) -> Result<SyncGroupResponse, WireError> {
    let asked = read::<SyncGroupRequest>(&request)?;
    let may = groups.authorizer(&request).group(Operation::Read, &asked.group_id);
    let version = request.version;
    drop(request);
    let says_protocol = asked.protocol_type.is_some() && asked.protocol_name.is_some();
    if version >= SAYS_PROTOCOL_SINCE && !says_protocol {
        let error_code = ErrorCode::InconsistentGroupProtocol.code();
        let response = SyncGroupResponse { error_code, ..Default::default() };
        return Ok(response);
    }
    if let Err(error) = may {
        return Ok(SyncGroupResponse { error_code: error.code(), ..Default::default() });
    }
    let group = asked.group_id.clone();
    let step = groups.parked(&group, move |here, coordinator, now, ticket| {
        coordinator.sync(now, &asked, &here.topics(), ticket);
    });
    let response = match step.await {
        Ok(Answer::Sync(response)) => response,
        Ok(Answer::Join(_)) => unreachable!("a sync is answered as one"),
        // Java's consumer would throw; so it joins again.
        Err(ErrorCode::CoordinatorLoadInProgress) => SyncGroupResponse {
            error_code: ErrorCode::RebalanceInProgress.code(),
            ..Default::default()
        },
        Err(error) => SyncGroupResponse { error_code: error.code(), ..Default::default() },
    };
    Ok(response)
}
