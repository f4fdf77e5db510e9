//! Detects a topic that is deleted and created again while it is read by name. The offsets of the
//! new topic would continue the output of the old one.

use client::{Cluster, Settings, within};
use model::TopicId;
use runtime::timer;
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

/// The ids of the topics at the start of a command.
pub(super) struct TopicIdentity<'a> {
    bootstrap: &'a str,
    settings: &'a Settings,
    topics: Vec<String>,
    ids: BTreeMap<String, TopicId>,
}

impl<'a> TopicIdentity<'a> {
    pub(super) async fn of(
        bootstrap: &'a str,
        settings: &'a Settings,
        topics: Vec<String>,
    ) -> Self {
        let unknown = Self { bootstrap, settings, topics, ids: BTreeMap::new() };
        Self { ids: unknown.current().await, ..unknown }
    }

    /// Omits the ids that no broker reports. The reader reports such failures.
    async fn current(&self) -> BTreeMap<String, TopicId> {
        let request = async {
            let mut cluster = Cluster::open_first(self.bootstrap, self.settings).await.ok()?;
            cluster.metadata(Some(self.topics.clone())).await.ok()
        };
        let topics =
            within(INTERVAL, request).await.flatten().into_iter().flat_map(|all| all.topics);
        let known = topics.filter(|topic| topic.topic_id != TopicId::ZERO);
        known.filter_map(|topic| Some((topic.name?, topic.topic_id))).collect()
    }

    /// Fails if a topic has another id now.
    pub(super) async fn check(&self) -> Result<(), String> {
        let is_new =
            |(name, id): &(String, TopicId)| self.ids.get(name).is_some_and(|old| old != id);
        self.current().await.into_iter().find(is_new).map_or(Ok(()), |(name, _)| {
            Err(format!(
                "topic {name} was deleted and created again, so the output may mix the records of \
                 both; run the command again"
            ))
        })
    }

    /// Returns only with the error of `check`. A shorter new topic never reaches the old end.
    pub(super) async fn watch(&self) -> Result<(), String> {
        loop {
            timer::sleep(INTERVAL).await;
            self.check().await?;
        }
    }
}
