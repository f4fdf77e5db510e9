//! Finds or creates the topics of a run, and deletes them and the run's groups afterwards.

use crate::exit::Failure;
use crate::numbers::counted;
use crate::options::applicability;
use crate::options::args::Args;
use crate::options::given::is_typed;
use crate::run::target::Target;
use crate::terminal::warn_once;
use crate::workers::batch_sizing::MessageLimit;
use crate::workers::consumer::group_id;
use client::{Cluster, Connection, Settings, TopicView, create, delete, describe, open_any};
use runtime::timer::within;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::messages::{
    CreatableTopicConfig, DeleteGroupsRequest, DeleteGroupsResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, MetadataRequest, MetadataRequestTopic,
    MetadataResponse,
};

/// The timeout for each step of the clean-up. The first step that exceeds it ends the clean-up.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to the first bootstrap server that responds. Also returns the server list with that
/// server first.
pub(crate) async fn bootstrap(
    servers: &str,
    settings: &Settings,
) -> Result<(Connection, String), Failure> {
    let (connection, first) = open_any(servers, settings).await.map_err(Failure::unreachable)?;
    let others = servers.split(',').map(str::trim).filter(|other| *other != first);
    let order: Vec<&str> = std::iter::once(first.as_str()).chain(others).collect();
    Ok((connection, order.join(",")))
}

/// Finds or creates the topics of a run, and adds the names of the new ones to `created`.
pub(crate) async fn topics_of(
    connection: &mut Connection,
    args: &Args,
    run: u64,
    created: &mut Vec<String>,
) -> Result<Vec<TopicView>, Failure> {
    let name = args.topic.clone().unwrap_or_else(|| format!("loadgen-{run:012x}"));
    let mut views = Vec::new();
    for number in 0..args.topics {
        let name = if args.topics == 1 { name.clone() } else { format!("{name}-{number}") };
        let name = args.included_topics.get(number as usize).cloned().unwrap_or(name);
        if let Some(view) = describe(connection, &name).await.map_err(Failure::unreachable)? {
            check_existing_topic(connection, args, &view).await?;
            views.push(view);
            continue;
        }
        let setting = |text: &String| {
            let (key, value) = text.split_once('=').expect("checked when parsed");
            CreatableTopicConfig { name: key.to_owned(), value: Some(value.to_owned()) }
        };
        let configs = args.topic_config.iter().map(setting).collect();
        let view = create(connection, &name, args.partitions, args.replication_factor, configs);
        views.push(view.await.map_err(Failure::unreachable)?);
        created.push(name);
    }
    Ok(views)
}

/// Checks that an existing topic matches the options. Its partition count is accepted unless
/// `--partitions` requests a different one.
async fn check_existing_topic(
    connection: &mut Connection,
    args: &Args,
    view: &TopicView,
) -> Result<(), Failure> {
    let wanted = args.partitions as usize;
    if (wanted != 1 || is_typed("partitions")) && wanted != view.leaders.len() {
        return Err(Failure::usage(format!(
            "topic {} has {} partitions, not --partitions {wanted}; omit the option or choose \
             another topic",
            view.name,
            view.leaders.len()
        )));
    }
    if let Ok(wanted) = usize::try_from(args.replication_factor) {
        let found =
            replication_factor(connection, &view.name).await.map_err(Failure::unreachable)?;
        if found != wanted {
            let why = format!("the topic {} exists with replication factor {found}", view.name);
            applicability::ignored("replication-factor", &why);
        }
    }
    if args.topic_config.is_empty() {
        return Ok(());
    }
    let settings = settings_of(connection, &view.name).await;
    for setting in &args.topic_config {
        let (key, value) = setting.split_once('=').expect("checked when parsed");
        let found = settings.get(key).map_or("(unknown)", String::as_str);
        if found != value {
            return Err(Failure::usage(format!(
                "topic {} has {key}={found}, but --topic-config requires {value}; change the setting \
                 or choose another topic",
                view.name
            )));
        }
    }
    Ok(())
}

/// The smallest number of replicas of a topic's partitions.
async fn replication_factor(connection: &mut Connection, topic: &str) -> Result<usize, String> {
    let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![named]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let response: MetadataResponse = connection.request(&request).await?;
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.map(|partition| partition.replica_nodes.len()).min().unwrap_or(0))
}

/// The size limit of the topics' batches, if the producers need it.
pub(super) async fn message_limit(
    connection: &mut Connection,
    args: &Args,
    topics: &[TopicView],
) -> MessageLimit {
    let mut limit = MessageLimit::default();
    for view in topics.iter().filter(|_| args.fills_by_compressed_size()) {
        limit.add_topic(args, &settings_of(connection, &view.name).await);
    }
    limit
}

/// A topic's configuration, which is empty if the broker does not return it.
pub(crate) async fn settings_of(
    connection: &mut Connection,
    topic: &str,
) -> BTreeMap<String, String> {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: topic.to_owned(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let asked = connection.request::<_, DescribeConfigsResponse>(&request).await;
    let results = asked.map(|response| response.results).unwrap_or_default();
    let entries = results.into_iter().flat_map(|result| result.configs);
    entries.map(|entry| (entry.name, entry.value.unwrap_or_default())).collect()
}

/// The topics that several concurrent runs name with `--topic`. They exist before the first run
/// starts and until the last one ends, so that no run creates or deletes the topic of another.
pub(crate) struct SharedTopics<'a> {
    /// Each run that shares its `--topic`, with the topics that were created for it.
    runs: Vec<(&'a Args, Vec<String>)>,
}

impl<'a> SharedTopics<'a> {
    pub(crate) fn of(runs: &[&'a Args]) -> Self {
        let users = |run: &Args| runs.iter().filter(|other| other.topic == run.topic).count();
        let sharing = runs.iter().filter(|run| run.topic.is_some() && users(run) > 1);
        Self { runs: sharing.map(|run| (*run, Vec::new())).collect() }
    }

    pub(crate) async fn create(&mut self, target: &Target) -> Result<(), Failure> {
        for (args, created) in &mut self.runs {
            let (mut connection, _) = bootstrap(target.servers(), &args.client()).await?;
            topics_of(&mut connection, args, 0, created).await?;
        }
        Ok(())
    }

    /// Deletes the created topics that none of their runs keeps.
    pub(crate) async fn delete(&self, target: &Target) {
        for (args, created) in &self.runs {
            if !self.runs.iter().any(|(run, _)| run.topic == args.topic && keeps_topics(run)) {
                delete_topics(args, target, created).await;
            }
        }
    }
}

fn keeps_topics(args: &Args) -> bool {
    // Deleting a topic would also delete the offsets of the watched group.
    args.keep_topic || args.watch_group.is_some()
}

/// Deletes the topics that a run created, unless they are to be kept. If the cluster stops
/// responding, it warns of the remaining topics and returns false.
pub(super) async fn delete_topics(args: &Args, target: &Target, created: &[String]) -> bool {
    if created.is_empty() || keeps_topics(args) || target.is_temporary() {
        return true;
    }
    let mut remaining = created;
    let opened = within(CLEAN_UP_TIMEOUT, open_any(target.servers(), &args.client())).await;
    if let Some(Ok((mut connection, _))) = opened {
        while let [topic, rest @ ..] = remaining {
            let deleted = within(CLEAN_UP_TIMEOUT, delete(&mut connection, topic)).await;
            let Some(Ok(())) = deleted else { break };
            remaining = rest;
        }
    }
    if let Some(first) = remaining.first() {
        warn_once(&format!(
            "{} of this run may remain, starting with {first}, because the cluster did not respond \
             to DeleteTopics; list the cluster's topics and delete what remains",
            counted(remaining.len() as f64, "topic")
        ));
    }
    remaining.is_empty()
}

/// Deletes the topics and groups that a run created, unless they are to be kept.
pub(crate) async fn clean_up(args: &Args, target: &Target, created: &[String], run: u64) {
    let is_responding = delete_topics(args, target, created).await;
    if is_responding && !args.keep_topic && !target.is_temporary() && args.consumer_count() > 0 {
        delete_groups(args, target, run).await;
    }
}

/// Deletes a run's groups until a request times out. The cluster expires those that remain.
async fn delete_groups(args: &Args, target: &Target, run: u64) -> Option<()> {
    let opened = within(CLEAN_UP_TIMEOUT, Cluster::open(target.servers(), &args.client())).await;
    let (mut cluster, parts) = (opened?.ok()?, args.consumer_split().parts);
    for index in 0..args.groups as usize * parts {
        let group = group_id(args, run, index / parts, index % parts);
        if let Ok(address) = within(CLEAN_UP_TIMEOUT, cluster.coordinator_of(&group)).await? {
            let request = DeleteGroupsRequest { groups_names: vec![group] };
            let deleting = cluster.request_at::<_, DeleteGroupsResponse>(&address, &request);
            let _ = within(CLEAN_UP_TIMEOUT, deleting).await?;
        }
    }
    Some(())
}
