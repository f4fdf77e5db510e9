//! Removes from a response what an outdated sample cannot prove.
//!
//! The lists below name what stays, so a new field is unknown by default.

use serde_json::{Value, json};

/// The fields that identify or count resources, that are dated, or that allow for the sample's age.
const KEPT: [&str; 25] = [
    "address",
    "cluster_id",
    "commands",
    "explanation",
    "group_count",
    "has_all_groups",
    "has_all_topics",
    "health",
    "history",
    "id",
    "internal",
    "internal_topic_count",
    "is_complete",
    "is_stale",
    "name",
    "partition",
    "partition_count",
    "problems",
    "rack",
    "replicas",
    "replication_factor",
    "topic",
    "topic_count",
    "total",
    "type",
];
/// The fields that hold resources, whose own fields follow the same rules.
const NESTED: [&str; 5] = ["brokers", "group_summaries", "groups", "partitions", "topics"];

/// Sets each verdict to `unknown`, and each measurement to `null`.
pub(super) fn forget_state(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(forget_state),
        Value::Object(fields) => {
            for (name, field) in fields {
                match name.as_str() {
                    name if KEPT.contains(&name) => {}
                    name if NESTED.contains(&name) => forget_state(field),
                    "state" | "progress" => *field = json!("unknown"),
                    "controller" => *field = json!({ "id": null, "voters": null }),
                    _ => *field = Value::Null,
                }
            }
        }
        _ => {}
    }
}
