//! InitializeShareGroupState 0 (KIP-932), which a group coordinator sends.

use crate::api::context::Shares;
use crate::api::shares::state_results::topic_result;
use crate::network::request::Request;
use crate::shard::response::read;
use wire::WireError;
use wire::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};

pub(crate) async fn handle(
    shares: Shares<'_>,
    request: &Request,
) -> Result<InitializeShareGroupStateResponse, WireError> {
    let body = read::<InitializeShareGroupStateRequest>(request)?;
    let group = body.group_id.as_str().into();
    let keyed = body.topics.iter().flat_map(|topic| {
        let key = |partition| Shares::key(&group, topic.topic_id, partition);
        topic
            .partitions
            .iter()
            .map(move |one| (key(one.partition), (one.state_epoch, one.start_offset)))
    });
    let done = shares.write_each(keyed, |states, key, now, (state_epoch, start_offset)| {
        states.initialize(now, key, state_epoch, start_offset);
        Ok(())
    });
    let mut done = done.await.into_iter();
    let results = body.topics.iter().map(|topic| {
        topic_result(
            topic.topic_id,
            topic.partitions.iter().map(|one| one.partition).zip(&mut done),
        )
    });
    Ok(InitializeShareGroupStateResponse { results: results.collect() })
}
