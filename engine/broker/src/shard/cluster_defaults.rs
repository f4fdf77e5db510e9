//! The defaults by which this broker deletes: its own, unless another broker's keep more.

use crate::shard::node::Node;
use crate::shard::shard::Shard;
use metadata::deletion_rules::OFFSETS_RETENTION;
use metadata::effective_config::{CompactionRules, EffectiveConfig, SettingValues};
use metadata::image::{MetadataImage, TopicImage};
use model::Retention;

impl Node {
    /// Replaces those of `defaults` that are static and would delete more than another broker's.
    pub(crate) fn with_peer_defaults(
        &self,
        defaults: &SettingValues,
        image: &MetadataImage,
    ) -> SettingValues {
        let mut all = self.peer_defaults.get().values.clone();
        all.retain(|name, _| !image.dynamic.contains_key(name));
        defaults.clone().into_iter().chain(all).collect()
    }

    /// Describes this broker's defaults that `with_peer_defaults` replaces.
    pub(crate) fn conflicting_defaults(&self, image: &MetadataImage) -> Vec<String> {
        let known = self.peer_defaults.get();
        let in_force =
            known.conflicts.iter().filter(|(name, _)| !image.dynamic.contains_key(*name));
        in_force.map(|(_, text)| text.clone()).collect()
    }

    fn knows_peer_defaults(&self) -> bool {
        !self.is_in_cluster() || self.peer_defaults.get().is_complete
    }

    /// The time for which committed offsets outlive this broker's `offsets.retention.minutes`, once
    /// that is known.
    pub(crate) fn extra_offsets_retention_ms(&self) -> Option<i64> {
        let known = self.peer_defaults.get();
        let minutes = known.values.get(OFFSETS_RETENTION).and_then(|it| it.parse::<i64>().ok());
        let own_ms = self.config.groups.offsets_retention_ms;
        let extra_ms = minutes.map_or(0, |it| it.saturating_mul(60_000).saturating_sub(own_ms));
        self.knows_peer_defaults().then_some(extra_ms.max(0))
    }
}

impl Shard {
    /// The retention and the compaction that this broker may apply to a topic now.
    pub(crate) fn deletion_rules(
        &self,
        topic: &TopicImage,
    ) -> (Retention, Option<CompactionRules>) {
        let (node, image) = (&self.node, self.image());
        if !node.knows_peer_defaults() {
            return (Retention { age_ms: None, bytes: None }, None);
        }
        if node.peer_defaults.get().values.is_empty() {
            return (topic.retention, topic.compaction);
        }
        let on_broker = &node.with_peer_defaults(image.on_broker(&node.config.set), &image);
        let in_force = EffectiveConfig { on_topic: &topic.settings, on_broker };
        (in_force.retention(), in_force.compaction())
    }
}
