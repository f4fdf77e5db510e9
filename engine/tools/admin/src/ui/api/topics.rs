//! `/api/topics` and `/api/topic`.

use super::commands::command;
use super::fields::{history, merged, partition, rounded, sum, trend};
use super::groups;
use crate::ui::history::Series;
use crate::ui::http::{Failure, Status};
use crate::ui::snapshot::{Snapshot, Topic};
use crate::ui::state::Console;
use client::lag::Total;
use model::text::printable;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The lag of each group in each topic, by topic and then by group.
type Readers<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Option<i64>>>;

pub(super) fn list(console: &Console) -> Value {
    let snapshot = console.latest();
    let readers = readers(&snapshot);
    let mut topics: Vec<_> = snapshot.topics.iter().collect();
    topics.sort_by_key(|(name, _)| is_listed_last(&snapshot, name));
    let topics =
        topics.into_iter().map(|(name, topic)| row(console, &snapshot, name, topic, &readers));
    json!({
        "topics": topics.collect::<Value>(),
        "is_complete": !snapshot.hides_topics,
        "commands": [
            command(console, &["topic", "list"], &[]),
            command(console, &["group", "lag"], &[]),
        ],
    })
}

/// Users' topics come before internal ones, and before those of tools, such as `_schemas`.
pub(super) fn is_listed_last(snapshot: &Snapshot, name: &str) -> bool {
    name.starts_with('_') || snapshot.topics.get(name).is_some_and(|topic| topic.is_internal)
}

pub(super) fn find<'a>(snapshot: &'a Snapshot, name: &str) -> Result<&'a Topic, Failure> {
    snapshot.topics.get(name).ok_or_else(|| {
        let why = format!("The topic {} does not exist, or an ACL hides it.", printable(name));
        Failure::new(Status::NotFound, why)
    })
}

pub(super) fn describe(console: &Console, name: &str) -> Result<Value, Failure> {
    let snapshot = console.latest();
    let topic = find(&snapshot, name)?;
    let partitions = topic.partitions.iter().map(|(index, one)| partition(name, *index, one));
    let groups =
        groups::by_lag(console, &snapshot, |group| group.partitions.keys().any(|id| id.0 == name));
    let details = json!({
        "partitions": partitions.collect::<Value>(),
        "group_summaries": groups.iter().map(|group| groups::row(console, group)).collect::<Value>(),
        "history": history(console, &Series::Topic(name.to_owned())),
        "commands": [
            command(console, &["topic", "describe"], &[name]),
            command(console, &["config", "describe", "topic"], &[name]),
        ],
    });
    Ok(merged(row(console, &snapshot, name, topic, &readers(&snapshot)), details))
}

fn readers(snapshot: &Snapshot) -> Readers<'_> {
    let mut readers = Readers::new();
    for (name, group) in &snapshot.groups {
        let positions = Vec::from_iter(&group.partitions);
        for of_topic in positions.chunk_by(|(a, _), (b, _)| a.0 == b.0) {
            let lag = Total::of(of_topic.iter().map(|(_, position)| position.lag)).records;
            readers.entry(&of_topic[0].0.0).or_default().insert(name, lag);
        }
    }
    readers
}

fn row(
    console: &Console,
    snapshot: &Snapshot,
    name: &str,
    topic: &Topic,
    readers: &Readers<'_>,
) -> Value {
    let partitions = || topic.partitions.values();
    let mut groups: Vec<_> = readers.get(name).into_iter().flatten().collect();
    groups.sort_by_key(|(_, lag)| Reverse(**lag));
    let groups = groups.into_iter().map(|(name, lag)| json!({ "name": name, "lag": lag }));
    let sums = merged(
        sum("records", partitions().map(|one| Some((one.end? - one.start?).max(0)))),
        sum("bytes", partitions().map(|one| one.bytes)),
    );
    let fields = json!({
        "name": name,
        "internal": topic.is_internal,
        "error": topic.error,
        "partition_count": topic.partitions.len(),
        "replication_factor": partitions().map(|one| one.replicas.len()).min(),
        "offline_partitions": snapshot.fault_count(partitions().filter(|one| one.leader.is_none()).count()),
        "under_replicated_partitions": snapshot.fault_count(partitions().filter(|one| one.is_under_replicated).count()),
        "records_in_per_second": rounded(topic.rate()),
        "rate_trend": trend(console, &Series::Topic(name.to_owned()), |point| rounded(point.rate_in)),
        "groups": groups.collect::<Value>(),
        "has_all_groups": snapshot.has_all_groups(),
    });
    merged(fields, sums)
}
