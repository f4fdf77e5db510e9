//! Gets an idempotent producer its ID, if it has no transaction coordinator.

use super::{BatchSender, Lane, RETRY};
use client::{ClientError, Connection};
use model::{ErrorCode, Producer, ProducerId};
use runtime::{clock, timer};
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

/// How long InitProducerId is retried. A cluster that has just started cannot allocate producer IDs
/// at first.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(30);

async fn request_producer_id(connection: &mut Connection) -> Result<Producer, ClientError> {
    let response: InitProducerIdResponse =
        connection.request(&InitProducerIdRequest::default()).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {
            Ok(Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch })
        }
        error => Err(connection.refusal("IdempotentWrite", "to the cluster", error)),
    }
}

impl BatchSender {
    /// Gets the producer ID of a producer without transactions. Any leader can allocate one, so
    /// the producers of a run start at different leaders, and try the next after a failure.
    pub(in crate::workers) async fn first_producer_id(self: &Rc<Self>) -> Result<Producer, String> {
        let (lanes, mut until) = (self.lanes.borrow().clone(), None);
        let mut attempt = self.producer.number;
        loop {
            let why = match self.producer_id_from(&lanes[attempt % lanes.len()]).await {
                Ok(producer) => return Ok(producer),
                Err(why) => why,
            };
            let until = *until.get_or_insert(clock::now() + PRODUCER_ID_TIMEOUT);
            if !why.is_retriable() || clock::now() > until {
                return Err(why.into());
            }
            attempt += 1;
            timer::sleep(RETRY).await;
        }
    }

    /// Requests a producer ID on a new connection, which then carries the leader's batches unless
    /// it has one.
    async fn producer_id_from(self: &Rc<Self>, lane: &Rc<Lane>) -> Result<Producer, ClientError> {
        let mut connection = Connection::open(&lane.address, &self.producer.args.client()).await?;
        let producer = request_producer_id(&mut connection).await?;
        if lane.link.borrow().is_none() {
            self.attach(lane, connection)?;
        }
        Ok(producer)
    }

    /// Gets a producer ID if the first request failed, or if the epochs are exhausted.
    pub(super) async fn renew_producer_id(self: &Rc<Self>, lane: &Rc<Lane>) -> Result<(), String> {
        let sequences = self.sequences.as_ref();
        if let Some(sequences) = sequences.filter(|all| all.borrow().needs_producer_id()) {
            // The box keeps this rare future out of the task that sends every request.
            let producer = Box::pin(self.producer_id_from(lane)).await?;
            sequences.borrow_mut().set_producer_id(producer);
        }
        Ok(())
    }
}
