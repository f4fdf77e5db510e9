//! Keeps the rules under which records were written when another broker takes them over.
//!
//! A shadow and a restore store a topic's effective settings on the topic. The brokers of a cluster
//! compare their defaults, and each deletes by those that keep the most.

use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::topic_settings::{TOPIC_SETTINGS, TopicSetting};

/// The topic settings that decide which records are deleted.
const OF_TOPICS: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The topic settings that describe a cluster's replication, and so mean nothing to a single broker.
const OF_REPLICAS: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];
/// The broker setting after which the offsets of an empty group expire.
pub const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
/// The read-only entry of DescribeConfigs that only a broker of Weir has.
pub const WEIR_VERSION: &str = "weir.version";
const POLICY: &str = "log.cleanup.policy";
const RETENTION: &str = "log.retention.ms";
/// The other names of `log.retention.ms` in the order of their precedence, each with its unit.
const RETENTION_UNITS: [(&str, i64); 2] =
    [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];

/// Sets a value on a topic that had it from its former broker, unless every broker with the
/// defaults `on_broker` or with none would apply it anyway, and no record depends on it. Returns
/// whether `on_broker` would have changed it.
pub fn store(
    settings: &mut SettingValues,
    (setting, value): (&TopicSetting, String),
    on_broker: &SettingValues,
) -> bool {
    let here = EffectiveConfig { on_topic: settings, on_broker }.value_of(setting).value;
    let is_inherited = setting.from_broker.is_some() && !settings.contains_key(setting.name);
    if !is_inherited || OF_REPLICAS.contains(&setting.name) {
        return false;
    }
    let differs = here != value;
    if differs || value != setting.default || OF_TOPICS.contains(&setting.name) {
        settings.insert(setting.name.to_owned(), value);
    }
    differs
}

/// Completes the settings of a topic whose former defaults are unknown, so that no default deletes
/// its records. Returns whether any was missing.
pub fn keep_all(settings: &mut SettingValues) -> bool {
    let count = settings.len();
    for (name, value) in
        [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
    {
        settings.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    settings.len() > count
}

/// The broker settings that decide what is deleted, each with its built-in value.
fn of_brokers() -> impl Iterator<Item = (&'static str, &'static str)> {
    let inherited = TOPIC_SETTINGS.iter().filter(|setting| OF_TOPICS.contains(&setting.name));
    let named = inherited.filter_map(|setting| Some((setting.from_broker?, setting.default)));
    named.chain([(OFFSETS_RETENTION, "10080")])
}

/// What brokers ask each other for: every name under which a configuration can set those settings,
/// and `WEIR_VERSION`.
pub fn broker_names() -> impl Iterator<Item = &'static str> {
    let others = RETENTION_UNITS.map(|(name, _)| name).into_iter().chain([WEIR_VERSION]);
    of_brokers().map(|(name, _)| name).chain(others)
}

/// The values of those settings on a broker with this static configuration.
#[must_use]
pub fn defaults_of(configured: &SettingValues) -> SettingValues {
    let in_unit = |(name, unit): (&str, i64)| {
        Some(configured.get(name)?.trim().parse::<i64>().ok()?.saturating_mul(unit).max(-1))
    };
    let value = |(name, built_in): (&str, &str)| {
        let converted = RETENTION_UNITS.into_iter().filter(|_| name == RETENTION).find_map(in_unit);
        let set = configured.get(name).map(|value| value.replace(' ', ""));
        (name.to_owned(), set.or(converted.map(|ms| ms.to_string())).unwrap_or(built_in.to_owned()))
    };
    of_brokers().map(value).collect()
}

/// The value that keeps all that `own` and `other` keep, unless that is `own`.
#[must_use]
pub fn keeping_more(name: &str, own: &str, other: &str) -> Option<String> {
    if name == POLICY {
        let common = own.split(',').filter(|policy| other.split(',').any(|it| it == *policy));
        return Some(Vec::from_iter(common).join(",")).filter(|common| common != own);
    }
    // A negative limit is none.
    let limit =
        |text: &str| text.parse::<i64>().ok().map(|it| u64::try_from(it).unwrap_or(u64::MAX));
    (limit(other)? > limit(own)?).then(|| other.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic_settings::setting;

    fn values(text: &str) -> SettingValues {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_topic_stores_what_deletes_records_and_what_differs() {
        let (mut settings, here) = (values("retention.bytes=5"), values("log.roll.ms=7"));
        let former = "retention.ms=604800000 retention.bytes=9 segment.ms=604800000 \
                      segment.bytes=1073741824 max.message.bytes=3 min.insync.replicas=2";
        for (name, value) in values(former) {
            let differs = store(&mut settings, (setting(&name).unwrap(), value), &here);
            assert_eq!(differs, ["segment.ms", "max.message.bytes"].contains(&&*name), "{name}");
        }
        let stored =
            "retention.ms=604800000 retention.bytes=5 segment.ms=604800000 max.message.bytes=3";
        assert_eq!(settings, values(stored));
    }

    #[test]
    fn the_default_that_keeps_more_wins() {
        let retention = |text| defaults_of(&values(text))[RETENTION].clone();
        assert_eq!(retention(""), "604800000");
        assert_eq!(retention("log.retention.hours=-1"), "-1");
        assert_eq!(retention("log.retention.hours=1 log.retention.minutes=2"), "120000");
        assert_eq!(keeping_more(RETENTION, "5", "-1").as_deref(), Some("-1"));
        assert_eq!(keeping_more(RETENTION, "-1", "5"), None);
        assert_eq!(keeping_more(RETENTION, "5", "5"), None);
        assert_eq!(keeping_more(POLICY, "delete", "compact").as_deref(), Some(""));
        assert_eq!(keeping_more(POLICY, "compact,delete", "delete").as_deref(), Some("delete"));
        assert_eq!(keeping_more(POLICY, "compact,delete", "delete,compact"), None);
        assert_eq!(keeping_more(POLICY, "", "delete"), None);
    }
}
