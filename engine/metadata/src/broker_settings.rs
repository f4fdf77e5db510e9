//! The broker settings that can change without a restart, apart from the defaults of topics.
//!
//! A setting has the class that it has in a file: it is obeyed, stored without effect, or refused.

use crate::kafka_settings::{Class, KAFKA_SETTINGS};
use crate::log_level::LOG_LEVEL;
use crate::topic_settings::{Kind, TOPIC_SETTINGS, TopicSetting};
pub use model::address_limits::{PER_IP, PER_IP_OVERRIDES};
use model::limits::{SETTING_BYTES_MAX, STRING_BYTES_MAX};
use std::sync::LazyLock;

/// The limit on replica moves between a broker's log directories.
pub const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The limit on a broker's uploads to the object store (KIP-956).
pub const REMOTE_COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
/// The limit on a broker's downloads from the object store (KIP-956).
pub const REMOTE_FETCH_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
/// The limit on connections to the broker.
pub const CONNECTIONS_MAX: &str = "max.connections";
/// The time for which the broker gathers batches for a caught-up consumer.
pub const FETCH_LINGER: &str = "weir.fetch.linger.ms";
/// The number of replica fetchers for each leader and active shard.
pub const REPLICA_FETCHERS: &str = "num.replica.fetchers";
/// The interval at which the log cleaner looks for logs to compact.
pub const CLEANER_BACKOFF: &str = "log.cleaner.backoff.ms";
/// The log cleaner's memory per shard.
pub const CLEANER_BUFFER: &str = "log.cleaner.dedupe.buffer.size";
/// The time without a write after which a producer's state expires.
pub const PRODUCER_EXPIRATION: &str = "producer.id.expiration.ms";
/// The maximum number of new connections per second.
pub const CONNECTION_RATE: &str = "max.connection.creation.rate";
/// The time for which a lookup by timestamp waits for the object store.
pub const REMOTE_LOOKUP_TIMEOUT: &str = "remote.list.offsets.request.timeout.ms";
/// The required prefix of dead letter topics.
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// Whether the broker creates a dead letter topic on first use.
pub const CREATES_DEAD_LETTER_TOPICS: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// The log directories that get no new partitions.
pub const CORDONED_DIRS: &str = "cordoned.log.dirs";

/// The dynamic broker settings that are not topic defaults.
pub(crate) const BROKER_SETTINGS: &[TopicSetting] = &[
    TopicSetting {
        name: LOG_LEVEL,
        from_broker: None,
        default: "info",
        kind: Kind::LogLevel,
        about: "The least severe level that the broker logs",
    },
    TopicSetting {
        name: FETCH_LINGER,
        from_broker: None,
        default: "2",
        kind: Kind::Number(0, 100),
        about: "The maximum time for which the broker gathers batches for a caught-up consumer",
    },
    TopicSetting {
        name: CONNECTIONS_MAX,
        from_broker: None,
        default: "2147483647",
        kind: Kind::Number(1, i32::MAX as i64),
        about: "The maximum number of connections to the broker",
    },
    TopicSetting {
        name: PER_IP,
        from_broker: None,
        default: "2147483647",
        kind: Kind::Number(0, i32::MAX as i64),
        about: "The maximum number of connections from one IP address",
    },
    TopicSetting {
        name: PER_IP_OVERRIDES,
        from_broker: None,
        default: "",
        kind: Kind::AddressLimits,
        about: "The connection limits of individual IP addresses",
    },
    TopicSetting {
        name: "leader.replication.throttled.rate",
        from_broker: None,
        default: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        about: "The maximum bytes per second that a leader sends to throttled replicas",
    },
    TopicSetting {
        name: "follower.replication.throttled.rate",
        from_broker: None,
        default: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        about: "The maximum bytes per second that a follower fetches for throttled replicas",
    },
    TopicSetting {
        name: MOVE_RATE,
        from_broker: None,
        default: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        about: "The maximum bytes per second that a broker moves between its log directories",
    },
    TopicSetting {
        name: REMOTE_COPY_RATE,
        from_broker: None,
        default: "9223372036854775807",
        kind: Kind::Number(1, i64::MAX),
        about: "The maximum bytes per second that a broker uploads to the object store",
    },
    TopicSetting {
        name: REMOTE_FETCH_RATE,
        from_broker: None,
        default: "9223372036854775807",
        kind: Kind::Number(1, i64::MAX),
        about: "The maximum bytes per second that a broker downloads from the object store",
    },
    TopicSetting {
        name: REPLICA_FETCHERS,
        from_broker: None,
        default: "1",
        kind: Kind::Number(1, i32::MAX as i64),
        about: "The number of replica fetchers for each leader and active shard",
    },
    TopicSetting {
        name: CLEANER_BACKOFF,
        from_broker: None,
        default: "15000",
        kind: Kind::Number(0, i64::MAX),
        about: "The interval at which the log cleaner looks for logs to compact",
    },
    TopicSetting {
        name: CLEANER_BUFFER,
        from_broker: None,
        default: "33554432",
        kind: Kind::Number(1, i64::MAX),
        about: "The log cleaner's memory per shard",
    },
    TopicSetting {
        name: PRODUCER_EXPIRATION,
        from_broker: None,
        default: "86400000",
        kind: Kind::Number(1, i32::MAX as i64),
        about: "The time without a write after which a producer's state expires",
    },
    TopicSetting {
        name: CONNECTION_RATE,
        from_broker: None,
        default: "2147483647",
        kind: Kind::Number(1, i32::MAX as i64),
        about: "The maximum number of new connections per second",
    },
    TopicSetting {
        name: REMOTE_LOOKUP_TIMEOUT,
        from_broker: None,
        default: "30000",
        kind: Kind::Number(1, i64::MAX),
        about: "The time for which a lookup by timestamp waits for the object store",
    },
    TopicSetting {
        name: DEAD_LETTER_PREFIX,
        from_broker: None,
        default: "dlq.",
        kind: Kind::Text,
        about: "The required prefix of dead letter topics",
    },
    TopicSetting {
        name: CREATES_DEAD_LETTER_TOPICS,
        from_broker: None,
        default: "false",
        kind: Kind::Flag,
        about: "Whether the broker creates a dead letter topic on first use",
    },
    TopicSetting {
        name: CORDONED_DIRS,
        from_broker: None,
        default: "",
        kind: Kind::Text,
        about: "The log directories that get no new partitions",
    },
];

/// The settings that are dynamic in Kafka and have no effect in Weir, with their types.
const IGNORED_KINDS: [(&str, Kind); 47] = [
    ("background.threads", Kind::Number(1, i32::MAX as i64)),
    ("compression.gzip.level", Kind::Number(-1, 9)),
    ("compression.lz4.level", Kind::Number(1, 17)),
    ("compression.zstd.level", Kind::Number(-131_072, 22)),
    ("follower.fetch.last.tiered.offset.enable", Kind::Flag),
    ("group.consumer.assignment.interval.ms", Kind::Number(0, i32::MAX as i64)),
    ("group.coordinator.cached.buffer.max.bytes", Kind::Number(1, i32::MAX as i64)),
    ("group.share.assignment.interval.ms", Kind::Number(0, i32::MAX as i64)),
    ("group.streams.assignment.interval.ms", Kind::Number(0, i32::MAX as i64)),
    ("log.cleaner.io.buffer.load.factor", Kind::Ratio),
    ("log.cleaner.io.buffer.size", Kind::Number(0, i32::MAX as i64)),
    ("log.cleaner.io.max.bytes.per.second", Kind::Decimal),
    ("log.cleaner.threads", Kind::Number(1, i32::MAX as i64)),
    ("log.index.interval.bytes", Kind::Number(0, i32::MAX as i64)),
    ("log.index.size.max.bytes", Kind::Number(1, i32::MAX as i64)),
    ("log.preallocate", Kind::Flag),
    ("log.roll.jitter.ms", Kind::Number(0, i64::MAX)),
    ("log.segment.delete.delay.ms", Kind::Number(0, i64::MAX)),
    ("max.decompressed.message.bytes", Kind::Number(1, i32::MAX as i64)),
    ("metric.reporters", Kind::List),
    ("num.io.threads", Kind::Number(1, i32::MAX as i64)),
    ("num.network.threads", Kind::Number(1, i32::MAX as i64)),
    ("num.recovery.threads.per.data.dir", Kind::Number(1, i32::MAX as i64)),
    ("principal.builder.class", Kind::Text),
    ("remote.fetch.max.wait.ms", Kind::Number(1, i32::MAX as i64)),
    ("remote.log.index.file.cache.total.size.bytes", Kind::Number(0, i64::MAX)),
    ("remote.log.manager.copier.thread.pool.size", Kind::Number(1, i32::MAX as i64)),
    ("remote.log.manager.expiration.thread.pool.size", Kind::Number(1, i32::MAX as i64)),
    ("remote.log.manager.follower.thread.pool.size", Kind::Number(1, i32::MAX as i64)),
    ("remote.log.reader.threads", Kind::Number(1, i32::MAX as i64)),
    ("sasl.kerberos.kinit.cmd", Kind::Text),
    ("sasl.kerberos.min.time.before.relogin", Kind::Number(0, i64::MAX)),
    ("sasl.kerberos.principal.to.local.rules", Kind::List),
    ("sasl.kerberos.service.name", Kind::Text),
    ("sasl.kerberos.ticket.renew.jitter", Kind::Ratio),
    ("sasl.kerberos.ticket.renew.window.factor", Kind::Ratio),
    ("sasl.login.refresh.buffer.seconds", Kind::Number(0, i32::MAX as i64)),
    ("sasl.login.refresh.min.period.seconds", Kind::Number(0, i32::MAX as i64)),
    ("sasl.login.refresh.window.factor", Kind::Ratio),
    ("sasl.login.refresh.window.jitter", Kind::Ratio),
    ("share.coordinator.cached.buffer.max.bytes", Kind::Number(1, i32::MAX as i64)),
    ("ssl.engine.factory.class", Kind::Text),
    ("ssl.keymanager.algorithm", Kind::Text),
    ("ssl.provider", Kind::Text),
    ("ssl.secure.random.implementation", Kind::Text),
    ("ssl.trustmanager.algorithm", Kind::Text),
    ("transaction.partition.verification.enable", Kind::Flag),
];

/// Those settings, with Kafka's defaults and the reason why they have no effect.
pub static IGNORED_SETTINGS: LazyLock<Vec<TopicSetting>> = LazyLock::new(|| {
    let setting = |(name, kind)| {
        let row = &KAFKA_SETTINGS[name];
        TopicSetting { name, from_broker: None, default: row.default, kind, about: row.reason }
    };
    IGNORED_KINDS.into_iter().map(setting).collect()
});

/// The prefix of a setting that applies to one listener.
pub const LISTENER_PREFIX: &str = "listener.name.";
/// The users of a listener's PLAIN mechanism.
pub const PLAIN_USERS: &str = "plain.sasl.jaas.config";
/// The security settings that can change for one listener of one broker.
pub const LISTENER_SECURITY: [&str; 17] = [
    PLAIN_USERS,
    "sasl.enabled.mechanisms",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Splits `listener.name.LISTENER.SETTING`, if the setting can change for one listener.
#[must_use]
pub fn split_listener(name: &str) -> Option<(&str, &str)> {
    let rest = name.strip_prefix(LISTENER_PREFIX)?;
    let split = |setting| Some((rest.strip_suffix(setting)?.strip_suffix('.')?, setting));
    LISTENER_SECURITY.into_iter().chain([CONNECTIONS_MAX, CONNECTION_RATE]).find_map(split)
}

/// Whether the setting is a security setting of one listener.
#[must_use]
pub fn is_listener_security(name: &str) -> bool {
    split_listener(name).is_some_and(|(_, setting)| LISTENER_SECURITY.contains(&setting))
}

/// Whether the setting names files of one broker, so that only that broker can validate it.
#[must_use]
pub fn is_per_broker(name: &str) -> bool {
    name == CORDONED_DIRS || is_listener_security(name)
}

/// Looks up a dynamic setting whose value is not secret.
pub(crate) fn setting(name: &str) -> Result<&'static TopicSetting, String> {
    let base = match split_listener(name) {
        Some((_, base @ (CONNECTIONS_MAX | CONNECTION_RATE))) => base,
        _ => name,
    };
    let of_topics = TOPIC_SETTINGS.iter().find(|one| one.from_broker == Some(base));
    let mut others = BROKER_SETTINGS.iter().chain(&*IGNORED_SETTINGS);
    of_topics.or_else(|| others.find(|one| one.name == base)).ok_or_else(|| match name {
        _ if is_listener_security(name) => format!("{name} can only be set or deleted"),
        _ if LISTENER_SECURITY.contains(&name) => {
            format!("{name} changes only for one listener; set {LISTENER_PREFIX}LISTENER.{name}")
        }
        _ => format!(
            "{name} is not a dynamic broker setting; if `weir serve --help` lists it, it changes with a restart"
        ),
    })
}

/// Validates a value and returns its normalized form. A message never quotes a security setting.
pub(crate) fn read(name: &str, value: &str) -> Result<String, String> {
    let is_security = is_listener_security(name);
    let bytes_max = if is_security { STRING_BYTES_MAX } else { SETTING_BYTES_MAX };
    if value.len() > bytes_max {
        return Err(format!(
            "{name}: the value has {} bytes; the limit is {bytes_max}",
            value.len()
        ));
    }
    if split_listener(name).is_some_and(|_| name != name.to_ascii_lowercase()) {
        return Err(format!("{name}: write the listener's name in lower case"));
    }
    if is_security {
        return Ok(value.trim().to_owned());
    }
    let read = setting(name)?.kind.read(value).map_err(|why| format!("{name}={value:?}: {why}"))?;
    match KAFKA_SETTINGS.get(name) {
        Some(row) if row.class == Class::Refused && !row.is_default(&read) => {
            Err(format!("{name} is not supported. {}", row.reason))
        }
        _ => Ok(read),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_settings_have_valid_defaults_and_are_not_obeyed_from_a_file() {
        for one in IGNORED_SETTINGS.iter() {
            assert_ne!(KAFKA_SETTINGS[one.name].class, Class::Obeyed, "{}", one.name);
            assert!(one.default.is_empty() || read(one.name, one.default).is_ok(), "{}", one.name);
        }
    }

    #[test]
    fn dynamic_value_is_refused_only_where_a_file_would_be() {
        assert_eq!(read("num.io.threads", " 16").as_deref(), Ok("16"));
        assert!(read("num.io.threads", "many").is_err());
        assert!(
            read("principal.builder.class", "com.example.Builder")
                .unwrap_err()
                .contains("plug-ins")
        );
        assert!(
            read("ssl.keystore.location", "/a").unwrap_err().contains("listener.name.LISTENER")
        );
        assert!(read("listener.name.out.side.ssl.keystore.location", "/a").is_ok());
        assert!(read("listener.name.OUT.max.connections", "5").is_err());
        assert!(read("listener.name.out.max.connections", "-5").is_err());
    }
}
