//! Applies the dynamic broker settings that are too costly to look up in the image at each use.

use crate::shard::shard::Shard;
use config::logging::warning;
use config::observability::{change_log_level, parse_log_level};
use metadata::alterations::{CONNECTIONS_MAX, FETCH_LINGER, RESOURCE_BROKER, read_setting};
use metadata::image::MetadataImage;
use metadata::log_level::LOG_LEVEL;
use std::sync::Arc;
use std::time::Duration;

/// The dynamic value of a setting. Kafka's controllers also store invalid values, which do not
/// count.
fn valid_value(image: &MetadataImage, name: &str) -> Option<String> {
    read_setting(RESOURCE_BROKER, name, &image.dynamic.get(name)?.value).ok()
}

/// Logs each topic that has become tiered, on a broker that has no store.
fn warn_of_tiered_topics(before: &MetadataImage, image: &MetadataImage) {
    for (old, new) in image.changed_topics(before) {
        if let Some(topic) = new.filter(|topic| topic.tiering.is_enabled)
            && !old.is_some_and(|known| known.tiering.is_enabled)
        {
            warning!(
                "The topic is tiered, but this broker has no object store and keeps all new \
                 records on its disks; set weir.remote.storage.url.",
                topic = topic.name
            );
        }
    }
}

impl Shard {
    /// Applies the values of `image`, which is about to replace the shard's current image.
    pub(super) fn apply_dynamic_settings(&self, image: &MetadataImage) {
        if !Arc::ptr_eq(&image.secured, &self.image().secured) {
            self.security_watch.on_change(&image.secured);
        }
        let config = &self.node.config;
        let number = |name| valid_value(image, name)?.parse::<u64>().ok();
        self.fetches
            .lingers
            .set(number(FETCH_LINGER).map_or(config.fetch_linger, Duration::from_millis));
        if self.id() != 0 {
            return;
        }
        if config.remote.store.is_none() {
            warn_of_tiered_topics(&self.image(), image);
        }
        let connections_max = number(CONNECTIONS_MAX).map(|limit| limit as usize);
        self.node.open_files.limit_connections(connections_max.unwrap_or(config.connections_max));
        // An unrelated change of the metadata must not undo a level that was set on the root
        // logger.
        let level = valid_value(image, LOG_LEVEL);
        if level != valid_value(&self.image(), LOG_LEVEL) {
            let level = level.and_then(|text| parse_log_level(&text).ok());
            change_log_level(level.unwrap_or(config.log_level), LOG_LEVEL);
        }
    }
}
