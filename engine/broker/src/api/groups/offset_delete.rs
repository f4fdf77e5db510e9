//! OffsetDelete 0 (KIP-496).

use crate::api::context::Groups;
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use model::ErrorCode;
use model::log_event::list;
use wire::WireError;
use wire::messages::{
    OffsetDeletePartition, OffsetDeletePartitionResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetDeleteTopic, OffsetDeleteTopicResponse,
};

pub(crate) async fn handle(
    groups: Groups<'_>,
    request: &Request,
) -> Result<OffsetDeleteResponse, WireError> {
    let mut body = read::<OffsetDeleteRequest>(request)?;
    if let Err(error) = groups.authorizer(request).group(Operation::Delete, &body.group_id) {
        return Ok(OffsetDeleteResponse { error_code: error.code(), ..Default::default() });
    }
    let not_read =
        groups.authorizer(request).remove_denied(&mut body.topics, |authorizer, topic| {
            authorizer.topic(Operation::Read, &topic.name)
        });
    let group = body.group_id.clone();
    let deleted = groups
        .step(&group, move |here, coordinator, _| {
            let image = here.image();
            coordinator.delete_offsets(&body, |topic, partition| image.has(topic, partition))
        })
        .await;
    let mut response = deleted.unwrap_or_else(|error| OffsetDeleteResponse {
        error_code: error.code(),
        ..Default::default()
    });
    for topic in &response.topics {
        let deleted = topic.partitions.iter().filter(|one| one.error_code == 0);
        let indexes: Vec<i32> = deleted.map(|one| one.partition_index).collect();
        if !indexes.is_empty() {
            let text = event!(
                "Deleted committed offsets.",
                group = group,
                topic = topic.name,
                partitions = list(&indexes)
            );
            admin_change(request, text);
        }
    }
    let refused = |(topic, error): (OffsetDeleteTopic, ErrorCode)| {
        let partition = |one: &OffsetDeletePartition| OffsetDeletePartitionResponse {
            partition_index: one.partition_index,
            error_code: error.code(),
        };
        let partitions = topic.partitions.iter().map(partition).collect();
        OffsetDeleteTopicResponse { name: topic.name, partitions }
    };
    let not_read = if response.error_code == 0 { not_read } else { Vec::new() };
    response.topics.extend(not_read.into_iter().map(refused));
    Ok(response)
}
