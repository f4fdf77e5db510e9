//! The topics of the source, taken over with their ids and settings. One that is gone there stays here.

use crate::error::BrokerError;
use crate::metadata::topics;
use crate::replication::source::{Source, SourceTopic};
use crate::shard::shard::Shard;
use client::Cluster;
use config::logging::{info, warning};
use metadata::effective_config::SettingValues;
use metadata::topic_settings;
use model::{Topic, TopicId};
use runtime::clock::{self, Nanos};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes::{self, COPY_OF};
use wire::messages::{DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse};

/// Settings of topics that are known already are asked for again so often.
const SETTINGS_EVERY: Duration = Duration::from_secs(30);
/// Topics whose settings are asked for at a time.
const AT_A_TIME: usize = 200;
const RESOURCE_TOPIC: i8 = 2;
/// The source of a value that is set on the topic itself.
const OF_TOPIC: i8 = 1;
/// Of one broker alone it would refuse every write, once the copy goes on by itself.
const OF_CLUSTERS: &str = "min.insync.replicas";

/// What was taken over last.
#[derive(Default)]
pub(super) struct Topics {
    is_noted: bool,
    settings: BTreeMap<TopicId, SettingValues>,
    settings_at: Option<Nanos>,
    taken_over: Vec<Topic>,
    /// Settings that this broker does not know, told once.
    unknown: BTreeSet<String>,
}

impl Topics {
    pub(super) async fn take_over(
        &mut self,
        shard: &Rc<Shard>,
        cluster: &mut Cluster,
        source: &Source,
    ) -> Result<(), BrokerError> {
        if !self.is_noted {
            note(shard, &source.cluster_id).await?;
            self.is_noted = true;
        }
        self.ask_settings(cluster, source).await?;
        let topic = |(id, topic): (&TopicId, &SourceTopic)| Topic {
            id: *id,
            name: topic.name.clone(),
            partitions: topic.partitions,
            settings: self.settings.get(id).cloned().unwrap_or_default(),
        };
        let there: Vec<Topic> = source.topics.iter().map(topic).collect();
        if there == self.taken_over {
            return Ok(());
        }
        for gone in self.taken_over.iter().filter(|topic| !source.topics.contains_key(&topic.id)) {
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

    /// What is set on the topics there, as far as it means something here.
    async fn ask_settings(
        &mut self,
        cluster: &mut Cluster,
        source: &Source,
    ) -> Result<(), BrokerError> {
        let is_old = self.settings_at.is_none_or(|at| clock::now() >= at + SETTINGS_EVERY);
        let wanted =
            source.topics.iter().filter(|(id, _)| is_old || !self.settings.contains_key(id));
        let wanted: Vec<_> = wanted.map(|(id, topic)| (*id, topic.name.to_string())).collect();
        for part in wanted.chunks(AT_A_TIME) {
            let resource = |(_, name): &(TopicId, String)| DescribeConfigsResource {
                resource_type: RESOURCE_TOPIC,
                resource_name: name.clone(),
                configuration_keys: None,
            };
            let resources = part.iter().map(resource).collect();
            let request = DescribeConfigsRequest { resources, ..Default::default() };
            let answer: DescribeConfigsResponse = cluster.ask(&request).await?;
            for result in answer.results.into_iter().filter(|result| result.error_code == 0) {
                let asked = part.iter().find(|(_, name)| *name == result.resource_name);
                let Some((id, _)) = asked else { continue };
                let mut settings = SettingValues::new();
                let on_topic = result.configs.into_iter().filter(|c| c.config_source == OF_TOPIC);
                for (name, value) in on_topic.filter_map(|c| Some((c.name, c.value?))) {
                    match topic_settings::read(&name, &value) {
                        _ if name == OF_CLUSTERS => {}
                        Ok(value) => drop(settings.insert(name, value)),
                        Err(why) if self.unknown.insert(name.clone()) => {
                            warning!(
                                "Ignored an unsupported setting of a source topic.",
                                topic = result.resource_name,
                                setting = name,
                                error = why
                            );
                        }
                        Err(_) => {}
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

/// Notes whose copy the directories are, before anything is copied into them.
async fn note(shard: &Shard, cluster_id: &str) -> Result<(), BrokerError> {
    check(shard, cluster_id).await?;
    notes::put(&dirs(shard), COPY_OF, cluster_id).await.map_err(BrokerError::from)
}

/// Whether the directories may be a copy of this cluster.
///
/// # Errors
/// They are one of another, or the disk's.
pub(super) async fn check(shard: &Shard, cluster_id: &str) -> Result<(), BrokerError> {
    let of = &shard.node.config.shadow.as_ref().expect("only a shadow copies").servers;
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
