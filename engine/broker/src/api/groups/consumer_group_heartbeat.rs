//! ConsumerGroupHeartbeat 0-1 (KIP-848): v1 regular expressions, and members choose their own ids
//! (KIP-1082).

use crate::api::context::Groups;
use crate::coordinators::groups::KnownTopics;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use metadata::features::CONSUMER_GROUPS;
use wire::WireError;
use wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<ConsumerGroupHeartbeatResponse, WireError> {
    let body = read::<ConsumerGroupHeartbeatRequest>(request)?;
    let authorizer = groups.authorizer(request);
    let mut wanted = body.subscribed_topic_names.iter().flatten();
    let sees_all = wanted.try_for_each(|name| authorizer.topic(Operation::Describe, name));
    let is_on = groups.check_protocol(CONSUMER_GROUPS);
    if let Err(error) = is_on.and(authorizer.group(Operation::Read, &body.group_id)).and(sees_all) {
        return Ok(ConsumerGroupHeartbeatResponse {
            error_code: error.code(),
            ..Default::default()
        });
    }
    let (client, version, group) = (request.client(), request.version, body.group_id.clone());
    let step = groups.step(&group, move |here, coordinator, now| {
        let may_see: &dyn Fn(&str) -> bool = &|name| authorizer.may_describe_topic(name);
        let topics = KnownTopics {
            image: here.image(),
            sight: authorizer.is_enforcing().then_some(may_see),
        };
        coordinator.consumer_heartbeat(now, version, &body, &client, &topics)
    });
    let response = step.await.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    });
    Ok(response)
}
