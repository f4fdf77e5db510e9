//! Finds the topics that the source's ACLs remove from its metadata.

use crate::replication::source::Source;
use client::{ClientError, Cluster, infer_hidden_topics};
use config::logging::warning;
use std::collections::BTreeSet;
use wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

/// Returns and logs the hidden topics in the log directories of the source's brokers that respond.
pub(super) async fn find(
    cluster: &mut Cluster,
    source: &Source,
) -> Result<Vec<String>, ClientError> {
    let request = DescribeLogDirsRequest::default();
    let responses = cluster.request_all::<_, DescribeLogDirsResponse>(&request).await;
    let log_dirs = responses.iter().filter_map(|(node, one)| Some((node.id, one.as_ref().ok()?)));
    let visible = BTreeSet::from_iter(source.topics.values().map(|topic| &*topic.name));
    let is_visible = |name: &str| visible.contains(name);
    let hidden =
        infer_hidden_topics(cluster, &Vec::from_iter(log_dirs), Vec::new(), is_visible).await?;
    let names = Vec::from_iter(hidden.into_iter().map(|topic| topic.name));
    if !names.is_empty() {
        warning!(
            "The source's ACLs hide topics, which the shadow does not copy.",
            count = names.len(),
            topics = names.join(",")
        );
    }
    Ok(names)
}
