//! Allocates blocks of producer IDs from the controller (KIP-730), one block ahead of use.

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

/// Requests a block of producer IDs from the controller whenever the shard has no spare block.
pub(crate) async fn prefetch_blocks(shard: Rc<Shard>) {
    loop {
        let ids = &shard.producer_ids;
        ids.changed.until(|| ids.wants_more().then_some(())).await;
        match allocate_block(&shard).await {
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

async fn allocate_block(shard: &Shard) -> Result<Range<i64>, ClientError> {
    let (broker_id, broker_epoch) = (shard.node.id().0, shard.node.broker_epoch());
    let request = AllocateProducerIdsRequest { broker_id, broker_epoch };
    let mut connection = controllers::open(shard).await?;
    let response: AllocateProducerIdsResponse = connection.request(&request).await?;
    let (first, count) = (response.producer_id_start, i64::from(response.producer_id_len));
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None if count > 0 && first >= 0 => Ok(first..first.saturating_add(count)),
        error => Err(error.into()),
    }
}
