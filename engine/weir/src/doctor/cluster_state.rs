//! Judges a cluster's responses: its quorum, partitions, log directories and broker settings.

use super::check::{Check, FREE_PERCENT_MIN, Status, count, size};
use client::{ClientError, ErrorKind};
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{
    DescribeLogDirsResponse, DescribeLogDirsResult, DescribeQuorumResponse, MetadataPartition,
    MetadataResponse, QuorumReplica,
};

/// A voter that has not caught up with the active controller for this long counts as lagging.
const VOTER_LAG_MS_MAX: i64 = 5000;
/// The name prefixes of the settings that should be equal on all brokers, because otherwise what a
/// client gets depends on the broker that it reaches.
const SHARED_SETTINGS: &str = "allow.everyone.if.no.acl.found authorizer.class.name \
    auto.create.topics.enable broker.session.timeout.ms compression.type \
    default.replication.factor delete.topic.enable group. log.cleanup.policy log.message. \
    log.retention.bytes log.retention.ms log.roll.ms log.segment.bytes message.max.bytes \
    min.insync.replicas num.partitions offsets.retention.minutes producer.id.expiration.ms \
    replica.lag.time.max.ms transaction.max.timeout.ms transactional.id.expiration.ms \
    unclean.leader.election.enable weir.durability weir.record.validation";

/// The settings of one broker, without secrets.
pub(super) struct BrokerSettings {
    pub(super) id: i32,
    pub(super) values: BTreeMap<String, String>,
}

/// The result of a check for which the cluster returned no data.
pub(super) fn unknown(name: &'static str, what: &str, why: &ClientError) -> Check {
    let remedy = match why.code().is_some_and(ErrorCode::is_authorization_failure) {
        true => "allow this principal Describe and DescribeConfigs on the cluster",
        false => "check the broker's log",
    };
    Check::warn(name, format!("{what} could not be checked: {why}"), remedy)
}

pub(super) fn quorum(response: Result<DescribeQuorumResponse, ClientError>) -> Check {
    const NAME: &str = "cluster.quorum";
    let failed = |why: &str| {
        let value = format!("no active controller responds: {why}");
        Check::fail(NAME, value, "start a majority of the controllers, and check their logs")
    };
    let response = match response {
        Ok(response) => response,
        // A cluster with ZooKeeper has no such API.
        Err(why) if why.kind() == ErrorKind::UnsupportedVersion => {
            return unknown(NAME, "the quorum", &why);
        }
        Err(why) => return failed(&why.to_string()),
    };
    let quorum = response.metadata().cloned().unwrap_or_default();
    let code = if response.error_code == 0 { quorum.error_code } else { response.error_code };
    match ErrorCode::from_code(code) {
        ErrorCode::None if quorum.leader_id >= 0 && !quorum.current_voters.is_empty() => {}
        ErrorCode::None => return failed("the quorum has no leader"),
        error @ ErrorCode::ClusterAuthorizationFailed => {
            return unknown(NAME, "the quorum", &error.into());
        }
        error => return failed(&error.name()),
    }
    let voters = &quorum.current_voters;
    let now_ms = voters.iter().map(|one| one.last_caught_up_timestamp).max().unwrap_or(-1);
    let lags = |one: &&QuorumReplica| {
        now_ms.saturating_sub(one.last_caught_up_timestamp) > VOTER_LAG_MS_MAX
    };
    let lagging: Vec<String> =
        voters.iter().filter(lags).map(|one| one.replica_id.to_string()).collect();
    let value = format!(
        "node {} is the active controller of {}",
        quorum.leader_id,
        count(voters.len(), "voter")
    );
    if lagging.is_empty() {
        return Check::ok(NAME, value);
    }
    let value = format!("{value}, and these lag or are down: {}", lagging.join(", "));
    Check::warn(NAME, value, "start them before another controller fails")
}

/// Turns each passed partition check into a warning if the quorum check failed. Without an active
/// controller, the metadata may be stale and show unhealthy partitions as healthy.
pub(super) fn unless_stale(quorum: &Check, mut partitions: Vec<Check>) -> Vec<Check> {
    let is_stale = matches!(quorum.status, Status::Fail);
    for check in partitions.iter_mut().filter(|one| is_stale && matches!(one.status, Status::Ok)) {
        let value = "the state of the partitions is unknown, because the metadata may be stale";
        *check = Check::warn(check.name, value, "restore the controller quorum");
    }
    partitions
}

pub(super) fn lacks_replicas(partition: &MetadataPartition) -> bool {
    partition.replica_nodes.iter().any(|id| !partition.isr_nodes.contains(id))
}

/// Returns one report line for each kind of unhealthy partition: leaderless, under
/// `min.insync.replicas` and under-replicated. Each partition counts only under the worst kind that
/// applies.
pub(super) fn partitions(
    metadata: &MetadataResponse,
    min_isr: &BTreeMap<String, usize>,
) -> Vec<Check> {
    const NAME: &str = "cluster.partitions";
    let (mut total, mut unhealthy) = (0, [const { Vec::new() }; 3]);
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        total += topic.partitions.len();
        for one in &topic.partitions {
            let needed = min_isr.get(name).copied().unwrap_or(1).min(one.replica_nodes.len());
            let kinds = [one.leader_id < 0, one.isr_nodes.len() < needed, lacks_replicas(one)];
            if let Some(kind) = kinds.iter().position(|applies| *applies) {
                unhealthy[kind].push((name, one.partition_index));
            }
        }
    }
    let kinds = [
        ("without a leader", "--offline"),
        ("under min.insync.replicas", "--under-min-isr"),
        ("under-replicated", "--under-replicated"),
    ];
    let mut checks = Vec::new();
    for (kind, ((state, flag), found)) in kinds.into_iter().zip(unhealthy).enumerate() {
        let Some((topic, index)) = found.first() else { continue };
        let value = format!("{} {state}, such as {topic}-{index}", count(found.len(), "partition"));
        let remedy =
            format!("start the brokers that `weir cluster partitions {flag}` shows as out of sync");
        checks.push(match kind {
            0 | 1 => Check::fail(NAME, value, &remedy),
            _ => Check::warn(NAME, value, &remedy),
        });
    }
    if checks.is_empty() {
        checks.push(Check::ok(
            NAME,
            format!("{} with a leader and a full ISR", count(total, "partition")),
        ));
    }
    checks
}

pub(super) fn directories(
    id: i32,
    response: Result<DescribeLogDirsResponse, ClientError>,
) -> Vec<Check> {
    const NAME: &str = "cluster.disk";
    let response = response.and_then(|response| match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response),
        error => Err(error.into()),
    });
    let check = |dir: &DescribeLogDirsResult| {
        let name = format!("broker {id}: {}", dir.log_dir);
        if dir.error_code != 0 {
            return Check::fail(NAME, format!("{name} is offline"), "repair or replace the disk");
        }
        let (Ok(free), Ok(total)) =
            (u64::try_from(dir.usable_bytes), u64::try_from(dir.total_bytes))
        else {
            return Check::ok(NAME, format!("{name} is online"));
        };
        let value = format!("{name} has {} of {} free", size(free), size(total));
        if free < total / 100 * FREE_PERCENT_MIN {
            return Check::warn(NAME, value, "enlarge the volume, or shorten retention");
        }
        Check::ok(NAME, value)
    };
    match response {
        Ok(response) => {
            let hidden =
                response.hidden.iter().find(|one| one.brokers.contains(&id)).map(|topic| {
                    let value =
                        format!("the ACLs hide topics of broker {id}, such as {}", topic.name);
                    Check::warn(
                        "cluster.partitions",
                        value,
                        "allow this principal Describe on all topics",
                    )
                });
            response.results.iter().map(check).chain(hidden).collect()
        }
        Err(why) => vec![unknown(NAME, &format!("the log directories of broker {id}"), &why)],
    }
}

/// Returns a warning for each setting in `SHARED_SETTINGS` whose value differs between brokers.
pub(super) fn agreement(brokers: &[BrokerSettings]) -> Vec<Check> {
    const NAME: &str = "cluster.settings";
    let is_shared = |name: &&String| SHARED_SETTINGS.split(' ').any(|one| name.starts_with(one));
    let names: BTreeSet<_> =
        brokers.iter().flat_map(|one| one.values.keys()).filter(is_shared).collect();
    let mut checks = Vec::new();
    for name in &names {
        let mut by_value: BTreeMap<&String, Vec<String>> = BTreeMap::new();
        for (value, id) in brokers.iter().filter_map(|one| Some((one.values.get(*name)?, one.id))) {
            by_value.entry(value).or_default().push(id.to_string());
        }
        if by_value.len() > 1 {
            let each = by_value
                .iter()
                .map(|(value, ids)| format!("{value:?} on broker {}", ids.join(",")));
            let value = format!("{name} is {}", each.collect::<Vec<_>>().join(" and "));
            checks.push(Check::warn(NAME, value, "set the same value on all brokers"));
        }
    }
    if checks.is_empty() && brokers.len() > 1 {
        checks.push(Check::ok(
            NAME,
            format!("{} brokers agree on {} settings", brokers.len(), names.len()),
        ));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::check::Status;
    use wire::messages::MetadataTopic;

    #[test]
    fn unhealthy_partition_is_reported_only_under_its_worst_state() {
        let partition = |partition_index, leader_id, isr: &[i32]| MetadataPartition {
            partition_index,
            leader_id,
            replica_nodes: vec![1, 2, 3],
            isr_nodes: isr.to_vec(),
            ..Default::default()
        };
        let all = [(1, &[1, 2, 3][..]), (1, &[1, 2]), (1, &[1]), (-1, &[])];
        let all = (0..).zip(all).map(|(index, (leader, isr))| partition(index, leader, isr));
        let topic = MetadataTopic {
            name: Some("t".into()),
            partitions: all.collect(),
            ..Default::default()
        };
        let metadata = MetadataResponse { topics: vec![topic], ..Default::default() };
        let checks = partitions(&metadata, &BTreeMap::from([("t".to_owned(), 2)]));
        let found: Vec<_> =
            checks.iter().map(|check| (check.status, check.value.as_str())).collect();
        let expected = [
            (Status::Fail, "1 partition without a leader, such as t-3"),
            (Status::Fail, "1 partition under min.insync.replicas, such as t-2"),
            (Status::Warn, "1 partition under-replicated, such as t-1"),
        ];
        assert_eq!(found, expected);
    }
}
