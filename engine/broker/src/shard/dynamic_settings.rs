//! Looks up the dynamic broker settings, and applies those that are too costly to look up at each
//! use.

use crate::shard::shard::Shard;
use config::listener_overrides;
use config::logging::warning;
use config::observability::{change_log_level, parse_log_level};
use metadata::broker_settings::{
    CLEANER_BACKOFF, CLEANER_BUFFER, CONNECTIONS_MAX, CORDONED_DIRS, FETCH_LINGER,
    PRODUCER_EXPIRATION, REPLICA_FETCHERS,
};
use metadata::image::MetadataImage;
use metadata::log_level::LOG_LEVEL;
use std::sync::Arc;
use std::time::Duration;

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
        let number = |name| image.dynamic_value::<u64>(name);
        self.fetches
            .lingers
            .set(number(FETCH_LINGER).map(Duration::from_millis).or(config.fetch_linger));
        if self.id() != 0 {
            return;
        }
        if config.remote.store.is_none() {
            warn_of_tiered_topics(&self.image(), image);
        }
        self.cordon_log_dirs(image);
        self.reconfigure_listeners(image);
        let connections_max = number(CONNECTIONS_MAX).map(|limit| limit as usize);
        self.node.open_files.limit_connections(connections_max.unwrap_or(config.connections_max));
        // An unrelated change of the metadata must not undo a level that was set on the root
        // logger.
        let level = image.dynamic_value::<String>(LOG_LEVEL);
        if level != self.image().dynamic_value(LOG_LEVEL) {
            let level = level.and_then(|text| parse_log_level(&text).ok());
            change_log_level(level.unwrap_or(config.log_level), LOG_LEVEL);
        }
    }

    fn cordon_log_dirs(&self, image: &MetadataImage) {
        let config = &self.node.config;
        let dynamic = image.dynamic_value::<String>(CORDONED_DIRS);
        // A directory that has left `log.dirs` does not lift the cordon from the others.
        let known = |list: String| -> Vec<_> {
            list.split(',').flat_map(|name| config.cordoned_dirs(name)).flatten().collect()
        };
        let cordoned = dynamic.map(known);
        let cordoned = cordoned.as_ref().unwrap_or(&config.cordoned);
        for dir in &self.node.dirs {
            dir.health.set_cordoned(cordoned.contains(&dir.path));
        }
    }

    fn reconfigure_listeners(&self, image: &MetadataImage) {
        let config = &self.node.config;
        let dynamic = || image.dynamic.iter().map(|(name, set)| (name, &set.value));
        for (listener, security) in config.listeners.iter().zip(&config.listener_security) {
            let overrides = listener_overrides(&listener.name, dynamic());
            security.set_overrides(&overrides);
            if let Some(member) = config.member.as_ref().filter(|one| one.listener == listener.name)
            {
                member.to_brokers.set_tls_overrides(&overrides);
            }
        }
    }

    /// The value of `log.cleaner.backoff.ms` that is in force.
    pub(crate) fn cleaner_backoff(&self) -> Duration {
        let dynamic = self.image().dynamic_value(CLEANER_BACKOFF);
        Duration::from_millis(dynamic.unwrap_or(self.node.config.cleaner_backoff_ms).max(1))
    }

    /// The value of `log.cleaner.dedupe.buffer.size` that is in force.
    pub(crate) fn cleaner_map_bytes(&self) -> usize {
        let dynamic = self.image().dynamic_value::<usize>(CLEANER_BUFFER);
        dynamic.map_or(self.node.config.cleaner_map_bytes, |bytes| bytes.clamp(4096, 1 << 40))
    }

    /// The value of `num.replica.fetchers` that is in force with `image`.
    pub(crate) fn replica_fetchers(&self, image: &MetadataImage) -> u8 {
        let dynamic = image.dynamic_value(REPLICA_FETCHERS);
        dynamic.unwrap_or(self.node.config.fetch.replica_fetchers).clamp(1, 64) as u8
    }

    /// The value of `producer.id.expiration.ms` that is in force.
    pub(crate) fn producer_expiration_ms(&self) -> i64 {
        let dynamic = self.image().dynamic_value(PRODUCER_EXPIRATION);
        dynamic.unwrap_or(self.node.config.producer_id_expiration_ms)
    }
}
