//! Describes a plan: the brokers before and after, each change, its cost, and what stays wrong.

use super::limits::DIRECTORY_RATE;
use super::observation::Observation;
use super::shortfalls;
use crate::cluster::reassignments::without;
use crate::units::{display_bytes, display_seconds};
use crate::view::View;
use balancer::{Cluster, Goal, Obstacle, Plan, Role, Usage};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The bytes per second that the estimate presumes for a broker without a throttle.
const UNTHROTTLED_RATE: u64 = 100_000_000;

pub(super) struct Report<'p> {
    pub(super) seen: &'p Observation,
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
            let leader = one.leader.as_ref();
            for id in added {
                all.entry(id).or_default().received += one.copy_bytes();
                all.entry(id).or_default().writes += one.recent_rate;
                leader
                    .into_iter()
                    .for_each(|id| all.entry(*id).or_default().sent += one.copy_bytes());
            }
        }
        all
    }

    pub(super) fn bytes(&self) -> i64 {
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
    pub(super) fn summary(&self) -> String {
        let (between, within) = (self.summary_of_changes(), &self.plan.directory_moves);
        if within.is_empty() {
            return between;
        }
        let bytes = display_bytes(within.iter().map(|one| one.bytes).sum());
        format!(
            "{between}; {} replicas with {bytes} move between log directories, limited only by {DIRECTORY_RATE}",
            within.len()
        )
    }

    fn summary_of_changes(&self) -> String {
        let [added, removed] =
            [0, 1].map(|which| self.changes().map(|(.., ids)| ids[which].len()).sum::<usize>());
        let (changed, all) = (self.plan.changes.len(), self.cluster.partitions.len());
        let counts = format!(
            "{changed} of {all} partitions change; {added} replicas are added and {removed} removed"
        );
        let rate = display_bytes(self.rate.unwrap_or(UNTHROTTLED_RATE) as i64);
        let time = match (self.seconds(), self.rate) {
            _ if added == 0 => return counts,
            _ if self.seen.disks.is_empty() => return format!("{counts}, of unknown size"),
            (Some(seconds), Some(_)) => format!("about {} at {rate}/s", display_seconds(seconds)),
            (Some(seconds), None) => {
                format!("about {} if each broker copies {rate}/s", display_seconds(seconds))
            }
            (None, _) => {
                format!("in several steps, because producers write more than {rate}/s to them")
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
        let within = self.plan.directory_moves.iter().map(|one| {
            let balancer::DirectoryMove { broker, from, to, .. } = one;
            let balancer::Partition { topic, index, .. } = &self.cluster.partitions[one.partition];
            format!(
                "{topic}-{index} moves from {from} to {to} on broker {broker} ({})",
                reason(one.reason)
            )
        });
        self.changes().map(line).chain(within).collect()
    }

    fn directory_view(&self, bytes: fn(i64) -> Value) -> View {
        let mut view = View::new(&[
            "TOPIC",
            "PARTITION",
            "BROKER",
            "FROM-DIRECTORY",
            "TO-DIRECTORY",
            "BYTES",
            "REASON",
        ]);
        for one in &self.plan.directory_moves {
            let partition = &self.cluster.partitions[one.partition];
            view.row(vec![
                json!(partition.topic),
                json!(partition.index),
                json!(one.broker),
                json!(one.from),
                json!(one.to),
                bytes(one.bytes),
                json!(reason(one.reason)),
            ]);
        }
        view
    }

    /// Each partition's replicas and leader after the plan and its elections.
    fn outcomes(&self) -> impl Iterator<Item = (&Vec<i32>, Option<i32>)> {
        let mut changes = self.plan.changes.iter().peekable();
        let all = self.seen.partitions.keys().zip(&self.cluster.partitions).enumerate();
        all.map(move |(at, (id, one))| {
            let replicas = changes
                .next_if(|change| change.partition == at)
                .map_or(&one.replicas, |change| &change.replicas);
            let is_in_sync = |broker: &i32| {
                self.seen.is_unfenced(*broker)
                    && (one.is_moving || !one.out_of_sync.contains(broker))
            };
            let is_electable = |broker: &i32| {
                is_in_sync(broker)
                    && one.obstacle != Some(Obstacle::Excluded)
                    && !self.seen.is_on_full_disk(*broker, id)
            };
            let preferred = replicas.first().copied().filter(is_electable);
            let current = one.leader.filter(|leader| replicas.contains(leader));
            (
                replicas,
                one.leader.and(preferred.or(current).or(replicas.iter().copied().find(is_in_sync))),
            )
        })
    }

    /// The number of partitions that get another leader.
    pub(super) fn leader_changes(&self) -> usize {
        self.outcomes()
            .zip(&self.cluster.partitions)
            .filter(|((_, leader), one)| *leader != one.leader)
            .count()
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
                bytes(one.copy_bytes() * added.len() as i64),
                json!(reason(change.reason)),
            ]);
        }
        view
    }

    /// Each broker, with its load and free space before and after the plan.
    fn brokers(&self) -> Vec<(&balancer::Broker, [(Usage, Option<i64>); 2])> {
        let mut loads: BTreeMap<i32, [Usage; 2]> = BTreeMap::new();
        let all = self.seen.partitions.keys().zip(&self.cluster.partitions);
        for ((id, one), after) in all.zip(self.outcomes()) {
            for (when, (replicas, leader)) in
                [(&one.replicas, one.leader), after].into_iter().enumerate()
            {
                for &broker in replicas {
                    let (usage, is_leader) =
                        (&mut loads.entry(broker).or_default()[when], leader == Some(broker));
                    usage.bytes += self.seen.size_on(broker, id).unwrap_or(one.copy_bytes());
                    usage.traffic += one.traffic(is_leader);
                    usage.replicas += 1;
                }
                leader
                    .into_iter()
                    .for_each(|broker| loads.entry(broker).or_default()[when].leaders += 1);
            }
        }
        let row = |id: i32| {
            let [before, after] = loads.get(&id).copied().unwrap_or_default();
            let free =
                self.seen.disks.get(&id).and_then(|disks| disks.space).map(|space| space.free);
            [
                (before, free),
                (after, free.map(|free| free.saturating_add(before.bytes - after.bytes))),
            ]
        };
        self.cluster.brokers.iter().map(|broker| (broker, row(broker.id))).collect()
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
        let bytes = |bytes| json!(display_bytes(bytes));
        let views = [view, self.change_view(bytes), self.directory_view(bytes)];
        Vec::from_iter(views.iter().filter(|view| !view.is_empty()).map(View::table)).join("\n")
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
            "directory_moves": self.directory_view(|bytes| json!(bytes)).json(),
            "leader_changes": self.leader_changes(),
            "bytes_to_copy": self.bytes(),
            "expected_seconds": self.seconds(),
            "warnings": self.warnings(),
        })
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.plan.shortfalls.iter().map(|one| shortfalls::describe(self.cluster, one)).collect()
    }
}
