//! AddOffsetsToTxn 0-4: v2 PRODUCER_FENCED, v3 flexible, v4 KIP-890. A group's offsets are records
//! of its partition of `__consumer_offsets`, which joins the transaction like any other.

use crate::api::context::{Groups, Transactions};
use crate::coordinators::transactions::fenced_since;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::ClientVersion;
use metadata::topic_settings::OFFSETS_TOPIC;
use model::{ErrorCode, Producer, ProducerId};
use wire::WireError;
use wire::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

const PRODUCER_FENCED_SINCE: i16 = 2;

pub(crate) async fn handle(
    groups: Groups<'_>,
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<AddOffsetsToTxnResponse, WireError> {
    let body = read::<AddOffsetsToTxnRequest>(request)?;
    let authorizer = groups.authorizer(request);
    let may = authorizer
        .transactional_id(Operation::Write, &body.transactional_id)
        .and_then(|()| authorizer.group(Operation::Read, &body.group_id));
    let added = match may {
        Ok(()) => add(groups, transactions, body).await,
        Err(error) => Err(error),
    };
    let error = added.err().unwrap_or(ErrorCode::None);
    let error_code = fenced_since(PRODUCER_FENCED_SINCE, request.version, error).code();
    Ok(AddOffsetsToTxnResponse { error_code, ..Default::default() })
}

async fn add(
    groups: Groups<'_>,
    transactions: Transactions<'_>,
    request: AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    if request.transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let id = groups.partition_for(&request.group_id).await?;
    let partitions = [(OFFSETS_TOPIC.to_owned(), id.partition.0)];
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    let id = request.transactional_id.clone();
    let added = transactions.step(&request.transactional_id, move |_, coordinator, now| {
        coordinator.add_partitions(now, &id, producer, &partitions, ClientVersion::V1)
    });
    added.await?
}
