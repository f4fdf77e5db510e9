//! DeleteShareGroupState 0 (KIP-932), which a group coordinator sends.

use crate::api::context::Shares;
use crate::network::request::Request;
use crate::shard::response::read;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, ShareStatePartitionResult,
    ShareStateTopicResult,
};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<DeleteShareGroupStateResponse, WireError> {
    let body = read::<DeleteShareGroupStateRequest>(request)?;
    let mut results = Vec::new();
    for topic in body.topics {
        let mut partitions = Vec::new();
        for one in topic.partitions {
            let key = Shares::key(&body.group_id, topic.topic_id, one.partition);
            let partition = one.partition;
            let done = shares.step(key, |states, key, _| states.delete(key)).await;
            let error = done.err();
            partitions.push(ShareStatePartitionResult {
                partition,
                error_code: error.unwrap_or(ErrorCode::None).code(),
                error_message: error.map(|error| error.meaning().to_owned()),
            });
        }
        results.push(ShareStateTopicResult { topic_id: topic.topic_id, partitions });
    }
    Ok(DeleteShareGroupStateResponse { results })
}
