//! RemoveRaftVoter 0 (KIP-853) on a standalone broker, which rejects it. A broker in a cluster
//! forwards the request to the controller.

use crate::api::cluster::add_raft_voter::NO_QUORUM;
use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

pub(crate) async fn handle(request: &Request) -> Result<RemoveRaftVoterResponse, WireError> {
    read::<RemoveRaftVoterRequest>(request)?;
    Ok(RemoveRaftVoterResponse {
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some(NO_QUORUM.to_owned()),
        ..Default::default()
    })
}
