//! AddPartitionsToTxn 0-5: v2 PRODUCER_FENCED, v3 flexible. v4 on is between brokers (KIP-890).

use crate::api::context::Transactions;
use crate::coordinators::transactions::fenced_since;
use crate::metadata::named::partitions_once;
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
/// From here on the leaders of partitions ask: for producers that write to them.
const BETWEEN_BROKERS_SINCE: i16 = 4;
/// So many transactions of a request wait for their commits together: Apache Kafka's leaders ask for all their producers at once.
const AT_A_TIME: usize = 64;

async fn for_leaders(
    transactions: Transactions<'_>,
    asked: Vec<AddPartitionsToTxnTransaction>,
) -> AddPartitionsToTxnResponse {
    let mut told = vec![AddPartitionsToTxnResult::default(); asked.len()];
    let (mut begun, mut slice) = (Vec::new(), Slice::begin());
    for (one, told) in asked.into_iter().zip(&mut told) {
        begun.push(async move { *told = for_leader(transactions, one).await });
        if begun.len() == AT_A_TIME {
            runtime::all(std::mem::take(&mut begun)).await;
            slice.rest().await;
        }
    }
    runtime::all(begun).await;
    AddPartitionsToTxnResponse { transactions: told, ..Default::default() }
}

async fn for_leader(
    transactions: Transactions<'_>,
    one: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let (mut slice, image) = (Slice::begin(), transactions.image());
    let producer = Producer { id: ProducerId(one.producer_id), epoch: one.producer_epoch };
    let mut partitions: Vec<(String, i32)> = Vec::new();
    for topic in &one.topics {
        partitions.extend(topic.partitions.iter().map(|index| (topic.name.clone(), *index)));
        slice.rest().await;
    }
    // What this broker has not heard of yet it could not end: no marker would come there.
    let is_known = partitions.iter().all(|(topic, index)| image.has(topic, *index));
    let (count, id) = (partitions.len(), one.transactional_id.clone());
    let step = transactions.step(&one.transactional_id, move |_, coordinator, now| {
        if one.verify_only {
            let verify = |partition| coordinator.verify(&id, producer, partition);
            return partitions.iter().map(verify).collect();
        }
        let version = ClientVersion::V2;
        vec![coordinator.add_partitions(now, &id, producer, &partitions, version); count]
    });
    let stepped = match is_known {
        true => step.await,
        false => Err(ErrorCode::UnknownTopicOrPartition),
    };
    let results = stepped.unwrap_or_else(|error| vec![Err(error); count]);
    let mut results = results.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None));
    let mut topics = Vec::new();
    for topic in &one.topics {
        let errors = topic.partitions.iter().copied().zip(&mut results);
        topics.push(TopicErrors::new(&topic.name, errors));
        slice.rest().await;
    }
    AddPartitionsToTxnResult { transactional_id: one.transactional_id.clone(), topics }
}

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<AddPartitionsToTxnResponse, WireError> {
    let asked = read::<AddPartitionsToTxnRequest>(request)?;
    let authorizer = transactions.authorizer(request);
    if request.version >= BETWEEN_BROKERS_SINCE {
        if let Err(error) = authorizer.cluster(Operation::ClusterAction) {
            let error_code = error.code();
            return Ok(AddPartitionsToTxnResponse { error_code, ..Default::default() });
        }
        return Ok(for_leaders(transactions, asked.transactions).await);
    }
    let image = transactions.image();
    let is_there = |topic: &str, index: i32| {
        image.has(topic, index) && !metadata::topic_settings::is_internal(topic)
    };
    let may = authorizer.transactional_id(Operation::Write, &asked.transactional_id);
    let writes = |topic: &str| may.and_then(|()| authorizer.topic(Operation::Write, topic));
    // Of topics that there are not a request may name very many.
    let (mut slice, mut all_there) = (Slice::begin(), may.is_ok());
    for topic in &asked.topics {
        all_there &= writes(&topic.name).is_ok();
        all_there &= topic.partitions.iter().all(|index| is_there(&topic.name, *index));
        slice.rest().await;
    }
    let error = if all_there {
        // Names of their own only for partitions that are there.
        let each = asked
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.name.as_str(), *index)));
        let named: BTreeSet<(&str, i32)> = each.collect();
        let own = |(topic, index): (&str, i32)| (topic.to_owned(), index);
        let partitions: Vec<(String, i32)> = named.into_iter().map(own).collect();
        let producer = Producer { id: ProducerId(asked.producer_id), epoch: asked.producer_epoch };
        let id = asked.transactional_id.clone();
        let added = transactions.step(&asked.transactional_id, move |_, coordinator, now| {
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
    let asked = asked.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let mut results = Vec::new();
    for (topic, partitions) in partitions_once(asked.collect()).await {
        if !partitions.is_empty() {
            let errors = partitions.iter().map(|index| one(&topic, *index));
            results.push(TopicErrors::new(&topic, errors));
        }
        slice.rest().await;
    }
    Ok(AddPartitionsToTxnResponse { results, ..Default::default() })
}
