//! Keeps a restored topic's retention although the broker's defaults have changed.

use metadata::effective_config::{EffectiveConfig, SettingValues};
use metadata::topic_settings::TOPIC_SETTINGS;
use remote_storage::snapshot_format::ClusterEntry;

/// The settings whose defaults decide which records a broker deletes from the bucket. If the
/// restored broker's defaults differ, a restore sets the former values on each tiered topic.
const PINNED: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The topic defaults of a broker with these `configured` settings in this cluster.
pub(super) fn defaults_of(configured: &SettingValues, cluster: &ClusterEntry) -> SettingValues {
    let layers = configured.iter().chain(&cluster.dynamic_defaults);
    layers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Sets on a topic those `PINNED` values that a change of the defaults would alter, and returns them.
pub(super) fn pin(
    settings: &mut SettingValues,
    before: &SettingValues,
    after: &SettingValues,
) -> Vec<String> {
    let mut pinned = Vec::new();
    for setting in TOPIC_SETTINGS.iter().filter(|one| PINNED.contains(&one.name)) {
        let [old, new] = [before, after]
            .map(|on_broker| EffectiveConfig { on_topic: settings, on_broker }.value_of(setting));
        if old.value != new.value {
            pinned.push(format!("{}={}", setting.name, old.value));
            settings.insert(setting.name.to_owned(), old.value);
        }
    }
    pinned
}
