//! StreamsGroupHeartbeat 0-1 (KIP-1071): v1 a 64-bit acceptable lag. The handler creates the
//! application's missing internal topics.

use crate::api::context::{Groups, Topics};
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use metadata::features::STREAMS_GROUPS;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    CreatableTopic, CreatableTopicConfig, InternalTopic, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, Subtopology,
};

/// The heartbeat interval for a member whose internal topics were just created.
const QUICK_HEARTBEAT_MS: i32 = 100;

pub(crate) async fn handle(
    groups: Groups<'_>,
    topics: Topics<'_>,
    request: &Request,
) -> Result<StreamsGroupHeartbeatResponse, WireError> {
    let body = read::<StreamsGroupHeartbeatRequest>(request)?;
    let authorizer = groups.authorizer(request);
    let parts = body.topology.iter().flat_map(|topology| &topology.subtopologies);
    let is_on = groups.check_protocol(STREAMS_GROUPS);
    let may = is_on.and(authorizer.group(Operation::Read, &body.group_id));
    if let Err(error) =
        may.and_then(|()| authorizer.describe_topics(parts.flat_map(Subtopology::topics)))
    {
        return Ok(StreamsGroupHeartbeatResponse {
            error_code: error.code(),
            status: Some(Vec::new()),
            ..Default::default()
        });
    }
    let (client, group) = (request.client(), body.group_id.clone());
    let step = groups.step(&group, move |here, coordinator, now| {
        coordinator.streams_heartbeat(now, &body, &client, &here.topics())
    });
    let refused = |error: ErrorCode| {
        let error_code = error.code();
        (StreamsGroupHeartbeatResponse { error_code, ..Default::default() }, Vec::new())
    };
    let (mut response, missing) = step.await.unwrap_or_else(refused);
    if missing.is_empty() {
        return Ok(response);
    }
    let mut missing: Vec<_> = missing.into_iter().map(wanted).collect();
    let may_not = authorizer
        .remove_denied(&mut missing, |authorizer, new| authorizer.create_topic(&new.name));
    let mut not_made = topics.create_for_client(missing, request).await;
    let refused =
        |(new, error): (CreatableTopic, ErrorCode)| (new.name, (error, error.meaning().to_owned()));
    not_made.extend(may_not.into_iter().map(refused));
    if not_made.is_empty() {
        response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(QUICK_HEARTBEAT_MS);
        return Ok(response);
    }
    let why = not_made.iter().map(|(name, (_, why))| format!("; {name}: {why}"));
    if let Some(status) = response.status.iter_mut().flatten().next() {
        status.status_detail.extend(why);
    }
    Ok(response)
}

fn wanted(topic: InternalTopic) -> CreatableTopic {
    let configs = topic.topic_configs.into_iter();
    let configs = configs.map(|one| CreatableTopicConfig { name: one.key, value: Some(one.value) });
    CreatableTopic {
        name: topic.name,
        num_partitions: Some(topic.partitions),
        replication_factor: Some(topic.replication_factor).filter(|factor| *factor > 0),
        configs: configs.collect(),
        ..Default::default()
    }
}
