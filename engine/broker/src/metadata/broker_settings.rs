//! The broker's settings as programs ask for them: Kafka's names, types and sources; beside our own settings those that
//! say how this broker is, whatever anybody sets.

use crate::config::{Kind, SETTINGS, Setting, of_listener};
use crate::network::listeners::Endpoint;
use crate::shard::node::{Node, ServedListener};
use metadata::image::{DynamicValue, MetadataImage};
use metadata::in_force::Source;
use std::collections::BTreeMap;
use wire::messages::{DescribeConfigsEntry, DescribeConfigsSynonym};

/// Where a value comes from that was set while the broker ran (DescribeConfigs v1).
const DYNAMIC_BROKER: i8 = 2;
const DYNAMIC_ALL_BROKERS: i8 = 3;

const UNKNOWN: i8 = 0;
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const SHORT: i8 = 4;
const LONG: i8 = 5;
const LIST: i8 = 7;
const PASSWORD: i8 = 9;

/// What is asked for of every Kafka broker and cannot be set here: name, type, value.
const FIXED: [(&str, i8, Option<&str>); 8] = [
    ("controlled.shutdown.enable", BOOLEAN, Some("true")),
    ("delete.topic.enable", BOOLEAN, Some("true")),
    ("log.cleaner.enable", BOOLEAN, Some("true")),
    ("log.cleaner.threads", INT, Some("1")),
    ("log.retention.hours", INT, Some("168")),
    ("log.retention.minutes", INT, None),
    ("log.roll.hours", INT, Some("168")),
    ("unclean.leader.election.enable", BOOLEAN, Some("false")),
];

/// The last words of settings that are lists.
const LISTS: [&str; 9] = [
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

/// The one that says how many copies are enough and is no short number in Kafka.
const TRANSACTIONS_ISR: &str = "transaction.state.log.min.isr";

/// The protocol's number of a setting's type (DescribeConfigs v3).
fn type_of(setting: &Setting) -> i8 {
    match (setting.kind, setting.of_topics()) {
        // Kafka's authorizer reads it, and its broker does not know it.
        _ if setting.name == "super.users" => UNKNOWN,
        _ if LISTS.iter().any(|of| setting.name.ends_with(of)) => LIST,
        (_, Some(topic)) => topic.kind.code(),
        (Kind::Int(..), _) if is_of_copies(setting.name) && setting.name != TRANSACTIONS_ISR => {
            SHORT
        }
        (Kind::Int(..), _) => INT,
        (Kind::Long(..), _) => LONG,
        (Kind::Flag, _) => BOOLEAN,
        (Kind::Secret(_), _) => PASSWORD,
        (Kind::Text(_) | Kind::OfTopics(_), None) => STRING,
    }
}

/// Whether it says how many copies internal topics have: a node of its own has one.
fn is_of_copies(name: &str) -> bool {
    name.ends_with(".topic.replication.factor")
        || name.ends_with(".log.replication.factor")
        || name.ends_with(".min.isr")
}

/// Addresses of listeners as Kafka writes them.
fn endpoints(listeners: &[ServedListener], of: impl Fn(&ServedListener) -> &Endpoint) -> String {
    let each: Vec<String> =
        listeners.iter().map(|listener| format!("{}://{}", listener.name, of(listener))).collect();
    each.join(",")
}

/// Whether nobody is told what controllers have set. Of a text whose setting is unknown here that cannot be ruled out.
fn is_secret(name: &str, value: &str) -> bool {
    match SETTINGS.iter().find(|setting| setting.name == name).or_else(|| of_listener(name)) {
        Some(known) => matches!(known.kind, Kind::Secret(_)),
        None => {
            let is_text = value.parse::<f64>().is_err() && value.parse::<bool>().is_err();
            is_text || ["password", "secret", "key"].iter().any(|word| name.contains(word))
        }
    }
}

/// The protocol's number of who has set a value while the broker ran.
pub(crate) fn source_of(set: &DynamicValue) -> i8 {
    if set.is_own { DYNAMIC_BROKER } else { DYNAMIC_ALL_BROKERS }
}

/// What was set on all brokers while they ran.
pub(crate) fn of_all_brokers(image: &MetadataImage, synonyms: bool) -> Vec<DescribeConfigsEntry> {
    let dynamic = |(name, value): (&String, &String)| {
        (name.clone(), DynamicValue { value: value.clone(), is_own: false })
    };
    let mut entries = Vec::new();
    put_dynamic(&mut entries, &image.on_all_brokers.iter().map(dynamic).collect(), synonyms);
    entries
}

/// Puts in what was set while the broker ran.
fn put_dynamic(
    entries: &mut Vec<DescribeConfigsEntry>,
    dynamic: &BTreeMap<String, DynamicValue>,
    synonyms: bool,
) {
    for (name, set) in dynamic {
        let known = entries.iter().position(|entry| entry.name == *name);
        let mut entry = known.map(|at| entries.swap_remove(at)).unwrap_or_default();
        entry.name.clone_from(name);
        entry.config_source = source_of(set);
        entry.read_only = false;
        entry.is_sensitive = is_secret(name, &set.value);
        entry.value = Some(set.value.clone()).filter(|_| !entry.is_sensitive);
        if synonyms {
            let (name, value, source) = (name.clone(), entry.value.clone(), entry.config_source);
            entry.synonyms.insert(0, DescribeConfigsSynonym { name, value, source });
        }
        entries.push(entry);
    }
}

/// Every setting, in the order of their names.
pub(crate) fn all(
    node: &Node,
    image: &MetadataImage,
    documentation: bool,
    synonyms: bool,
) -> Vec<DescribeConfigsEntry> {
    let of = |setting: &Setting| {
        let (value, is_set) = node.config.value_of(setting);
        let value = match setting.name {
            "listeners" => endpoints(&node.listeners, |listener| &listener.at),
            "advertised.listeners" => {
                endpoints(&node.listeners, |listener| &listener.advertised[0])
            }
            // A node of its own is both.
            "process.roles" if value.is_empty() => "broker,controller".to_owned(),
            name if is_of_copies(name) && node.is_alone() => "1".to_owned(),
            _ => value,
        };
        let synonym = |value: &str, source| DescribeConfigsSynonym {
            name: setting.name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let is_sensitive = matches!(setting.kind, Kind::Secret(_)) || type_of(setting) == UNKNOWN;
        // Nobody is told what is secret, nor whether it is empty.
        let value = if is_sensitive { String::new() } else { value };
        let set = is_set.then(|| synonym(&value, Source::Broker.code()));
        let default = synonym(setting.default, Source::Default.code());
        DescribeConfigsEntry {
            name: setting.name.to_owned(),
            read_only: true,
            is_sensitive,
            config_source: if is_set { Source::Broker.code() } else { Source::Default.code() },
            synonyms: match synonyms {
                true => set.into_iter().chain([default]).collect(),
                false => Vec::new(),
            },
            config_type: type_of(setting),
            documentation: documentation.then(|| setting.about.to_owned()),
            // Kafka tells null where no text is set.
            value: Some(value).filter(|value| !value.is_empty()),
        }
    };
    let fixed = |(name, config_type, value): &(&str, i8, Option<&str>)| DescribeConfigsEntry {
        name: (*name).to_owned(),
        value: value.map(str::to_owned),
        read_only: true,
        config_source: Source::Default.code(),
        config_type: *config_type,
        documentation: documentation.then(|| "How this broker is: it cannot be set".to_owned()),
        ..Default::default()
    };
    let own_id = ("broker.id", INT, node.config.node_id.to_string());
    let id = fixed(&(own_id.0, own_id.1, Some(own_id.2.as_str())));
    let mut entries: Vec<_> =
        SETTINGS.iter().map(of).chain(FIXED.iter().map(fixed)).chain([id]).collect();
    put_dynamic(&mut entries, &image.dynamic, synonyms);
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_unknown_texts_are_not_told() {
        assert!(is_secret("listener.name.outside.ssl.keystore.key", "-----BEGIN"));
        assert!(is_secret("some.plugin.token", "abc") && is_secret("some.password", "1234"));
        assert!(!is_secret("log.cleanup.policy", "compact"));
        assert!(!is_secret("leader.replication.throttled.rate", "1000"));
    }

    #[test]
    fn no_setting_is_told_twice() {
        for (name, ..) in FIXED {
            assert!(SETTINGS.iter().all(|setting| setting.name != name), "{name}");
        }
    }

    #[test]
    fn listeners_are_told_as_kafka_writes_them() {
        let served = |name: &str, host: &str, port| ServedListener {
            name: name.to_owned(),
            protocol: transport::Protocol::Plaintext,
            at: Endpoint { host: host.to_owned(), port },
            advertised: vec![Endpoint { host: "db.example".to_owned(), port }],
        };
        let listeners = [served("PLAINTEXT", "::1", 9092), served("EXTERNAL", "", 9)];
        let at = endpoints(&listeners, |listener| &listener.at);
        assert_eq!(at, "PLAINTEXT://[::1]:9092,EXTERNAL://:9");
        let told = endpoints(&listeners, |listener| &listener.advertised[0]);
        assert_eq!(told, "PLAINTEXT://db.example:9092,EXTERNAL://db.example:9");
    }
}
