//! Forwards config changes to the controller, after rejecting invalid values of the settings that
//! this broker knows.

use crate::cluster::forward::forward;
use crate::cluster::forwarded_errors;
use crate::network::request::Request;
use crate::shard::response::{Outcome, read, respond};
use crate::shard::shard::Shard;
use metadata::alterations::{SET, check_for_controllers};
use runtime::buffer::SharedBytes;
use std::rc::Rc;
use wire::header::read_response_header;
use wire::messages::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, Message,
};
use wire::{ApiKey, WireError};

/// Defines a handler that forwards the valid resources, and adds the errors of the others to the
/// response.
macro_rules! checked {
    ($name:ident: $request:ident => $response:ident, $key:ident, $changes:expr) => {
        pub(crate) async fn $name(
            shard: &Rc<Shard>,
            request: &Request,
        ) -> Result<Outcome, WireError> {
            let (mut asked, mut refused) = (read::<$request>(request)?, Vec::new());
            asked.resources.retain(|one| {
                let checked = check_for_controllers(one.resource_type, &$changes(&one.configs));
                let Err((error, why)) = checked else { return true };
                refused.push(AlterConfigsResourceResponse {
                    error_code: error.code(),
                    error_message: Some(why),
                    resource_type: one.resource_type,
                    resource_name: one.resource_name.clone(),
                });
                false
            });
            if refused.is_empty() {
                let outcome = forward(shard, ApiKey::$key, request).await;
                forwarded_errors::count(&shard.node.apis, ApiKey::$key, request.version, &outcome);
                return Ok(outcome);
            }
            let mut answer = $response::default();
            if !asked.resources.is_empty() {
                let frame = match forward(shard, ApiKey::$key, &with_body(request, &asked)).await {
                    Outcome::Respond(frame) => frame,
                    other => return Ok(other),
                };
                answer = decode_response(&frame, request.version)?;
            }
            answer.responses.extend(refused);
            Ok(respond(shard, request.response_to(), &answer))
        }
    };
}

checked!(whole: AlterConfigsRequest => AlterConfigsResponse, AlterConfigs, as_changes);
checked!(
    incremental: IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse,
    IncrementalAlterConfigs, Vec::as_slice
);

pub(crate) fn as_changes(configs: &[AlterableConfig]) -> Vec<IncrementalConfig> {
    let set =
        |AlterableConfig { name, value }| IncrementalConfig { name, config_operation: SET, value };
    configs.iter().cloned().map(set).collect()
}

/// Decodes the response to a control request, which is one piece that starts with its length.
pub(crate) fn decode_response<M: Message>(
    frame: &[SharedBytes],
    version: i16,
) -> Result<M, WireError> {
    let (_, mut body) = read_response_header(&frame[0][4..], M::KEY, version)?;
    M::decode(&mut body, version)
}

/// Returns a request with the same header and another body.
pub(crate) fn with_body(request: &Request, body: &impl Message) -> Request {
    let mut payload = request.payload[..request.body_at as usize].to_vec();
    body.encode(&mut payload, request.version);
    Request { payload: SharedBytes::copy_of(&payload), ..request.clone() }
}
