//! IncrementalAlterConfigs 0-1 (KIP-339): v1 flexible. Sets, deletes, appends to and subtracts from
//! single settings.

use crate::api::configs::changes::change_each;
use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::alterations::{DELETE, apply, check_changes};
use metadata::authorization::InParts;
use metadata::effective_config::SettingValues;
use std::sync::Arc;
use wire::WireError;
use wire::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<IncrementalAlterConfigsResponse, WireError> {
    let mut asked = read::<IncrementalAlterConfigsRequest>(request)?;
    let refused = topics.authorizer(request).withhold(&topics.image(), &mut asked);
    let resources: Vec<_> =
        asked.resources.iter().map(|r| (r.resource_type, r.resource_name.clone())).collect();
    let change = |place: usize| {
        let (changes, node) = (asked.resources[place].configs.clone(), Arc::clone(topics.node()));
        let resource_type = asked.resources[place].resource_type;
        move |set: &mut SettingValues| {
            changes
                .iter()
                .try_for_each(|change| apply(resource_type, change, set, &node.config.set))
        }
    };
    let nothing_set =
        |place: usize| asked.resources[place].configs.iter().all(|c| c.config_operation == DELETE);
    let well_formed = |place: usize| {
        let resource = &asked.resources[place];
        check_changes(resource.resource_type, &resource.configs)
    };
    let responses =
        change_each(topics, &resources, asked.validate_only, nothing_set, well_formed, change)
            .await;
    let mut response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
    if let Some(refused) = refused {
        IncrementalAlterConfigsRequest::put_back(&mut response, refused);
    }
    Ok(response)
}
