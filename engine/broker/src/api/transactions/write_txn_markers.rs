//! WriteTxnMarkers 1-2: another broker's coordinator ends a transaction here, or an operator aborts
//! a hanging one (KIP-664).

use crate::api::context::Partitions;
use crate::api::request_log::{admin_change, is_from_broker};
use crate::coordinators::transactions::MarkerWrite;
use crate::network::request::Request;
use crate::shard::response::read;
use config::logging::event;
use model::{ErrorCode, Marker, Producer, ProducerId};
use runtime::Slice;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    TopicErrors, WritableTxnMarker, WritableTxnMarkerResult, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

pub(crate) async fn handle(
    partitions: Partitions<'_>,
    request: &Request,
) -> Result<WriteTxnMarkersResponse, WireError> {
    let body = read::<WriteTxnMarkersRequest>(request)?;
    let (image, is_from_client) = (partitions.image(), !is_from_broker(partitions, request));
    let (mut writes, mut slice) = (Vec::new(), Slice::begin());
    for marker in &body.markers {
        let write = marker_write(partitions, marker, is_from_client);
        for topic in &marker.topics {
            let known = image.topic(&topic.name);
            writes.extend(topic.partition_indexes.iter().map(|index| {
                let id = known.and_then(|topic| topic.partition(*index));
                Ok((id.ok_or(ErrorCode::UnknownTopicOrPartition)?, write))
            }));
            slice.yield_if_over().await;
        }
    }
    let written = partitions.write_markers(writes).await.into_iter();
    let mut errors = written.map(|result| result.err().unwrap_or(ErrorCode::None));
    // Kafka's coordinator may list a producer twice, but reads only its last result. The results
    // are therefore merged by producer.
    let mut by_producer: BTreeMap<i64, Vec<TopicErrors>> = BTreeMap::new();
    for marker in &body.markers {
        let results = Vec::from_iter(marker.topics.iter().map(|topic| {
            TopicErrors::new(&topic.name, topic.partition_indexes.iter().copied().zip(&mut errors))
        }));
        results.iter().filter(|_| is_from_client).for_each(|topic| log(request, marker, topic));
        by_producer.entry(marker.producer_id).or_default().extend(results);
        slice.yield_if_over().await;
    }
    let result = |(producer_id, topics)| WritableTxnMarkerResult { producer_id, topics };
    Ok(WriteTxnMarkersResponse { markers: by_producer.into_iter().map(result).collect() })
}

fn log(request: &Request, marker: &WritableTxnMarker, topic: &TopicErrors) {
    let outcome = if marker.transaction_result { "Committed" } else { "Aborted" };
    for written in topic.partitions.iter().filter(|one| one.error_code == 0) {
        let text = event!(
            "{outcome} a transaction.",
            partition = format!("{}-{}", topic.name, written.partition_index),
            producer_id = marker.producer_id,
            producer_epoch = marker.producer_epoch
        );
        admin_change(request, text);
    }
}

fn marker_write(
    partitions: Partitions<'_>,
    requested: &WritableTxnMarker,
    is_from_client: bool,
) -> MarkerWrite {
    let marker = Marker {
        producer: Producer {
            id: ProducerId(requested.producer_id),
            epoch: requested.producer_epoch,
        },
        commit: requested.transaction_result,
        coordinator_epoch: requested.coordinator_epoch,
    };
    let decided_ms = Some(requested.decided_ms).filter(|ms| *ms >= 0);
    let writer = partitions.marker_origin(marker, requested.transaction_version, is_from_client);
    MarkerWrite { marker, decided_ms: decided_ms.unwrap_or_else(runtime::clock::unix_ms), writer }
}
