//! The group settings (KIP-848, KIP-932, KIP-1071). IncrementalAlterConfigs and DescribeConfigs
//! share this one table. A change takes effect with the next metadata image.

use crate::duration::duration_ms;
use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::topic_settings::{Kind, TopicSetting};
use model::limits::SETTING_BYTES_MAX;
use std::cmp::Ordering;

/// The declaration of a group setting, which has the same form as a topic setting.
pub type GroupSetting = TopicSetting;

const INT_MAX: i64 = i32::MAX as i64;

const fn setting_of(
    name: &'static str,
    from_broker: Option<&'static str>,
    default: &'static str,
    kind: Kind,
    about: &'static str,
) -> GroupSetting {
    GroupSetting { name, from_broker, default, kind, about }
}

/// All group settings, sorted by name.
pub const GROUP_SETTINGS: &[GroupSetting] = &[
    setting_of(
        "consumer.heartbeat.interval.ms",
        Some("group.consumer.heartbeat.interval.ms"),
        "5000",
        Kind::Number(1, INT_MAX),
        "The heartbeat interval for members of a group that uses the consumer protocol",
    ),
    setting_of(
        "consumer.session.timeout.ms",
        Some("group.consumer.session.timeout.ms"),
        "45000",
        Kind::Number(1, INT_MAX),
        "The coordinator removes a consumer protocol member that sends no heartbeat within this \
         time",
    ),
    setting_of(
        "errors.deadletterqueue.copy.record.enable",
        None,
        "false",
        Kind::Flag,
        "Whether a dead letter includes the content of the original record as well as its origin",
    ),
    setting_of(
        "errors.deadletterqueue.topic.name",
        None,
        "",
        Kind::TopicName,
        "The dead letter topic for records that a share group discards (KIP-1191); empty disables \
         it",
    ),
    setting_of(
        "share.auto.offset.reset",
        None,
        "latest",
        Kind::Start,
        "Where a share group starts in a partition without a start offset: latest, earliest or \
         by_duration:P1DT2H",
    ),
    setting_of(
        "share.delivery.count.limit",
        Some("group.share.delivery.count.limit"),
        "5",
        Kind::Number(2, INT_MAX),
        "The maximum number of delivery attempts before a share group archives a record",
    ),
    setting_of(
        "share.heartbeat.interval.ms",
        Some("group.share.heartbeat.interval.ms"),
        "5000",
        Kind::Number(1, INT_MAX),
        "The heartbeat interval for members of a share group",
    ),
    setting_of(
        "share.isolation.level",
        None,
        "read_uncommitted",
        Kind::Word(&["read_uncommitted", "read_committed"]),
        "Whether a share group receives records of open and aborted transactions",
    ),
    setting_of(
        "share.partition.max.record.locks",
        Some("group.share.partition.max.record.locks"),
        "2000",
        Kind::Number(100, INT_MAX),
        "The maximum number of in-flight records per partition, counted from the share group's \
         start offset",
    ),
    setting_of(
        "share.record.lock.duration.ms",
        Some("group.share.record.lock.duration.ms"),
        "30000",
        Kind::Number(1000, INT_MAX),
        "How long a share group member holds the lock on acquired records before they are \
         redelivered",
    ),
    setting_of(
        "share.renew.acknowledge.enable",
        None,
        "true",
        Kind::Flag,
        "Whether share group members may renew the locks on acquired records",
    ),
    setting_of(
        "share.session.timeout.ms",
        Some("group.share.session.timeout.ms"),
        "45000",
        Kind::Number(1, INT_MAX),
        "The coordinator removes a share group member that sends no heartbeat within this time",
    ),
    setting_of(
        "streams.acceptable.recovery.lag",
        Some("group.streams.acceptable.recovery.lag"),
        "10000",
        Kind::Number(0, i64::MAX),
        "The maximum lag, in records, at which a replica of a task's state may become the active \
         task",
    ),
    setting_of(
        "streams.heartbeat.interval.ms",
        Some("group.streams.heartbeat.interval.ms"),
        "5000",
        Kind::Number(1, INT_MAX),
        "The heartbeat interval for members of a streams group",
    ),
    setting_of(
        "streams.initial.rebalance.delay.ms",
        Some("group.streams.initial.rebalance.delay.ms"),
        "3000",
        Kind::Number(0, INT_MAX),
        "How long the coordinator waits for more members before the first assignment of a streams \
         group",
    ),
    setting_of(
        "streams.num.standby.replicas",
        Some("group.streams.num.standby.replicas"),
        "0",
        Kind::Number(0, 100),
        "The number of standby replicas for each stateful task of a streams group",
    ),
    setting_of(
        "streams.num.warmup.replicas",
        Some("group.streams.num.warmup.replicas"),
        "2",
        Kind::Number(0, 1000),
        "The maximum number of warm-up tasks in a streams group at one time",
    ),
    setting_of(
        "streams.session.timeout.ms",
        Some("group.streams.session.timeout.ms"),
        "45000",
        Kind::Number(1, INT_MAX),
        "The coordinator removes a streams group member that sends no heartbeat within this time",
    ),
    setting_of(
        "streams.task.offset.interval.ms",
        Some("group.streams.task.offset.interval.ms"),
        "60000",
        Kind::Number(1, INT_MAX),
        "How often members of a streams group report their task offsets",
    ),
];

/// Looks up a group setting by name.
///
/// # Errors
/// The setting is unknown.
pub fn setting(name: &str) -> Result<&'static GroupSetting, String> {
    let found = GROUP_SETTINGS.iter().find(|setting| setting.name == name);
    found.ok_or_else(|| format!("unknown group setting {name}"))
}

/// Validates a value and returns its normalized form for storage.
///
/// # Errors
/// A one-line message if the setting is unknown or the value is invalid.
pub fn read(name: &str, value: &str) -> Result<String, String> {
    let setting = setting(name)?;
    if value.len() > SETTING_BYTES_MAX {
        return Err(format!(
            "{name}: the value has {} bytes; the limit is {SETTING_BYTES_MAX}",
            value.len()
        ));
    }
    setting.kind.read(value).map_err(|why| format!("{name}={value}: {why}"))
}

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareStart {
    /// At the end of the log.
    Latest,
    /// At the log start offset.
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    Since(i64),
}

/// The effective settings of a share group that apply to its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRules {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: u64,
    /// `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// `share.partition.max.record.locks`.
    pub in_flight_max: i64,
    /// `share.auto.offset.reset`.
    pub start: ShareStart,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub renews: bool,
    /// Whether the group has a dead letter queue.
    pub has_dead_letters: bool,
}

/// The destination of records that a share group discards (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterQueue {
    /// The name of the dead letter topic.
    pub topic: String,
    /// Whether a dead letter includes the content of the original record.
    pub includes_record: bool,
}

/// The effective value of a group setting.
fn text(on_group: &SettingValues, on_broker: &SettingValues, name: &str) -> String {
    let in_force = EffectiveConfig { on_topic: on_group, on_broker };
    in_force.value_of(setting(name).expect("a declared setting")).value
}

/// The effective value of a numeric group setting.
///
/// # Panics
/// The setting is unknown or not numeric.
#[must_use]
pub fn number(on_group: &SettingValues, on_broker: &SettingValues, name: &str) -> i64 {
    text(on_group, on_broker, name).parse().expect("checked when set")
}

/// The name of the broker setting that gives a group setting its "min" or "max".
fn bound_name(name: &str, bound: &str) -> Option<String> {
    let (protocol, rest) = name.split_once('.')?;
    Some(format!("group.{protocol}.{bound}.{}", rest.trim_start_matches("num.")))
}

/// Whether a broker setting is such a bound, as `group.consumer.max.session.timeout.ms` is.
#[must_use]
pub fn is_bound(broker_setting: &str) -> bool {
    let names =
        GROUP_SETTINGS.iter().flat_map(|one| ["min", "max"].map(|b| bound_name(one.name, b)));
    names.flatten().any(|name| name == broker_setting)
}

/// Applies the bounds that the broker's configuration sets.
fn check_bounds(on_group: &SettingValues, on_broker: &SettingValues) -> Result<(), String> {
    for (name, value) in on_group {
        for (bound, violation) in [("min", Ordering::Less), ("max", Ordering::Greater)] {
            if let Some(bound) = bound_name(name, bound)
                && let Some(Ok(limit)) = on_broker.get(&bound).map(|text| text.parse::<i64>())
                && value.parse::<i64>().is_ok_and(|value| value.cmp(&limit) == violation)
            {
                return Err(format!("{name}={value} violates the broker's {bound}={limit}"));
            }
        }
    }
    Ok(())
}

/// Validates group settings against each other and against the broker's bounds.
///
/// # Errors
/// A one-line message if they conflict.
pub fn check_together(on_group: &SettingValues, on_broker: &SettingValues) -> Result<(), String> {
    for protocol in ["consumer", "share", "streams"] {
        let [interval, session] = ["heartbeat.interval.ms", "session.timeout.ms"]
            .map(|name| format!("{protocol}.{name}"));
        let [interval_ms, session_ms] =
            [&interval, &session].map(|name| number(on_group, on_broker, name));
        if session_ms <= interval_ms {
            return Err(format!(
                "{interval}={interval_ms} is not below {session}={session_ms}, so sessions would \
                 expire between heartbeats"
            ));
        }
    }
    check_bounds(on_group, on_broker)
}

/// Derives a share group's effective settings.
#[must_use]
pub fn share_rules(on_group: &SettingValues, on_broker: &SettingValues) -> ShareRules {
    let number = |name| number(on_group, on_broker, name);
    let text = |name| text(on_group, on_broker, name);
    let start = text("share.auto.offset.reset");
    ShareRules {
        lock_ms: number("share.record.lock.duration.ms") as u64,
        deliveries_max: i16::try_from(number("share.delivery.count.limit")).unwrap_or(i16::MAX),
        in_flight_max: number("share.partition.max.record.locks"),
        start: match start.strip_prefix("by_duration:").and_then(duration_ms) {
            Some(ms) => ShareStart::Since(ms),
            None if start == "earliest" => ShareStart::Earliest,
            None => ShareStart::Latest,
        },
        read_committed: text("share.isolation.level") == "read_committed",
        renews: text("share.renew.acknowledge.enable") == "true",
        has_dead_letters: !text("errors.deadletterqueue.topic.name").is_empty(),
    }
}

/// A share group's dead letter queue, if it has one.
#[must_use]
pub fn dead_letter_queue(
    on_group: &SettingValues,
    on_broker: &SettingValues,
) -> Option<DeadLetterQueue> {
    let text = |name| text(on_group, on_broker, name);
    let topic = Some(text("errors.deadletterqueue.topic.name")).filter(|name| !name.is_empty())?;
    let copies = text("errors.deadletterqueue.copy.record.enable") == "true";
    Some(DeadLetterQueue { topic, includes_record: copies })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_sorted_and_their_defaults_are_valid() {
        assert!(GROUP_SETTINGS.is_sorted_by_key(|setting| setting.name));
        for setting in GROUP_SETTINGS {
            assert_eq!(read(setting.name, setting.default).as_deref(), Ok(setting.default));
        }
        assert!(read("share.delivery.count.limit", "1").is_err());
        assert!(read("retention.ms", "1").unwrap_err().contains("unknown group setting"));
    }

    #[test]
    fn a_group_overrides_the_broker() {
        let set =
            |name: &str, value: &str| SettingValues::from([(name.to_owned(), value.to_owned())]);
        let on_broker = set("group.share.delivery.count.limit", "7");
        assert_eq!(share_rules(&SettingValues::new(), &on_broker).deliveries_max, 7);
        let on_group = set("share.delivery.count.limit", "3");
        assert_eq!(share_rules(&on_group, &on_broker).deliveries_max, 3);
        let since = set("share.auto.offset.reset", "by_duration:PT1H");
        assert_eq!(share_rules(&since, &on_broker).start, ShareStart::Since(3_600_000));
    }
}
