//! Finds the topic settings that would delete, change or reject the records that `weir produce`
//! restores.
//!
//! A restored record is one whose JSON has a timestamp of its own. Other input causes no request
//! and has no risk.

use super::input::{Chunk, Line};
use super::topic_lookup::partition_count;
use crate::config::{self, Values};
use crate::failures::format_error;
use client::{Cluster, NewRecord, Settings};
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::mpsc::Receiver;
use wire::messages::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
const AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
const NAMES: [&str; 6] =
    [POLICY, RETENTION_MS, RETENTION_BYTES, TIMESTAMP_TYPE, BEFORE_MAX_MS, AFTER_MAX_MS];
const NO_LIMIT: &str = "9223372036854775807";
/// Kafka's default of `retention.ms`, which is assumed if the settings cannot be read.
const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;
/// It bounds the memory for finding a repeated key.
const KEYS_MAX: usize = 1 << 20;

pub(super) struct RestoreCheck {
    topic: String,
    brokers: String,
    settings: Settings,
    partition_count: usize,
    /// A record without a timestamp of its own gets one from this time on.
    started_ms: i64,
    /// The topic's settings, which are read at the first restored record.
    values: Option<Result<Values, String>>,
    /// The restored bytes of each partition, and under `None` those that the partitioner spreads.
    bytes: BTreeMap<Option<i32>, usize>,
    key_hashes: BTreeSet<u64>,
    /// The settings whose risks have been found.
    found: BTreeSet<&'static str>,
    /// The risks that the caller has not taken yet.
    risks: Vec<String>,
}

impl RestoreCheck {
    pub(super) fn new(
        topic: &str,
        (brokers, settings): (&str, &Settings),
        started_ms: i64,
    ) -> Self {
        Self {
            topic: topic.to_owned(),
            brokers: brokers.to_owned(),
            settings: settings.clone(),
            partition_count: 1,
            started_ms,
            values: None,
            bytes: BTreeMap::new(),
            key_hashes: BTreeSet::new(),
            found: BTreeSet::new(),
            risks: Vec::new(),
        }
    }

    /// The risks of a whole input.
    pub(super) async fn examine_all(&mut self, chunks: Receiver<Chunk>) -> Vec<String> {
        let mut risks = Vec::new();
        // Writing reports the lines that cannot be read.
        for lines in chunks.iter().flatten() {
            risks.extend(self.examine(&lines).await);
            if matches!(&self.values, Some(Ok(values)) if keeps_everything(values)) {
                break;
            }
        }
        risks
    }

    /// The risks that these lines add, at most one for each setting.
    pub(super) async fn examine(&mut self, lines: &[Line]) -> Vec<String> {
        let (now_ms, started_ms) = (clock::unix_ms(), self.started_ms);
        let records = lines.iter().filter_map(|(_, record)| record.as_ref().ok());
        let restored = Vec::from_iter(
            records.filter(|one| !(started_ms..=now_ms).contains(&one.timestamp_ms)),
        );
        // A record without a timestamp is as old as its segment.
        let age =
            |one: &&NewRecord| if one.timestamp_ms < 0 { 0 } else { now_ms - one.timestamp_ms };
        let ages = restored.iter().map(age);
        let Some((least_ms, most_ms)) = ages.clone().min().zip(ages.max()) else {
            return Vec::new();
        };
        let values = match self.values.take() {
            Some(values) => values,
            None => self.read_settings().await,
        };
        match &values {
            Ok(values) => {
                self.check_timestamps(values, least_ms, most_ms);
                self.check_size_and_keys(values, &restored);
            }
            Err(why) if most_ms > DEFAULT_RETENTION_MS && self.found.insert(RETENTION_MS) => {
                self.risks.push(format!(
                    "the input has records that are older than the default {RETENTION_MS}, and the \
                     topic may delete them; its settings cannot be read: {why}"
                ));
            }
            Err(_) => {}
        }
        self.values = Some(values);
        std::mem::take(&mut self.risks)
    }

    /// The settings that the topic has, or would be created with.
    async fn read_settings(&mut self) -> Result<Values, String> {
        let mut cluster = Cluster::open_first(&self.brokers, &self.settings).await?;
        if let Some(count) = partition_count(&mut cluster, &self.topic).await? {
            self.partition_count = count;
            let topics = BTreeSet::from([self.topic.clone()]);
            let mut found = config::of_existing_topics(&mut cluster, topics, &NAMES).await?;
            return found.remove(&self.topic).ok_or_else(|| "the topic was deleted".to_owned());
        }
        let topics = vec![CreatableTopic { name: self.topic.clone(), ..Default::default() }];
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: self.settings.timeout_ms(),
            validate_only: true,
        };
        let response: CreateTopicsResponse = cluster.request_controller(&request).await?;
        let new = response.topics.into_iter().next().ok_or("the broker returned no result")?;
        let code = if new.error_code == 0 { new.topic_config_error_code } else { new.error_code };
        let Some(entries) = new.configs.filter(|entries| !entries.is_empty()) else {
            return Err(format_error(
                "the topic does not exist",
                code,
                new.error_message.as_deref(),
            ));
        };
        self.partition_count = usize::try_from(new.num_partitions).unwrap_or(1);
        Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
    }

    /// `least_ms` and `most_ms` are the ages of the newest and of the oldest record.
    fn check_timestamps(&mut self, values: &Values, least_ms: i64, most_ms: i64) {
        if replaces_timestamps(values) {
            let effect = "the broker replaces the timestamps of the input";
            return self.add_risk(values, TIMESTAMP_TYPE, effect, "CreateTime");
        }
        if exceeds(values, BEFORE_MAX_MS, most_ms) {
            let effect = "the broker rejects the older records of the input";
            self.add_risk(values, BEFORE_MAX_MS, effect, NO_LIMIT);
        }
        if exceeds(values, AFTER_MAX_MS, least_ms.saturating_neg()) {
            let effect = "the broker rejects the records of the input that are further ahead";
            self.add_risk(values, AFTER_MAX_MS, effect, NO_LIMIT);
        }
        if has_policy(values, "delete") && exceeds(values, RETENTION_MS, most_ms) {
            let effect = "the broker may delete the older records of the input at its next \
                          retention check, because they keep their timestamps";
            self.add_risk(values, RETENTION_MS, effect, "-1");
        }
    }

    fn check_size_and_keys(&mut self, values: &Values, restored: &[&NewRecord]) {
        for record in restored {
            *self.bytes.entry(record.partition).or_default() += record.size_bytes();
        }
        let of_partition = |(partition, bytes): (&Option<i32>, &usize)| match partition {
            Some(_) => *bytes,
            None => bytes / self.partition_count.max(1),
        };
        let largest = self.bytes.iter().map(of_partition).max().unwrap_or(0);
        if has_policy(values, "delete") && exceeds(values, RETENTION_BYTES, largest as i64) {
            let effect = "the broker may delete the first records, because the input of a \
                          partition is larger";
            self.add_risk(values, RETENTION_BYTES, effect, "-1");
        }
        if has_policy(values, "compact") && !self.found.contains(POLICY) {
            let mut keyed = restored.iter().filter(|record| record.key.is_some());
            if keyed.any(|record| self.repeats_key(record)) {
                let effect = "the broker keeps only the last record of each repeated key";
                self.add_risk(values, POLICY, effect, "delete");
            }
        }
    }

    fn repeats_key(&mut self, record: &NewRecord) -> bool {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = hasher.hash_one((record.partition, &record.key));
        match self.key_hashes.len() < KEYS_MAX {
            true => !self.key_hashes.insert(hash),
            false => self.key_hashes.contains(&hash),
        }
    }

    fn add_risk(&mut self, values: &Values, name: &'static str, effect: &str, safe_value: &str) {
        if self.found.insert(name) {
            let (topic, value) = (&self.topic, &values[name]);
            self.risks.push(format!(
                "topic {topic} uses {name}={value}, so {effect}; to keep the records unchanged, \
                 restore into a topic that you create with `-c {name}={safe_value}`"
            ));
        }
    }
}

/// Whether no input has a risk with these settings.
fn keeps_everything(values: &Values) -> bool {
    let limits = [RETENTION_MS, RETENTION_BYTES, BEFORE_MAX_MS, AFTER_MAX_MS];
    limits.iter().all(|name| !exceeds(values, name, i64::MAX))
        && !has_policy(values, "compact")
        && !replaces_timestamps(values)
}

fn replaces_timestamps(values: &Values) -> bool {
    values.get(TIMESTAMP_TYPE).is_some_and(|name| name == "LogAppendTime")
}

fn has_policy(values: &Values, policy: &str) -> bool {
    values.get(POLICY).is_some_and(|list| list.split(',').any(|one| one.trim() == policy))
}

/// Whether an amount is above the limit of a setting. A negative setting means no limit.
fn exceeds(values: &Values, name: &str, amount: i64) -> bool {
    let limit = values.get(name).and_then(|value| value.parse::<i64>().ok());
    limit.is_some_and(|limit| limit >= 0 && amount > limit)
}
