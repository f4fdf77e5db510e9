//! ListConfigResources 0-1 (KIP-1142): topics, groups with settings of their own, and this broker
//! with its logger.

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
    // Version 0 lists only client metrics resources, and Weir has none.
    let wanted = |resource_type: i8| {
        request.version > 0
            && (body.resource_types.is_empty() || body.resource_types.contains(&resource_type))
    };
    let mut config_resources = Vec::new();
    if wanted(RESOURCE_TOPIC) {
        let image = topics.image();
        config_resources.extend(image.by_name.keys().map(|name| ConfigResource {
            resource_name: name.to_string(),
            resource_type: RESOURCE_TOPIC,
        }));
    }
    if wanted(RESOURCE_GROUP) {
        let image = topics.image();
        config_resources.extend(
            image.groups.keys().map(|id| ConfigResource {
                resource_name: id.clone(),
                resource_type: RESOURCE_GROUP,
            }),
        );
    }
    for resource_type in [RESOURCE_BROKER_LOGGER, RESOURCE_BROKER] {
        let resource_name = topics.node().config.node_id.to_string();
        let resource = ConfigResource { resource_name, resource_type };
        config_resources.extend(wanted(resource_type).then_some(resource));
    }
    let response = ListConfigResourcesResponse { config_resources, ..Default::default() };
    Ok(response)
}
