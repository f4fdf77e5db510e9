//! Mirrors the source's topics with their IDs and settings. A topic that is deleted at the source
//! stays on the shadow.

use super::hidden_topics;
use crate::error::BrokerError;
use crate::metadata::topics;
use crate::replication::source::{Source, SourceTopic};
use crate::shard::shard::Shard;
use client::Cluster;
use config::logging::{info, warning};
use metadata::effective_config::SettingValues;
use metadata::{deletion_rules, topic_settings};
use model::{Topic, TopicId};
use runtime::clock::{self, Nanos};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes::{self, COPY_OF};
use wire::messages::{DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse};

/// The interval at which the settings of known topics are refreshed.
const SETTINGS_EVERY: Duration = Duration::from_secs(30);
/// The number of topics per DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 200;
const RESOURCE_TOPIC: i8 = 2;
/// The config source of a value that is set on the topic.
const SOURCE_TOPIC: i8 = 1;
/// The config source of a built-in value.
const SOURCE_DEFAULT: i8 = 5;
/// This setting is not mirrored, because it is meant for a cluster and a promoted shadow is a
/// single broker.
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The topics and settings that were last mirrored.
#[derive(Default)]
pub(super) struct Topics {
    is_noted: bool,
    settings: BTreeMap<TopicId, SettingValues>,
    settings_at: Option<Nanos>,
    taken_over: Vec<Topic>,
    /// The topics whose settings the source has not returned, apart from internal topics.
    unread: BTreeSet<TopicId>,
    /// The topics that the source's ACLs are known to hide.
    hidden: BTreeSet<String>,
    /// The unsupported settings that were already logged.
    unknown: BTreeSet<String>,
}

impl Topics {
    pub(super) async fn take_over(
        &mut self,
        shard: &Rc<Shard>,
        cluster: &mut Cluster,
        source: &Source,
    ) -> Result<(), BrokerError> {
        if !self.is_noted || self.taken_over.iter().any(|one| !source.topics.contains_key(&one.id))
        {
            self.hidden.extend(hidden_topics::find(cluster, source).await?);
        }
        source.topics.values().for_each(|topic| _ = self.hidden.remove(&*topic.name));
        if !self.is_noted {
            record_source(shard, &source.cluster_id).await?;
            self.is_noted = true;
        }
        self.fetch_settings(cluster, source, &shard.node.config.set).await?;
        self.note_unread(source);
        let image = shard.image();
        // A default retention must not delete records that the source's setting would keep.
        let fallback = |id: &TopicId| {
            let mut stored =
                image.by_id.get(id).map(|one| one.settings.clone()).unwrap_or_default();
            if self.unread.contains(id) {
                deletion_rules::keep_all(&mut stored);
            }
            stored
        };
        let topic = |(id, topic): (&TopicId, &SourceTopic)| Topic {
            id: *id,
            name: topic.name.clone(),
            partitions: topic.partitions,
            settings: self.settings.get(id).cloned().unwrap_or_else(|| fallback(id)),
        };
        let there: Vec<Topic> = source.topics.iter().map(topic).collect();
        if there == self.taken_over {
            return Ok(());
        }
        let absent = self.taken_over.iter().filter(|topic| !source.topics.contains_key(&topic.id));
        for gone in absent.filter(|topic| !self.hidden.contains(&*topic.name)) {
            info!(
                "A topic no longer exists at the source; the shadow keeps its data.",
                topic = gone.name
            );
        }
        let refused = topics::follow(shard, there.clone()).await;
        for (name, (_, why)) in refused? {
            warning!("The shadow cannot replicate a topic.", topic = name, error = why);
        }
        self.taken_over = there;
        Ok(())
    }

    /// Whether no missing permission makes the lag too low. An operator may hide a topic on
    /// purpose, so only one that is partly copied or that holds the group offsets counts.
    pub(super) fn is_complete(&self, shard: &Shard) -> bool {
        let counts =
            |name: &String| name == "__consumer_offsets" || shard.image().topic(name).is_some();
        self.unread.is_empty() && !self.hidden.iter().any(counts)
    }

    fn note_unread(&mut self, source: &Source) {
        let logged = std::mem::take(&mut self.unread);
        for (id, topic) in &source.topics {
            let is_unread = !self.settings.contains_key(id) && !topic.name.starts_with("__");
            if is_unread && self.unread.insert(*id) && !logged.contains(id) {
                warning!(
                    "The shadow cannot read the settings of a topic; allow it DescribeConfigs at the source.",
                    topic = topic.name
                );
            }
        }
    }

    /// Fetches the effective settings of the source's topics, and keeps those that this broker
    /// supports. `own_defaults` would apply to any that a topic does not store.
    async fn fetch_settings(
        &mut self,
        cluster: &mut Cluster,
        source: &Source,
        own_defaults: &SettingValues,
    ) -> Result<(), BrokerError> {
        let is_old = self.settings_at.is_none_or(|at| clock::now() >= at + SETTINGS_EVERY);
        let wanted =
            source.topics.iter().filter(|(id, _)| is_old || !self.settings.contains_key(id));
        let wanted: Vec<_> = wanted.map(|(id, topic)| (*id, topic.name.to_string())).collect();
        for part in wanted.chunks(TOPICS_PER_REQUEST) {
            let resource = |(_, name): &(TopicId, String)| DescribeConfigsResource {
                resource_type: RESOURCE_TOPIC,
                resource_name: name.clone(),
                configuration_keys: None,
            };
            let resources = part.iter().map(resource).collect();
            let request = DescribeConfigsRequest { resources, ..Default::default() };
            let response: DescribeConfigsResponse = cluster.request(&request).await?;
            for result in response.results.into_iter().filter(|result| result.error_code == 0) {
                let requested = part.iter().find(|(_, name)| *name == result.resource_name);
                let Some((id, _)) = requested else { continue };
                let mut settings = SettingValues::new();
                for entry in result.configs {
                    let (name, is_on_topic) = (entry.name, entry.config_source == SOURCE_TOPIC);
                    let Some(value) = entry.value else { continue };
                    match topic_settings::read(&name, &value) {
                        _ if name == MIN_INSYNC_REPLICAS => {}
                        Ok(value) if is_on_topic => drop(settings.insert(name, value)),
                        // The source's built-in values of Weir's own settings change with its release.
                        _ if entry.config_source == SOURCE_DEFAULT && name.starts_with("weir.") => {
                        }
                        _ if !is_on_topic => {
                            let value = topic_settings::nearest(&name, &value).0;
                            if let Some(inherited) = topic_settings::setting(&name).ok().zip(value)
                            {
                                deletion_rules::store(&mut settings, inherited, own_defaults);
                            }
                        }
                        Err(why) if self.unknown.insert(name.clone()) => {
                            warning!(
                                "Ignored an unsupported setting of a source topic.",
                                topic = result.resource_name,
                                setting = name,
                                error = why
                            );
                        }
                        _ => {}
                    }
                }
                self.settings.insert(*id, settings);
            }
        }
        if is_old {
            self.settings_at = Some(clock::now());
        }
        self.settings.retain(|id, _| source.topics.contains_key(id));
        Ok(())
    }
}

/// Records the source's cluster ID in the log directories, before any data is mirrored into them.
async fn record_source(shard: &Shard, cluster_id: &str) -> Result<(), BrokerError> {
    check(shard, cluster_id).await?;
    notes::put(&dirs(shard), COPY_OF, cluster_id).await.map_err(BrokerError::from)
}

/// Checks that the log directories do not mirror a different cluster.
///
/// # Errors
/// The directories mirror another cluster, or cannot be read.
pub(super) async fn check(shard: &Shard, cluster_id: &str) -> Result<(), BrokerError> {
    let of = &shard.node.config.shadow.as_ref().expect("the broker is a shadow").servers;
    match notes::noted(&dirs(shard), COPY_OF).await? {
        Some(known) if known != cluster_id => Err(BrokerError::Configuration(format!(
            "log.dirs is a shadow of cluster {known}, but {of} is cluster {cluster_id}; correct \
             weir.shadow.of, or give this broker an empty directory"
        ))),
        _ => Ok(()),
    }
}

fn dirs(shard: &Shard) -> Vec<&Path> {
    shard.node.dirs.iter().map(|dir| dir.path.as_path()).collect()
}
