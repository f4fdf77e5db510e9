//! ReadShareGroupStateSummary 0-1 (KIP-932), which a group coordinator sends: v1 delivery complete
//! count (KIP-1226).

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use wire::WireError;
use wire::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, StateSummaryPartition,
    StateSummaryTopic,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<ReadShareGroupStateSummaryResponse, WireError> {
    let body = read::<ReadShareGroupStateSummaryRequest>(request)?;
    let mut results = Vec::new();
    for topic in body.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let partition = one.partition;
            let key = Shares::key(&body.group_id, topic.topic_id, partition);
            let nothing =
                StateSummaryPartition { partition, start_offset: -1, ..Default::default() };
            let found = shares.step(key, |states, key, _| {
                let state = states.read(key)?;
                Some((state.state_epoch, state.leader_epoch, state.start_offset, state.completed))
            });
            partitions.push(match found.await {
                Ok(Some((state_epoch, leader_epoch, start_offset, delivery_complete_count))) => {
                    StateSummaryPartition {
                        state_epoch,
                        leader_epoch,
                        start_offset,
                        delivery_complete_count,
                        ..nothing
                    }
                }
                Ok(None) => nothing,
                Err(error) => StateSummaryPartition {
                    error_code: error.code(),
                    error_message: Some(error.meaning().to_owned()),
                    ..nothing
                },
            });
        }
        results.push(StateSummaryTopic { topic_id: topic.topic_id, partitions });
    }
    Ok(ReadShareGroupStateSummaryResponse { results })
}
