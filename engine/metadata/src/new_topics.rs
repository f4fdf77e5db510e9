//! The configuration of a new topic: validated from the CreateTopics request, and returned in the
//! response (KIP-525).

use crate::changes::Refusal;
use crate::effective_config::{EffectiveConfig, SettingValues};
use crate::remote_storage_settings;
use crate::topic_settings::{self, TOPIC_SETTINGS};
use model::ErrorCode;
use std::collections::BTreeMap;
use wire::messages::{CreatableTopicConfig, CreatableTopicConfigResult};

/// Validates a new topic's settings, individually and together.
///
/// # Errors
/// A setting is unknown, has an invalid value, or conflicts with another.
pub fn settings_of(
    topic: &str,
    configs: &[CreatableTopicConfig],
    on_broker: &SettingValues,
) -> Result<SettingValues, Refusal> {
    let mut settings = SettingValues::new();
    // If a setting appears twice, the last value applies.
    let last: BTreeMap<&String, &Option<String>> =
        configs.iter().map(|config| (&config.name, &config.value)).collect();
    let invalid = |why| (ErrorCode::InvalidConfig, why);
    for (name, value) in last {
        topic_settings::setting(name).map_err(invalid)?;
        let value = value.as_ref().ok_or_else(|| invalid(format!("{name} has no value")))?;
        let value = topic_settings::read(name, value).map_err(invalid)?;
        settings.insert(name.clone(), value);
    }
    EffectiveConfig { on_topic: &settings, on_broker }.check_together().map_err(invalid)?;
    let (before, is_internal) = (SettingValues::new(), topic_settings::is_internal(topic));
    remote_storage_settings::check_change(&before, &settings, on_broker, is_internal)
        .map_err(invalid)?;
    Ok(settings)
}

/// The effective configuration of a new topic, for the CreateTopics response.
#[must_use]
pub fn response_configs(
    set: &SettingValues,
    on_broker: &SettingValues,
) -> Vec<CreatableTopicConfigResult> {
    let in_force = EffectiveConfig { on_topic: set, on_broker };
    let entry = |setting| {
        let value = in_force.value_of(setting);
        CreatableTopicConfigResult {
            name: setting.name.to_owned(),
            value: Some(value.value),
            config_source: value.source.code(),
            ..Default::default()
        }
    };
    TOPIC_SETTINGS.iter().map(entry).collect()
}
