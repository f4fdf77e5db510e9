//! DeleteRecords 0-2 (KIP-107). The broker responds once the new log start offset is durable on all
//! ISR members.

use crate::api::context::{Elements, Partitions};
use crate::api::request_log::admin_change;
use crate::network::request::Request;
use crate::remote_storage::record_deletion::Deletion;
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

/// Validates one partition of a DeleteRecords request.
fn check(
    topic: Option<&TopicImage>,
    requested: &DeleteRecordsPartition,
) -> Result<(TopicPartition, Deletion), ErrorCode> {
    let known = topic.and_then(|topic| Some((topic, topic.partition(requested.partition_index)?)));
    let (topic, id) = known.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    let below = Some(Offset(requested.offset)).filter(|offset| offset.0 != HIGH_WATERMARK);
    Ok((id, Deletion { below, only_compacts: topic.only_compacts }))
}

pub(crate) async fn handle(
    held: Partitions<'_>,
    request: &Request,
) -> Result<DeleteRecordsResponse, WireError> {
    let body = read::<DeleteRecordsRequest>(request)?;
    let (image, authorizer) = (held.image(), held.authorizer(request));
    let requested = dedup_keeping_last(body.topics).await;
    let (mut deletions, mut slice) = (Vec::new(), Slice::begin());
    for topic in &requested {
        let may = authorizer.topic(Operation::Delete, &topic.name);
        let known = image.topic(&topic.name).map(|topic| &**topic);
        deletions.extend(topic.partitions.iter().map(|it| may.and_then(|()| check(known, it))));
        slice.yield_if_over().await;
    }
    let deleted = held.delete_records(deletions.clone()).await;
    let names = requested.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (&topic.name, partition.partition_index))
    });
    for ((topic, index), deleted) in names.zip(&deleted) {
        if let Some(offsets) = deleted.as_ref().ok().filter(|offsets| !offsets.is_empty()) {
            let (name, start) = (format!("{topic}-{index}"), offsets.end);
            admin_change(
                request,
                event!("Deleted records.", partition = name, before_offset = start),
            );
            slice.yield_if_over().await;
        }
    }
    let starts = deletions.into_iter().zip(deleted).map(|(it, deleted)| Ok((it?.0, deleted?.end)));
    let starts: Elements<(TopicPartition, Offset)> = starts.collect();
    let until = clock::now() + Duration::from_millis(body.timeout_ms.max(0) as u64);
    let replicated = match image.has_peers() {
        true => held.until_deleted(starts.clone(), until).await,
        false => starts.iter().map(|start| start.map(drop)).collect(),
    };
    let mut results = starts.into_iter().zip(replicated);
    let topic = |topic: DeleteRecordsTopic| {
        let results = topic.partitions.iter().zip(&mut results);
        let partitions = results.map(|(requested, (start, result))| DeleteRecordsPartitionResult {
            partition_index: requested.partition_index,
            low_watermark: start.map_or(-1, |(_, start)| start.0),
            error_code: result.err().unwrap_or(ErrorCode::None).code(),
        });
        DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name }
    };
    let topics = requested.into_iter().map(topic).collect();
    Ok(DeleteRecordsResponse { topics, ..Default::default() })
}

/// Keeps only the last entry for each partition, and drops topics without partitions.
async fn dedup_keeping_last(requested: Vec<DeleteRecordsTopic>) -> Vec<DeleteRecordsTopic> {
    let mut offsets: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    let mut slice = Slice::begin();
    for topic in requested {
        slice.yield_if_over().await;
        if !topic.partitions.is_empty() {
            let partitions = topic.partitions.iter().map(|it| (it.partition_index, it.offset));
            offsets.entry(topic.name).or_default().extend(partitions);
        }
    }
    let topic = |(name, partitions): (String, BTreeMap<i32, i64>)| {
        let partition =
            |(partition_index, offset)| DeleteRecordsPartition { partition_index, offset };
        DeleteRecordsTopic { name, partitions: partitions.into_iter().map(partition).collect() }
    };
    offsets.into_iter().map(topic).collect()
}
