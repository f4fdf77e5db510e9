//! `/api/cluster` and `/api/broker`.

use super::commands::command;
use super::fields::{history, merged, partition, sum};
use super::{groups, topics};
use crate::ui::health::{self, Problem, Severity};
use crate::ui::history::Series;
use crate::ui::http::{Failure, Status};
use crate::ui::lag::Progress;
use crate::ui::snapshot::{Broker, Partition, Snapshot};
use crate::ui::state::Console;
use serde_json::{Value, json};

const GROUPS_SHOWN: usize = 5;
const PARTITIONS_SHOWN: usize = 1000;

pub(super) fn overview(console: &Console) -> Value {
    let snapshot = console.latest();
    let problems = health::problems(console);
    let worst = problems.first().map(|problem| problem.severity);
    let problems = problems.iter().map(|Problem { severity, check, text }| {
        json!({ "severity": severity.name(), "check": check, "text": text })
    });
    let count =
        |is: fn(&Partition) -> bool| snapshot.partitions().filter(|(.., one)| is(one)).count();
    let mut unhealthy: Vec<_> = (snapshot.partitions())
        .filter(|(_, _, one)| one.leader.is_none() || one.is_under_replicated)
        .collect();
    unhealthy.sort_by_key(|(topic, _, _)| topics::is_listed_last(&snapshot, topic));
    let unhealthy = unhealthy.into_iter().map(|(topic, index, one)| partition(topic, index, one));
    let groups = groups::by_lag(console, &snapshot, |_| true);
    let behind = (groups.iter())
        .filter(|group| matches!(group.summary.progress(), Progress::Behind | Progress::Stalled));
    let brokers = snapshot.brokers.iter().map(|(id, broker)| broker_row(&snapshot, *id, broker));
    json!({
        "cluster_id": snapshot.cluster_id,
        "health": worst.map_or("ok", Severity::name),
        "problems": problems.collect::<Value>(),
        "controller": { "id": snapshot.controller.id, "voters": snapshot.controller.voters },
        "brokers": brokers.collect::<Value>(),
        "is_stale": snapshot.is_stale || console.is_outdated(),
        "topic_count": snapshot.topics.len(),
        "internal_topic_count": snapshot.topics.values().filter(|topic| topic.is_internal).count(),
        "has_all_topics": !snapshot.hides_topics,
        "partitions": {
            "total": count(|_| true),
            "offline": snapshot.fault_count(count(|one| one.leader.is_none())),
            "under_replicated": snapshot.fault_count(count(|one| one.is_under_replicated)),
            "under_min_isr": snapshot.under_min_isr.and_then(|count| snapshot.fault_count(count)),
        },
        "unhealthy_partitions": unhealthy.take(PARTITIONS_SHOWN).collect::<Value>(),
        "group_count": groups.len(),
        "groups_behind": behind.count(),
        "groups_unknown": groups.iter().filter(|one| one.summary.progress() == Progress::Unknown).count(),
        "has_all_groups": snapshot.has_all_groups(),
        "groups": groups.iter().take(GROUPS_SHOWN).map(|one| groups::row(console, one)).collect::<Value>(),
        "history": history(console, &Series::Cluster),
        "commands": (["health", "brokers"].map(|verb| command(console, &["cluster", verb], &[]))),
    })
}

pub(super) fn broker(console: &Console, id: i32) -> Result<Value, Failure> {
    let snapshot = console.latest();
    let missing = || Failure::new(Status::NotFound, format!("The cluster has no broker {id}."));
    let broker = snapshot.brokers.get(&id).ok_or_else(missing)?;
    let commands = [
        command(console, &["cluster", "directories"], &[]),
        command(console, &["config", "describe", "broker"], &[&id.to_string()]),
    ];
    Ok(merged(broker_row(&snapshot, id, broker), json!({ "commands": commands })))
}

fn broker_row(snapshot: &Snapshot, id: i32, broker: &Broker) -> Value {
    let state = match (broker.is_fenced, &broker.error) {
        (true, _) => "fenced",
        (false, Some(_)) => "unreachable",
        (false, None) => "up",
    };
    let directories = broker.directories.iter().map(|directory| {
        json!({
            "path": directory.path,
            "online": directory.is_online,
            "bytes": directory.is_online.then_some(directory.bytes),
            "total_bytes": directory.total_bytes,
            "free_bytes": directory.free_bytes,
            "low_on_space": directory.is_low_on_space,
        })
    });
    let partitions = || snapshot.topics.values().flat_map(|topic| topic.partitions.values());
    let bytes = broker.directories.iter().map(|one| one.is_online.then_some(one.bytes));
    let fields = json!({
        "id": id,
        "address": broker.address,
        "rack": broker.rack,
        "state": state,
        "error": broker.error,
        "leaders": partitions().filter(|one| one.leader == Some(id)).count(),
        "replicas": partitions().filter(|one| one.replicas.contains(&id)).count(),
        "directories": directories.collect::<Value>(),
    });
    merged(fields, sum("bytes", bytes))
}
