//! Describes the broker's settings for DescribeConfigs, with Kafka's names, types and sources. It
//! includes some fixed settings that clients expect of every broker.

use crate::shard::node::{Node, ServedListener};
use config::listeners::Endpoint;
use config::{Config, Kind, SETTINGS, Setting, of_listener, visible_value};
use metadata::alterations::{RESOURCE_BROKER, read_setting, setting_of};
use metadata::broker_settings::{IGNORED_SETTINGS, LISTENER_SECURITY, is_listener_security};
use metadata::effective_config::Source;
use metadata::image::{DynamicValue, MetadataImage};
use metadata::kafka_settings::{Class, KAFKA_SETTINGS};
use metadata::topic_settings::TopicSetting;
use std::collections::BTreeMap;
use wire::messages::{DescribeConfigsEntry, DescribeConfigsSynonym};

/// The config sources of dynamic values (DescribeConfigs v1).
const DYNAMIC_BROKER: i8 = 2;
const DYNAMIC_ALL_BROKERS: i8 = 3;

const UNKNOWN: i8 = 0;
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const SHORT: i8 = 4;
const LONG: i8 = 5;
const LIST: i8 = 7;
const CLASS: i8 = 8;
const PASSWORD: i8 = 9;

/// The name, type and default of settings that clients expect of every Kafka broker, and that
/// cannot be changed dynamically.
const FIXED: [(&str, i8, Option<&str>); 3] = [
    ("log.retention.hours", INT, Some("168")),
    ("log.retention.minutes", INT, None),
    ("log.roll.hours", INT, Some("168")),
];

/// The name suffixes of the settings whose type is a list.
const LISTS: [&str; 13] = [
    "expected.audience",
    "cipher.suites",
    "config.providers",
    "rebalance.protocols",
    "enabled.mechanisms",
    "enabled.protocols",
    "listeners",
    "listener.names",
    "assignors",
    "log.dirs",
    "process.roles",
    "bootstrap.servers",
    "quorum.voters",
];

/// The settings whose default in Kafka is an empty string and not null.
const EMPTY_BY_DEFAULT: [&str; 8] = [
    "authorizer.class.name",
    "config.providers",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "cordoned.log.dirs",
    "max.connections.per.ip.overrides",
    "sasl.oauthbearer.expected.audience",
    "ssl.cipher.suites",
];

/// The only replication factor or minimum ISR setting of an internal topic whose type in Kafka is
/// int and not short.
const TRANSACTIONS_ISR: &str = "transaction.state.log.min.isr";

/// The type code of a setting (DescribeConfigs v3).
fn type_of(setting: &Setting) -> i8 {
    match (setting.kind, setting.of_topics()) {
        // Only Kafka's authorizer reads this setting, so Kafka's broker reports no type.
        _ if setting.name == "super.users" => UNKNOWN,
        _ if LISTS.iter().any(|of| setting.name.ends_with(of)) => LIST,
        (_, Some(topic)) => topic.kind.code(),
        (Kind::Int(..), _)
            if is_replica_count(setting.name) && setting.name != TRANSACTIONS_ISR =>
        {
            SHORT
        }
        (Kind::Int(..), _) => INT,
        (Kind::Long(..), _) => LONG,
        (Kind::Flag, _) => BOOLEAN,
        (Kind::Secret(_), _) => PASSWORD,
        (Kind::Text(_) | Kind::OfTopics(_), None) => STRING,
    }
}

/// Whether the setting is the replication factor or minimum ISR size of an internal topic. On a
/// standalone broker these are 1.
fn is_replica_count(name: &str) -> bool {
    name.ends_with(".topic.replication.factor")
        || name.ends_with(".log.replication.factor")
        || name.ends_with(".min.isr")
}

/// Formats the listeners' addresses as Kafka does.
fn endpoints(listeners: &[ServedListener], of: impl Fn(&ServedListener) -> &Endpoint) -> String {
    let each: Vec<String> =
        listeners.iter().map(|listener| format!("{}://{}", listener.name, of(listener))).collect();
    each.join(",")
}

/// Whether a dynamic value must be hidden. An unknown setting counts as secret if its value is text
/// or its name suggests a secret.
fn is_secret(name: &str, value: &str) -> bool {
    match SETTINGS.iter().find(|setting| setting.name == name).or_else(|| of_listener(name)) {
        Some(known) => matches!(known.kind, Kind::Secret(_)),
        None if setting_of(RESOURCE_BROKER, name).is_ok() => false,
        None => {
            let is_text = value.parse::<f64>().is_err() && value.parse::<bool>().is_err();
            is_text || ["password", "secret", "key"].iter().any(|word| name.contains(word))
        }
    }
}

/// Whether a dynamic value of this setting takes effect.
fn is_dynamic(name: &str) -> bool {
    setting_of(RESOURCE_BROKER, name).is_ok() || is_listener_security(name)
}

/// Describes each dynamic value, set through Kafka's controllers, that this broker does not apply.
pub(crate) fn unapplied(image: &MetadataImage) -> impl Iterator<Item = String> {
    let matters =
        |name: &str| KAFKA_SETTINGS.get(name).is_none_or(|one| one.class != Class::Harmless);
    let of = move |(name, set): (&String, &DynamicValue)| {
        let is_valid = read_setting(RESOURCE_BROKER, name, &set.value).is_ok();
        match KAFKA_SETTINGS.get(name.as_str()) {
            Some(row) if row.class == Class::Noted && !row.is_default(&set.value) => {
                Some(format!("{name} has no effect. {}", row.reason))
            }
            _ => (matters(name) && !is_valid).then(|| {
                format!("the dynamic value of {name}; put it in this broker's configuration")
            }),
        }
    };
    image.dynamic.iter().filter_map(of)
}

/// Describes the configured settings that apply to a single listener, such as
/// `listener.name.NAME.ssl.keystore.key`.
fn of_listeners(config: &Config) -> impl Iterator<Item = DescribeConfigsEntry> {
    config.set.iter().filter_map(|(name, value)| {
        let setting = of_listener(name)?;
        let value = visible_value(name, value);
        Some(DescribeConfigsEntry {
            name: name.clone(),
            is_sensitive: value.is_none(),
            value,
            read_only: !is_dynamic(name),
            config_source: Source::Broker.code(),
            config_type: type_of(setting),
            ..Default::default()
        })
    })
}

/// The config source of a dynamic value.
pub(crate) fn source_of(set: &DynamicValue) -> i8 {
    if set.is_own { DYNAMIC_BROKER } else { DYNAMIC_ALL_BROKERS }
}

/// Describes the cluster-wide dynamic defaults.
pub(crate) fn of_all_brokers(image: &MetadataImage, synonyms: bool) -> Vec<DescribeConfigsEntry> {
    let dynamic = |(name, value): (&String, &String)| {
        (name.clone(), DynamicValue { value: value.clone(), is_own: false })
    };
    let mut entries = Vec::new();
    put_dynamic(&mut entries, &image.on_all_brokers.iter().map(dynamic).collect(), synonyms);
    entries
}

/// Adds the dynamic values to `entries`, in place of the static values that they override.
fn put_dynamic(
    entries: &mut Vec<DescribeConfigsEntry>,
    dynamic: &BTreeMap<String, DynamicValue>,
    synonyms: bool,
) {
    for (name, set) in dynamic {
        let known = entries.iter().position(|entry| entry.name == *name);
        if known.is_some() && !is_dynamic(name) {
            // The configured value stays in force.
            continue;
        }
        let mut entry = known.map(|at| entries.swap_remove(at)).unwrap_or_default();
        entry.name.clone_from(name);
        entry.config_source = source_of(set);
        entry.read_only = false;
        entry.is_sensitive = is_secret(name, &set.value);
        entry.value = visible_value(name, &set.value).filter(|_| !entry.is_sensitive);
        if synonyms {
            let (name, value, source) = (name.clone(), entry.value.clone(), entry.config_source);
            entry.synonyms.insert(0, DescribeConfigsSynonym { name, value, source });
        }
        entries.push(entry);
    }
}

/// Describes every setting, sorted by name.
pub(crate) fn all(
    node: &Node,
    image: &MetadataImage,
    documentation: bool,
    synonyms: bool,
) -> Vec<DescribeConfigsEntry> {
    let is_sole_broker = node.is_alone() && image.brokers.len() <= 1;
    let adjust = |name: &str, value: String, is_set: bool| match name {
        "listeners" => endpoints(&node.listeners, |listener| &listener.at),
        "advertised.listeners" => endpoints(&node.listeners, |listener| &listener.advertised[0]),
        // A standalone broker has both roles.
        "process.roles" if value.is_empty() => "broker,controller".to_owned(),
        // In a cluster, a configured value applies. The default is reported as 1 only on a sole
        // broker.
        name if is_replica_count(name) && (!node.is_in_cluster() || !is_set && is_sole_broker) => {
            "1".to_owned()
        }
        _ => value,
    };
    let mut entries = configured(&node.config, adjust, documentation, synonyms);
    put_dynamic(&mut entries, &image.dynamic, synonyms);
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

/// Describes the static configuration. `adjust` maps a setting's name, its value and whether it is
/// set to the value that is in force.
pub(crate) fn configured(
    config: &Config,
    adjust: impl Fn(&str, String, bool) -> String,
    documentation: bool,
    synonyms: bool,
) -> Vec<DescribeConfigsEntry> {
    let of = |setting: &Setting| {
        let (value, is_set) = config.value_of(setting);
        let value = adjust(setting.name, value, is_set);
        let synonym = |value: &str, source| DescribeConfigsSynonym {
            name: setting.name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let is_sensitive = matches!(setting.kind, Kind::Secret(_)) || type_of(setting) == UNKNOWN;
        // The response reveals neither a secret nor whether it is empty.
        let value = if is_sensitive { String::new() } else { value };
        let set = is_set.then(|| synonym(&value, Source::Broker.code()));
        let default = synonym(setting.default, Source::Default.code());
        DescribeConfigsEntry {
            name: setting.name.to_owned(),
            read_only: !is_dynamic(setting.name) && !LISTENER_SECURITY.contains(&setting.name),
            is_sensitive,
            config_source: if is_set { Source::Broker.code() } else { Source::Default.code() },
            synonyms: match synonyms {
                true => set.into_iter().chain([default]).collect(),
                false => Vec::new(),
            },
            config_type: type_of(setting),
            documentation: documentation.then(|| setting.about.to_owned()),
            // Kafka returns null for most strings that are not set.
            value: Some(value)
                .filter(|value| !value.is_empty() || EMPTY_BY_DEFAULT.contains(&setting.name)),
        }
    };
    let fixed = |(name, config_type, value): &(&str, i8, Option<&str>)| DescribeConfigsEntry {
        name: (*name).to_owned(),
        value: config.set.get(*name).cloned().or(value.map(str::to_owned)),
        read_only: true,
        config_source: match config.set.contains_key(*name) {
            true => Source::Broker.code(),
            false => Source::Default.code(),
        },
        config_type: *config_type,
        documentation: documentation.then(|| "Reported for compatibility with Kafka".to_owned()),
        ..Default::default()
    };
    let id = fixed(&("broker.id", INT, Some(&config.node_id.to_string())));
    let mut entries: Vec<_> =
        SETTINGS.iter().map(of).chain(FIXED.iter().map(fixed)).chain([id]).collect();
    entries.extend(of_listeners(config));
    entries.extend(IGNORED_SETTINGS.iter().map(|setting| ignored(setting, documentation)));
    entries
}

/// Describes a setting that is dynamic in Kafka and has no effect in Weir.
fn ignored(setting: &TopicSetting, documentation: bool) -> DescribeConfigsEntry {
    DescribeConfigsEntry {
        name: setting.name.to_owned(),
        value: Some(setting.default.to_owned()).filter(|value| !value.is_empty()),
        config_source: Source::Default.code(),
        config_type: match setting.name {
            name if name.ends_with(".class") => CLASS,
            name if name.starts_with("sasl.login.") && name.ends_with(".seconds") => SHORT,
            _ => setting.kind.code(),
        },
        documentation: documentation.then(|| format!("Has no effect. {}", setting.about)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_unknown_text_settings_are_secret() {
        assert!(is_secret("listener.name.outside.ssl.keystore.key", "-----BEGIN"));
        assert!(is_secret("some.plugin.token", "abc") && is_secret("some.password", "1234"));
        assert!(!is_secret("log.cleanup.policy", "compact"));
        assert!(!is_secret("leader.replication.throttled.rate", "1000"));
    }

    #[test]
    fn fixed_settings_do_not_duplicate_real_settings() {
        for (name, ..) in FIXED {
            assert!(SETTINGS.iter().all(|setting| setting.name != name), "{name}");
        }
    }

    #[test]
    fn listeners_are_formatted_as_in_kafka() {
        let served = |name: &str, host: &str, port| ServedListener {
            name: name.to_owned(),
            protocol: transport::Protocol::Plaintext,
            at: Endpoint { host: host.to_owned(), port },
            advertised: vec![Endpoint { host: "db.example".to_owned(), port }],
        };
        let listeners = [served("PLAINTEXT", "::1", 9092), served("EXTERNAL", "", 9)];
        let at = endpoints(&listeners, |listener| &listener.at);
        assert_eq!(at, "PLAINTEXT://[::1]:9092,EXTERNAL://:9");
        let message = endpoints(&listeners, |listener| &listener.advertised[0]);
        assert_eq!(message, "PLAINTEXT://db.example:9092,EXTERNAL://db.example:9");
    }
}
