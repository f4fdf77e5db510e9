//! Reads the topic settings that decide how large a replica gets, and when its move completes.

use crate::config::{self, Values};
use balancer::Retention;
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};

const NAMES: [&str; 9] = [
    "cleanup.policy",
    "local.retention.bytes",
    "local.retention.ms",
    "min.insync.replicas",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The default stands for settings that the broker has not reported.
#[derive(Clone, Copy, Default)]
pub(crate) struct TopicSettings {
    pub(super) min_isr: usize,
    pub(super) is_tiered: bool,
    pub(super) retention: Option<Retention>,
}

fn parse(topic: &str, values: &Values) -> Result<TopicSettings, String> {
    // A negative value means no limit, or for the local retention that of the whole log.
    let number = |name: &str| {
        let Some(text) = values.get(name) else { return Ok(None) };
        let parsed = text.trim().parse::<i64>().map(|value| (value >= 0).then_some(value));
        parsed.map_err(|_| format!("{topic}: the broker reports {name}={text:?}"))
    };
    let has = |name: &str, word| {
        values.get(name).is_some_and(|value| value.to_lowercase().contains(word))
    };
    let is_tiered = has("remote.storage.enable", "true");
    let limit = |name: &str| {
        let local = number(&format!("local.{name}"))?.filter(|_| is_tiered);
        number(name).map(|total| local.or(total.filter(|_| has("cleanup.policy", "delete"))))
    };
    let (bytes, ms) = (limit("retention.bytes")?, limit("retention.ms")?);
    let segment = number("segment.bytes")?.zip(number("segment.ms")?);
    Ok(TopicSettings {
        min_isr: number("min.insync.replicas")?.map_or(0, |min| min as usize),
        is_tiered,
        retention: segment.map(|(segment_bytes, segment_ms)| Retention {
            bytes,
            ms,
            segment_bytes,
            segment_ms,
        }),
    })
}

pub(super) async fn read(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
) -> Result<BTreeMap<String, TopicSettings>, String> {
    let all = config::of_existing_topics(cluster, topics, &NAMES).await?;
    all.into_iter().map(|(topic, values)| parse(&topic, &values).map(|one| (topic, one))).collect()
}
