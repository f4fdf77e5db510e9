//! SaslHandshake 0-1. On a SASL listener the connection handles the request. On other listeners
//! this handler returns ILLEGAL_SASL_STATE, as Kafka does.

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
