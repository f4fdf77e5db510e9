//! RemoveRaftVoter 0 (KIP-853): takes a controller's vote. Only a cluster's controllers do that.

use crate::api::cluster::add_raft_voter::ALONE;
use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

pub(crate) async fn handle(request: &Request) -> Result<RemoveRaftVoterResponse, WireError> {
    read::<RemoveRaftVoterRequest>(request)?;
    Ok(RemoveRaftVoterResponse {
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some(ALONE.to_owned()),
        ..Default::default()
    })
}
