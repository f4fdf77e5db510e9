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
    /// The topic's own configuration.
    Topic,
    /// The broker's configuration file or flags.
    Broker,
    /// The built-in default.
    Default,
}

impl Source {
    /// The config source code in DescribeConfigs v1 and later.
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
    /// The topic-level or broker-level name under which the value was set.
    pub name: &'static str,
    /// The value.
    pub value: String,
    /// The level that the value comes from.
    pub source: Source,
}

/// A topic's configuration layered over the broker's defaults.
#[derive(Clone, Copy, Debug)]
pub struct EffectiveConfig<'a> {
    /// The topic's overrides.
    pub on_topic: &'a SettingValues,
    /// The broker's settings.
    pub on_broker: &'a SettingValues,
}

/// The topic settings that the produce path applies.
#[derive(Clone, Copy, Debug)]
pub struct WriteRules {
    /// `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// `compression.type`, or `None` for `producer`.
    pub codec: Option<Compression>,
    /// Whether `message.timestamp.type` is `LogAppendTime`.
    pub uses_log_append_time: bool,
    /// Whether `cleanup.policy` includes `compact`, which requires a key in every record.
    pub needs_keys: bool,
    /// Whether compressed batches are decompressed for validation, either to check keys or because
    /// `weir.record.validation` is `all`.
    pub decompresses: bool,
    /// `message.timestamp.before.max.ms`.
    pub behind_ms_max: i64,
    /// `message.timestamp.after.max.ms`.
    pub ahead_ms_max: i64,
}

/// The topic settings that control compaction.
#[derive(Clone, Copy, Debug, PartialEq)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

/// Parses a `weir.durability` value.
///
/// # Errors
/// A one-line message if the value is invalid.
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
    /// All values of a setting in order of precedence, the effective one first. The default is
    /// omitted if it has no broker-level name.
    #[must_use]
    pub fn values_of(self, setting: &TopicSetting) -> Vec<Value> {
        let mut values: Vec<Value> = self.set_values_of(setting).collect();
        if let Some(name) = default_name(setting.name) {
            values.push(Value { name, value: setting.default.to_owned(), source: Source::Default });
        }
        values
    }

    /// The effective value and its source.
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

    /// The effective value of a numeric setting.
    ///
    /// # Panics
    /// The setting is unknown or not numeric.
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

    /// Validates settings that depend on each other.
    ///
    /// # Errors
    /// A one-line message if they conflict.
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

    /// The settings for the produce path.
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
            uses_log_append_time: self.text("message.timestamp.type") == "LogAppendTime",
            needs_keys: compacts,
            decompresses: compacts || self.text("weir.record.validation") == "all",
            behind_ms_max: self.number("message.timestamp.before.max.ms"),
            ahead_ms_max: self.number("message.timestamp.after.max.ms"),
        }
    }

    /// Whether `cleanup.policy` includes `compact` but not `delete`.
    #[must_use]
    pub fn only_compacts(self) -> bool {
        self.has_policy("compact") && !self.has_policy("delete")
    }

    /// The settings that determine when records are fsynced.
    #[must_use]
    pub fn flushing(self) -> Flushing {
        let level = durability("weir.durability", &self.text("weir.durability"));
        Flushing {
            durability: level.expect("checked when set"),
            messages: self.number("flush.messages"),
            ms: self.number("flush.ms"),
        }
    }

    /// The settings that determine when segments roll.
    #[must_use]
    pub fn log_settings(self) -> LogSettings {
        // Only closed segments are compacted, so they must roll within the maximum compaction lag.
        let compacts = self.has_policy("compact");
        let lag_ms = if compacts { self.number("max.compaction.lag.ms") } else { i64::MAX };
        LogSettings {
            segment_bytes: (self.number("segment.bytes") as u32).min(SEGMENT_BYTES_MAX),
            segment_ms: self.number("segment.ms").min(lag_ms),
        }
    }

    /// The compaction settings, or `None` if the topic is not compacted.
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

    /// The retention limits. They apply only if `cleanup.policy` includes `delete`.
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
