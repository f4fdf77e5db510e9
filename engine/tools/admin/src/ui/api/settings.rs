//! `/api/settings`: the configuration of a topic or a broker, as `weir config describe` shows it.

use crate::config::{Kind, displayed_value, entries, source};
use crate::ui::http::{Failure, Request};
use crate::ui::state::Console;
use client::Cluster;
use serde_json::{Value, json};

pub(super) async fn describe(console: &Console, request: &Request) -> Result<Value, Failure> {
    request.allow_only(&["topic", "broker"])?;
    let (kind, name) = match (request.parameter("topic"), request.parameter("broker")) {
        (Some(topic), None) => {
            super::topics::find(&console.latest(), topic)?;
            (Kind::Topic, topic.to_owned())
        }
        (None, Some(_)) => (Kind::Broker, request.number::<i32>("broker")?.to_string()),
        _ => return Err(Failure::bad_request("Name either a topic or a broker.")),
    };
    let described = async {
        let mut cluster = Cluster::open(&console.servers(), &console.settings).await?;
        entries(&mut cluster, kind, &name, false).await
    };
    let mut entries = described.await.map_err(Failure::of_cluster)?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let settings = entries.iter().map(|entry| {
        json!({
            "name": entry.name,
            "value": displayed_value(entry),
            "source": source(entry.config_source),
            "read_only": entry.read_only,
        })
    });
    Ok(json!({ "settings": settings.collect::<Value>() }))
}
