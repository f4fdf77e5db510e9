//! InitializeShareGroupState 0 (KIP-932), which a group coordinator sends.

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse, ShareStatePartitionResult,
    ShareStateTopicResult,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<InitializeShareGroupStateResponse, WireError> {
    let body = read::<InitializeShareGroupStateRequest>(request)?;
    let mut results = Vec::new();
    for topic in body.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let key = Shares::key(&body.group_id, topic.topic_id, one.partition);
            let partition = one.partition;
            let step = shares.write_step(key, move |states, key, now| {
                states.initialize(now, key, one.state_epoch, one.start_offset);
            });
            let done = step.await;
            let error = done.err();
            partitions.push(ShareStatePartitionResult {
                partition,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
            });
        }
        results.push(ShareStateTopicResult { topic_id: topic.topic_id, partitions });
    }
    Ok(InitializeShareGroupStateResponse { results })
}
