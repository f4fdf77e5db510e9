//! Finds the topics that the ACLs remove from this client's metadata without an error.

use super::disk_checks::Responses;
use super::known::registered;
use crate::failures::format_error;
use crate::sizes;
use client::Cluster;
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use wire::ApiKey;
use wire::messages::{DescribeAclsRequest, DescribeAclsResponse, HiddenTopic};

/// Kafka's codes in ACL filters.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const PREFIXED: i8 = 4;
/// Completes a prefix to a topic name that no more specific ACL matches.
const PROBE: &str = "weir-permission-probe";

/// Weir reports its hidden topics. Those of other brokers are inferred.
pub(super) async fn find(
    cluster: &mut Cluster,
    disks: &Responses,
) -> Result<Vec<HiddenTopic>, String> {
    match disks.values().flatten().max_by_key(|one| (one.reports_hidden, one.hidden.len())) {
        Some(response) if response.reports_hidden => Ok(response.hidden.clone()),
        Some(_) => infer(cluster, disks).await,
        // The caller reports why no broker has described its log directories.
        None => Ok(Vec::new()),
    }
}

/// Requests the metadata of each topic that a log directory holds. A broker that cannot list all its
/// directories may hold any topic, so one name for each pattern of the ACLs stands in for those.
async fn infer(cluster: &mut Cluster, disks: &Responses) -> Result<Vec<HiddenTopic>, String> {
    let Some(examples) = example_names(cluster).await? else { return Ok(Vec::new()) };
    let (sizes, _) = sizes::by_broker(cluster).await;
    let mut holders: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for (id, replicas) in &sizes {
        replicas
            .keys()
            .for_each(|(topic, _)| _ = holders.entry(topic.clone()).or_default().insert(*id));
    }
    let mut unlisted: BTreeSet<i32> = disks.keys().copied().collect();
    if cluster.supports(ApiKey::DescribeCluster).await? {
        unlisted.extend(registered(cluster).await?.1.iter().map(|one| one.broker_id));
    }
    unlisted.retain(|id| {
        let mut dirs = disks.get(id).into_iter().flatten().flat_map(|one| &one.results);
        !sizes.contains_key(id) || dirs.any(|dir| dir.error_code != 0)
    });
    for name in examples.into_iter().filter(|_| !unlisted.is_empty()) {
        holders.entry(name).or_default().extend(&unlisted);
    }
    let topics = cluster.metadata(Some(holders.keys().cloned().collect())).await?.topics;
    let denied = topics
        .into_iter()
        .filter(|one| one.error_code == ErrorCode::TopicAuthorizationFailed.code());
    let hidden =
        denied.filter_map(|one| holders.remove_entry(&one.name?)).map(|(name, brokers)| {
            HiddenTopic { name: name.replace(PROBE, "*"), brokers: Vec::from_iter(brokers) }
        });
    Ok(hidden.collect())
}

/// A topic name for each set of ACLs that can apply, or `None` without an authorizer.
async fn example_names(cluster: &mut Cluster) -> Result<Option<Vec<String>>, String> {
    let request = DescribeAclsRequest {
        resource_type_filter: TOPIC,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    if !cluster.supports(ApiKey::DescribeAcls).await? {
        return Ok(None);
    }
    let response: DescribeAclsResponse = cluster.request(&request).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::SecurityDisabled => return Ok(None),
        _ => return Err(format_error("cannot read the ACLs", response.error_code, None)),
    }
    let patterns = response.resources.into_iter().filter(|one| one.resource_name != "*");
    let names = patterns
        .map(|one| one.resource_name + if one.pattern_type == PREFIXED { PROBE } else { "" });
    Ok(Some(names.chain([PROBE.to_owned()]).collect()))
}
