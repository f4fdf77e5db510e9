//! EndTxn 0-5: v2 PRODUCER_FENCED, v3 flexible, v5 an epoch bump with each transaction (KIP-890).
//!
//! The outcome is durable before the broker responds. The markers usually are too, so that the
//! client's next request finds them.

use crate::api::context::Transactions;
use crate::coordinators::transactions::fenced_since;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use coordinator::ClientVersion;
use model::{ErrorCode, Producer, ProducerId};
use wire::WireError;
use wire::messages::{EndTxnRequest, EndTxnResponse};

const PRODUCER_FENCED_SINCE: i16 = 2;
const EPOCH_BUMPED_SINCE: i16 = 5;

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<EndTxnResponse, WireError> {
    let body = read::<EndTxnRequest>(request)?;
    let bumps = request.version >= EPOCH_BUMPED_SINCE;
    let version = if bumps { ClientVersion::V2 } else { ClientVersion::V1 };
    let authorizer = transactions.authorizer(request);
    let ended = match authorizer.transactional_id(Operation::Write, &body.transactional_id) {
        Ok(()) => end(transactions, body, version).await,
        Err(error) => Err(error),
    };
    let response = match ended {
        Ok(producer) => EndTxnResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            ..Default::default()
        },
        Err(error) => EndTxnResponse {
            error_code: fenced_since(PRODUCER_FENCED_SINCE, request.version, error).code(),
            ..Default::default()
        },
    };
    Ok(response)
}

async fn end(
    transactions: Transactions<'_>,
    request: EndTxnRequest,
    version: ClientVersion,
) -> Result<Producer, ErrorCode> {
    let id = request.transactional_id;
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    transactions.end(&id, producer, request.committed, version).await
}
