//! Describes a plan: the brokers before and after, each change, its cost, and what stays wrong.

use crate::cluster::reassignments::without;
use crate::units::{display_bytes, display_seconds};
use crate::view::View;
use balancer::{Cluster, FULL_PERCENT, Goal, Plan, Role, Shortfall, TOLERANCE_PERCENT, Usage};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The bytes per second that the estimate presumes for a broker without a throttle.
const UNTHROTTLED_RATE: u64 = 100_000_000;
const NAMES_SHOWN_MAX: usize = 5;

pub(super) struct Report<'p> {
    pub(super) cluster: &'p Cluster,
    pub(super) plan: &'p Plan,
    pub(super) rate: Option<u64>,
}

fn reason(goal: Goal) -> &'static str {
    match goal {
        Goal::Drain => "drain",
        Goal::ReplicationFactor => "replication-factor",
        Goal::Racks => "racks",
        Goal::FreeSpace => "free-space",
        Goal::Bytes => "bytes",
        Goal::Traffic => "traffic",
        Goal::Leaders => "leaders",
        Goal::Replicas => "replicas",
    }
}

fn state(role: Role) -> &'static str {
    match role {
        Role::Open => "unfenced",
        Role::Closed => "fenced",
        Role::Draining => "draining",
        Role::Gone => "replacing",
    }
}

/// The first few names, and the number of the others.
pub(super) fn some_of(names: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let shown: Vec<String> = names.take(NAMES_SHOWN_MAX).map(|name| name.to_string()).collect();
    if more == 0 { shown.join(", ") } else { format!("{} and {more} more", shown.join(", ")) }
}

/// What one broker copies: bytes received, bytes sent, and the new writes of what it receives.
#[derive(Clone, Copy, Default)]
struct Copying {
    received: i64,
    sent: i64,
    writes: i64,
}

impl Report<'_> {
    /// Each change, with its partition and the replicas that it adds and removes.
    fn changes(
        &self,
    ) -> impl Iterator<Item = (&balancer::Change, &balancer::Partition, [Vec<i32>; 2])> {
        self.plan.changes.iter().map(|change| {
            let (one, new) = (&self.cluster.partitions[change.partition], &change.replicas);
            (change, one, [without(new, &one.replicas), without(&one.replicas, new)])
        })
    }

    fn copying(&self) -> BTreeMap<i32, Copying> {
        let mut all: BTreeMap<i32, Copying> = BTreeMap::new();
        for (_, one, [added, _]) in self.changes() {
            let leader = one.replicas.iter().find(|id| !one.out_of_sync.contains(id));
            for id in added {
                all.entry(id).or_default().received += one.bytes;
                all.entry(id).or_default().writes += one.rate;
                leader.into_iter().for_each(|id| all.entry(*id).or_default().sent += one.bytes);
            }
        }
        all
    }

    fn bytes(&self) -> i64 {
        self.copying().values().map(|one| one.received).sum()
    }

    /// The time that the busiest broker needs, or `None` if new writes use up its throttle.
    fn seconds(&self) -> Option<u64> {
        let rate = self.rate.unwrap_or(UNTHROTTLED_RATE) as f64;
        let seconds = |one: Copying| {
            let spare = rate - self.rate.map_or(0.0, |_| one.writes as f64);
            (spare > 0.0)
                .then(|| (one.received as f64 / spare).max(one.sent as f64 / rate).ceil() as u64)
        };
        self.copying().into_values().try_fold(0, |longest, one| Some(longest.max(seconds(one)?)))
    }

    /// One line with the size and the duration of the plan.
    pub(super) fn summary(&self, knows_sizes: bool) -> String {
        let [added, removed] =
            [0, 1].map(|which| self.changes().map(|(.., ids)| ids[which].len()).sum::<usize>());
        let (changed, all) = (self.plan.changes.len(), self.cluster.partitions.len());
        let counts = format!(
            "{changed} of {all} partitions change; {added} replicas are added and {removed} removed"
        );
        let rate = display_bytes(self.rate.unwrap_or(UNTHROTTLED_RATE) as i64);
        let time = match (self.seconds(), self.rate) {
            _ if added == 0 => return counts,
            _ if !knows_sizes => return format!("{counts}, of unknown size"),
            (Some(seconds), Some(_)) => format!("about {} at {rate}/s", display_seconds(seconds)),
            (Some(seconds), None) => {
                format!("about {} if each broker copies {rate}/s", display_seconds(seconds))
            }
            (None, _) => {
                format!("but producers write more than {rate}/s to them; raise --throttle")
            }
        };
        format!("{counts}; {} to copy, {time}", display_bytes(self.bytes()))
    }

    /// One line for each change, for a log.
    pub(super) fn change_lines(&self) -> Vec<String> {
        let line = |(change, one, _): (&balancer::Change, &balancer::Partition, _)| {
            let (from, to, reason) = (&one.replicas, &change.replicas, reason(change.reason));
            format!("{}-{} moves from {from:?} to {to:?} ({reason})", one.topic, one.index)
        };
        self.changes().map(line).collect()
    }

    fn change_view(&self, bytes: fn(i64) -> Value) -> View {
        let columns = [
            "TOPIC",
            "PARTITION",
            "REPLICAS",
            "NEW-REPLICAS",
            "ADDED",
            "REMOVED",
            "BYTES",
            "REASON",
        ];
        let mut view = View::new(&columns);
        for (change, one, [added, removed]) in self.changes() {
            view.row(vec![
                json!(one.topic),
                json!(one.index),
                json!(one.replicas),
                json!(change.replicas),
                json!(added),
                json!(removed),
                bytes(one.bytes * added.len() as i64),
                json!(reason(change.reason)),
            ]);
        }
        view
    }

    /// Each broker, with its load and free space before and after the plan.
    fn brokers(&self) -> Vec<(&balancer::Broker, [(Usage, Option<i64>); 2])> {
        let after = self.plan.applied_to(self.cluster);
        let both = [self.cluster, &after].map(|cluster| (cluster, balancer::usage(cluster)));
        let row = |at: usize| {
            let of = |(cluster, usage): &(&Cluster, BTreeMap<i32, Usage>)| {
                let broker = &cluster.brokers[at];
                (usage[&broker.id], broker.space.map(|space| space.free))
            };
            (&self.cluster.brokers[at], both.each_ref().map(of))
        };
        (0..self.cluster.brokers.len()).map(row).collect()
    }

    pub(super) fn tables(&self) -> String {
        let mut view = View::new(&[
            "BROKER", "RACK", "STATE", "BYTES", "FREE", "TRAFFIC", "LEADERS", "REPLICAS",
        ]);
        for (broker, loads) in self.brokers() {
            let cell = |of: fn(Usage, Option<i64>) -> String| {
                let [before, after] = loads.map(|(usage, free)| of(usage, free));
                json!(if before == after { before } else { format!("{before} -> {after}") })
            };
            view.row(vec![
                json!(broker.id),
                json!(broker.rack),
                json!(state(broker.role)),
                cell(|usage, _| display_bytes(usage.bytes)),
                cell(|_, free| free.map_or("-".to_owned(), display_bytes)),
                cell(|usage, _| format!("{}/s", display_bytes(usage.traffic))),
                cell(|usage, _| usage.leaders.to_string()),
                cell(|usage, _| usage.replicas.to_string()),
            ]);
        }
        let changes = self.change_view(|bytes| json!(display_bytes(bytes)));
        if changes.is_empty() {
            view.table()
        } else {
            format!("{}\n{}", view.table(), changes.table())
        }
    }

    pub(super) fn json(&self) -> Value {
        let load = |(usage, free): (Usage, Option<i64>)| {
            let Usage { bytes, traffic, leaders, replicas } = usage;
            json!({"bytes": bytes, "free_bytes": free, "bytes_per_second": traffic, "leaders": leaders, "replicas": replicas})
        };
        let broker = |(broker, [before, after]): (&balancer::Broker, [(Usage, Option<i64>); 2])| json!({"broker": broker.id, "rack": broker.rack, "state": state(broker.role), "before": load(before), "after": load(after)});
        json!({
            "brokers": self.brokers().into_iter().map(broker).collect::<Vec<_>>(),
            "changes": self.change_view(|bytes| json!(bytes)).json(),
            "bytes_to_copy": self.bytes(),
            "expected_seconds": self.seconds(),
            "warnings": self.warnings(),
        })
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.plan.shortfalls.iter().map(|one| self.describe(one)).collect()
    }

    pub(super) fn describe(&self, shortfall: &Shortfall) -> String {
        let names = |all: &[usize]| {
            let partitions = all.iter().map(|at| &self.cluster.partitions[*at]);
            some_of(partitions.map(|one| format!("{}-{}", one.topic, one.index)))
        };
        let room = "add brokers or disk space, or lower the retention";
        match shortfall {
            Shortfall::TooFewBrokers(all) => format!(
                "too few brokers can take the replicas of {}, which stay where they are; add a broker",
                names(all)
            ),
            Shortfall::NoRoom(all) => format!(
                "the cluster is too full: no suitable broker can take a replica of {} and stay below {FULL_PERCENT}% of its space; {room}",
                names(all)
            ),
            Shortfall::MissingRacks(ids) => format!(
                "replicas are not spread over racks, because only some brokers have one; set broker.rack on broker {}",
                some_of(ids.iter())
            ),
            Shortfall::TooFewRacks { racks, replication_factor } => format!(
                "too few racks: {racks} for replication factor {replication_factor}, so the loss of one rack takes several replicas of a partition; add brokers in another rack"
            ),
            Shortfall::RackViolations(all) => {
                format!("the cluster is too full to spread {} over the racks; {room}", names(all))
            }
            Shortfall::Overfull(ids) => format!(
                "the cluster is too full to balance: broker {} stays above {FULL_PERCENT}% of its space; cancel any reassignment to it, {room}",
                some_of(ids.iter())
            ),
            Shortfall::Imbalanced(ids) => format!(
                "the bytes of broker {} stay more than {TOLERANCE_PERCENT}% from the mean, because of the racks, the free space, or partitions that are too large or cannot move now",
                some_of(ids.iter())
            ),
        }
    }
}
