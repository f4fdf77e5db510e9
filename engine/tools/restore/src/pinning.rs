//! Keeps a restored topic's effective settings, whatever the defaults of the restored broker are.

use metadata::deletion_rules;
use metadata::effective_config::{EffectiveConfig, SettingValues};
use metadata::topic_settings::TOPIC_SETTINGS;
use remote_storage::snapshot_format::ClusterEntry;

/// The topic defaults of a broker with these `configured` settings in this cluster.
pub(super) fn defaults_of(configured: &SettingValues, cluster: &ClusterEntry) -> SettingValues {
    let layers = configured.iter().chain(&cluster.dynamic_defaults);
    layers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Sets on a topic the values that the defaults `before` gave it. Returns those that the defaults
/// `after` would have changed.
pub(super) fn pin(
    settings: &mut SettingValues,
    before: &SettingValues,
    after: &SettingValues,
) -> Vec<String> {
    let mut changed = Vec::new();
    for setting in TOPIC_SETTINGS {
        let old = EffectiveConfig { on_topic: settings, on_broker: before }.value_of(setting).value;
        let text = format!("{}={old}", setting.name);
        changed.extend(deletion_rules::store(settings, (setting, old), after).then_some(text));
    }
    changed
}
