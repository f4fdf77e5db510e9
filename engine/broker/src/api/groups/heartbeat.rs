//! Heartbeat 0-4: v3 static members, v4 flexible.

use crate::api::context::Groups;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<HeartbeatResponse, WireError> {
    let body = read::<HeartbeatRequest>(request)?;
    if let Err(error) = groups.authorizer(request).group(Operation::Read, &body.group_id) {
        return Ok(HeartbeatResponse { error_code: error.code(), ..Default::default() });
    }
    let group = body.group_id.clone();
    let beat = groups.step(&group, move |_, c, now| c.heartbeat(now, &body)).await;
    let error_code = match beat.unwrap_or_else(|error| error) {
        // Kafka also reports success during a load, because the Java consumer would throw.
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::None,
        other => other,
    };
    Ok(HeartbeatResponse { error_code: error_code.code(), ..Default::default() })
}
