//! Infers the topics that the ACLs remove from a client's metadata without an error.

use crate::cluster::Cluster;
use crate::error::ClientError;
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{DescribeLogDirsResponse, HiddenTopic};

/// Returns the topics that this client may not describe, among those in the log directories of
/// these brokers and the `guesses`. `is_visible` selects the topics of the client's metadata.
///
/// # Errors
/// The Metadata request fails.
pub async fn infer_hidden_topics(
    cluster: &mut Cluster,
    log_dirs: &[(i32, &DescribeLogDirsResponse)],
    guesses: Vec<HiddenTopic>,
    is_visible: impl Fn(&str) -> bool,
) -> Result<Vec<HiddenTopic>, ClientError> {
    let mut holders: BTreeMap<String, BTreeSet<i32>> =
        guesses.into_iter().map(|one| (one.name, BTreeSet::from_iter(one.brokers))).collect();
    for (id, response) in log_dirs {
        for topic in response.results.iter().flat_map(|dir| &dir.topics) {
            holders.entry(topic.name.clone()).or_default().insert(*id);
        }
    }
    holders.retain(|name, _| !is_visible(name));
    // A topic may also be absent because it is being created or deleted.
    let mut topics = cluster.metadata(Some(holders.keys().cloned().collect())).await?.topics;
    topics.retain(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code());
    let denied = topics.into_iter().filter_map(|topic| holders.remove_entry(&topic.name?));
    Ok(denied.map(|(name, ids)| HiddenTopic { name, brokers: Vec::from_iter(ids) }).collect())
}
