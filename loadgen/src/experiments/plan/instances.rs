//! A catalog of instance types and prices, such as `benches/instances.toml`.

use crate::redaction;
use std::path::Path;
use std::str::FromStr;

/// An instance type, with its resources and price.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Instance {
    pub(super) name: String,
    pub(super) cores: f64,
    pub(super) memory_gb: f64,
    pub(super) disk_gb: f64,
    pub(super) disk_mb_per_s: Option<f64>,
    pub(super) network_mb_per_s: Option<f64>,
    pub(super) price_per_hour: f64,
    #[serde(default)]
    pub(super) disk_price_per_gb_month: f64,
    #[serde(default)]
    pub(super) disk_free_mb_per_s: f64,
    #[serde(default)]
    pub(super) disk_price_per_mb_per_s_month: f64,
    /// Where the figures were read, and when.
    pub(super) source: String,
    pub(super) read_on: String,
}

/// The instance types of a catalog file.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Catalogue {
    /// Of all prices.
    pub(super) currency: String,
    pub(super) instance: Vec<Instance>,
}

impl FromStr for Catalogue {
    type Err = String;

    fn from_str(path: &str) -> Result<Self, String> {
        let text = std::fs::read_to_string(Path::new(path));
        let text = text.map_err(|error| format!("{path}: {error}"))?;
        let read: Self = toml::from_str(&text)
            .map_err(|error| format!("{path}: {}", redaction::toml_error(&text, &error)))?;
        match read.instance.iter().find(|one| one.cores.min(one.memory_gb).min(one.disk_gb) <= 0.0)
        {
            Some(bad) => {
                Err(format!("{path}: {}: cores, memory_gb and disk_gb must be above 0", bad.name))
            }
            None => Ok(read),
        }
    }
}
