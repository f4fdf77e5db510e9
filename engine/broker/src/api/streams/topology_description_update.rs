//! StreamsGroupTopologyDescriptionUpdate 0 (KIP-1331), which responds as Kafka does without a
//! plug-in that stores descriptions.

use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

pub(crate) async fn handle(
    request: &Request,
) -> Result<StreamsGroupTopologyDescriptionUpdateResponse, WireError> {
    read::<StreamsGroupTopologyDescriptionUpdateRequest>(request)?;
    Ok(StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        error_message: Some("this broker stores no topology descriptions".to_owned()),
        ..Default::default()
    })
}
