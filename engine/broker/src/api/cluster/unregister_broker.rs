//! UnregisterBroker 0 (KIP-631): has a cluster forget a broker that is gone. A node alone is all there is.

use crate::network::request::Request;
use crate::shard::node::Node;
use crate::shard::response::read;
use model::{BrokerId, ErrorCode};
use wire::WireError;
use wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(crate) async fn handle(
    node: &Node,
    request: &Request,
) -> Result<UnregisterBrokerResponse, WireError> {
    let asked = read::<UnregisterBrokerRequest>(request)?;
    let (error, why) = match BrokerId(asked.broker_id) == node.id() {
        true => (ErrorCode::InvalidRequest, "this broker is all that there is of the cluster"),
        false => (ErrorCode::BrokerIdNotRegistered, "no broker has this id"),
    };
    Ok(UnregisterBrokerResponse {
        error_code: error.code(),
        error_message: Some(why.to_owned()),
        ..Default::default()
    })
}
