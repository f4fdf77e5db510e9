//! AlterConfigs 0-2: v2 flexible. Replaces all of a topic's settings; what is not named goes back to
//! its default.

use crate::api::configs::changes::change_each;
use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::alterations::{check_whole, replace};
use metadata::authorization::InParts;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{AlterConfigsRequest, AlterConfigsResponse};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<AlterConfigsResponse, WireError> {
    let mut asked = read::<AlterConfigsRequest>(request)?;
    let refused = topics.authorizer(request).withhold(&topics.image(), &mut asked);
    let resources: Vec<_> =
        asked.resources.iter().map(|r| (r.resource_type, r.resource_name.clone())).collect();
    let change = |place: usize| {
        let resource = asked.resources[place].clone();
        move |set: &mut BTreeMap<String, String>| {
            replace(resource.resource_type, set, &resource.configs)
        }
    };
    let nothing_set = |place: usize| asked.resources[place].configs.is_empty();
    let well_formed = |place: usize| check_whole(&asked.resources[place].configs);
    let responses =
        change_each(topics, &resources, asked.validate_only, nothing_set, well_formed, change)
            .await;
    let mut response = AlterConfigsResponse { responses, ..Default::default() };
    if let Some(refused) = refused {
        AlterConfigsRequest::put_back(&mut response, refused);
    }
    Ok(response)
}
