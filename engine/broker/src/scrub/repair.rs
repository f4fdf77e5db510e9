//! Repairs a corrupt range that the scrubber has found from the bucket, or marks it for a repair
//! from another replica.

use crate::error::BrokerError;
use crate::partitions::hosted_partition::HostedPartition;
use crate::remote_storage::reads;
use crate::shard::shard::Shard;
use config::logging::{event, warning};
use model::TopicPartition;
use remote_storage::Chunk;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use storage::{Corruption, Refilled};

/// The longest run of corrupt bytes that is repaired from the bucket.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Repairs a corrupt range from the bucket, or leaves the log marked as corrupt so that
/// `replication::repair` fetches the range from another replica. Only the scrubber's next check
/// shows the result. It runs on the shard that owns the partition.
pub(super) async fn attempt(shard: &Rc<Shard>, id: TopicPartition, corruption: &Corruption) {
    let Some(hosted) = shard.replica(id) else { return };
    // The mark may be gone before `replication::repair` sees it, and only that task ends the wait.
    shard.membership.awaiting_repair.borrow_mut().extend(hosted.awaits_repair().then_some(id));
    let is_own_mark = hosted.log.mark_for_repair(corruption);
    if shard.is_tiered(id) {
        match from_bucket(shard, &hosted).await {
            Ok(()) => return hosted.rebuild_aborted_transactions().await,
            Err(why) => {
                hosted.warn_limited(&event!(
                    "Cannot repair corrupt data from the bucket.",
                    error = why
                ));
            }
        }
    }
    let image = shard.image();
    let placed = image.by_id.get(&id.topic_id).and_then(|topic| topic.placed(id.partition.0));
    if is_own_mark && placed.is_none_or(|placed| placed.replicas.len() < 2) {
        hosted.log.unmark_for_repair();
    }
}

async fn from_bucket(shard: &Rc<Shard>, hosted: &HostedPartition) -> Result<(), BrokerError> {
    let log = &hosted.log;
    let Some(from) = log.corrupt_from().await? else {
        return Ok(());
    };
    let (mut batches, mut next) = (Vec::new(), from);
    while batches.len() < BYTES_MAX {
        let chunk = reads::load(shard, hosted.id, next)
            .await
            .map_err(|why| BrokerError::Unavailable(why.to_string()))?;
        for batch in Chunk::batches(&chunk.bytes).filter(|batch| batch.last_offset() >= next) {
            batches.extend_from_slice(batch.bytes());
        }
        match log.refill(&batches).await? {
            Refilled::Bytes(bytes) => {
                shard.node.cluster.refilled_bytes.fetch_add(bytes, Relaxed);
                warning!(
                    "Repaired corrupt data from the bucket; check this disk.",
                    partition = hosted.name,
                    offset = from,
                    bytes = bytes
                );
                // `corrupt_from` clears the log's corruption mark once the batches verify.
                return log.corrupt_from().await.map(drop).map_err(BrokerError::from);
            }
            Refilled::NeedsMore(lacked) if lacked > next => next = lacked,
            Refilled::Later => {
                return Err(BrokerError::Unavailable(
                    "a write to the corrupt range is in progress".to_owned(),
                ));
            }
            _ => {
                return Err(BrokerError::Corrupt(
                    "the bucket's batches do not match the corrupt range".to_owned(),
                ));
            }
        }
    }
    Err(BrokerError::Corrupt(format!("more than {BYTES_MAX} consecutive bytes are corrupt")))
}
