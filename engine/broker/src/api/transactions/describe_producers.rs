//! DescribeProducers 0 (KIP-664).

use crate::api::context::Partitions;
use crate::metadata::named::distinct_partitions;
use crate::network::request::Request;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use model::{ErrorCode, ids};
use partition::ProducerDescription;
use wire::WireError;
use wire::messages::{
    DescribeProducersPartition, DescribeProducersRequest, DescribeProducersResponse,
    DescribeProducersTopicResponse, ProducerState,
};

pub(crate) async fn handle(
    partitions_of: Partitions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeProducersResponse, WireError> {
    let body = read::<DescribeProducersRequest>(request)?;
    let image = partitions_of.image();
    let mut topics = Vec::new();
    let topics_asked = body.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    let authorizer = partitions_of.authorizer(request);
    for (name, indexes) in distinct_partitions(topics_asked.collect()).await {
        let may = authorizer.topic(Operation::Read, &name);
        let mut partitions = Vec::new();
        for index in indexes {
            let known = image.topic(&name).and_then(|topic| topic.partition(index));
            let found = match known {
                _ if !ids::topic_name_is_valid(&name) => Err(ErrorCode::InvalidTopicException),
                _ if may.is_err() => Err(may.unwrap_err()),
                Some(id) => partitions_of.inspect_replica(id, producer_states).await,
                None => Err(ErrorCode::UnknownTopicOrPartition),
            };
            let producers = found.as_ref().map_or(0, Vec::len);
            size.add(name.len() + 100 + producers * size_of::<ProducerState>()).await?;
            let error = found.as_ref().err().copied().unwrap_or(ErrorCode::None);
            partitions.push(DescribeProducersPartition {
                partition_index: index,
                error_code: error.code(),
                error_message: found.is_err().then(|| error.meaning().to_owned()),
                active_producers: found.unwrap_or_default(),
            });
        }
        topics.push(DescribeProducersTopicResponse { name, partitions });
    }
    Ok(DescribeProducersResponse { topics, ..Default::default() })
}

fn producer_states(hosted: &HostedPartition) -> Vec<ProducerState> {
    let shown = |shown: ProducerDescription| ProducerState {
        producer_id: shown.producer.id.0,
        producer_epoch: i32::from(shown.producer.epoch),
        last_sequence: shown.last_sequence,
        last_timestamp: shown.last_ms,
        coordinator_epoch: shown.coordinator_epoch,
        current_txn_start_offset: shown.open_since.map(|offset| offset.0),
    };
    hosted.producers.borrow().iter().map(shown).collect()
}
