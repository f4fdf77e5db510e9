//! DeleteShareGroupState 0 (KIP-932), which a group coordinator sends.

use crate::api::context::Shares;
use crate::api::shares::state_results::topic_result;
use crate::network::request::Request;
use crate::shard::response::read;
use wire::WireError;
use wire::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<DeleteShareGroupStateResponse, WireError> {
    let body = read::<DeleteShareGroupStateRequest>(request)?;
    let group = body.group_id.as_str().into();
    let keyed = body.topics.iter().flat_map(|topic| {
        let key = |partition| Shares::key(&group, topic.topic_id, partition);
        topic.partitions.iter().map(move |one| (key(one.partition), ()))
    });
    let done = shares.step_each(keyed, |states, key, _, ()| {
        states.delete(key);
        Ok(())
    });
    let mut done = done.await.into_iter();
    let results = body.topics.iter().map(|topic| {
        topic_result(
            topic.topic_id,
            topic.partitions.iter().map(|one| one.partition).zip(&mut done),
        )
    });
    Ok(DeleteShareGroupStateResponse { results: results.collect() })
}
