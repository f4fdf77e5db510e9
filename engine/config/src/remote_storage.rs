//! The settings of tiered storage.

use crate::values::Values;
use metadata::broker_settings::{REMOTE_COPY_RATE, REMOTE_FETCH_RATE};
use metadata::remote_storage_settings::{self, STORE_URL, SYSTEM_ENABLE};
use object_store::StoreConfig;
use std::time::Duration;

/// The object store of tiered topics, and the limits within which a broker uses it.
#[derive(Clone, Debug)]
pub struct RemoteConfig {
    /// The store. Without one, the broker keeps every topic local.
    pub store: Option<StoreConfig>,
    /// The size at which a partition's leader stops adding records to an object and uploads it to
    /// the object store.
    pub object_bytes: usize,
    /// The number of objects that the broker may hold in memory for uploads.
    pub uploads_max: usize,
    /// The time after which records are uploaded although they do not fill an object.
    pub upload_interval: Duration,
    /// The memory of the whole broker for records that await their upload.
    pub upload_buffer_bytes: usize,
    /// The memory of the whole broker for records that were read from the store.
    pub cache_bytes: usize,
    /// The time for which an object stays in the store after it was removed from the head object
    /// (the partition's manifest in the bucket), so that readers can finish.
    pub delete_delay: Duration,
    /// The time for which the objects of a deleted topic stay.
    pub deleted_topic_retention: Duration,
    /// The interval at which a shard looks for uploads, evictions and expired objects.
    pub task_interval: Duration,
    /// The limit on uploads, unless a dynamic value replaces it.
    pub copy_bytes_per_s: Option<u64>,
    /// The limit on downloads, unless a dynamic value replaces it.
    pub fetch_bytes_per_s: Option<u64>,
    /// The time for which a ListOffsets request without its own timeout waits for the store.
    pub list_offsets_timeout: Duration,
    /// The interval between snapshots of the metadata and the group offsets.
    pub snapshot_interval: Duration,
    /// Whether the metadata snapshots in the object store include SCRAM credentials.
    pub snapshots_credentials: bool,
    /// The interval between two uploads of fetch responses for followers.
    pub replication_interval: Duration,
    /// The bytes in one such interval from which the leader uploads them.
    pub replication_bytes_min: usize,
}

impl RemoteConfig {
    /// The interval at which brokers publish their upload progress to the object store, and advance
    /// the restore point (the time up to which a restore from the bucket keeps transactions).
    #[must_use]
    pub fn cut_interval(&self) -> Duration {
        self.snapshot_interval.min(self.upload_interval).max(self.task_interval)
    }
}

impl Values {
    /// Turns off `remote.log.storage.system.enable`, with a warning, on a broker that has no object
    /// store. Such a broker cannot tier topics, so it must not accept tiered ones.
    pub(super) fn drop_tiering_without_store(&mut self) {
        let is_controller_only = self.roles().is_ok_and(|roles| roles.controller && !roles.broker);
        if self.text(STORE_URL).is_empty() && self.flag(SYSTEM_ENABLE) && !is_controller_only {
            self.set.remove(SYSTEM_ENABLE);
            self.warn(format!(
                "{SYSTEM_ENABLE}=true has no effect without an object store, so all records stay \
                 on the local disks. Set {STORE_URL} to s3://BUCKET/PREFIX or file:///DIR."
            ));
        }
    }

    pub(super) fn remote(&self) -> Result<RemoteConfig, String> {
        let time = |name| Duration::from_millis(self.number(name) as u64);
        let rate = |name| Some(self.number(name)).filter(|rate| *rate < i64::MAX);
        Ok(RemoteConfig {
            store: self.store()?,
            object_bytes: self.number("weir.remote.object.bytes") as usize,
            uploads_max: self.number("weir.remote.uploads.max") as usize,
            upload_interval: time("weir.remote.upload.interval.ms"),
            upload_buffer_bytes: self.number("weir.remote.upload.buffer.bytes") as usize,
            cache_bytes: self.number("weir.remote.cache.bytes") as usize,
            delete_delay: time("weir.remote.delete.delay.ms"),
            deleted_topic_retention: time("weir.remote.deleted.topic.retention.ms"),
            task_interval: time("remote.log.manager.task.interval.ms"),
            copy_bytes_per_s: rate(REMOTE_COPY_RATE).map(i64::unsigned_abs),
            fetch_bytes_per_s: rate(REMOTE_FETCH_RATE).map(i64::unsigned_abs),
            list_offsets_timeout: time("remote.list.offsets.request.timeout.ms"),
            snapshot_interval: time("weir.remote.snapshot.interval.ms"),
            snapshots_credentials: self.flag("weir.remote.snapshot.scram.credentials"),
            replication_interval: time("weir.remote.replication.interval.ms"),
            replication_bytes_min: self.number("weir.remote.replication.min.bytes") as usize,
        })
    }

    fn store(&self) -> Result<Option<StoreConfig>, String> {
        let store = StoreConfig::from_settings(&|name| self.set.get(name).cloned())?;
        match (&store, self.set.get(SYSTEM_ENABLE).map(String::as_str)) {
            (Some(_), Some("false")) => {
                return Err(format!(
                    "{SYSTEM_ENABLE}=false contradicts {STORE_URL}, which enables tiered storage; \
                     remove one of them"
                ));
            }
            (Some(_), _) => {}
            (None, _) => {
                let is_unused = |(name, value): &(&String, &String)| {
                    name.starts_with("weir.remote.") && !value.is_empty()
                };
                for (name, _) in self.set.iter().filter(is_unused) {
                    self.warn(format!("{name} has no effect without {STORE_URL}."));
                }
            }
        }
        if store.is_some() || self.set.get(SYSTEM_ENABLE).is_some_and(|value| value == "true") {
            remote_storage_settings::check_defaults(&self.set)?;
        }
        Ok(store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::settings::Setting;

    const URL: &str = "weir.remote.storage.url=file:///bucket";
    const PLUG_IN: &str = "remote.log.storage.manager.class.name=io.aiven.Manager";
    const CONTROLLER: &str = "process.roles=controller listeners=CONTROLLER://127.0.0.1:9093";

    fn config(text: &str) -> Result<Config, String> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        Config::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    #[test]
    fn setting_only_the_object_store_url_enables_tiered_storage() {
        let switch = Setting::find(SYSTEM_ENABLE).unwrap();
        let (without, with) = (config("").unwrap(), config(URL).unwrap());
        assert!(without.remote.store.is_none() && without.value_of(switch).0 == "false");
        assert!(with.remote.store.is_some() && with.value_of(switch).0 == "true");
        assert_eq!((with.remote.copy_bytes_per_s, with.warnings.len()), (None, 0));
        let limited = config(&format!("{URL} {SYSTEM_ENABLE}=true {REMOTE_COPY_RATE}=7")).unwrap();
        assert_eq!(limited.remote.copy_bytes_per_s, Some(7));
        assert!(config(&format!("{CONTROLLER} {SYSTEM_ENABLE}=true")).is_ok());
    }

    #[test]
    fn settings_that_cannot_take_effect_are_refused_or_reported() {
        for (text, expected) in [
            (format!("{URL} {SYSTEM_ENABLE}=false"), "remove one of them"),
            (format!("{URL} log.local.retention.ms=9 log.retention.ms=8"), "log.retention.ms=8"),
            ("weir.remote.storage.url=ftp://host/dir".to_owned(), STORE_URL),
        ] {
            let error = config(&text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        // Kafka's files have these settings, which have no effect without a store URL.
        assert!(config(&format!("{PLUG_IN} log.local.retention.ms=9 log.retention.ms=8")).is_ok());
        let local = config(&format!("{SYSTEM_ENABLE}=true {PLUG_IN}")).unwrap();
        assert!(local.warnings.iter().any(|one| one.contains(STORE_URL)), "{:?}", local.warnings);
        assert_eq!(local.value_of(Setting::find(SYSTEM_ENABLE).unwrap()).0, "false");
        let warnings = config("weir.remote.uploads.max=2").unwrap().warnings;
        assert!(warnings[0].contains("has no effect without"), "{warnings:?}");
    }

    #[test]
    fn the_credentials_stay_out_of_the_redacted_settings() {
        let text = "weir.remote.storage.url=s3://bucket/a weir.remote.storage.region=eu-west-1 \
            weir.remote.storage.access.key.id=hidden1 weir.remote.storage.session.token=hidden2 \
            weir.remote.storage.secret.access.key=hidden3";
        let config = config(text).unwrap();
        assert!(!format!("{:?} {:?}", config.redacted, config.remote).contains("hidden"));
    }
}
