//! The sizes of replicas, as each broker reports them.

use crate::failures::format_error;
use crate::offsets::Partition;
use client::Cluster;
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

/// The bytes of each replica, by broker.
pub(crate) type Sizes = BTreeMap<i32, BTreeMap<Partition, i64>>;

/// The sizes, and a failure for each broker that did not report its own. A broker that denies the
/// request is left out without a failure, because sizes need a permission on the whole cluster.
pub(crate) async fn by_broker(cluster: &mut Cluster) -> (Sizes, Vec<String>) {
    let (mut found, mut failures) = (Sizes::new(), Vec::new());
    for (node, result) in cluster.request_all(&DescribeLogDirsRequest::default()).await {
        let what = format!("cannot read the sizes of broker {}", node.id);
        let response: DescribeLogDirsResponse = match result {
            Ok(response) => response,
            Err(why) => {
                failures.push(format!("{what}: {why}"));
                continue;
            }
        };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None if !response.results.is_empty() => {}
            // Before version 3, a denied request gets no directories and no error.
            ErrorCode::None | ErrorCode::ClusterAuthorizationFailed => continue,
            _ => {
                failures.push(format_error(&what, response.error_code, None));
                continue;
            }
        }
        let sizes = found.entry(node.id).or_default();
        for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
            for partition in topic.partitions.iter().filter(|one| !one.is_future_key) {
                let key = (topic.name.clone(), partition.partition_index);
                *sizes.entry(key).or_default() += partition.partition_size;
            }
        }
    }
    (found, failures)
}

/// The size of a partition's largest replica, if any broker has reported one.
pub(crate) fn largest(sizes: &Sizes, partition: &Partition) -> Option<i64> {
    sizes.values().filter_map(|replicas| replicas.get(partition)).max().copied()
}
