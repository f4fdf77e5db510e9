//! Kafka's BROKER_LOGGER resource (KIP-412). The broker has one logger, `root`.
//!
//! As in Kafka, the broker that receives a change applies it, and a restart discards it.

use crate::api::context::Topics;
use crate::api::request_log::audit_admin_change;
use crate::cluster::forward_configs::{decode_response, with_body};
use crate::network::request::Request;
use crate::shard::response::{Outcome, read};
use auth::ANONYMOUS;
use auth::acl::Operation;
use config::logging::{self, Level};
use config::observability::{change_log_level, parse_log_level};
use metadata::alterations::{RESOURCE_BROKER_LOGGER, SET};
use metadata::changes::Refusal;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    AlterConfigsResourceResponse, DescribeConfigsEntry, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalConfigsResource,
};

const ROOT: &str = "root";
/// Kafka's number for the source DYNAMIC_BROKER_LOGGER_CONFIG.
const SOURCE_LOGGER: i8 = 6;
const OTHER_BROKER: &str = "The requested broker ID is not the ID of this broker.";

/// The loggers of the broker with this ID, each with its current level.
pub(super) fn describe(
    topics: Topics<'_>,
    id: &str,
) -> Result<Vec<DescribeConfigsEntry>, (ErrorCode, &'static str)> {
    if !topics.node().advertises_id(id) {
        return Err((ErrorCode::InvalidRequest, OTHER_BROKER));
    }
    Ok(vec![DescribeConfigsEntry {
        name: ROOT.to_owned(),
        value: Some(logging::level().name().to_owned()),
        config_source: SOURCE_LOGGER,
        ..Default::default()
    }])
}

/// Serves IncrementalAlterConfigs. `others` serves the resources that are not loggers.
pub(crate) async fn alter(
    topics: Topics<'_>,
    request: &Request,
    others: impl AsyncFnOnce(&Request) -> Result<Outcome, WireError>,
) -> Result<Outcome, WireError> {
    let mut body = read::<IncrementalAlterConfigsRequest>(request)?;
    let is_logger =
        |one: &mut IncrementalConfigsResource| one.resource_type == RESOURCE_BROKER_LOGGER;
    let loggers: Vec<_> = body.resources.extract_if(.., is_logger).collect();
    if loggers.is_empty() {
        drop(body);
        return others(request).await;
    }
    let mut response = IncrementalAlterConfigsResponse::default();
    if !body.resources.is_empty() {
        response = match others(&with_body(request, &body)).await? {
            Outcome::Respond(frame) => decode_response(&frame, request.version)?,
            other => return Ok(other),
        };
    }
    let allowed = topics.authorizer(request).cluster(Operation::AlterConfigs);
    let mut wanted = None;
    for IncrementalConfigsResource { resource_type, resource_name, configs } in loggers {
        let result = match allowed {
            Err(error) => Err((error, error.meaning().to_owned())),
            Ok(()) if topics.node().advertises_id(&resource_name) => requested_level(&configs),
            Ok(()) => Err((ErrorCode::InvalidRequest, OTHER_BROKER.to_owned())),
        };
        let mut outcome =
            AlterConfigsResourceResponse { resource_type, resource_name, ..Default::default() };
        match result {
            Ok(level) => wanted = level.or(wanted),
            Err((error, why)) => {
                (outcome.error_code, outcome.error_message) = (error.code(), Some(why));
            }
        }
        response.responses.push(outcome);
    }
    if let Some(level) = wanted.filter(|_| !body.validate_only) {
        let principal =
            request.principal.as_ref().map_or(ANONYMOUS, |requester| &requester.identity.principal);
        let peer = request.peer.map_or_else(|| "?".to_owned(), |peer| peer.to_string());
        change_log_level(level, &format!("{principal} at {peer}"));
        audit_admin_change(request, logging::event!("Changed the log level.", to = level.name()));
    }
    Ok(topics.respond(request.response_to(), &response))
}

/// The level that the changes of one resource set, if there are any.
fn requested_level(changes: &[IncrementalConfig]) -> Result<Option<Level>, Refusal> {
    if changes.iter().any(|change| change.name != ROOT) {
        let why = format!("this broker has only one logger; set the level of {ROOT}");
        return Err((ErrorCode::InvalidConfig, why));
    }
    match changes {
        [] => Ok(None),
        [IncrementalConfig { config_operation: SET, value, .. }] => {
            let level = parse_log_level(value.as_deref().unwrap_or_default());
            level.map(Some).map_err(|why| (ErrorCode::InvalidConfig, format!("{ROOT}: {why}")))
        }
        [_] => {
            let why = format!("the level of the {ROOT} logger can only be set");
            Err((ErrorCode::InvalidRequest, why))
        }
        _ => Err((ErrorCode::InvalidRequest, format!("{ROOT} is specified twice"))),
    }
}
