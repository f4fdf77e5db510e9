//! Warns where a topic's settings delete, change or reject the records that `weir produce` restores.
//!
//! A restored record is one whose JSON has a timestamp of its own. Other input causes no request
//! and no warning.

use crate::config::{self, Values};
use crate::view::warn;
use client::{Cluster, NewRecord, Settings};
use runtime::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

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
    /// The settings that have had their warning.
    warned: BTreeSet<&'static str>,
}

impl RestoreCheck {
    pub(super) fn new(
        topic: &str,
        (brokers, settings): (&str, &Settings),
        partition_count: usize,
        started_ms: i64,
    ) -> Self {
        Self {
            topic: topic.to_owned(),
            brokers: brokers.to_owned(),
            settings: settings.clone(),
            partition_count,
            started_ms,
            values: None,
            bytes: BTreeMap::new(),
            key_hashes: BTreeSet::new(),
            warned: BTreeSet::new(),
        }
    }

    /// Warns once for each setting that affects these records.
    pub(super) async fn check(&mut self, records: &[NewRecord]) {
        let (now_ms, started_ms) = (clock::unix_ms(), self.started_ms);
        let is_restored = |one: &&NewRecord| !(started_ms..=now_ms).contains(&one.timestamp_ms);
        let restored: Vec<&NewRecord> = records.iter().filter(is_restored).collect();
        let ages = restored.iter().map(|record| now_ms.saturating_sub(record.timestamp_ms));
        let Some((least_ms, most_ms)) = ages.clone().min().zip(ages.max()) else { return };
        let values = match self.values.take() {
            Some(values) => values,
            None => self.read_settings().await,
        };
        match &values {
            Ok(values) => {
                self.check_timestamps(values, least_ms, most_ms);
                self.check_size_and_keys(values, &restored);
            }
            Err(why) if most_ms > DEFAULT_RETENTION_MS && self.warned.insert(RETENTION_MS) => {
                warn(&format!(
                    "the input has records that are older than the default {RETENTION_MS}, so \
                     check that the topic keeps them; its settings cannot be read: {why}"
                ));
            }
            Err(_) => {}
        }
        self.values = Some(values);
    }

    async fn read_settings(&self) -> Result<Values, String> {
        let mut cluster = Cluster::open_first(&self.brokers, &self.settings).await?;
        let topics = BTreeSet::from([self.topic.clone()]);
        let mut found = config::of_existing_topics(&mut cluster, topics, &NAMES).await?;
        found.remove(&self.topic).ok_or_else(|| "the broker does not know the topic".to_owned())
    }

    /// `least_ms` and `most_ms` are the ages of the newest and of the oldest record.
    fn check_timestamps(&mut self, values: &Values, least_ms: i64, most_ms: i64) {
        if values.get(TIMESTAMP_TYPE).is_some_and(|name| name == "LogAppendTime") {
            let effect = "the broker replaces the timestamps of the input";
            return self.warn_of(values, TIMESTAMP_TYPE, effect, "CreateTime");
        }
        if exceeds(values, BEFORE_MAX_MS, most_ms) {
            let effect = "the broker rejects the older records of the input";
            self.warn_of(values, BEFORE_MAX_MS, effect, NO_LIMIT);
        }
        if exceeds(values, AFTER_MAX_MS, least_ms.saturating_neg()) {
            let effect = "the broker rejects the records of the input that are further ahead";
            self.warn_of(values, AFTER_MAX_MS, effect, NO_LIMIT);
        }
        if has_policy(values, "delete") && exceeds(values, RETENTION_MS, most_ms) {
            let effect = "the broker may delete the older records of the input at its next \
                          retention check, because they keep their timestamps";
            self.warn_of(values, RETENTION_MS, effect, "-1");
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
            self.warn_of(values, RETENTION_BYTES, effect, "-1");
        }
        if has_policy(values, "compact") && !self.warned.contains(POLICY) {
            let mut keyed = restored.iter().filter(|record| record.key.is_some());
            if keyed.any(|record| record.value.is_none() || self.repeats_key(record)) {
                let effect = "the broker keeps only the last record of each key, and removes \
                              tombstones after delete.retention.ms. That is harmless if the original \
                              topic was compacted too";
                self.warn_of(values, POLICY, effect, "delete");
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

    fn warn_of(&mut self, values: &Values, name: &'static str, effect: &str, safe_value: &str) {
        if self.warned.insert(name) {
            let (topic, value) = (&self.topic, &values[name]);
            warn(&format!(
                "topic {topic} has {name}={value}, so {effect}; to keep the records unchanged, \
                 restore into a topic that you create with `-c {name}={safe_value}`"
            ));
        }
    }
}

fn has_policy(values: &Values, policy: &str) -> bool {
    values.get(POLICY).is_some_and(|list| list.split(',').any(|one| one.trim() == policy))
}

/// Whether an amount is above the limit of a setting. A negative setting means no limit.
fn exceeds(values: &Values, name: &str, amount: i64) -> bool {
    let limit = values.get(name).and_then(|value| value.parse::<i64>().ok());
    limit.is_some_and(|limit| limit >= 0 && amount > limit)
}
