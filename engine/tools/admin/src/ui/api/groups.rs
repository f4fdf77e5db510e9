//! `/api/groups` and `/api/group`.

use super::commands::command;
use super::fields::{history, merged, offset, rounded, trend};
use crate::ui::history::Series;
use crate::ui::http::{Failure, Status};
use crate::ui::lag::Summary;
use crate::ui::snapshot::{Group, Snapshot};
use crate::ui::state::Console;
use model::text::printable;
use serde_json::{Value, json};
use std::cmp::Reverse;

pub(super) fn list(console: &Console) -> Value {
    let snapshot = console.latest();
    let groups = by_lag(console, &snapshot, |_| true);
    json!({
        "groups": groups.iter().map(|group| row(console, group)).collect::<Value>(),
        "is_complete": snapshot.has_all_groups(),
        "commands": [command(console, &["group", "lag"], &[])],
    })
}

pub(super) struct Summarized<'a> {
    name: &'a str,
    group: &'a Group,
    pub(super) summary: Summary,
}

fn summary(console: &Console, snapshot: &Snapshot, group: &Group) -> Summary {
    if console.is_outdated() { Summary::outdated() } else { Summary::of(snapshot, group) }
}

/// The selected groups, with the most lag first.
pub(super) fn by_lag<'a>(
    console: &Console,
    snapshot: &'a Snapshot,
    select: impl Fn(&Group) -> bool,
) -> Vec<Summarized<'a>> {
    let selected = snapshot.groups.iter().filter(|(_, group)| select(group));
    let mut groups: Vec<_> = selected
        .map(|(name, group)| Summarized { name, group, summary: summary(console, snapshot, group) })
        .collect();
    groups.sort_by_key(|group| Reverse(group.summary.lag.at_least));
    groups
}

pub(super) fn row(
    console: &Console,
    Summarized { name, group, summary }: &Summarized<'_>,
) -> Value {
    json!({
        "name": name,
        "type": group.kind,
        "state": group.state,
        "coordinator": group.coordinator,
        "error": group.error,
        "member_count": summary.members,
        "partition_count": group.partitions.len(),
        "unassigned_partitions": summary.unassigned,
        "lag": summary.lag.records,
        "lag_at_least": summary.lag.at_least,
        "uncommitted_records": summary.lag.uncommitted,
        "deleted_unread": summary.lag.deleted.unwrap_or(0),
        "lag_seconds": rounded(summary.lag_seconds),
        "lag_trend": trend(console, &Series::Group((*name).to_owned()), |point| json!(point.lag)),
        "records_in_per_second": rounded(summary.rate_in),
        "records_out_per_second": rounded(summary.rate_out),
        "progress": summary.progress().name(),
        "explanation": summary.explain(name),
    })
}

pub(super) fn describe(console: &Console, name: &str) -> Result<Value, Failure> {
    let snapshot = console.latest();
    let group = snapshot.groups.get(name).ok_or_else(|| {
        let why = format!(
            "The group {} does not exist, its coordinator is down, or an ACL hides it.",
            printable(name)
        );
        Failure::new(Status::NotFound, why)
    })?;
    let members = group.members.iter().flatten().map(|member| {
        json!({
            "member_id": member.member_id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "host": member.client_host,
            "assignment": member.assigned,
        })
    });
    // The most lag comes first. A partition with an unknown lag precedes those without any.
    let mut partitions = Vec::from_iter(&group.partitions);
    partitions.sort_by_key(|(_, one)| {
        Reverse((one.lag.records.or(one.lag.uncommitted).unwrap_or(0), one.lag.is_unavailable()))
    });
    let partitions = partitions.into_iter().map(|(id, position)| {
        json!({
            "topic": id.0,
            "partition": id.1,
            "committed_offset": offset(position.committed),
            "end_offset": offset(snapshot.partition(id).and_then(|log| log.end)),
            "lag": position.lag.records,
            "uncommitted_records": position.lag.uncommitted,
            "deleted_unread": position.lag.deleted,
            "lag_seconds": rounded(position.lag_seconds),
            "consumers": position.consumers,
        })
    });
    let details = json!({
        "members": group.members.is_some().then(|| members.collect::<Value>()),
        "partitions": partitions.collect::<Value>(),
        "history": history(console, &Series::Group(name.to_owned())),
        "commands": (["lag", "describe", "members"].map(|verb| command(console, &["group", verb], &[name]))),
    });
    let summary = summary(console, &snapshot, group);
    Ok(merged(row(console, &Summarized { name, group, summary }), details))
}
