//! InitProducerId 0-5: v2 flexible, v3 an epoch bump for an existing producer ID (KIP-360), v4
//! PRODUCER_FENCED, v5 KIP-890.

use crate::api::context::Transactions;
use crate::api::request_log::{audit_admin_change, audit_first_change};
use crate::coordinators::transactions::fenced_since;
use crate::network::request::Request;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use model::{ErrorCode, Producer, ProducerId};
use wire::WireError;
use wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

const PRODUCER_FENCED_SINCE: i16 = 4;

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
) -> Result<InitProducerIdResponse, WireError> {
    let body = read::<InitProducerIdRequest>(request)?;
    let authorizer = transactions.authorizer(request);
    let may = match &body.transactional_id {
        Some(id) => authorizer.transactional_id(Operation::Write, id),
        None => authorizer.idempotent_write(),
    };
    let begun = match may {
        Ok(()) => init(transactions, request, body).await,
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
    sender: &Request,
    request: InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    if request.producer_id.is_some() != request.producer_epoch.is_some() {
        return Err(ErrorCode::InvalidRequest);
    }
    let Some(id) = request.transactional_id else {
        // An idempotent producer always gets a new ID, so there is no epoch to bump and no producer
        // to fence.
        return Ok(Producer { id: transactions.take_producer_id()?, epoch: 0 });
    };
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let stated = request.producer_id.zip(request.producer_epoch);
    let has = stated.map(|(id, epoch)| Producer { id: ProducerId(id), epoch });
    let (name, timeout_ms) = (id.clone(), request.transaction_timeout_ms);
    let step = transactions.step(&id, move |here, coordinator, now| {
        let fresh = here.take_producer_id()?;
        let was_ending = coordinator.is_ending(&name);
        let result = coordinator.init_producer_id(now, &name, timeout_ms, has, fresh);
        Ok::<_, ErrorCode>((result, !was_ending && coordinator.is_ending(&name)))
    });
    let (result, has_aborted) = step.await??;
    if has_aborted && has.is_none() {
        let text = event!("Fenced a producer and aborted its transaction.", transactional_id = id);
        audit_admin_change(sender, text);
    } else if has.is_none() && result.is_ok_and(|producer| producer.epoch > 0) {
        let text = || event!("Fenced the earlier producers of an ID.", transactional_id = id);
        audit_first_change(sender, &id, text);
    }
    result
}
