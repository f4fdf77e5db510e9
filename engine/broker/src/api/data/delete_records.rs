//! DeleteRecords 0-2 (KIP-107). The broker responds once the new log start offset is durable on all
//! ISR members.

use crate::api::context::Partitions;
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::remote_storage::awaited_upload::UPLOAD_TIMEOUT;
use crate::shard::response::read;
use auth::acl::Operation;
use config::logging::event;
use metadata::image::TopicImage;
use model::{ErrorCode, Offset, TopicPartition};
use runtime::{Slice, clock};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::WireError;
use wire::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult,
};

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// Whether a tiered partition has lost the records below an offset, and consumers cannot get past
/// them.
async fn is_lost(held: Partitions<'_>, id: TopicPartition, offset: i64) -> bool {
    let lost_below = held.inspect_replica(id, |hosted| hosted.tier.lost_below.get()).await;
    lost_below.is_ok_and(|below| (1..=below.0).contains(&offset))
}

/// Validates one partition of a DeleteRecords request. Returns the partition, and the offset to
/// delete up to, which is `None` for the high watermark.
async fn check(
    held: Partitions<'_>,
    topic: Option<&TopicImage>,
    requested: &DeleteRecordsPartition,
) -> Result<(TopicPartition, Option<Offset>), ErrorCode> {
    let known = topic.and_then(|topic| Some((topic, topic.partition(requested.partition_index)?)));
    let (topic, id) = known.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    // The deletion would change the latest value of a key.
    if topic.only_compacts && !is_lost(held, id, requested.offset).await {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok((id, Some(Offset(requested.offset)).filter(|offset| offset.0 != HIGH_WATERMARK)))
}

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
) -> Result<DeleteRecordsResponse, WireError> {
    let body = read::<DeleteRecordsRequest>(request)?;
    let (image, authorizer, started) = (held.image(), held.authorizer(request), clock::now());
    let (timeout, mut checked) = (Duration::from_millis(body.timeout_ms.max(0) as u64), Vec::new());
    for topic in dedup_keeping_last(body.topics).await {
        let (may, mut targets) = (authorizer.topic(Operation::Delete, &topic.name), Vec::new());
        for requested in &topic.partitions {
            let named = image.topic(&topic.name).map(|topic| &**topic);
            let target = async {
                may?;
                check(held, named, requested).await
            }
            .await;
            if let Ok((id, offset)) = target {
                // This only starts the upload, so that those of all partitions overlap.
                held.upload_below(id, offset, started).await;
            }
            targets.push(target);
        }
        checked.push((topic, targets));
    }
    let mut topics = Vec::new();
    for (topic, targets) in checked {
        let mut partitions = Vec::new();
        for (requested, target) in topic.partitions.iter().zip(targets) {
            let deleted = async {
                let (id, offset) = target?;
                held.upload_below(id, offset, started + UPLOAD_TIMEOUT).await;
                held.delete_records(id, offset).await
            };
            let deleted = deleted.await;
            let has_deleted = deleted.as_ref().is_ok_and(|offsets| !offsets.is_empty());
            let deleted = deleted.map(|offsets| offsets.end);
            if let (Ok(start), true) = (deleted, has_deleted) {
                let name = format!("{}-{}", topic.name, requested.partition_index);
                admin_change(
                    request,
                    event!("Deleted records.", partition = name, before_offset = start),
                );
            }
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: requested.partition_index,
                low_watermark: deleted.map_or(-1, |start| start.0),
                error_code: deleted.err().unwrap_or(ErrorCode::None).code(),
            });
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    // The followers delete from all partitions at the same time.
    let until = clock::now() + timeout;
    for topic in topics.iter_mut().filter(|_| image.has_peers()) {
        for done in topic.partitions.iter_mut().filter(|one| one.error_code == 0) {
            if let Some(id) =
                image.topic(&topic.name).and_then(|t| t.partition(done.partition_index))
                && let Err(error) = held.until_deleted(id, Offset(done.low_watermark), until).await
            {
                done.error_code = error.code();
            }
        }
    }
    Ok(DeleteRecordsResponse { topics, ..Default::default() })
}

/// Keeps only the last entry for each partition, and drops topics without partitions.
async fn dedup_keeping_last(requested: Vec<DeleteRecordsTopic>) -> Vec<DeleteRecordsTopic> {
    let mut offsets: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    let mut slice = Slice::begin();
    for topic in requested {
        slice.yield_if_over().await;
        for partition in topic.partitions {
            let of_topic = offsets.entry(topic.name.clone()).or_default();
            of_topic.insert(partition.partition_index, partition.offset);
        }
    }
    let topic = |(name, partitions): (String, BTreeMap<i32, i64>)| {
        let partition =
            |(partition_index, offset)| DeleteRecordsPartition { partition_index, offset };
        DeleteRecordsTopic { name, partitions: partitions.into_iter().map(partition).collect() }
    };
    offsets.into_iter().map(topic).collect()
}
