//! How Weir treats each broker setting of Apache Kafka. The table is `kafka_settings.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What happens to a configuration that has the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The setting takes effect.
    Obeyed,
    /// The setting tunes a part of Kafka that Weir does not have, and is skipped quietly.
    Harmless,
    /// The setting is harmless, but an operator would miss its effect, so the broker logs a
    /// warning.
    Noted,
    /// The broker does not start unless the setting has its default value.
    Refused,
}

/// One row of `kafka_settings.txt`.
#[derive(Clone, Copy, Debug)]
pub struct KafkaSetting {
    /// How Weir treats the setting.
    pub class: Class,
    /// Kafka's default value.
    pub default: &'static str,
    /// Why the setting is in its class.
    pub reason: &'static str,
}

impl KafkaSetting {
    /// Whether a value is empty or equals Kafka's default.
    #[must_use]
    pub fn is_default(&self, value: &str) -> bool {
        value.is_empty() || value.eq_ignore_ascii_case(self.default)
    }
}

/// The rows by setting name.
pub static KAFKA_SETTINGS: LazyLock<BTreeMap<&str, KafkaSetting>> = LazyLock::new(|| {
    let (mut rows, mut class, mut reason) = (BTreeMap::new(), Class::Obeyed, "");
    for line in include_str!("kafka_settings.txt").lines().filter(|line| !line.starts_with('#')) {
        if let Some((name, text)) = line.strip_prefix('[').and_then(|line| line.split_once("] ")) {
            reason = text;
            class = match name {
                "obeyed" => Class::Obeyed,
                "harmless" => Class::Harmless,
                "noted" => Class::Noted,
                "refused" => Class::Refused,
                other => unreachable!("{other} is not a class"),
            };
        } else if let Some((name, default)) = line.split_once('=') {
            let previous = rows.insert(name, KafkaSetting { class, default, reason });
            assert!(previous.is_none(), "{name} has two rows");
        }
    }
    rows
});
