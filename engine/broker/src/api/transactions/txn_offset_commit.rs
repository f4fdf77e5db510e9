//! TxnOffsetCommit 0-6: v2 leader epochs, v3 flexible and group membership (KIP-447), v5 implicitly
//! adds the offsets to the transaction (KIP-890), v6 topic IDs (KIP-1319).

use crate::api::context::{Groups, Transactions};
use crate::api::groups::offset_commit::{COMMIT_BYTES_MAX, RECORD_BYTES};
use crate::coordinators::state_log::StepContext;
use crate::coordinators::transactions::Target;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::{ClientVersion, GroupCoordinator};
use model::{ErrorCode, Producer, ProducerId, TopicId};
use runtime::Slice;
use std::rc::Rc;
use wire::WireError;
use wire::messages::{
    TopicErrors, TxnOffsetCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    TxnOffsetCommitTopic,
};

const BY_ID_SINCE: i16 = 6;
const JOINS_SINCE: i16 = 5;
/// The first version whose clients understand TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_SINCE: i16 = 4;

pub(crate) async fn handle(
    groups: Groups<'_>,
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<TxnOffsetCommitResponse, WireError> {
    let mut body = read::<TxnOffsetCommitRequest>(request)?;
    let authorizer = transactions.authorizer(request);
    let may = authorizer
        .transactional_id(Operation::Write, &body.transactional_id)
        .and_then(|()| authorizer.group(Operation::Read, &body.group_id));
    if let Err(error) = may {
        let mut response = refused(&body, error);
        for (refused, topic) in response.topics.iter_mut().zip(&body.topics) {
            refused.topic_id = topic.topic_id;
        }
        return Ok(response);
    }
    if request.version < BY_ID_SINCE {
        return Ok(commit_by_name(groups, transactions, request, body).await);
    }
    let (image, mut slice) = (transactions.image(), Slice::begin());
    let mut unknown = Vec::new();
    for mut topic in std::mem::take(&mut body.topics) {
        match image.by_id.get(&topic.topic_id) {
            Some(known) => {
                topic.name = known.name.to_string();
                body.topics.push(topic);
            }
            None => unknown.push(TopicErrors {
                topic_id: topic.topic_id,
                ..errors_of(&topic, ErrorCode::UnknownTopicId)
            }),
        }
        slice.yield_if_over().await;
    }
    let mut response = commit_by_name(groups, transactions, request, body).await;
    for topic in &mut response.topics {
        topic.topic_id = image.topic(&topic.name).map_or(TopicId::ZERO, |known| known.id);
        slice.yield_if_over().await;
    }
    response.topics.extend(unknown);
    Ok(response)
}

async fn commit_by_name(
    groups: Groups<'_>,
    transactions: Transactions<'_>,
    request: &Request,
    mut body: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let authorizer = transactions.authorizer(request);
    let not_read = authorizer.remove_denied(&mut body.topics, |authorizer, topic| {
        authorizer.topic(Operation::Read, &topic.name)
    });
    let not_read: Vec<_> = not_read.iter().map(|(topic, error)| errors_of(topic, *error)).collect();
    let (asked, image) = (Rc::new(body), transactions.image());
    let is_there = |topic: &TxnOffsetCommitTopic| {
        topic.partitions.iter().any(|p| image.has(&topic.name, p.partition_index))
    };
    let (mut any_is_there, mut slice) = (false, Slice::begin());
    for topic in &asked.topics {
        any_is_there |= is_there(topic);
        slice.yield_if_over().await;
    }
    if !any_is_there {
        // No partition exists, so the offsets partition is not added to the transaction.
        let mut response = refused(&asked, ErrorCode::UnknownTopicOrPartition);
        response.topics.extend(not_read);
        return response;
    }
    let joins = request.version >= JOINS_SINCE;
    let version = if joins { ClientVersion::V2 } else { ClientVersion::V1 };
    let committed = commit(groups, transactions, &asked, version, request.version).await;
    let mut response = committed.unwrap_or_else(|error| refused(&asked, error));
    // An unknown partition gets this error, regardless of any other.
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            if !image.has(&topic.name, partition.partition_index) {
                partition.error_code = ErrorCode::UnknownTopicOrPartition.code();
            }
        }
    }
    response.topics.extend(not_read);
    response
}

async fn commit(
    groups: Groups<'_>,
    transactions: Transactions<'_>,
    request: &Rc<TxnOffsetCommitRequest>,
    version: ClientVersion,
    api_version: i16,
) -> Result<TxnOffsetCommitResponse, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let of = |topic: &TxnOffsetCommitTopic| {
        let fixed_bytes = request.group_id.len() + topic.name.len() + RECORD_BYTES;
        let metadata =
            |p: &TxnOffsetCommitPartition| p.committed_metadata.as_ref().map_or(0, String::len);
        topic.partitions.iter().map(|p| fixed_bytes + metadata(p)).sum::<usize>()
    };
    if request.topics.iter().map(of).sum::<usize>() > COMMIT_BYTES_MAX {
        return Err(ErrorCode::InvalidCommitOffsetSize);
    }
    if request.transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    let id = groups.partition_for(&request.group_id).await?;
    let target = Target { index: 0, id, producer };
    let verifications = transactions.verify(&request.transactional_id, vec![target], version).await;
    let for_client = |error| match error {
        ErrorCode::InvalidTxnState if api_version >= ABORTABLE_SINCE => {
            ErrorCode::TransactionAbortable
        }
        // The client addresses a coordinator, so partition errors are mapped to coordinator errors.
        ErrorCode::NotLeaderOrFollower => ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::KafkaStorageError
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas => ErrorCode::CoordinatorNotAvailable,
        other => other,
    };
    let guard = verifications.of(0).map_err(for_client)?;
    let for_coordinator = TxnOffsetCommitRequest::clone(request);
    let step = move |here: StepContext<'_>, coordinator: &mut GroupCoordinator, now| {
        let mut response = coordinator.commit_in_transaction(now, &for_coordinator, &here.topics());
        if api_version >= BY_ID_SINCE {
            coordinator.refine_generation_errors(&for_coordinator.group_id, &mut response);
        }
        response
    };
    groups.step_in_transaction(&request.group_id, producer, guard, step).await
}

fn refused(request: &TxnOffsetCommitRequest, error: ErrorCode) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| errors_of(topic, error));
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

fn errors_of(topic: &TxnOffsetCommitTopic, error: ErrorCode) -> TopicErrors {
    let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
    TopicErrors::new(&topic.name, indexes.map(|index| (index, error)))
}
