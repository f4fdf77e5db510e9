//! `/api/quotas`: the quotas of the cluster, and how each broker throttles its clients.

use super::commands::command;
use super::fields::rounded;
use crate::quota::json_of;
use crate::ui::state::Console;
use crate::ui::throttling::{Client, Usage};
use serde_json::{Value, json};

pub(super) fn list(console: &Console) -> Value {
    let described = console.quotas.borrow();
    let quotas = described.as_ref().and_then(|result| result.as_ref().ok());
    let error = described.as_ref().and_then(|result| result.as_ref().err());
    let (mut brokers, mut clients) = (Vec::new(), Vec::new());
    for (address, scraped) in console.throttling.borrow().iter() {
        let found = scraped.as_ref().and_then(|result| result.as_ref().ok());
        let id = found.and_then(|found| found.node_id);
        brokers.push(json!({
            "metrics_address": address,
            "broker": id,
            "throttle_seconds": rounded(found.map(|found| found.throttle_seconds)),
            "error": scraped.as_ref().and_then(|result| result.as_ref().err()),
        }));
        let rows = found.into_iter().flat_map(|found| &found.clients);
        clients.extend(rows.map(|(client, usage)| (*usage, row(address, id, client, usage))));
    }
    let rank = |usage: &Usage| {
        [usage.recent_throttle_seconds, usage.ratio, usage.throttle_seconds]
            .map(Option::unwrap_or_default)
    };
    clients.sort_by(|(a, _), (b, _)| rank(b).partial_cmp(&rank(a)).expect("the values are finite"));
    json!({
        "quotas": quotas.map(|quotas| quotas.iter().map(json_of).collect::<Value>()),
        "quotas_error": error.map(|error| &error.message),
        "is_denied": error.is_some_and(|error| error.is_denied),
        "brokers": brokers,
        "clients": clients.into_iter().map(|(_, row)| row).collect::<Value>(),
        "commands": [command(console, &["quota", "list"], &[])],
    })
}

fn row(address: &str, broker: Option<i32>, client: &Client, usage: &Usage) -> Value {
    let name = |label: &str| json!((!label.is_empty()).then_some(label));
    json!({
        "metrics_address": address,
        "broker": broker,
        "quota": client.quota,
        "user": name(&client.user),
        "client_id": name(&client.client_id),
        "ip": name(&client.ip),
        "usage_ratio": rounded(usage.ratio),
        "throttle_seconds": rounded(usage.throttle_seconds),
        "recent_throttle_seconds": rounded(usage.recent_throttle_seconds),
    })
}
