//! DescribeProducers 0 (KIP-664).

use crate::api::context::Partitions;
use crate::metadata::named::distinct_partitions;
use crate::network::request::Request;
use crate::partitions::hosted_partition::HostedPartition;
use crate::shard::response::{Allowance, ResponseSize, read};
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
    let topics_asked = body.topics.into_iter().map(|topic| (topic.name, topic.partition_indexes));
    let (requested, mut lookups) = (distinct_partitions(topics_asked.collect()).await, Vec::new());
    let authorizer = partitions_of.authorizer(request);
    for (name, indexes) in &requested {
        size.add((name.len() + 100) * indexes.len()).await?;
        let may = match ids::topic_name_is_valid(name) {
            true => authorizer.topic(Operation::Read, name),
            false => Err(ErrorCode::InvalidTopicException),
        };
        let known = image.topic(name);
        lookups.extend(indexes.iter().map(|index| {
            let id = known.and_then(|topic| topic.partition(*index));
            Ok((may.and(id.ok_or(ErrorCode::UnknownTopicOrPartition))?, ()))
        }));
    }
    let describe = async |allowance: Allowance| {
        let found = partitions_of.look_up_each(lookups.clone(), async move |owner, id, ()| {
            let hosted = owner.replica(id)?;
            allowance.spend(|| producer_states(&hosted), |states| size_of_val(&states[..]))
        });
        found.await
    };
    let mut found = size.add_built(describe).await?.into_iter();
    let topic = |(name, indexes): (String, Vec<i32>)| {
        let partitions = indexes.into_iter().zip(&mut found).map(|(partition_index, found)| {
            let error = found.as_ref().err().copied();
            DescribeProducersPartition {
                partition_index,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
                active_producers: found.unwrap_or_default(),
            }
        });
        DescribeProducersTopicResponse { name, partitions: partitions.collect() }
    };
    let topics = requested.into_iter().map(topic).collect();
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
