//! Turns a cluster's health checks into report lines, and compares the settings of its brokers.

use super::check::Check;
use admin::{HealthCheck, Outcome};
use client::ClientError;
use model::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};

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

/// The report line for a check of `weir cluster health`. It fails exactly if that command does.
pub(super) fn of_health(check: &HealthCheck) -> Check {
    let name = match check.name {
        "controller" | "lagging-voters" => "cluster.quorum",
        "fenced-brokers" | "unreachable-brokers" => "cluster.broker",
        "offline-partitions"
        | "under-min-isr-partitions"
        | "under-replicated-partitions"
        | "hidden-topics" => "cluster.partitions",
        "log-directories" | "low-disk-space" => "cluster.disk",
        "cluster-ids" => "cluster.bootstrap",
        _ => "cluster.health",
    };
    let value = format!("{}: {}", check.name, check.finding);
    let remedy = check.remedy.as_deref().unwrap_or("remove this cause, and run the command again");
    match check.outcome {
        Outcome::Ok | Outcome::Skipped => Check::ok(name, value),
        Outcome::Unknown => {
            Check::fail(name, format!("{} is unknown: {}", check.name, check.finding), remedy)
        }
        Outcome::Warning => Check::warn(name, value, remedy),
        Outcome::Blocked | Outcome::Degraded | Outcome::Critical => {
            Check::fail(name, value, remedy)
        }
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
