//! The topic settings. CreateTopics, AlterConfigs and DescribeConfigs share this one table. A
//! change takes effect with the next metadata image.

use crate::duration::duration_ms;
use crate::log_level;
use model::TopicName;
use model::address_limits::address_limits;
use model::limits::{SEGMENT_BYTES_MIN, SETTING_BYTES_MAX, STRING_BYTES_MAX};

/// The declaration of a topic setting.
pub struct TopicSetting {
    /// The setting's name in Kafka.
    pub name: &'static str,
    /// The broker setting that supplies the default, if any.
    pub from_broker: Option<&'static str>,
    /// The value that applies if neither the topic nor the broker sets one.
    pub default: &'static str,
    /// The type and range of valid values.
    pub kind: Kind,
    /// The documentation that DescribeConfigs returns.
    pub about: &'static str,
}

/// The type and range of a setting's values.
pub enum Kind {
    /// An integer in this inclusive range.
    Number(i64, i64),
    /// A number from 0 to 1.
    Ratio,
    /// A Kafka version.
    Version,
    /// `true` or `false`.
    Flag,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A comma-separated list of these words.
    Words(&'static [&'static str]),
    /// A list of `PARTITION:BROKER` pairs such as `1:2,3:4`, `*` for all replicas, or empty.
    Replicas,
    /// `latest`, `earliest`, or `by_duration:` followed by an ISO 8601 duration.
    Start,
    /// A topic name, or empty.
    TopicName,
    /// A list of `IP:COUNT`.
    AddressLimits,
    /// A log level in Weir's or Kafka's spelling.
    LogLevel,
    /// A number that may have a fraction.
    Decimal,
    /// Any text.
    Text,
    /// A comma-separated list of any texts.
    List,
}

impl Kind {
    /// The config type code in DescribeConfigs v3 and later.
    #[must_use]
    pub fn code(&self) -> i8 {
        match self {
            Self::Flag => 1,
            Self::Word(_)
            | Self::Version
            | Self::Start
            | Self::TopicName
            | Self::AddressLimits
            | Self::Text
            | Self::LogLevel => 2,
            Self::Number(_, high) if *high <= i64::from(i32::MAX) => 3,
            Self::Number(..) => 5,
            Self::Ratio | Self::Decimal => 6,
            Self::Words(_) | Self::Replicas | Self::List => 7,
        }
    }

    /// Validates a value and returns its normalized form. Spaces around the value and around list
    /// elements are ignored.
    ///
    /// # Errors
    /// A one-line message that states which values are expected.
    pub fn read(&self, value: &str) -> Result<String, String> {
        let value = value.trim();
        let one_of = |words: &[&str], word: &str| {
            if words.contains(&word) {
                return Ok(word.to_owned());
            }
            Err(format!("{} is expected", alternatives(words)))
        };
        match self {
            Self::Number(low, high) => match value.parse::<i64>() {
                Ok(n) if (*low..=*high).contains(&n) => Ok(n.to_string()),
                _ => Err(format!("a whole number from {low} to {high} is expected")),
            },
            Self::Ratio => match value.parse::<f64>() {
                Ok(n) if (0.0..=1.0).contains(&n) => Ok(format!("{n:?}")),
                _ => Err("a number from 0 to 1 is expected".to_owned()),
            },
            Self::Version => {
                let numbers = value
                    .split(['.', '-'])
                    .all(|part| part.strip_prefix("IV").unwrap_or(part).parse::<u8>().is_ok());
                if numbers {
                    Ok(value.to_owned())
                } else {
                    Err("a version such as 2.8 is expected".to_owned())
                }
            }
            Self::Flag => one_of(&["true", "false"], &value.to_ascii_lowercase()),
            Self::Replicas => read_replicas(value),
            Self::Start => match value.strip_prefix("by_duration:") {
                Some(back) if duration_ms(back).is_some() => Ok(value.to_owned()),
                Some(_) => Err("a duration such as by_duration:P1DT2H is expected".to_owned()),
                None => one_of(&["latest", "earliest", "by_duration:P1DT2H"], value),
            },
            Self::TopicName if value.is_empty() => Ok(String::new()),
            Self::TopicName => match TopicName::new(value) {
                Some(name) => Ok(name.to_string()),
                None => Err("the name of a topic is expected".to_owned()),
            },
            Self::AddressLimits => {
                let is_ip = |(host, _): &(&str, usize)| host.parse::<std::net::IpAddr>().is_ok();
                let are_ips = address_limits(value)?.iter().all(is_ip);
                are_ips.then(|| value.to_owned()).ok_or_else(|| "use IP addresses here".to_owned())
            }
            Self::LogLevel => log_level::canonical(value).map(str::to_owned),
            Self::Decimal if value.parse::<f64>().is_err() => {
                Err("a number is expected".to_owned())
            }
            Self::Decimal | Self::Text => Ok(value.to_owned()),
            Self::List => Ok(distinct(value).join(",")),
            Self::Word(words) => one_of(words, value),
            // An empty list is valid.
            Self::Words(_) if value.is_empty() => Ok(String::new()),
            Self::Words(words) => {
                let read = distinct(value).into_iter().map(|word| one_of(words, word));
                Ok(read.collect::<Result<Vec<_>, _>>()?.join(","))
            }
        }
    }
}

/// Joins words as in `a, b or c`.
fn alternatives(words: &[&str]) -> String {
    match words {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => words.concat(),
    }
}

/// The elements of a list in their order. As in Kafka, a repeated element counts once.
pub(crate) fn distinct(list: &str) -> Vec<&str> {
    let mut seen = std::collections::BTreeSet::new();
    list.split(',').map(str::trim).filter(|element| seen.insert(*element)).collect()
}

const MAX: i64 = i64::MAX;
const NEVER: &str = "9223372036854775807";

/// The setting that allows a topic to be used as a dead letter queue.
pub const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// The setting that moves a topic's old records to the object store (KIP-405).
pub const TIERED: &str = "remote.storage.enable";
/// The setting that lets followers in other racks fetch a topic through the object store.
pub const THROUGH_BUCKET: &str = "weir.remote.replication.enable";
/// The setting that stops the uploads of a tiered topic (KIP-950).
pub const COPY_DISABLE: &str = "remote.log.copy.disable";
/// The setting that allows tiering to be disabled, which deletes the remote data (KIP-950).
pub const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

macro_rules! topic_settings {
    ($($name:expr, $from:expr, $default:expr, $kind:expr, $about:literal;)*) => {
        /// All topic settings, sorted by name.
        pub const TOPIC_SETTINGS: &[TopicSetting] = &[$(TopicSetting {
            name: $name,
            from_broker: $from,
            default: $default,
            kind: $kind,
            about: $about,
        },)*];
    };
}

topic_settings! {
    "cleanup.policy", Some("log.cleanup.policy"), "delete", Kind::Words(&["delete", "compact"]),
        "How old records are removed: delete applies retention.*, and compact keeps the latest \
         record of each key";
    "compression.gzip.level", None, "-1", Kind::Number(-1, 9),
        "Has no effect: the broker compresses at the codec's default level";
    "compression.lz4.level", None, "9", Kind::Number(1, 17), "Has no effect: the broker compresses at the codec's default level";
    "compression.type", Some("compression.type"), "producer",
        Kind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "The compression codec of stored batches; producer keeps the codec that the producer used";
    "compression.zstd.level", None, "3", Kind::Number(-131_072, 22),
        "Has no effect: the broker compresses at the codec's default level";
    "delete.retention.ms", Some("log.cleaner.delete.retention.ms"), "86400000", Kind::Number(0, MAX),
        "How long compaction keeps tombstones and the markers of empty transactions";
    TAKES_DEAD_LETTERS, None, "false", Kind::Flag,
        "Whether share groups may use the topic as their dead letter queue";
    "file.delete.delay.ms", None, "60000", Kind::Number(0, MAX),
        "Has no effect: the broker deletes files immediately";
    "flush.messages", Some("log.flush.interval.messages"), NEVER, Kind::Number(1, MAX),
        "The broker fsyncs a partition when it has this number of unsynced records, regardless of \
         acks";
    "flush.ms", Some("log.flush.interval.ms"), NEVER, Kind::Number(0, MAX),
        "The broker fsyncs records within this time, regardless of acks";
    "index.interval.bytes", None, "4096", Kind::Number(0, i32::MAX as i64),
        "Has no effect: the index has one entry per 32 KiB";
    "follower.replication.throttled.replicas", None, "", Kind::Replicas,
        "The replicas (PARTITION:BROKER,... or *) to which follower.replication.throttled.rate \
         applies while they are outside the ISR; has no effect on a single broker";
    "leader.replication.throttled.replicas", None, "", Kind::Replicas,
        "The replicas (PARTITION:BROKER,... or *) to which leader.replication.throttled.rate \
         applies when they serve followers outside the ISR";
    "local.retention.bytes", Some("log.local.retention.bytes"), "-2", Kind::Number(-2, MAX),
        "The broker deletes the oldest uploaded segments of a tiered partition from its disk above \
         this size; -2 means retention.bytes, and -1 means no limit";
    "local.retention.ms", Some("log.local.retention.ms"), "-2", Kind::Number(-2, MAX),
        "The broker deletes uploaded segments of a tiered partition from its disk after this time; \
         -2 means retention.ms, and -1 means no limit";
    "max.compaction.lag.ms", Some("log.cleaner.max.compaction.lag.ms"), NEVER, Kind::Number(1, MAX),
        "The approximate maximum time before compaction removes a superseded record";
    "max.decompressed.message.bytes", None, "2147483639", Kind::Number(1, 2_147_483_639),
        "Has no effect: one fixed limit applies to the decompressed size of all batches";
    "max.message.bytes", Some("message.max.bytes"), "1048588", Kind::Number(0, i32::MAX as i64),
        "The maximum size of a record batch, including its header";
    "message.format.version", None, "3.0-IV1", Kind::Version,
        "Has no effect: records are stored in format 2, which all clients since Kafka 0.11 \
         support";
    "message.timestamp.after.max.ms", Some("log.message.timestamp.after.max.ms"), "3600000", Kind::Number(0, MAX),
        "The broker rejects a batch whose CreateTime is ahead of its clock by more than this time";
    "message.timestamp.before.max.ms", Some("log.message.timestamp.before.max.ms"), NEVER, Kind::Number(0, MAX),
        "The broker rejects a batch whose CreateTime is behind its clock by more than this time";
    "message.timestamp.type", Some("log.message.timestamp.type"), "CreateTime",
        Kind::Word(&["CreateTime", "LogAppendTime"]),
        "Whether records carry the producer's timestamp (CreateTime) or the broker's \
         (LogAppendTime)";
    "min.cleanable.dirty.ratio", Some("log.cleaner.min.cleanable.ratio"), "0.5", Kind::Ratio,
        "The broker compacts a log when this fraction of its closed segments is uncompacted";
    "min.compaction.lag.ms", Some("log.cleaner.min.compaction.lag.ms"), "0", Kind::Number(0, MAX),
        "The minimum age of a record before compaction may remove it";
    "min.insync.replicas", Some("min.insync.replicas"), "1", Kind::Number(1, i32::MAX as i64),
        "The minimum ISR size at which the leader accepts acks=all writes";
    "preallocate", None, "false", Kind::Flag,
        "Has no effect: the broker always preallocates space";
    "remote.copy.lag.bytes", Some("log.remote.copy.lag.bytes"), "-1", Kind::Number(-2, MAX),
        "The leader delays an upload until this many newer bytes follow it, or until \
         remote.copy.lag.ms is reached; 0 means no delay, and a negative value means \
         local.retention.bytes";
    "remote.copy.lag.ms", Some("log.remote.copy.lag.ms"), "0", Kind::Number(-2, MAX),
        "The leader delays an upload until the records are this old, or until \
         remote.copy.lag.bytes is reached; 0 means no delay, and a negative value means \
         local.retention.ms";
    COPY_DISABLE, None, "false", Kind::Flag,
        "Whether a tiered topic stops uploading; its remote data stays readable until it expires";
    DELETE_ON_DISABLE, None, "false", Kind::Flag,
        "Whether remote.storage.enable may be set to false, which deletes the topic's remote data";
    TIERED, None, "false", Kind::Flag,
        "Whether the topic's old records move to the object store that weir.remote.storage.url names";
    "retention.bytes", Some("log.retention.bytes"), "-1", Kind::Number(i64::MIN, MAX),
        "The broker deletes the oldest segments of a partition above this size; a negative value \
         means no limit";
    "retention.ms", Some("log.retention.ms"), "604800000", Kind::Number(-1, MAX),
        "The broker deletes records older than this time; -1 means no limit";
    "segment.bytes", Some("log.segment.bytes"), "1073741824",
        Kind::Number(SEGMENT_BYTES_MIN as i64, i32::MAX as i64),
        "The broker rolls a segment before it exceeds this size, or 1 GiB if that is smaller";
    "segment.index.bytes", None, "10485760", Kind::Number(4, i32::MAX as i64),
        "Has no effect: an index grows with its segment";
    "segment.jitter.ms", None, "0", Kind::Number(0, MAX),
        "Has no effect";
    "segment.ms", Some("log.roll.ms"), "604800000", Kind::Number(1, MAX),
        "The broker rolls a segment when it reaches this age";
    "unclean.leader.election.enable", Some("unclean.leader.election.enable"), "false", Kind::Flag,
        "Whether a replica outside the ISR may become leader as a last resort, which can lose records";
    "weir.durability", Some("weir.durability"), "acks",
        Kind::Word(&["acks", "memory", "os", "disk"]),
        "Where a write must be before it is acknowledged: memory, os (written) or disk (fsynced); \
         acks means os for acks=0 and 1, and disk for acks=all";
    "weir.record.validation", Some("weir.record.validation"), "all",
        Kind::Word(&["uncompressed", "all"]),
        "Which batches the broker validates record by record: all, as in Kafka, or only those that \
         are uncompressed or must be decompressed anyway";
    THROUGH_BUCKET, None, "false", Kind::Flag,
        "Whether followers in other racks fetch the topic's records through the object store, which \
         saves traffic between zones and adds latency";
}

/// Looks up a topic setting by name.
///
/// # Errors
/// The setting is unknown.
pub fn setting(name: &str) -> Result<&'static TopicSetting, String> {
    let found = TOPIC_SETTINGS.iter().find(|setting| setting.name == name);
    found.ok_or_else(|| format!("unknown topic setting {name}"))
}

/// Validates a value and returns its normalized form for storage.
///
/// # Errors
/// A one-line message if the setting is unknown or the value is invalid.
pub fn read(name: &str, value: &str) -> Result<String, String> {
    let value_is = setting(name)?;
    // A throttled reassignment lists every replica of the topic, so that value may be longer.
    let is_of_replicas = matches!(value_is.kind, Kind::Replicas);
    let bytes_max = if is_of_replicas { STRING_BYTES_MAX } else { SETTING_BYTES_MAX };
    if value.len() > bytes_max {
        return Err(format!(
            "{name}: the value has {} bytes; the limit is {bytes_max}",
            value.len()
        ));
    }
    value_is.kind.read(value).map_err(|why| format!("{name}={value}: {why}"))
}

/// Adapts a value from a controller that may accept values that Weir does not. Returns the nearest
/// valid value, if there is one, and a one-line reason if the value was clamped or ignored.
#[must_use]
pub fn nearest(name: &str, value: &str) -> (Option<String>, Option<String>) {
    let found = match setting(name) {
        Ok(found) => found,
        Err(why) => return (None, Some(why)),
    };
    let why = match found.kind.read(value) {
        Ok(value) => return (Some(value), None),
        Err(why) => format!("{name}={value}: {why}"),
    };
    match (&found.kind, value.trim().parse::<i64>()) {
        (Kind::Number(low, high), Ok(wanted)) => {
            let near = wanted.clamp(*low, *high).to_string();
            let why = format!("{why}; this broker uses {near}");
            (Some(near), Some(why))
        }
        _ => (None, Some(why)),
    }
}

/// Whether this is an internal topic, which brokers write and clients may only read.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATES_TOPIC].contains(&topic)
}

/// The topic that stores consumer groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that stores transactional ids and their transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic that stores the state of share-partitions.
pub const SHARE_STATES_TOPIC: &str = "__share_group_state";

/// The broker-level name under which Kafka reports a topic setting's default. Returns `None` where
/// Kafka reports none, as for defaults that it computes from several settings.
pub(crate) fn default_name(topic_setting: &'static str) -> Option<&'static str> {
    Some(match topic_setting {
        "cleanup.policy" => "log.cleanup.policy",
        "delete.retention.ms" => "log.cleaner.delete.retention.ms",
        "file.delete.delay.ms" => "log.segment.delete.delay.ms",
        "flush.messages" => "log.flush.interval.messages",
        "index.interval.bytes" => "log.index.interval.bytes",
        "local.retention.bytes" => "log.local.retention.bytes",
        "local.retention.ms" => "log.local.retention.ms",
        "max.compaction.lag.ms" => "log.cleaner.max.compaction.lag.ms",
        "max.message.bytes" => "message.max.bytes",
        "message.timestamp.after.max.ms" => "log.message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms" => "log.message.timestamp.before.max.ms",
        "message.timestamp.type" => "log.message.timestamp.type",
        "min.cleanable.dirty.ratio" => "log.cleaner.min.cleanable.ratio",
        "min.compaction.lag.ms" => "log.cleaner.min.compaction.lag.ms",
        "preallocate" => "log.preallocate",
        "retention.bytes" => "log.retention.bytes",
        "segment.bytes" => "log.segment.bytes",
        "segment.index.bytes" => "log.index.size.max.bytes",
        "flush.ms" | "retention.ms" | "segment.jitter.ms" | "segment.ms" => return None,
        TAKES_DEAD_LETTERS => return None,
        name if name.contains(".replicas") && name.contains("throttled") => return None,
        "remote.copy.lag.bytes" => "log.remote.copy.lag.bytes",
        "remote.copy.lag.ms" => "log.remote.copy.lag.ms",
        name if name.starts_with("remote.") => return None,
        name => name,
    })
}

fn read_replicas(value: &str) -> Result<String, String> {
    let is_pair = |pair: &str| {
        let numbers = pair.split_once(':');
        numbers.is_some_and(|(partition, broker)| {
            partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok()
        })
    };
    let pairs: Vec<&str> = value.split(',').map(str::trim).collect();
    let are = value.is_empty() || value == "*" || pairs.iter().all(|p| is_pair(p));
    if are { Ok(pairs.join(",")) } else { Err("*, or partition:broker,... is expected".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_replica_of_a_topic_of_a_thousand_partitions_can_be_throttled() {
        let all = |partitions: i32| {
            let replicas = (0..3 * partitions).map(|n| format!("{}:{}", n / 3, 1001 + n % 3));
            replicas.collect::<Vec<_>>().join(",")
        };
        let name = "leader.replication.throttled.replicas";
        assert_eq!(read(name, &all(1_000)), Ok(all(1_000)));
        assert!(read(name, &all(2_000)).unwrap_err().ends_with("the limit is 32767"));
        let long = " ".repeat(SETTING_BYTES_MAX) + "delete";
        assert!(read("cleanup.policy", &long).unwrap_err().ends_with("the limit is 4096"));
    }

    #[test]
    fn an_invalid_word_is_rejected_with_the_alternatives() {
        for (name, expected) in [
            ("cleanup.policy", ": delete or compact is expected"),
            ("weir.durability", ": acks, memory, os or disk is expected"),
            ("remote.storage.enable", ": true or false is expected"),
        ] {
            let error = read(name, "Compact").unwrap_err();
            assert!(error.ends_with(expected), "{error}");
        }
    }

    #[test]
    fn unsupported_values_are_clamped_or_ignored() {
        let value = |name, value| nearest(name, value).0;
        assert_eq!(nearest("retention.ms", "7"), (Some("7".to_owned()), None));
        assert_eq!(value("segment.bytes", "14"), Some(SEGMENT_BYTES_MIN.to_string()));
        assert_eq!(value("max.message.bytes", "3000000000"), Some(i32::MAX.to_string()));
        assert_eq!(value(TIERED, " TRUE"), Some("true".to_owned()));
        let (none, why) = nearest("compression.type", "brotli");
        assert!(none.is_none() && why.is_some_and(|why| why.contains("compression.type=brotli")));
        let many = vec!["1234:1001"; 2000].join(",");
        assert!(many.len() > SETTING_BYTES_MAX);
        assert_eq!(value("leader.replication.throttled.replicas", &many), Some(many.clone()));
    }
}
