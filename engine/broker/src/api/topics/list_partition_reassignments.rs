//! ListPartitionReassignments 0 (KIP-455): on one node nothing is ever being moved.

use crate::network::request::Request;
use crate::shard::response::read;
use wire::WireError;
use wire::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

pub(crate) async fn handle(
    request: &Request,
) -> Result<ListPartitionReassignmentsResponse, WireError> {
    read::<ListPartitionReassignmentsRequest>(request)?;
    Ok(ListPartitionReassignmentsResponse::default())
}
