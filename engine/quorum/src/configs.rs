//! DescribeConfigs on a controller listener, for tools that use `--bootstrap-controller` (KIP-919).

use crate::node::Node;
use auth::Identity;
use auth::acl::{CLUSTER, Kind, Operation};
use controller::state::State;
use metadata::alterations::{
    RESOURCE_BROKER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP, RESOURCE_TOPIC,
};
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::ApiKey;
use wire::messages::{
    DescribeConfigsEntry, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    DescribeConfigsResult,
};

/// Describes this node's configuration, and the dynamic values of any other resource. Only the
/// active controller has the ACLs, so another one describes only itself, and only to super users.
pub(crate) fn describe(
    node: &Node,
    who: &Identity,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let result = |resource: &DescribeConfigsResource| {
        let found = node.decide(|controller| {
            let (state, guard) = (controller.state(), node.settings.authorizer.as_ref());
            let operation = Operation::DescribeConfigs;
            match guard
                .is_none_or(|guard| guard.allows_on_cluster(&state.secured.acls, who, operation))
            {
                true => entries(state, resource),
                false => Err(ErrorCode::ClusterAuthorizationFailed),
            }
        });
        let is_own = resource.resource_type == RESOURCE_BROKER
            && resource.resource_name == node.settings.node_id.to_string();
        let is_super_user = || {
            node.settings
                .authorizer
                .as_ref()
                .is_none_or(|guard| guard.super_users.contains(&who.principal))
        };
        let found = match found {
            Some((found, _)) => found,
            None if is_own && is_super_user() => {
                let committed = node.log.borrow().state_at(node.high_watermark());
                committed
                    .map_or(Err(ErrorCode::UnknownServerError), |state| entries(&state, resource))
            }
            None => Err(ErrorCode::NotController),
        };
        let found = found.map(|dynamic| match is_own {
            true => with_static(node, request, resource, dynamic),
            false => dynamic,
        });
        DescribeConfigsResult {
            error_code: found.as_ref().err().map_or(0, |error| error.code()),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs: found.unwrap_or_default(),
            ..Default::default()
        }
    };
    // Each resource appears once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    let once =
        request.resources.iter().filter(|one| seen.insert((one.resource_type, &one.resource_name)));
    let results: Vec<_> = once.map(result).collect();
    if results.iter().any(|one| one.error_code == ErrorCode::ClusterAuthorizationFailed.code()) {
        let request = (who, ApiKey::DescribeConfigs);
        node.on_denied(request, Operation::DescribeConfigs, (Kind::Cluster, CLUSTER), true);
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

fn entries(
    state: &State,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsEntry>, ErrorCode> {
    let name = &resource.resource_name;
    // These are Kafka's numbers for the sources of dynamic values.
    let config_source = match resource.resource_type {
        RESOURCE_TOPIC if state.names.contains_key(name) => 1,
        RESOURCE_TOPIC => return Err(ErrorCode::UnknownTopicOrPartition),
        RESOURCE_BROKER if name.is_empty() => 3,
        RESOURCE_BROKER => 2,
        RESOURCE_CLIENT_METRICS => 7,
        RESOURCE_GROUP => 8,
        _ => return Err(ErrorCode::InvalidRequest),
    };
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    let entry = |(name, value): (String, String)| {
        // Kafka's controllers may have stored settings that Weir does not know, including
        // passwords.
        let is_sensitive =
            metadata::alterations::setting_of(resource.resource_type, &name).is_err();
        let value = (!is_sensitive).then_some(value);
        DescribeConfigsEntry { name, value, config_source, is_sensitive, ..Default::default() }
    };
    let set = state.set_on(resource.resource_type, name).into_iter();
    Ok(set.filter(|(name, _)| keys.is_empty() || keys.contains(name)).map(entry).collect())
}

/// Adds the requested static settings that `entries` does not override.
fn with_static(
    node: &Node,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    mut entries: Vec<DescribeConfigsEntry>,
) -> Vec<DescribeConfigsEntry> {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    for entry in &node.settings.configured {
        let is_requested = keys.is_empty() || keys.contains(&entry.name);
        if is_requested && entries.iter().all(|known| known.name != entry.name) {
            entries.push(DescribeConfigsEntry {
                documentation: entry
                    .documentation
                    .clone()
                    .filter(|_| request.include_documentation),
                synonyms: if request.include_synonyms {
                    entry.synonyms.clone()
                } else {
                    Vec::new()
                },
                ..entry.clone()
            });
        }
    }
    entries
}
