//! AddRaftVoter 0 (KIP-853): has a controller vote. Only a cluster's controllers do that.

use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

/// What a node says that has no controllers.
pub(super) const ALONE: &str = "a standalone broker has no controller quorum; see process.roles";

pub(crate) async fn handle(request: &Request) -> Result<AddRaftVoterResponse, WireError> {
    read::<AddRaftVoterRequest>(request)?;
    Ok(AddRaftVoterResponse {
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some(ALONE.to_owned()),
        ..Default::default()
    })
}
