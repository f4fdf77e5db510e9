//! InitProducerId 0-5: v2 flexible, v3 another epoch of an id that one has (KIP-360), v4
//! PRODUCER_FENCED, v5 KIP-890.

use crate::api::context::Transactions;
use crate::coordinators::transactions::fenced_since;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use model::{ErrorCode, Producer, ProducerId};
use wire::WireError;
use wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

const PRODUCER_FENCED_SINCE: i16 = 4;

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<InitProducerIdResponse, WireError> {
    let asked = read::<InitProducerIdRequest>(request)?;
    let authorizer = transactions.authorizer(request);
    let may = match &asked.transactional_id {
        Some(id) => authorizer.transactional_id(Operation::Write, id),
        None => authorizer.write_anywhere(),
    };
    let begun = match may {
        Ok(()) => init(transactions, asked).await,
        Err(error) => Err(error),
    };
    let response = match begun {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            ..Default::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: fenced_since(PRODUCER_FENCED_SINCE, request.version, error).code(),
            ..Default::default()
        },
    };
    Ok(response)
}

async fn init(
    transactions: Transactions<'_>,
    asked: InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    if asked.producer_id.is_some() != asked.producer_epoch.is_some() {
        return Err(ErrorCode::InvalidRequest);
    }
    let Some(id) = asked.transactional_id else {
        // Nobody else can have the id: there is nothing to bump or fence.
        return Ok(Producer { id: transactions.take_producer_id()?, epoch: 0 });
    };
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let stated = asked.producer_id.zip(asked.producer_epoch);
    let has = stated.map(|(id, epoch)| Producer { id: ProducerId(id), epoch });
    let (name, timeout_ms) = (id.clone(), asked.transaction_timeout_ms);
    let step = transactions.step(&id, move |here, coordinator, now| {
        let fresh = here.take_producer_id()?;
        coordinator.init_producer_id(now, &name, timeout_ms, has, fresh)
    });
    step.await?
}
