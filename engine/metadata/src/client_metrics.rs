//! Client metrics subscriptions (KIP-714).
//!
//! Weir stores and lists subscriptions. Like a Kafka broker without a telemetry plug-in, it does
//! not advertise the APIs with which clients push metrics.

use crate::topic_settings::{Kind, TopicSetting};
use model::limits::SETTING_BYTES_MAX;

/// The settings of a subscription.
pub const SUBSCRIPTION_SETTINGS: &[TopicSetting] = &[
    TopicSetting {
        name: "interval.ms",
        from_broker: None,
        default: "300000",
        kind: Kind::Number(100, 3_600_000),
        about: "The interval at which matching clients push their metrics",
    },
    TopicSetting {
        name: MATCH,
        from_broker: None,
        default: "",
        kind: Kind::List,
        about: "The clients that the subscription selects, as ATTRIBUTE=REGEX",
    },
    TopicSetting {
        name: "metrics",
        from_broker: None,
        default: "",
        kind: Kind::List,
        about: "The prefixes of the subscribed metrics, or * for all",
    },
];

const MATCH: &str = "match";
const ATTRIBUTES: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

pub(crate) fn setting(name: &str) -> Result<&'static TopicSetting, String> {
    let found = SUBSCRIPTION_SETTINGS.iter().find(|setting| setting.name == name);
    found.ok_or_else(|| {
        format!("a subscription has no setting {name}; use interval.ms, match or metrics")
    })
}

/// Validates a value and returns its normalized form.
pub(crate) fn read(name: &str, value: &str) -> Result<String, String> {
    let kind = &setting(name)?.kind;
    if value.len() > SETTING_BYTES_MAX {
        return Err(format!("{name}: the value has more than {SETTING_BYTES_MAX} bytes"));
    }
    let read = kind.read(value).map_err(|why| format!("{name}={value:?}: {why}"))?;
    let is_pattern = |text: &str| {
        text.split_once('=').is_some_and(|(attribute, _)| ATTRIBUTES.contains(&attribute.trim()))
    };
    if name == MATCH && !read.is_empty() && !read.split(',').all(is_pattern) {
        return Err(format!(
            "{name}={value:?}: ATTRIBUTE=REGEX is expected, with one of {}",
            ATTRIBUTES.join(", ")
        ));
    }
    Ok(read)
}
