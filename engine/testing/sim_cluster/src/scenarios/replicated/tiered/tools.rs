//! The commands and the copies of the bucket with which a simulated operator works.

use crate::scenarios::replicated::tiered::cluster::{Cluster, STORE};
use crate::scenarios::replicated::tiered::restored::standalone_config;
use config::Config;
use restore::{CheckOptions, Finding, RepairOptions, Severity, check, repair};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The content of a bucket, by key.
pub(super) type Objects = BTreeMap<String, Vec<u8>>;

pub(super) fn tool_config() -> Config {
    standalone_config(STORE, STORE, "/unused")
}

impl Cluster {
    /// Returns the keys with this prefix to their state in `older`.
    pub(super) fn bring_back(&self, older: &Objects, prefix: &str) {
        // The checker of the store's invariants would report this change.
        self.store.clear_faults();
        self.checker.take();
        for key in self.store.keys().iter().filter(|key| key.starts_with(prefix)) {
            self.store.remove(key);
        }
        for (key, bytes) in older.iter().filter(|(key, _)| key.starts_with(prefix)) {
            self.store.insert(key, bytes.clone());
        }
    }

    /// Copies the objects that the store lacks, and overwrites none.
    pub(super) fn copy_missing(&self, from: &Objects) {
        for (key, bytes) in from.iter().filter(|(key, _)| !self.store.contains(key)) {
            self.store.insert(key, bytes.clone());
        }
    }

    pub(super) fn data_keys(&self) -> Vec<String> {
        self.store.keys().into_iter().filter(|key| key.ends_with(".data")).collect()
    }

    /// Runs `weir remote repair --execute`, and returns the actions that it has refused.
    pub(super) fn repair(&mut self, skip_lost: bool) -> Vec<String> {
        let options = RepairOptions { execute: true, skip_lost, ..RepairOptions::default() };
        let report = self.run.run_client(async move |_| repair(&tool_config(), &options).await);
        let refused = report.unwrap().steps.into_iter().filter(|step| step.refused);
        refused.map(|step| step.action).collect()
    }

    /// The faults that `weir remote check --deep` finds.
    pub(super) fn faults(&mut self) -> Vec<Finding> {
        let options = CheckOptions { deep: true, ..CheckOptions::default() };
        let report = self.run.run_client(async move |_| check(&tool_config(), &options).await);
        report.unwrap().findings.into_iter().filter(|one| one.severity == Severity::Fault).collect()
    }

    /// Whether `weir cluster health` fails because of tiered storage.
    pub(super) fn is_paused(&mut self, broker: SocketAddr) -> bool {
        let health = self.run.run_client(async move |_| {
            let (servers, settings) = (broker.to_string(), client::Settings::plaintext("x"));
            admin::check_health(&mut client::Cluster::open(&servers, &settings).await.unwrap())
                .await
        });
        health.is_err_and(|why| why.contains("tiered-storage"))
    }
}
