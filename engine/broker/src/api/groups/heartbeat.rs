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
    let asked = read::<HeartbeatRequest>(request)?;
    if let Err(error) = groups.authorizer(request).group(Operation::Read, &asked.group_id) {
        return Ok(HeartbeatResponse { error_code: error.code(), ..Default::default() });
    }
    let group = asked.group_id.clone();
    let beat = groups.step(&group, move |_, c, now| c.heartbeat(now, &asked)).await;
    let error_code = match beat.unwrap_or_else(|error| error) {
        // As Apache Kafka's: Java's consumer would throw.
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::None,
        other => other,
    };
    Ok(HeartbeatResponse { error_code: error_code.code(), ..Default::default() })
}
