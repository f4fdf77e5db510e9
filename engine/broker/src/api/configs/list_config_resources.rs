//! ListConfigResources 0-1 (KIP-1142): topics, groups with settings of their own, client metrics
//! subscriptions, and the brokers with their loggers.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::alterations::{
    RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP,
    RESOURCE_TOPIC,
};
use model::ErrorCode;
use wire::WireError;
use wire::messages::{ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse};

/// The supported resource types.
const RESOURCES: [i8; 5] = [
    RESOURCE_TOPIC,
    RESOURCE_BROKER,
    RESOURCE_BROKER_LOGGER,
    RESOURCE_CLIENT_METRICS,
    RESOURCE_GROUP,
];

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<ListConfigResourcesResponse, WireError> {
    let body = read::<ListConfigResourcesRequest>(request)?;
    if body.resource_types.iter().any(|requested| !RESOURCES.contains(requested)) {
        let error_code = ErrorCode::UnsupportedVersion.code();
        let response = ListConfigResourcesResponse { error_code, ..Default::default() };
        return Ok(response);
    }
    // Version 0 lists only client metrics subscriptions.
    let wanted = |resource_type: i8| match request.version {
        0 => resource_type == RESOURCE_CLIENT_METRICS,
        _ => body.resource_types.is_empty() || body.resource_types.contains(&resource_type),
    };
    let (image, mut config_resources) = (topics.image(), Vec::new());
    let mut brokers: Vec<i32> =
        image.brokers.iter().filter(|(_, one)| !one.is_fenced).map(|(id, _)| id.0).collect();
    if brokers.is_empty() {
        brokers.push(topics.node().id().0);
    }
    for resource_type in RESOURCES.into_iter().filter(|one| wanted(*one)) {
        let names: Vec<String> = match resource_type {
            RESOURCE_TOPIC => image.by_name.keys().map(|name| name.to_string()).collect(),
            RESOURCE_GROUP => image.groups.keys().cloned().collect(),
            RESOURCE_CLIENT_METRICS => image.subscriptions.keys().cloned().collect(),
            _ => brokers.iter().map(i32::to_string).collect(),
        };
        config_resources.extend(
            names.into_iter().map(|resource_name| ConfigResource { resource_name, resource_type }),
        );
    }
    let response = ListConfigResourcesResponse { config_resources, ..Default::default() };
    Ok(response)
}
