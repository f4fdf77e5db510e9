//! AddRaftVoter 0-1 (KIP-853) on a standalone broker, which rejects it. A broker in a cluster
//! forwards the request to the controller.

use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

/// The error message of a standalone broker.
pub(super) const NO_QUORUM: &str =
    "a standalone broker has no controller quorum; see process.roles";

pub(crate) async fn handle(request: &Request) -> Result<AddRaftVoterResponse, WireError> {
    read::<AddRaftVoterRequest>(request)?;
    Ok(AddRaftVoterResponse {
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some(NO_QUORUM.to_owned()),
        ..Default::default()
    })
}
