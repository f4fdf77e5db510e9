//! Producer ids of the cluster: the controllers give them out in blocks (KIP-730), one ahead of what is used.

use crate::cluster::controllers;
use crate::shard::shard::Shard;
use client::ClientError;
use config::logging::warning;
use model::ErrorCode;
use runtime::timer;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use wire::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

const RETRY: Duration = Duration::from_millis(200);

/// Asks for a block whenever there is none ahead, for ever.
pub(crate) async fn ask_for_ever(shard: Rc<Shard>) {
    loop {
        let ids = &shard.producer_ids;
        ids.changed.until(|| ids.wants_more().then_some(())).await;
        match ask(&shard).await {
            Ok(block) => ids.give(block),
            Err(why) => {
                warning!(
                    "Failed to allocate producer IDs from the controller; retrying.",
                    error = why
                );
                controllers::forget(&shard);
                timer::sleep(RETRY).await;
            }
        }
    }
}

async fn ask(shard: &Shard) -> Result<Range<i64>, ClientError> {
    let (broker_id, broker_epoch) = (shard.node.id().0, shard.node.broker_epoch());
    let request = AllocateProducerIdsRequest { broker_id, broker_epoch };
    let mut connection = controllers::open(shard).await?;
    let answer: AllocateProducerIdsResponse = connection.ask(&request).await?;
    let (first, count) = (answer.producer_id_start, i64::from(answer.producer_id_len));
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None if count > 0 && first >= 0 => Ok(first..first.saturating_add(count)),
        error => Err(error.into()),
    }
}
