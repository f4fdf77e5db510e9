//! The other brokers' static defaults, as all shards see them.
// Only retention, compaction and DescribeConfigs take the lock.
#![allow(clippy::disallowed_types)]

use metadata::effective_config::SettingValues;
use std::sync::{Arc, Mutex};

/// What this broker knows of the other brokers' static defaults.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct PeerDefaults {
    /// Whether it knows those of every running broker that registered before it.
    pub(crate) is_complete: bool,
    /// Whether one of the registered brokers is not known to be Weir.
    pub(crate) has_kafka: bool,
    /// The values that keep more than its own, by the broker setting's name.
    pub(crate) values: SettingValues,
    /// A sentence about each of those values, by the same name.
    pub(crate) conflicts: SettingValues,
}

#[derive(Default)]
pub(crate) struct SharedPeerDefaults(Mutex<Arc<PeerDefaults>>);

impl SharedPeerDefaults {
    pub(crate) fn get(&self) -> Arc<PeerDefaults> {
        Arc::clone(&self.0.lock().expect("no holder panics"))
    }

    pub(crate) fn set(&self, defaults: PeerDefaults) {
        *self.0.lock().expect("no holder panics") = Arc::new(defaults);
    }
}
