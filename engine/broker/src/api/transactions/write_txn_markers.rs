//! WriteTxnMarkers 1-2: another broker's coordinator ends a transaction here, or an operator aborts
//! a hanging one (KIP-664).

use crate::api::context::Partitions;
use crate::api::request_log::{admin_change, is_from_broker};
use crate::network::request::Request;
use crate::shard::response::read;
use config::logging::event;
use metadata::image::MetadataImage;
use model::{ErrorCode, Marker, Producer, ProducerId};
use runtime::Slice;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    TopicErrors, WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// The number of a request's topics that wait for their commits concurrently. Kafka's coordinators
/// send the markers of all producers in one request, and send the next only after its response.
const CONCURRENT_TOPICS: usize = 64;

pub(crate) async fn handle(
    partitions: Partitions<'_>,
    request: &Request,
) -> Result<WriteTxnMarkersResponse, WireError> {
    let body = read::<WriteTxnMarkersRequest>(request)?;
    let (image, is_from_client) = (&partitions.image(), !is_from_broker(partitions, request));
    let unanswered = |marker: &WritableTxnMarker| vec![TopicErrors::default(); marker.topics.len()];
    let mut markers: Vec<_> = body.markers.iter().map(unanswered).collect();
    let (mut begun, mut slice) = (Vec::new(), Slice::begin());
    for (marker, results) in body.markers.iter().zip(&mut markers) {
        for (topic, reported) in marker.topics.iter().zip(results) {
            let marked = mark(partitions, image, marker, topic, is_from_client);
            begun.push(async move { *reported = marked.await });
            if begun.len() == CONCURRENT_TOPICS {
                runtime::all(std::mem::take(&mut begun)).await;
                slice.yield_if_over().await;
            }
        }
    }
    runtime::all(begun).await;
    // Kafka's coordinator may list a producer twice, but reads only its last result. The results
    // are therefore merged by producer.
    let mut by_producer: BTreeMap<i64, Vec<TopicErrors>> = BTreeMap::new();
    for (marker, results) in body.markers.iter().zip(markers) {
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

async fn mark(
    partitions: Partitions<'_>,
    image: &MetadataImage,
    requested: &WritableTxnMarker,
    topic: &WritableTxnMarkerTopic,
    is_from_client: bool,
) -> TopicErrors {
    let marker = Marker {
        producer: Producer {
            id: ProducerId(requested.producer_id),
            epoch: requested.producer_epoch,
        },
        commit: requested.transaction_result,
        coordinator_epoch: requested.coordinator_epoch,
    };
    let decided_ms = Some(requested.decided_ms).filter(|ms| *ms >= 0);
    let marker = (marker, decided_ms.unwrap_or_else(runtime::clock::unix_ms));
    let known = |index: &i32| image.topic(&topic.name)?.partition(*index);
    let found: Vec<_> = topic.partition_indexes.iter().filter_map(known).collect();
    let sender = (requested.transaction_version, is_from_client);
    let mut results = partitions.write_markers(marker, sender, found).await.into_iter();
    let one = |index: &i32| {
        let result = match known(index) {
            Some(_) => results.next().expect("each known partition has a result"),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
        (*index, result.err().unwrap_or(ErrorCode::None))
    };
    TopicErrors::new(&topic.name, topic.partition_indexes.iter().map(one))
}
