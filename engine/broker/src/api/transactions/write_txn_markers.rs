//! WriteTxnMarkers 1-2: how a coordinator elsewhere ends a transaction here, and an operator one that hangs (KIP-664).

use crate::api::context::Partitions;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::image::MetadataImage;
use model::{ErrorCode, Marker, Producer, ProducerId};
use runtime::Slice;
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    TopicErrors, WritableTxnMarker, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// So many topics of a request wait for their commits together: Apache Kafka's coordinators send the markers of all
/// producers in one request, and the next one when that is answered.
const AT_A_TIME: usize = 64;

pub(crate) async fn handle(
    partitions: Partitions<'_>,
    request: &Request,
) -> Result<WriteTxnMarkersResponse, WireError> {
    let asked = read::<WriteTxnMarkersRequest>(request)?;
    let image = &partitions.image();
    let unanswered = |marker: &WritableTxnMarker| vec![TopicErrors::default(); marker.topics.len()];
    let mut markers: Vec<_> = asked.markers.iter().map(unanswered).collect();
    let (mut begun, mut slice) = (Vec::new(), Slice::begin());
    for (marker, told) in asked.markers.iter().zip(&mut markers) {
        for (topic, told) in marker.topics.iter().zip(told) {
            begun.push(async move { *told = mark(partitions, image, marker, topic).await });
            if begun.len() == AT_A_TIME {
                runtime::all(std::mem::take(&mut begun)).await;
                slice.rest().await;
            }
        }
    }
    runtime::all(begun).await;
    // Apache Kafka's coordinator may name a producer twice, and reads only the last result of each.
    let mut by_producer: BTreeMap<i64, Vec<TopicErrors>> = BTreeMap::new();
    for (marker, told) in asked.markers.iter().zip(markers) {
        by_producer.entry(marker.producer_id).or_default().extend(told);
        slice.rest().await;
    }
    let result = |(producer_id, topics)| WritableTxnMarkerResult { producer_id, topics };
    Ok(WriteTxnMarkersResponse { markers: by_producer.into_iter().map(result).collect() })
}

async fn mark(
    partitions: Partitions<'_>,
    image: &MetadataImage,
    asked: &WritableTxnMarker,
    topic: &WritableTxnMarkerTopic,
) -> TopicErrors {
    let marker = Marker {
        producer: Producer { id: ProducerId(asked.producer_id), epoch: asked.producer_epoch },
        commit: asked.transaction_result,
        coordinator_epoch: asked.coordinator_epoch,
    };
    let decided_ms = Some(asked.decided_ms).filter(|ms| *ms >= 0);
    let marker = (marker, decided_ms.unwrap_or_else(runtime::clock::unix_ms));
    let known = |index: &i32| image.topic(&topic.name)?.partition(*index);
    let found: Vec<_> = topic.partition_indexes.iter().filter_map(known).collect();
    let mut results = partitions.mark(marker, asked.transaction_version, found).await.into_iter();
    let one = |index: &i32| {
        let result = match known(index) {
            Some(_) => results.next().expect("a result for each that is known"),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
        (*index, result.err().unwrap_or(ErrorCode::None))
    };
    TopicErrors::new(&topic.name, topic.partition_indexes.iter().map(one))
}
