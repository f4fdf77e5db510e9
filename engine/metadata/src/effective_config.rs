//! The effective configuration of a topic, and the write, retention and compaction rules derived
//! from it.

use crate::topic_settings::{
    COPY_DISABLE, DELETE_ON_DISABLE, TIERED, TopicSetting, default_name, setting,
};
use model::limits::SEGMENT_BYTES_MAX;
use model::{Compression, LogSettings, Retention};
use partition::Durability;
use std::collections::BTreeMap;

/// Explicitly set values by Kafka's setting names. Each value was validated when it was set.
pub type SettingValues = BTreeMap<String, String>;

/// The configuration level that a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Set on the topic.
    Topic,
    /// Set on the broker, in its file or flags.
    Broker,
    /// Nobody set it.
    Default,
}

impl Source {
    /// The protocol's number of it (DescribeConfigs v1).
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::Broker => 4,
            Self::Default => 5,
        }
    }
}

/// A setting's value, with its source and the name under which it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The topic's name of the setting, or the broker's.
    pub name: &'static str,
    /// The value.
    pub value: String,
    /// Where it comes from.
    pub source: Source,
}

/// A topic's configuration layered over the broker's defaults.
#[derive(Clone, Copy, Debug)]
pub struct EffectiveConfig<'a> {
    /// Set on the topic.
    pub on_topic: &'a SettingValues,
    /// Set on the broker.
    pub on_broker: &'a SettingValues,
}

/// The topic settings that the produce path applies.
#[derive(Clone, Copy, Debug)]
pub struct WriteRules {
    /// `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// `compression.type`, unless it is producer.
    pub codec: Option<Compression>,
    /// `message.timestamp.type` is LogAppendTime.
    pub stamps: bool,
    /// `cleanup.policy` has compact: every record needs a key.
    pub needs_keys: bool,
    /// Compressed batches are decompressed too, to look at their records: for their keys, or because
    /// `weir.record.validation` is all.
    pub unpacks: bool,
    /// `message.timestamp.before.max.ms`.
    pub behind_ms_max: i64,
    /// `message.timestamp.after.max.ms`.
    pub ahead_ms_max: i64,
}

/// When and how a topic is compacted.
#[derive(Clone, Copy, Debug)]
pub struct CompactionRules {
    /// `min.cleanable.dirty.ratio`.
    pub dirty_ratio_min: f64,
    /// `min.compaction.lag.ms`.
    pub lag_ms_min: i64,
    /// `max.compaction.lag.ms`.
    pub lag_ms_max: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
}

/// Whether and when a topic's records move to the object store.
///
/// The rules follow from the topic's settings alone, so they also hold on a broker without a store.
#[derive(Clone, Copy, Debug)]
pub struct TieringRules {
    /// `remote.storage.enable`.
    pub is_enabled: bool,
    /// Tiering is enabled, and `remote.log.copy.disable` is not.
    pub copies: bool,
    /// `remote.log.delete.on.disable`.
    pub deletes_on_disable: bool,
    /// How much of the uploaded records stays local, whatever the `cleanup.policy`.
    pub local_retention: Retention,
    /// Records are uploaded once they are beyond either limit, and so never if neither is set.
    /// With `None` they are uploaded without a lag.
    pub copy_lag: Option<Retention>,
}

/// The topic settings that determine when records are fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flushing {
    /// `weir.durability`.
    pub durability: Durability,
    /// `flush.messages`.
    pub messages: i64,
    /// `flush.ms`.
    pub ms: i64,
}

/// Reads a durability level.
///
/// # Errors
/// It is none; one line.
pub fn durability(name: &str, value: &str) -> Result<Durability, String> {
    match value {
        "acks" => Ok(Durability::Acks),
        "memory" => Ok(Durability::Memory),
        "os" => Ok(Durability::Os),
        "disk" => Ok(Durability::Disk),
        other => Err(format!("{name}={other:?}: acks, memory, os or disk is expected")),
    }
}

impl EffectiveConfig<'_> {
    /// The values there are for a setting, the one in force first. The last resort is not among them where it has no
    /// name.
    #[must_use]
    pub fn values_of(self, setting: &TopicSetting) -> Vec<Value> {
        let mut values: Vec<Value> = self.set_values_of(setting).collect();
        if let Some(name) = default_name(setting.name) {
            values.push(Value { name, value: setting.default.to_owned(), source: Source::Default });
        }
        values
    }

    /// The value in force, and where it comes from.
    #[must_use]
    pub fn value_of(self, setting: &TopicSetting) -> Value {
        let default = || Value {
            name: setting.name,
            value: setting.default.to_owned(),
            source: Source::Default,
        };
        self.set_values_of(setting).next().unwrap_or_else(default)
    }

    fn set_values_of(self, setting: &TopicSetting) -> impl Iterator<Item = Value> {
        let on_topic = self.on_topic.get(setting.name);
        let on_topic =
            on_topic.map(|v| Value { name: setting.name, value: v.clone(), source: Source::Topic });
        let on_broker = setting.from_broker.and_then(|name| {
            let value = self.on_broker.get(name)?.clone();
            Some(Value { name, value, source: Source::Broker })
        });
        on_topic.into_iter().chain(on_broker)
    }

    fn text(self, name: &str) -> String {
        self.value_of(setting(name).expect("a declared setting")).value
    }

    /// A numeric setting in force.
    ///
    /// # Panics
    /// There is no such setting, or it is no number.
    #[must_use]
    pub fn number(self, name: &str) -> i64 {
        self.text(name).parse().expect("checked when set")
    }

    pub(crate) fn flag(self, name: &str) -> bool {
        self.text(name) == "true"
    }

    /// A setting in force as `NAME=VALUE`, under the name by which the operator can change it.
    pub(crate) fn assignment(self, name: &str) -> String {
        let setting = setting(name).expect("a declared setting");
        let Value { name, value, .. } = self.value_of(setting);
        format!("{name}={value}")
    }

    fn has_policy(self, policy: &str) -> bool {
        self.text("cleanup.policy").split(',').any(|word| word.trim() == policy)
    }

    /// Checks settings that have to do with each other.
    ///
    /// # Errors
    /// They contradict each other; one line.
    pub fn check_together(self) -> Result<(), String> {
        let [least, most] =
            ["min.compaction.lag.ms", "max.compaction.lag.ms"].map(|name| self.number(name));
        if least > most {
            return Err(format!(
                "min.compaction.lag.ms={least} is more than max.compaction.lag.ms={most}"
            ));
        }
        Ok(())
    }

    /// The rules for writers.
    #[must_use]
    pub fn write_rules(self) -> WriteRules {
        let compacts = self.has_policy("compact");
        WriteRules {
            batch_bytes_max: self.number("max.message.bytes") as usize,
            codec: match self.text("compression.type").as_str() {
                "uncompressed" => Some(Compression::None),
                "gzip" => Some(Compression::Gzip),
                "snappy" => Some(Compression::Snappy),
                "lz4" => Some(Compression::Lz4),
                "zstd" => Some(Compression::Zstd),
                _ => None,
            },
            stamps: self.text("message.timestamp.type") == "LogAppendTime",
            needs_keys: compacts,
            unpacks: compacts || self.text("weir.record.validation") == "all",
            behind_ms_max: self.number("message.timestamp.before.max.ms"),
            ahead_ms_max: self.number("message.timestamp.after.max.ms"),
        }
    }

    /// Whether `cleanup.policy` is compact alone.
    #[must_use]
    pub fn only_compacts(self) -> bool {
        self.has_policy("compact") && !self.has_policy("delete")
    }

    /// When its records are made safe.
    #[must_use]
    pub fn flushing(self) -> Flushing {
        let level = durability("weir.durability", &self.text("weir.durability"));
        Flushing {
            durability: level.expect("checked when set"),
            messages: self.number("flush.messages"),
            ms: self.number("flush.ms"),
        }
    }

    /// How its logs are cut into files.
    #[must_use]
    pub fn log_settings(self) -> LogSettings {
        // Only closed files are compacted.
        let compacts = self.has_policy("compact");
        let lag_ms = if compacts { self.number("max.compaction.lag.ms") } else { i64::MAX };
        LogSettings {
            segment_bytes: (self.number("segment.bytes") as u32).min(SEGMENT_BYTES_MAX),
            segment_ms: self.number("segment.ms").min(lag_ms),
        }
    }

    /// When its logs are compacted, if ever.
    #[must_use]
    pub fn compaction(self) -> Option<CompactionRules> {
        let ratio = self.text("min.cleanable.dirty.ratio");
        self.has_policy("compact").then(|| CompactionRules {
            dirty_ratio_min: ratio.parse().expect("checked when set"),
            lag_ms_min: self.number("min.compaction.lag.ms"),
            lag_ms_max: self.number("max.compaction.lag.ms"),
            delete_retention_ms: self.number("delete.retention.ms"),
        })
    }

    /// The rules for tiered storage.
    #[must_use]
    pub fn tiering(self) -> TieringRules {
        let (is_enabled, is_read_only) = (self.flag(TIERED), self.flag(COPY_DISABLE));
        let local = |local, total| match self.number(local) {
            limit if limit == -2 || is_read_only => self.number(total),
            limit => limit,
        };
        let local_ms = local("local.retention.ms", "retention.ms");
        let local_bytes = local("local.retention.bytes", "retention.bytes");
        let lag = |name, local| Some(self.number(name)).filter(|lag| *lag >= 0).unwrap_or(local);
        let lag_ms = lag("remote.copy.lag.ms", local_ms);
        let lag_bytes = lag("remote.copy.lag.bytes", local_bytes);
        let has_lag = lag_ms != 0 && lag_bytes != 0;
        let limits = |age_ms: i64, bytes: i64| Retention {
            age_ms: (age_ms >= 0).then_some(age_ms),
            bytes: u64::try_from(bytes).ok(),
        };
        TieringRules {
            is_enabled,
            copies: is_enabled && !is_read_only,
            deletes_on_disable: self.flag(DELETE_ON_DISABLE),
            local_retention: limits(local_ms, local_bytes),
            copy_lag: has_lag.then(|| limits(lag_ms, lag_bytes)),
        }
    }

    /// How much of its logs is kept.
    #[must_use]
    pub fn retention(self) -> Retention {
        let deletes = self.has_policy("delete");
        let limit = |name| Some(self.number(name)).filter(|limit| deletes && *limit >= 0);
        Retention {
            age_ms: limit("retention.ms"),
            bytes: limit("retention.bytes").map(|bytes| bytes as u64),
        }
    }
}
