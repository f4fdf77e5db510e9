//! Validates and applies configuration changes, for both standalone brokers and controllers.

use crate::broker_settings::{self, BROKER_SETTINGS, PER_IP_OVERRIDES};
use crate::changes::Refusal;
use crate::client_metrics;
use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::group_settings;
use crate::kafka_settings::KAFKA_SETTINGS;
use crate::topic_settings::{self, Kind, TopicSetting};
use model::{ErrorCode, ids};
use std::collections::BTreeSet;
use wire::messages::{AlterableConfig, IncrementalConfig};

/// The resource type of a topic.
pub const RESOURCE_TOPIC: i8 = 2;
/// The resource type of a broker.
pub const RESOURCE_BROKER: i8 = 4;
/// The resource type of a group.
pub const RESOURCE_GROUP: i8 = 32;
/// The resource type of a broker's loggers.
pub const RESOURCE_BROKER_LOGGER: i8 = 8;
/// The resource type of client metrics subscriptions.
pub const RESOURCE_CLIENT_METRICS: i8 = 16;

/// The IncrementalAlterConfigs operation that sets a value.
pub const SET: i8 = 0;
/// The IncrementalAlterConfigs operation that deletes a value.
pub const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// As `overridden_on_broker`, for a node that is only a controller. It applies only the topic
/// defaults.
#[must_use]
pub fn overridden_settings(configured: &SettingValues, in_force: &SettingValues) -> Vec<String> {
    let mut applied = in_force.clone();
    applied.retain(|name, _| BROKER_SETTINGS.iter().all(|setting| setting.name != name));
    overridden_on_broker(configured, &applied)
}

/// One warning for each setting from a file or flag that a different cluster-wide dynamic value
/// overrides.
#[must_use]
pub fn overridden_on_broker(configured: &SettingValues, in_force: &SettingValues) -> Vec<String> {
    let warning = |(name, value): (&String, &String)| {
        // Other dynamic values have no effect here, and they may be secret.
        setting_of(RESOURCE_BROKER, name).ok()?;
        let dynamic = in_force.get(name).filter(|dynamic| *dynamic != value)?;
        Some(format!(
            "{name}={value} is configured, but the cluster-wide value {dynamic} is in force; to change it, run: \
             weir config set broker \"\" {name}={value}"
        ))
    };
    configured.iter().filter_map(warning).collect()
}

/// Looks up a setting of this resource type by name.
///
/// # Errors
/// The setting is unknown or not dynamic.
pub fn setting_of(resource_type: i8, name: &str) -> Result<&'static TopicSetting, String> {
    match resource_type {
        RESOURCE_GROUP => group_settings::setting(name),
        RESOURCE_BROKER => broker_settings::setting(name),
        RESOURCE_CLIENT_METRICS => client_metrics::setting(name),
        _ => topic_settings::setting(name),
    }
}

/// Validates a value and returns its normalized form for storage.
///
/// # Errors
/// The setting is unknown, or the value is invalid.
pub fn read_setting(resource_type: i8, name: &str, value: &str) -> Result<String, Refusal> {
    let read = match resource_type {
        RESOURCE_GROUP => group_settings::read(name, value),
        RESOURCE_BROKER => broker_settings::read(name, value),
        RESOURCE_CLIENT_METRICS => client_metrics::read(name, value),
        _ => topic_settings::read(name, value),
    };
    // Kafka reports these as an invalid request: a read-only broker setting, and a subscription's
    // unknown setting or interval out of range.
    let is_of_request = match resource_type {
        RESOURCE_BROKER => {
            KAFKA_SETTINGS.contains_key(name) && broker_settings::setting(name).is_err()
        }
        RESOURCE_CLIENT_METRICS => {
            client_metrics::setting(name).is_err()
                || value.trim().parse::<i32>().is_ok() && name == "interval.ms"
        }
        _ => false,
    };
    let error = if is_of_request { ErrorCode::InvalidRequest } else { ErrorCode::InvalidConfig };
    read.map_err(|why| (error, why))
}

/// Returns the first duplicate key. It does not yield, so use it only for short lists.
pub fn first_repeated<K: Ord + Clone>(keys: impl IntoIterator<Item = K>) -> Option<K> {
    let mut seen = BTreeSet::new();
    keys.into_iter().find(|key| !seen.insert(key.clone()))
}

/// The error for a topic name that is empty, invalid or unknown.
#[must_use]
pub fn no_topic(name: &str) -> Refusal {
    if name.is_empty() {
        let why = "the topic name is empty; specify a topic";
        return (ErrorCode::InvalidRequest, why.to_owned());
    }
    if !ids::topic_name_is_valid(name) {
        let error = ErrorCode::InvalidTopicException;
        return (error, error.meaning().to_owned());
    }
    (ErrorCode::UnknownTopicOrPartition, format!("topic {name} does not exist"))
}

/// Checks the structure of an AlterConfigs resource.
///
/// # Errors
/// A setting appears twice or has no value.
pub fn check_whole(configs: &[AlterableConfig]) -> Result<(), Refusal> {
    if let Some(name) = first_repeated(configs.iter().map(|config| &config.name)) {
        return Err((ErrorCode::InvalidRequest, format!("{name} is specified twice")));
    }
    if let Some(config) = configs.iter().find(|config| config.value.is_none()) {
        return Err((ErrorCode::InvalidRequest, format!("{} has no value", config.name)));
    }
    Ok(())
}

/// Replaces all dynamic settings with `configs`.
///
/// # Errors
/// A setting is unknown, or its value is invalid.
pub fn replace(
    resource_type: i8,
    set: &mut SettingValues,
    configs: &[AlterableConfig],
) -> Result<(), Refusal> {
    set.clear();
    for AlterableConfig { name, value } in configs {
        let value = read_setting(resource_type, name, value.as_deref().unwrap_or_default())?;
        set.insert(name.clone(), value);
    }
    Ok(())
}

fn check_named(changes: &[IncrementalConfig]) -> Result<(), Refusal> {
    if let Some(name) = first_repeated(changes.iter().map(|change| &change.name)) {
        return Err((ErrorCode::InvalidRequest, format!("{name} is specified twice")));
    }
    let needs_value = |c: &&IncrementalConfig| c.config_operation != DELETE && c.value.is_none();
    if let Some(change) = changes.iter().find(needs_value) {
        return Err((ErrorCode::InvalidRequest, format!("{} has no value", change.name)));
    }
    Ok(())
}

/// Checks the structure of an IncrementalAlterConfigs resource, regardless of the current values.
///
/// # Errors
/// A setting appears twice or has no value, or an append or subtract targets a setting that is not
/// a list.
pub fn check_changes(resource_type: i8, changes: &[IncrementalConfig]) -> Result<(), Refusal> {
    check_named(changes)?;
    for change in changes.iter().filter(|c| matches!(c.config_operation, APPEND | SUBTRACT)) {
        let name = &change.name;
        let invalid = |why: String| (ErrorCode::InvalidConfig, why);
        let setting = setting_of(resource_type, name).map_err(invalid)?;
        if !matches!(setting.kind, Kind::Words(_) | Kind::Replicas | Kind::List) {
            return Err(invalid(format!("{name} is not a list, so it can only be set or deleted")));
        }
    }
    Ok(())
}

/// Static settings, mostly for retention, that Apache Kafka's brokers also read only at startup. A
/// dynamic value is rejected, so that the operator does not assume that it applies.
const READ_AT_START: [&str; 5] = [
    "log.retention.hours",
    "log.retention.minutes",
    "log.roll.hours",
    "offsets.retention.minutes",
    "auto.create.topics.enable",
];

/// Validates changes before a broker forwards them. Apache Kafka's controllers rely on this: they
/// treat a missing value as a deletion, and store any broker setting, even one that they cannot
/// parse.
///
/// # Errors
/// A setting appears twice, has a missing or invalid value, or is not dynamic.
pub fn check_for_controllers(
    resource_type: i8,
    changes: &[IncrementalConfig],
) -> Result<(), Refusal> {
    check_named(changes)?;
    let is_set = |change: &&IncrementalConfig| matches!(change.config_operation, SET | APPEND);
    for change in changes.iter().filter(is_set).filter(|_| resource_type == RESOURCE_BROKER) {
        check_broker_value(&change.name, change.value.as_deref().unwrap_or_default())?;
    }
    Ok(())
}

/// Checks a dynamic broker value against the bounds that Apache Kafka's brokers apply.
///
/// # Errors
/// The value is out of bounds, or the setting is not dynamic.
pub fn check_broker_value(name: &str, value: &str) -> Result<(), Refusal> {
    let invalid = |why: &str| (ErrorCode::InvalidConfig, format!("{name}={value:?}: {why}"));
    // Where Apache Kafka's bounds differ, they apply. Weir clamps the value to its own.
    let within = |min, max| Kind::Number(min, max).read(value).map_err(|why| invalid(&why));
    match name {
        "message.max.bytes" => drop(within(0, i32::MAX.into())?),
        "log.segment.bytes" => drop(within(1 << 20, i32::MAX.into())?),
        "log.retention.ms" if within(i64::MIN, i64::MAX)? == "0" => {
            return Err(invalid("the value must be -1 or at least 1"));
        }
        "log.retention.ms" | PER_IP_OVERRIDES => {}
        _ if setting_of(RESOURCE_BROKER, name).is_ok() || READ_AT_START.contains(&name) => {
            read_setting(RESOURCE_BROKER, name, value)?;
        }
        // An unknown name may be a setting of Apache Kafka's brokers.
        _ => {}
    }
    Ok(())
}

/// Applies one incremental change to `set`. `on_broker` supplies the defaults.
///
/// # Errors
/// The setting or the operation is unknown, or the value is invalid.
pub fn apply(
    resource_type: i8,
    change: &IncrementalConfig,
    set: &mut SettingValues,
    on_broker: &SettingValues,
) -> Result<(), Refusal> {
    let invalid = |why: String| (ErrorCode::InvalidConfig, why);
    let name = &change.name;
    if change.config_operation == DELETE {
        // Deleting an unset or unknown setting succeeds, because MirrorMaker 2 deletes every
        // setting that has its default at the source.
        set.remove(name);
        return Ok(());
    }
    let value = match change.config_operation {
        SET => change.value.clone().unwrap_or_default(),
        operation @ (APPEND | SUBTRACT) => {
            let setting = setting_of(resource_type, name).map_err(invalid)?;
            let before = match set.get(name) {
                Some(value) => value.clone(),
                None => EffectiveConfig { on_topic: set, on_broker }.value_of(setting).value,
            };
            let requested = change.value.clone().unwrap_or_default();
            let requested: Vec<&str> = requested.split(',').map(str::trim).collect();
            let mut words: Vec<&str> = before.split(',').map(str::trim).collect();
            // Use a set, because both lists may name thousands of replicas.
            let named: BTreeSet<&str> = requested.iter().copied().collect();
            // An appended element that the list already has keeps its position.
            words.retain(|word| !word.is_empty() && (operation == APPEND || !named.contains(word)));
            if operation == APPEND {
                words.extend(requested);
            }
            topic_settings::distinct(&words.join(",")).join(",")
        }
        other => {
            let why = format!(
                "operation {other} is not valid; use 0 (set), 1 (delete), 2 (append) or 3 \
                 (subtract)"
            );
            return Err((ErrorCode::InvalidRequest, why));
        }
    };
    let value = read_setting(resource_type, name, &value)?;
    set.insert(name.clone(), value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_a_read_only_broker_setting_is_an_invalid_request() {
        let error = |resource_type, name| read_setting(resource_type, name, "x").unwrap_err().0;
        for name in ["log.dirs", "log.retention.hours"] {
            assert_eq!(error(RESOURCE_BROKER, name), ErrorCode::InvalidRequest, "{name}");
            assert_eq!(error(RESOURCE_TOPIC, name), ErrorCode::InvalidConfig, "{name}");
        }
    }
}
