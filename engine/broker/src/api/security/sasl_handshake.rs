//! SaslHandshake 0-1. Where a listener has SASL its connection answers; of others a client is told as by Kafka.

use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

pub(crate) async fn handle(request: &Request) -> Result<SaslHandshakeResponse, WireError> {
    read::<SaslHandshakeRequest>(request)?;
    let error_code = ErrorCode::IllegalSaslState.code();
    Ok(SaslHandshakeResponse { error_code, ..Default::default() })
}
