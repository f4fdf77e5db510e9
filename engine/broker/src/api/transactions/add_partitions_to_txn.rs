//! AddPartitionsToTxn 0-5: v2 PRODUCER_FENCED, v3 flexible. v4 on is between brokers (KIP-890).

use crate::api::context::Transactions;
use crate::coordinators::transactions::fenced_since;
use crate::metadata::named::distinct_partitions;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::ClientVersion;
use model::{ErrorCode, Producer, ProducerId};
use runtime::Slice;
use std::collections::BTreeSet;
use wire::WireError;
use wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTransaction, TopicErrors,
};

const PRODUCER_FENCED_SINCE: i16 = 2;
/// The first version that partition leaders send on behalf of producers.
const BETWEEN_BROKERS_SINCE: i16 = 4;
const ABORTABLE_SINCE: i16 = 5;

/// Serves partition leaders. Those of Kafka batch all their producers into one request.
async fn for_leaders(
    transactions: Transactions<'_>,
    requested: Vec<AddPartitionsToTxnTransaction>,
) -> AddPartitionsToTxnResponse {
    let (mut wanted, mut slice, image) = (Vec::new(), Slice::begin(), transactions.image());
    for one in &requested {
        let producer = Producer { id: ProducerId(one.producer_id), epoch: one.producer_epoch };
        let mut partitions: Vec<(String, i32)> = Vec::new();
        for topic in &one.topics {
            partitions.extend(topic.partitions.iter().map(|index| (topic.name.clone(), *index)));
            slice.yield_if_over().await;
        }
        // A partition that this broker does not know yet is rejected, because the coordinator would
        // never send it a marker.
        wanted.push(match partitions.iter().all(|(topic, index)| image.has(topic, *index)) {
            true => Ok((one.transactional_id.clone(), (producer, one.verify_only, partitions))),
            false => Err(ErrorCode::UnknownTopicOrPartition),
        });
    }
    let stepped = transactions.step_each(wanted, |coordinator, now, id, wanted| {
        let (producer, verify_only, partitions) = wanted;
        if verify_only {
            let verify = |partition| coordinator.verify(&id, producer, partition);
            return Ok(partitions.iter().map(verify).collect());
        }
        coordinator.add_partitions(now, &id, producer, &partitions, ClientVersion::V2)?;
        Ok(vec![Ok(()); partitions.len()])
    });
    let mut results = Vec::new();
    for (one, stepped) in requested.into_iter().zip(stepped.await) {
        let count = one.topics.iter().map(|topic| topic.partitions.len()).sum();
        let stepped = stepped.unwrap_or_else(|error| vec![Err(error); count]);
        let mut errors = stepped.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None));
        let mut topics = Vec::new();
        for topic in &one.topics {
            let errors = topic.partitions.iter().copied().zip(&mut errors);
            topics.push(TopicErrors::new(&topic.name, errors));
            slice.yield_if_over().await;
        }
        results.push(AddPartitionsToTxnResult { transactional_id: one.transactional_id, topics });
    }
    AddPartitionsToTxnResponse { transactions: results, ..Default::default() }
}

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<AddPartitionsToTxnResponse, WireError> {
    let body = read::<AddPartitionsToTxnRequest>(request)?;
    let authorizer = transactions.authorizer(request);
    if request.version >= BETWEEN_BROKERS_SINCE {
        if let Err(error) = authorizer.cluster(Operation::ClusterAction) {
            let error_code = error.code();
            return Ok(AddPartitionsToTxnResponse { error_code, ..Default::default() });
        }
        let response = for_leaders(transactions, body.transactions).await;
        return Ok(with_abortable(response, request.version));
    }
    let image = transactions.image();
    let is_there = |topic: &str, index: i32| {
        image.has(topic, index) && !metadata::topic_settings::is_internal(topic)
    };
    let may = authorizer.transactional_id(Operation::Write, &body.transactional_id);
    let writes = |topic: &str| may.and_then(|()| authorizer.topic(Operation::Write, topic));
    // The loop yields, because a request may list very many unknown topics.
    let (mut slice, mut all_there) = (Slice::begin(), may.is_ok());
    for topic in &body.topics {
        all_there &= writes(&topic.name).is_ok();
        all_there &= topic.partitions.iter().all(|index| is_there(&topic.name, *index));
        slice.yield_if_over().await;
    }
    let error = if all_there {
        // Names are copied only after all partitions are known to exist.
        let each = body
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.name.as_str(), *index)));
        let named: BTreeSet<(&str, i32)> = each.collect();
        let own = |(topic, index): (&str, i32)| (topic.to_owned(), index);
        let partitions: Vec<(String, i32)> = named.into_iter().map(own).collect();
        let producer = Producer { id: ProducerId(body.producer_id), epoch: body.producer_epoch };
        let id = body.transactional_id.clone();
        let added = transactions.step(&body.transactional_id, move |_, coordinator, now| {
            coordinator.add_partitions(now, &id, producer, &partitions, ClientVersion::V1)
        });
        added.await.and_then(|added| added).err().unwrap_or(ErrorCode::None)
    } else {
        ErrorCode::OperationNotAttempted
    };
    let error = fenced_since(PRODUCER_FENCED_SINCE, request.version, error);
    let one = |topic: &str, index: i32| {
        let error = match is_there(topic, index) {
            _ if writes(topic).is_err() => writes(topic).unwrap_err(),
            true => error,
            // Clients do not write to internal topics.
            false if metadata::topic_settings::is_internal(topic) => {
                ErrorCode::TopicAuthorizationFailed
            }
            false => ErrorCode::UnknownTopicOrPartition,
        };
        (index, error)
    };
    let requested = body.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let mut results = Vec::new();
    for (topic, partitions) in distinct_partitions(requested.collect()).await {
        if !partitions.is_empty() {
            let errors = partitions.iter().map(|index| one(&topic, *index));
            results.push(TopicErrors::new(&topic, errors));
        }
        slice.yield_if_over().await;
    }
    Ok(AddPartitionsToTxnResponse { results, ..Default::default() })
}

/// Reports a partition outside its transaction as Kafka's coordinator does, so that a Kafka leader
/// lets the client abort.
fn with_abortable(
    mut response: AddPartitionsToTxnResponse,
    version: i16,
) -> AddPartitionsToTxnResponse {
    let topics = response.transactions.iter_mut().flat_map(|one| &mut one.topics);
    for partition in topics.flat_map(|topic| &mut topic.partitions) {
        if version >= ABORTABLE_SINCE && partition.error_code == ErrorCode::InvalidTxnState.code() {
            partition.error_code = ErrorCode::TransactionAbortable.code();
        }
    }
    response
}
