//! The topics of a plan, each as a class of records with one retention.

use super::format::{duration, figure};
use super::traffic::Load;
use serde::{Deserialize, Serialize};

/// The retention time of a topic that never deletes by time.
pub(super) const UNLIMITED: f64 = f64::MAX;

/// The topic settings that `Retention` reads.
pub(super) const RETENTION_SETTINGS: [&str; 3] =
    ["retention.ms", "retention.bytes", "cleanup.policy"];

/// What a topic keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Retention {
    /// The retention time, or `None` for that of the plan.
    pub(super) seconds: Option<f64>,
    /// The limit of each partition.
    pub(super) bytes: Option<f64>,
    pub(super) is_compacted: bool,
}

impl Retention {
    /// The retention that these `KEY=VALUE` settings of a topic give. The last value of a key applies.
    pub(super) fn of(settings: &[String]) -> Result<Self, String> {
        let value = |name: &str| {
            settings.iter().rev().find_map(|one| one.strip_prefix(name)?.strip_prefix('='))
        };
        let number = |name: &str| {
            let parsed = value(name).map(|text| text.trim().parse::<i64>()).transpose();
            parsed.map_err(|_| format!("{name} must be a whole number"))
        };
        let policy = value("cleanup.policy").unwrap_or("delete");
        if !policy.split(',').all(|one| matches!(one.trim(), "" | "delete" | "compact")) {
            return Err("cleanup.policy must list delete, compact or both".to_owned());
        }
        let deletes = policy.contains("delete");
        let seconds =
            number("retention.ms")?.map(|ms| if ms < 0 { UNLIMITED } else { ms as f64 / 1e3 });
        Ok(Self {
            seconds: if deletes { seconds } else { Some(UNLIMITED) },
            bytes: number("retention.bytes")?
                .filter(|bytes| deletes && *bytes >= 0)
                .map(|bytes| bytes as f64),
            is_compacted: policy.contains("compact"),
        })
    }

    /// The policy in words, if the plan's own retention is `plan_s`.
    pub(super) fn text(&self, plan_s: f64) -> String {
        let time = Some(self.seconds.unwrap_or(plan_s)).filter(|seconds| *seconds != UNLIMITED);
        let size = self.bytes.map(|bytes| format!("{} GB per partition", figure(bytes / 1e9)));
        let all = [self.is_compacted.then(|| "compacted".to_owned()), time.map(duration), size];
        all.into_iter()
            .flatten()
            .reduce(|a, b| format!("{a}, {b}"))
            .unwrap_or("unlimited".to_owned())
    }
}

/// A part of a plan's load with one retention.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Class {
    pub(super) records_per_s: f64,
    /// Its fractions of all bytes and of all partitions.
    pub(super) byte_share: f64,
    pub(super) partition_share: f64,
    pub(super) retention: Retention,
    /// Its present size in seconds of the whole load, so that the size grows with the load.
    pub(super) stored_s: f64,
}

/// The class of a plan without a scenario's topics.
pub(super) const WHOLE_LOAD: Class = Class {
    records_per_s: 0.0,
    byte_share: 1.0,
    partition_share: 1.0,
    retention: Retention { seconds: None, bytes: None, is_compacted: false },
    stored_s: 0.0,
};

/// The bytes per second of a whole load.
#[derive(Clone, Copy)]
pub(super) struct ByteRates {
    pub(super) mean: f64,
    pub(super) peak: f64,
}

/// One load of a scenario before `--scale`. `plan.json` stores it for `--from`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    /// Its records, batches, clients and partitions.
    pub(super) load: Load,
    /// The bytes of a key and a value.
    pub(super) payload_bytes: f64,
    /// The longest processing time of a group for one record.
    pub(super) delay_s: f64,
    pub(super) busiest_share: f64,
    /// The ratio of its highest rate to its mean rate. The plan's own ratio applies if that is higher.
    pub(super) peak_factor: f64,
    pub(super) retention: Retention,
    pub(super) stored_bytes: Option<f64>,
}

/// What the topics of a plan add up to.
#[derive(Clone, Debug)]
pub(super) struct Totals {
    /// Their mean load at the planned rate. It has the sum of their partitions and clients.
    pub(super) load: Load,
    pub(super) payload_bytes: f64,
    /// One class for each topic, in their order.
    pub(super) classes: Vec<Class>,
}
