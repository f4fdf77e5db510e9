//! Tests that generate the reference pages of the documentation from the broker's own tables of
//! settings, metrics and APIs, and check that the pages are up to date.

use broker::observe::metrics::{KAFKA_ALIASES, METRICS, Metric};
use config::{self, SETTINGS};
use metadata::alterations::{RESOURCE_BROKER, setting_of};
use metadata::group_settings::GROUP_SETTINGS;
use metadata::kafka_settings::{Class, KAFKA_SETTINGS};
use metadata::topic_settings::{Kind, TOPIC_SETTINGS, TopicSetting};
use page::{check, code, commands, table};
use std::collections::BTreeMap;
use testkit::reference_page as page;
use wire::api_key::{APIS, ASKED, Api};

/// The range of this setting has a gap between 0 and the smallest journal.
const JOURNAL_BYTES: &str = "weir.journal.bytes";
const JOURNAL_BYTES_MIN: i64 = 24 << 20;

fn range(min: i64, max: i64) -> String {
    match [i64::MAX, i32::MAX.into()].contains(&max) {
        true => format!("≥ {min}"),
        false => format!("{min} to {max}"),
    }
}

fn values(kind: &Kind) -> String {
    match kind {
        Kind::Number(min, max) => range(*min, *max),
        Kind::Ratio => range(0, 1),
        Kind::Version => "a Kafka version".into(),
        Kind::Flag => "boolean".into(),
        Kind::Word(words) => words.join(", "),
        Kind::Words(words) => format!("a list of {}", words.join(", ")),
        Kind::Replicas => "`PARTITION:BROKER,…` or `*`".into(),
        Kind::Start => "latest, earliest, `by_duration:DURATION`".into(),
        Kind::TopicName => "a topic".into(),
        Kind::AddressLimits => "`IP:COUNT,…`".into(),
        Kind::Decimal => "a number".into(),
        Kind::Text => "text".into(),
        Kind::List => "a list".into(),
        Kind::LogLevel => "error, warn, info, debug".into(),
    }
}

#[test]
fn broker_settings_reference_page_is_up_to_date() {
    let mut text = "Each setting is a key of the [configuration file](../operations/configuration.md) and a flag of \
                    `weir serve`.\n`weir config set broker` changes a dynamic setting without a restart.\n\n".to_owned();
    for group in SETTINGS.chunk_by(|a, b| a.heading == b.heading) {
        let rows = group.iter().map(|setting| {
            let dynamic = setting_of(RESOURCE_BROKER, setting.name).ok();
            let values = match (setting.kind, dynamic) {
                (config::Kind::Long(_, min, max), _) if setting.name == JOURNAL_BYTES => {
                    format!("{min}, or {}", range(JOURNAL_BYTES_MIN, max))
                }
                (config::Kind::Int(_, min, max) | config::Kind::Long(_, min, max), _) => {
                    range(min, max)
                }
                (config::Kind::Flag, _) => "boolean".into(),
                (config::Kind::OfTopics(_), Some(of_topics)) => values(&of_topics.kind),
                (other, _) => code(other.value_name()),
            };
            let alias = setting.alias.map(|alias| format!(", `--{alias}`")).unwrap_or_default();
            let name = code(setting.name) + &alias + dynamic.map_or("", |_| " (dynamic)");
            [name, code(setting.default), values, setting.about.to_owned()]
        });
        text += &format!("## {}\n\n", group[0].heading);
        text += &table(["Setting", "Default", "Values", "Description"], rows);
    }
    check("broker-settings", "Broker settings", &text);
}

#[test]
fn documented_bounds_are_refused_only_for_a_conflict_with_another_setting() {
    let mut refusals = Vec::new();
    for setting in SETTINGS {
        let (min, max) = match (setting.kind, setting.of_topics().map(|topic| &topic.kind)) {
            (config::Kind::Int(_, min, max) | config::Kind::Long(_, min, max), _) => (min, max),
            (_, Some(Kind::Number(min, max))) => (*min, *max),
            _ => continue,
        };
        let second =
            if setting.name == JOURNAL_BYTES { JOURNAL_BYTES_MIN } else { max.min(min + 1) };
        let is_conflict = |why: &str| {
            SETTINGS
                .iter()
                .any(|other| !setting.name.contains(other.name) && why.contains(other.name))
        };
        for roles in ["", "broker,controller"] {
            for value in [min, second, max] {
                let pairs =
                    [("process.roles", roles.to_owned()), (setting.name, value.to_string())];
                let read =
                    config::Config::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value)));
                refusals.extend(read.err().filter(|why| !is_conflict(why)));
            }
        }
    }
    assert!(refusals.is_empty(), "{refusals:#?}");
}

#[test]
fn topic_and_group_settings_reference_page_is_up_to_date() {
    let row = |one: &TopicSetting| {
        let broker = code(one.from_broker.unwrap_or_default());
        [code(one.name), code(one.default), broker, values(&one.kind), one.about.to_owned()]
    };
    let headings = ["Setting", "Default", "Broker default", "Values", "Description"];
    let text = format!(
        "`weir config set` and Kafka's admin clients change these settings without a restart.\n\n\
         ## Topics\n\n{}## Groups\n\n{}",
        table(headings, TOPIC_SETTINGS.iter().map(row)),
        table(headings, GROUP_SETTINGS.iter().map(row))
    );
    check("topic-settings", "Topic and group settings", &text);
}

#[test]
fn reference_page_on_kafkas_broker_settings_is_up_to_date() {
    let mut text = String::new();
    for (class, heading, effect) in [
        (
            Class::Refused,
            "Refused",
            "The broker starts only if these are empty or have Kafka's default.",
        ),
        (Class::Noted, "Ignored with a warning", "The broker logs that these have no effect."),
        (Class::Harmless, "Harmless", "These tune parts of Kafka that Weir does not have."),
        (Class::Obeyed, "Obeyed", "See the [broker settings](broker-settings.md)."),
    ] {
        let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, setting) in KAFKA_SETTINGS.iter().filter(|(_, one)| one.class == class) {
            by_reason.entry(setting.reason).or_default().push(code(name));
        }
        let rows =
            by_reason.into_iter().map(|(reason, names)| [reason.to_owned(), names.join(", ")]);
        text += &format!("## {heading}\n\n{effect}\n\n{}", table(["Reason", "Settings"], rows));
    }
    check("kafka-settings", "How Weir treats Kafka's broker settings", &text);
}

#[test]
fn metrics_reference_page_is_up_to_date() {
    let first_of_groups = METRICS.iter().position(|one| one.name == "weir_partition_end_offset");
    let (broker, groups) = METRICS.split_at(first_of_groups.unwrap());
    let row = |one: &Metric| [code(one.name), one.kind.into(), code(one.labels), one.help.into()];
    let headings = ["Metric", "Type", "Labels", "Description"];
    let text = format!(
        "[Monitoring](../operations/monitoring.md) explains how to scrape these routes.\n\n\
         ## /metrics\n\n{}## /metrics/groups\n\n{}## Kafka's names\n\n\
         `weir.metrics.names=kafka` adds these aliases to the same pages. In them, the label `group` is \
         called `consumergroup`.\n\n{}",
        table(headings, broker.iter().map(row)),
        table(headings, groups.iter().map(row)),
        table(
            ["Alias", "Metric", "Only samples with"],
            KAFKA_ALIASES.iter().map(|alias| [alias.name, alias.of, alias.only].map(code))
        )
    );
    check("metrics", "Metrics", &text);
}

#[test]
fn supported_apis_reference_page_is_up_to_date() {
    let row = |api: &Api| {
        [
            (api.key as i16).to_string(),
            api.name.into(),
            format!("{}–{}", api.version_min, api.version_max),
        ]
    };
    let with_controllers = |api: &Api| {
        let ([key, name, versions], is_served) =
            (row(api), quorum::SERVED.iter().any(|(key, _)| *key == api.key));
        [key, name, versions, if is_served { "yes" } else { "" }.to_owned()]
    };
    let headings = ["Key", "API", "Versions"];
    let text = format!(
        "[Limitations](../limitations.md) lists what differs from Kafka.\n\n\
         ## Brokers\n\nThe last column says whether a controller listener also serves the API.\n\n\
         {}## Controllers only\n\n{}",
        table(["Key", "API", "Versions", "Controllers"], APIS.iter().map(with_controllers)),
        table(headings, ASKED.iter().map(row))
    );
    check("apis", "Supported APIs", &text);
}

#[test]
fn command_line_reference_page_is_up_to_date() {
    let is_listed =
        |argument: &clap::Arg| !SETTINGS.iter().any(|one| argument.get_id() == one.name);
    let text = format!(
        "`weir serve` also takes every [broker setting](broker-settings.md) as a flag.\n\n{}",
        commands(&weir::cli::command(), &is_listed)
    );
    check("weir-cli", "The weir command", &text);
}

#[test]
fn helm_chart_list_of_rejected_secret_settings_matches_the_brokers_list() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/helm/weir/templates/_checks.tpl");
    let names = model::secret_settings::SECRET_SETTINGS.join("|").replace('.', "\\.");
    let (text, start) = (std::fs::read_to_string(path).unwrap(), "{{- $secret := ");
    let stale = text.lines().find(|line| line.starts_with(start)).unwrap();
    let current = text.replace(stale, &format!("{start}`(^|\\.)({names})$` -}}}}"));
    if std::env::var("WEIR_DOCS").is_ok_and(|value| value == "write") {
        return std::fs::write(path, current).unwrap();
    }
    assert!(text == current, "_checks.tpl is stale; run this test with WEIR_DOCS=write");
}
