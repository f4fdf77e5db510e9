//! Changing the settings of topics and groups, for both APIs that can.

use crate::api::context::Topics;
use crate::metadata::named::repeated;
use metadata::alterations;
pub(crate) use metadata::alterations::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use metadata::changes::{self, Refusal};
use metadata::effective_config::SettingValues;
use metadata::group_settings;
use model::ErrorCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use wire::messages::AlterConfigsResourceResponse;

pub(crate) const RESOURCE_BROKER_LOGGER: i8 = 8;
pub(crate) const RESOURCE_CLIENT_METRICS: i8 = 16;

/// A resource as a request names it: its type and name.
pub(crate) type Resource = (i8, String);

/// Changes each resource by `change`, which is given its place in the request, and tells what became
/// of it. Only topics and groups can be changed, and each only once in a request. `nothing_set`: what is asked sets nothing.
/// `is_well_formed`: whether what is asked can be, whatever the values and the resource; looked at first.
pub(crate) async fn change_each<F>(
    topics: Topics<'_>,
    resources: &[Resource],
    validate_only: bool,
    nothing_set: impl Fn(usize) -> bool,
    is_well_formed: impl Fn(usize) -> Result<(), Refusal>,
    change: impl Fn(usize) -> F,
) -> Vec<AlterConfigsResourceResponse>
where
    F: FnOnce(&mut SettingValues) -> Result<(), Refusal> + Send + 'static,
{
    let (mut responses, mut told) = (Vec::new(), BTreeSet::new());
    let repeated = repeated(resources).await;
    for (place, resource) in resources.iter().enumerate() {
        if !told.insert(resource) {
            continue;
        }
        let (resource_type, resource_name) = resource.clone();
        let changed = if repeated.contains(resource) {
            Err((ErrorCode::InvalidRequest, "the request names this resource twice".to_owned()))
        } else if resource_type == RESOURCE_BROKER && nothing_set(place) {
            // No setting of the broker can have been set here, so there is nothing to take back.
            Ok(())
        } else if !matches!(resource_type, RESOURCE_TOPIC | RESOURCE_GROUP) {
            Err(not_changed(resource_type))
        } else {
            async {
                is_well_formed(place)?;
                if resource_type == RESOURCE_GROUP {
                    return change_group(topics, &resource_name, validate_only, change(place))
                        .await;
                }
                change_topic(topics, &resource_name, validate_only, change(place)).await
            }
            .await
        };
        let (error_code, error_message) = match changed {
            Ok(()) => (0, None),
            Err((error, why)) => (error.code(), Some(why)),
        };
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    responses
}

/// Why a resource that is neither topic nor group is not changed.
fn not_changed(resource_type: i8) -> Refusal {
    if resource_type == RESOURCE_BROKER {
        let why = "the broker's settings come from its file and flags, and change with a restart";
        return (ErrorCode::InvalidConfig, why.to_owned());
    }
    (
        ErrorCode::InvalidRequest,
        "only topics and groups have settings that can be changed here".to_owned(),
    )
}

/// Changes a group's settings, or only checks whether it could be done. The group need not be there yet.
async fn change_group(
    topics: Topics<'_>,
    id: &str,
    validate_only: bool,
    change: impl FnOnce(&mut SettingValues) -> Result<(), Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    if id.is_empty() {
        return Err((ErrorCode::InvalidRequest, "the group has no name".to_owned()));
    }
    let node = Arc::clone(topics.node());
    let change = move |set: &mut SettingValues| {
        change(set)?;
        let checked = group_settings::check_together(set, &node.config.set);
        checked.map_err(|why| (ErrorCode::InvalidConfig, why))
    };
    if validate_only {
        return change(&mut topics.image().on_group(id).clone());
    }
    topics.alter_group(id, change).await
}

/// Changes a topic's settings, or only checks whether it could be done.
async fn change_topic(
    topics: Topics<'_>,
    name: &str,
    validate_only: bool,
    change: impl FnOnce(&mut SettingValues) -> Result<(), Refusal> + Send + 'static,
) -> Result<(), Refusal> {
    let image = topics.image();
    let Some(topic) = image.topic(name) else {
        let refusal = alterations::no_topic(name);
        if refusal.0 == ErrorCode::UnknownTopicOrPartition {
            // What is asked is looked at before, as by Kafka.
            change(&mut SettingValues::new())?;
        }
        return Err(refusal);
    };
    let (is_internal, node) = (topic.is_internal(), Arc::clone(topics.node()));
    let change = move |set: &mut SettingValues| {
        changes::change_settings(set, &node.config.set, is_internal, change)
    };
    if validate_only {
        return change(&mut topic.settings.clone());
    }
    topics.alter(topic.id, change).await
}
