//! The `weir config` command, and helpers with which other commands read and alter configs.

use super::address_limits;
use super::config_effect::{Effect, SettingNames};
use super::confirm::Confirmation;
use super::failures::{format_error, join_failures};
use super::flags::{DryRun, pair};
use super::units;
use super::view::{Format, View, print_line, remark};
use clap::{Subcommand, ValueEnum};
use client::Cluster;
use model::ErrorCode;
use model::text::{REDACTED, is_secret_name, redacted};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{
    AlterConfigsResourceResponse, DescribeConfigsEntry, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig,
    IncrementalConfigsResource,
};

const SET: i8 = 0;
const DELETE: i8 = 1;
const SOURCE_TOPIC: i8 = 1;
const SOURCE_DYNAMIC_BROKER: i8 = 2;
const SOURCE_DYNAMIC_DEFAULT: i8 = 3;
const SOURCE_DEFAULT: i8 = 5;
const SOURCE_GROUP: i8 = 8;
/// The type of a described config that the broker has no definition for.
const TYPE_UNKNOWN: i8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    Topic,
    Broker,
    Group,
    Cluster,
}

/// The resource types that have a name. After `cluster`, clap puts the first setting in the place
/// of the name.
const NAMED: [(&str, &str); 3] = [("kind", "topic"), ("kind", "broker"), ("kind", "group")];

impl Kind {
    fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker | Self::Cluster => 4,
            Self::Group => 32,
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Show non-default settings and the source of each value
    Describe {
        /// Resource type; cluster means the defaults of all brokers and takes no name
        kind: Kind,
        /// Topic name, broker id or group id
        #[arg(required_if_eq_any = NAMED)]
        name: Option<String>,
        /// Include settings that have their default value
        #[arg(long)]
        all: bool,
        /// Include the description of each setting
        #[arg(long)]
        documentation: bool,
    },
    /// Change the given settings without a restart; other settings keep their values
    Set {
        /// Resource type; cluster means the defaults of all brokers and takes no name
        kind: Kind,
        /// Topic name, broker id or group id; an empty broker id means the cluster
        name: String,
        /// Settings to change; durations and sizes may have a unit, such as 7d or 1GiB
        #[arg(required_if_eq_any = NAMED, value_name = "NAME=VALUE", value_parser = pair)]
        settings: Vec<(String, String)>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Remove overrides, so that the defaults apply again
    Unset {
        /// Resource type; cluster means the defaults of all brokers and takes no name
        kind: Kind,
        /// Topic name, broker id or group id; an empty broker id means the cluster
        name: String,
        /// Names of the settings to remove
        #[arg(required_if_eq_any = NAMED, value_name = "NAME")]
        settings: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::Describe { kind, name, all, documentation } => {
            let name = name.unwrap_or_default();
            if kind == Kind::Cluster && !name.is_empty() {
                return Err("cluster takes no name; for one broker, use `broker ID`".to_owned());
            }
            let mut entries = entries(cluster, kind, &name, documentation).await?;
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            let columns = ["NAME", "VALUE", "SOURCE", "READ-ONLY", "DOCUMENTATION"];
            let mut view = View::new(&columns[..if documentation { 5 } else { 4 }]);
            for entry in entries {
                if all || entry.config_source != SOURCE_DEFAULT {
                    let mut row = vec![
                        json!(entry.name),
                        json!(displayed_value(&entry)),
                        json!(source(entry.config_source)),
                        json!(entry.read_only),
                    ];
                    if documentation {
                        row.push(json!(entry.documentation));
                    }
                    view.row(row);
                }
            }
            view.show(format);
            Ok(())
        }
        Verb::Set { kind, mut name, mut settings, dry_run, confirmation } => {
            if kind == Kind::Cluster {
                settings.insert(0, pair(&std::mem::take(&mut name))?);
            }
            let change = |(name, value): &(String, String)| {
                units::setting_value(name, value).map(|value| set(name, &value))
            };
            let changes: Vec<_> = settings.iter().map(change).collect::<Result<_, _>>()?;
            change_settings(cluster, (kind, &name), changes, dry_run.dry_run, confirmation).await
        }
        Verb::Unset { kind, mut name, mut settings, dry_run, confirmation } => {
            if kind == Kind::Cluster {
                settings.insert(0, std::mem::take(&mut name));
            }
            let changes: Vec<_> = settings.iter().map(|name| unset(name)).collect();
            change_settings(cluster, (kind, &name), changes, dry_run.dry_run, confirmation).await
        }
    }
}

/// Brokers do not mark every secret as sensitive, for example the credentials in a URL.
pub(crate) fn displayed_value(entry: &DescribeConfigsEntry) -> Option<String> {
    if entry.is_sensitive || is_secret_name(&entry.name) {
        return Some(REDACTED.to_owned());
    }
    let value = entry.value.as_deref()?;
    Some(if value.contains("://") { redacted(value) } else { value.to_owned() })
}

/// Builds an operation that sets a config.
pub(crate) fn set(name: &str, value: &str) -> IncrementalConfig {
    let (name, value) = (name.to_owned(), Some(value.to_owned()));
    IncrementalConfig { name, config_operation: SET, value }
}

/// Builds an operation that deletes a config override.
pub(crate) fn unset(name: &str) -> IncrementalConfig {
    IncrementalConfig { name: name.to_owned(), config_operation: DELETE, value: None }
}

/// The ways in which a broker and the others would reject each other after these changes.
async fn separation_risks(
    cluster: &mut Cluster,
    (kind, name): (Kind, &str),
    changes: &[IncrementalConfig],
) -> Result<Vec<String>, String> {
    let mut risks = Vec::new();
    if matches!(kind, Kind::Broker | Kind::Cluster)
        && changes.iter().any(address_limits::is_changed_by)
    {
        let id = if name.is_empty() { any_broker(cluster).await? } else { name.to_owned() };
        let before = entries(cluster, Kind::Broker, &id, false).await.unwrap_or_default();
        risks.extend(address_limits::risk(cluster.nodes(), &before, changes));
    }
    if changes.iter().any(|change| change.name.starts_with("listener.name."))
        && broker_address(cluster, kind, name).is_some()
    {
        // Weir reports the risk in the message of a successful validation.
        let response = send_changes(cluster, kind, name, changes.to_vec(), true).await?;
        let accepted = response.responses.into_iter().find(|one| one.error_code == 0);
        risks.extend(accepted.and_then(|one| one.error_message).filter(|text| !text.is_empty()));
    }
    Ok(risks)
}

async fn change_settings(
    cluster: &mut Cluster,
    (kind, name): (Kind, &str),
    changes: Vec<IncrementalConfig>,
    dry_run: bool,
    confirmation: Confirmation,
) -> Result<(), String> {
    let mut risks = separation_risks(cluster, (kind, name), &changes).await?;
    let names = setting_names(cluster, kind, name).await;
    let sets_listeners = changes.iter().any(|change| change.name == "listeners");
    let (mut remarks, mut is_changed) = (Vec::new(), false);
    for change in &changes {
        let is_unset = change.config_operation == DELETE;
        let effect = match &names {
            Ok(names) if is_unset => names.on_unset(&change.name),
            Ok(names) => names.on_set(&change.name, sets_listeners),
            Err(why) => is_unset.then(|| {
                Effect::Harmless(format!("cannot check that {} was set: {why}", change.name))
            }),
        };
        is_changed |= !is_unset || effect.is_none() || names.is_err();
        match effect {
            Some(Effect::Missed(why)) => risks.push(format!("{}: {why}", label(name))),
            Some(Effect::Harmless(fact)) => remarks.push(format!("{}: {fact}", label(name))),
            None => {}
        }
    }
    let has_set = changes.iter().any(|change| change.config_operation == SET);
    if kind == Kind::Group && name.contains('*') && has_set {
        risks.push(format!(
            "{name}: * is not a wildcard, so this concerns only a group with that id"
        ));
    }
    // The cluster decides whether the request is valid and authorized, before any question and even
    // if it changes nothing.
    if !risks.is_empty() && !dry_run {
        alter(cluster, kind, name, changes.clone(), true).await?;
        confirmation.ask(&risks)?;
    }
    alter(cluster, kind, name, changes, dry_run).await?;
    if dry_run {
        confirmation.unless_dry_run(true).ask(&risks)?;
    }
    remarks.iter().for_each(|fact| remark(fact));
    let outcome = match (dry_run, is_changed) {
        (true, _) => "validated, not changed",
        (false, true) => "changed",
        (false, false) => "not changed",
    };
    print_line(&format!("{}: {outcome}", label(name)));
    Ok(())
}

async fn setting_names(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
) -> Result<SettingNames, String> {
    let own = entries(cluster, kind, name, true).await?;
    let own_source = match kind {
        Kind::Topic => SOURCE_TOPIC,
        Kind::Group => SOURCE_GROUP,
        _ if name.is_empty() => SOURCE_DYNAMIC_DEFAULT,
        _ => SOURCE_DYNAMIC_BROKER,
    };
    let mut defined = own.clone();
    if own_source == SOURCE_DYNAMIC_DEFAULT {
        // The defaults of all brokers list only what is set, so one broker supplies the names.
        let id = any_broker(cluster).await?;
        defined = entries(cluster, Kind::Broker, &id, true).await.unwrap_or_default();
    }
    defined.retain(|entry| entry.config_type != TYPE_UNKNOWN || !is_dynamic(entry));
    let mut names = SettingNames::new(&own, own_source, &defined);
    if own_source == SOURCE_DYNAMIC_DEFAULT {
        defined.retain(|entry| entry.config_source == SOURCE_DYNAMIC_BROKER);
        names.overridden = defined.into_iter().map(|entry| entry.name).collect();
    }
    Ok(names)
}

/// The id of a broker that responds.
async fn any_broker(cluster: &mut Cluster) -> Result<String, String> {
    let address = cluster.any_address().await?;
    let nodes = cluster.nodes();
    let node = nodes.iter().find(|node| node.address == address).or(nodes.first());
    Ok(node.map(|node| node.id.to_string()).unwrap_or_default())
}

/// The name of a resource in messages. The resource with the defaults of all brokers has none.
fn label(name: &str) -> &str {
    if name.is_empty() { "all brokers" } else { name }
}

pub(crate) fn source(code: i8) -> &'static str {
    match code {
        SOURCE_TOPIC => "topic",
        SOURCE_DYNAMIC_BROKER => "dynamic broker",
        SOURCE_DYNAMIC_DEFAULT => "dynamic default broker",
        4 => "broker",
        SOURCE_DEFAULT => "default",
        SOURCE_GROUP => "group",
        _ => "other",
    }
}

/// The maximum number of resources per DescribeConfigs request.
const DESCRIBED_AT_ONCE: usize = 500;

pub(crate) async fn entries(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    documentation: bool,
) -> Result<Vec<DescribeConfigsEntry>, String> {
    let result = described(cluster, kind, name, documentation).await?;
    if result.error_code != 0 {
        let reported = result.error_message.as_deref();
        return Err(format_error(label(name), result.error_code, reported));
    }
    Ok(result.configs)
}

async fn described(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    documentation: bool,
) -> Result<DescribeConfigsResult, String> {
    let resource = DescribeConfigsResource {
        resource_type: kind.code(),
        resource_name: name.to_owned(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_documentation: documentation,
        ..Default::default()
    };
    let response: DescribeConfigsResponse = match broker_address(cluster, kind, name) {
        Some(address) => cluster.request_at(&address, &request).await?,
        None if kind == Kind::Broker && name.parse::<i32>().is_ok() => {
            return Err(format!("broker {name} does not exist or is fenced"));
        }
        None => cluster.request(&request).await?,
    };
    response.results.into_iter().next().ok_or_else(|| "the broker returned no result".to_owned())
}

/// Returns the broker's own address for a broker resource, because only that broker serves its
/// configs.
fn broker_address(cluster: &Cluster, kind: Kind, name: &str) -> Option<String> {
    let id = name.parse().ok().filter(|_| kind == Kind::Broker)?;
    cluster.address_of(id)
}

/// Returns the value of the config `name` for each of these topics.
pub(crate) async fn of_topics(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
    name: &str,
) -> Result<BTreeMap<String, String>, String> {
    let mut found = BTreeMap::new();
    for result in describe_topics(cluster, topics, Some(&[name])).await? {
        let (topic, mut values) = values_of(result)?;
        found.extend(values.remove(name).map(|value| (topic, value)));
    }
    Ok(found)
}

/// The values of a resource's configs, by name.
pub(crate) type Values = BTreeMap<String, String>;

/// Returns these configs of each topic that has not been deleted.
pub(crate) async fn of_existing_topics(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
    names: &[&str],
) -> Result<BTreeMap<String, Values>, String> {
    let results = describe_topics(cluster, topics, Some(names)).await?.into_iter();
    results.filter(|one| !is_deleted(one.error_code)).map(values_of).collect()
}

fn is_deleted(error_code: i16) -> bool {
    error_code == ErrorCode::UnknownTopicOrPartition.code()
}

fn values_of(result: DescribeConfigsResult) -> Result<(String, Values), String> {
    if result.error_code != 0 {
        let (topic, reported) = (&result.resource_name, result.error_message.as_deref());
        return Err(format_error(topic, result.error_code, reported));
    }
    let values = result.configs.into_iter().filter_map(|entry| Some((entry.name, entry.value?)));
    Ok((result.resource_name, values.collect()))
}

/// Describes the configs with these names, or all of them.
async fn describe_topics(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
    names: Option<&[&str]>,
) -> Result<Vec<DescribeConfigsResult>, String> {
    let mut results = Vec::new();
    let topics: Vec<String> = topics.into_iter().collect();
    for some in topics.chunks(DESCRIBED_AT_ONCE) {
        let resource = |topic: &String| DescribeConfigsResource {
            resource_type: Kind::Topic.code(),
            resource_name: topic.clone(),
            configuration_keys: names
                .map(|names| names.iter().map(|name| (*name).to_owned()).collect()),
        };
        let request = DescribeConfigsRequest {
            resources: some.iter().map(resource).collect(),
            ..Default::default()
        };
        let response: DescribeConfigsResponse = cluster.request(&request).await?;
        results.extend(response.results);
    }
    Ok(results)
}

/// Returns the names of the dynamic configs that are set on this broker.
pub(crate) async fn set_on_broker(
    cluster: &mut Cluster,
    id: &str,
) -> Result<BTreeSet<String>, String> {
    let entries = entries(cluster, Kind::Broker, id, false).await?;
    let set = entries.into_iter().filter(|entry| entry.config_source == SOURCE_DYNAMIC_BROKER);
    Ok(set.map(|entry| entry.name).collect())
}

/// The settings that each of these topics overrides, or `None` if the ACLs hide them.
pub(crate) async fn own_settings(
    cluster: &mut Cluster,
    topics: BTreeSet<String>,
) -> Result<BTreeMap<String, Result<Option<Values>, String>>, String> {
    let results = describe_topics(cluster, topics, None).await?.into_iter();
    Ok(results.map(|result| (result.resource_name.clone(), own_values(result))).collect())
}

/// Says so if the ACLs hide the settings.
fn own_values(result: DescribeConfigsResult) -> Result<Option<Values>, String> {
    let what = format!("cannot read the settings of {}", result.resource_name);
    let failure = || format_error(&what, result.error_code, result.error_message.as_deref());
    match ErrorCode::from_code(result.error_code) {
        ErrorCode::None => {}
        ErrorCode::TopicAuthorizationFailed => {
            remark(&failure());
            return Ok(None);
        }
        _ => return Err(failure()),
    }
    let own = result.configs.into_iter().filter(|entry| entry.config_source == SOURCE_TOPIC);
    Ok(Some(own.map(|entry| (entry.name, entry.value.unwrap_or_default())).collect()))
}

/// Alters the configs of one resource.
///
/// # Errors
/// The request fails or the cluster rejects a change.
pub(crate) async fn alter(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    configs: Vec<IncrementalConfig>,
    dry_run: bool,
) -> Result<(), String> {
    all_altered(&send_changes(cluster, kind, name, configs, dry_run).await?)
}

async fn send_changes(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    configs: Vec<IncrementalConfig>,
    validate_only: bool,
) -> Result<IncrementalAlterConfigsResponse, String> {
    let only_deletes = configs.iter().all(|change| change.config_operation == DELETE);
    let resource = IncrementalConfigsResource {
        resource_type: kind.code(),
        resource_name: name.to_owned(),
        configs,
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
    let Some(address) = broker_address(cluster, kind, name) else {
        return Ok(cluster.request_controller(&request).await?);
    };
    match cluster.request_at(&address, &request).await {
        // The setting may be why the broker is unreachable. In Weir, any broker can delete it.
        Err(why) if only_deletes => match cluster.request_forwarded(&request).await {
            Ok(response) if all_altered(&response).is_ok() => Ok(response),
            _ => Err(why.into()),
        },
        response => Ok(response?),
    }
}

/// The maximum number of topics per IncrementalAlterConfigs request. With two maximum-length values
/// per topic, the request stays below 4 MiB.
const ALTERED_AT_ONCE: usize = 50;

/// Alters the configs of many topics, in as many requests as needed.
///
/// # Errors
/// A request fails or the cluster rejects a change.
pub(crate) async fn alter_topics(
    cluster: &mut Cluster,
    changes: Vec<(&str, Vec<IncrementalConfig>)>,
) -> Result<(), String> {
    for some in changes.chunks(ALTERED_AT_ONCE) {
        let resource = |(name, configs): &(&str, Vec<_>)| IncrementalConfigsResource {
            resource_type: Kind::Topic.code(),
            resource_name: (*name).to_owned(),
            configs: configs.clone(),
        };
        let resources = some.iter().map(resource).collect();
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let mut response: IncrementalAlterConfigsResponse =
            cluster.request_controller(&request).await?;
        // The callers set and remove throttles, which a deleted topic no longer needs.
        response.responses.retain(|one| !is_deleted(one.error_code));
        all_altered(&response)?;
    }
    Ok(())
}

fn all_altered(response: &IncrementalAlterConfigsResponse) -> Result<(), String> {
    let failed = |result: &AlterConfigsResourceResponse| {
        let (name, reported) = (label(&result.resource_name), result.error_message.as_deref());
        (result.error_code != 0).then(|| format_error(name, result.error_code, reported))
    };
    join_failures(response.responses.iter().filter_map(failed).collect())
}

/// Whether a broker config was set at run time, on the broker or for all brokers.
pub(crate) fn is_dynamic(entry: &DescribeConfigsEntry) -> bool {
    [SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT].contains(&entry.config_source)
}
