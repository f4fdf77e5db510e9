//! Finds the topics that the source's ACLs remove from its metadata.

use crate::replication::source::Source;
use client::{ClientError, Cluster};
use config::logging::warning;
use model::ErrorCode;
use std::collections::BTreeSet;
use wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

/// Returns and logs the hidden topics in the log directories of the source's brokers that respond.
pub(super) async fn find(
    cluster: &mut Cluster,
    source: &Source,
) -> Result<Vec<String>, ClientError> {
    let request = DescribeLogDirsRequest::default();
    let responses = cluster.request_all::<_, DescribeLogDirsResponse>(&request).await;
    let dirs = responses.into_iter().flat_map(|(_, response)| response).flat_map(|one| one.results);
    let mut absent: BTreeSet<String> =
        dirs.flat_map(|dir| dir.topics).map(|topic| topic.name).collect();
    source.topics.values().for_each(|topic| _ = absent.remove(&*topic.name));
    // A topic may also be absent because it is being created or deleted.
    let mut topics = cluster.metadata(Some(Vec::from_iter(absent))).await?.topics;
    topics.retain(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code());
    let names: Vec<String> = topics.into_iter().filter_map(|topic| topic.name).collect();
    if !names.is_empty() {
        warning!(
            "The source's ACLs hide topics, which the shadow does not copy.",
            count = names.len(),
            topics = names.join(",")
        );
    }
    Ok(names)
}
