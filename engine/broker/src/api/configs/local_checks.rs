//! Validates the changes of settings that name a broker's own directories, files and listeners,
//! before the controller stores them. Only that broker can do so.

use crate::api::context::Topics;
use crate::cluster::forward_configs::{as_changes, decode_response, with_body};
use crate::network::request::Request;
use crate::shard::response::{Outcome, read};
use auth::acl::Operation;
use config::logging::warning;
use metadata::alterations::{DELETE, RESOURCE_BROKER};
use metadata::broker_settings::is_per_broker;
use metadata::changes::Refusal;
use metadata::effective_config::SettingValues;
use model::ErrorCode;
use runtime::blocking::on_thread;
use std::sync::Arc;
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig,
};

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Defines a handler that passes the valid resources to `others`, and adds the errors of the rest
/// to its response. A warning goes to the log, or with `validate_only` into the message of a
/// successful result, which Kafka's clients ignore.
macro_rules! checked {
    ($name:ident: $request:ident => $response:ident, $changes:expr, $keeps_others:literal) => {
        pub(crate) async fn $name(
            topics: Topics<'_>,
            request: &Request,
            others: impl AsyncFnOnce(&Request) -> Result<Outcome, WireError>,
        ) -> Result<Outcome, WireError> {
            let (mut body, mut refused) = (read::<$request>(request)?, Vec::new());
            let mut warning = None;
            for one in std::mem::take(&mut body.resources) {
                let checked = match one.resource_type {
                    RESOURCE_BROKER => {
                        let changes = $changes(&one.configs);
                        check(topics, request, &one.resource_name, &changes, $keeps_others).await
                    }
                    _ => Ok(None),
                };
                match checked {
                    Ok(risk) => {
                        warning = warning.or(risk);
                        body.resources.push(one);
                    }
                    Err((error, why)) => refused.push(AlterConfigsResourceResponse {
                        error_code: error.code(),
                        error_message: Some(why),
                        resource_type: one.resource_type,
                        resource_name: one.resource_name,
                    }),
                }
            }
            if let Some(why) = warning.take_if(|_| !body.validate_only) {
                warning!("A dynamic setting can separate the brokers.", cause = why);
            }
            if refused.is_empty() && warning.is_none() {
                drop(body);
                return others(request).await;
            }
            let mut response = $response::default();
            if !body.resources.is_empty() {
                response = match others(&with_body(request, &body)).await? {
                    Outcome::Respond(frame) => decode_response(&frame, request.version)?,
                    other => return Ok(other),
                };
            }
            let mut accepted = response.responses.iter_mut().filter(|one| one.error_code == 0);
            if let Some(one) = accepted.find(|one| one.resource_type == RESOURCE_BROKER) {
                one.error_message = warning.or(one.error_message.take());
            }
            response.responses.extend(refused);
            Ok(topics.respond(request.response_to(), &response))
        }
    };
}

checked!(whole: AlterConfigsRequest => AlterConfigsResponse, as_changes, false);
checked!(
    incremental: IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse,
    Vec::as_slice, true
);

/// Checks the changes of one broker resource, and returns their warning. Without `keeps_others`, they
/// replace all its settings.
async fn check(
    topics: Topics<'_>,
    request: &Request,
    broker: &str,
    changes: &[IncrementalConfig],
    keeps_others: bool,
) -> Result<Option<String>, Refusal> {
    let local: Vec<_> = changes.iter().filter(|change| is_per_broker(&change.name)).collect();
    // The controller rejects a cluster-wide value.
    if local.is_empty() || broker.is_empty() {
        return Ok(None);
    }
    // The errors below would tell an unauthorized client which files exist.
    let allowed = topics.authorizer(request).cluster(Operation::AlterConfigs);
    allowed.map_err(|error| (error, error.meaning().to_owned()))?;
    let node = Arc::clone(topics.node());
    if broker != node.id().to_string() {
        // A deletion must also work while that broker is down or rejects every client.
        let Some(set) = local.iter().find(|change| change.config_operation != DELETE) else {
            return Ok(None);
        };
        let why = format!("only broker {broker} can validate {}; send the request to it", set.name);
        return Err((ErrorCode::InvalidRequest, why));
    }
    let image = topics.image();
    let kept = image.dynamic.iter().filter(|_| keeps_others);
    let mut all: SettingValues =
        kept.map(|(name, set)| (name.clone(), set.value.clone())).collect();
    for change in &local {
        match change.value.as_ref().filter(|_| change.config_operation != DELETE) {
            Some(value) => all.insert(change.name.clone(), value.trim().to_owned()),
            None => all.remove(&change.name),
        };
    }
    let changed: Vec<String> = local.iter().map(|change| change.name.clone()).collect();
    let checked =
        on_thread("weir-validate", READ_TIMEOUT, move || node.config.check_dynamic(&changed, &all));
    match checked.await {
        Ok(Some(result)) => match result {
            Ok(warning) => Ok(warning.filter(|_| image.brokers.len() > 1)),
            Err(why) => Err((ErrorCode::InvalidConfig, why)),
        },
        Ok(None) => Err((ErrorCode::InvalidConfig, "reading the files timed out".to_owned())),
        Err(error) => {
            Err((ErrorCode::UnknownServerError, format!("cannot validate the settings: {error}")))
        }
    }
}
