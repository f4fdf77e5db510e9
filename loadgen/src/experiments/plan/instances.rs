//! A catalog of instance types and prices, such as `benches/instances.toml`.

use crate::redaction;
use properties::text_file;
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
    pub(super) disk_iops: Option<f64>,
    pub(super) network_mb_per_s: Option<f64>,
    pub(super) price_per_hour: f64,
    #[serde(default)]
    pub(super) disk_price_per_gb_month: f64,
    #[serde(default)]
    pub(super) disk_free_mb_per_s: f64,
    #[serde(default)]
    pub(super) disk_price_per_mb_per_s_month: f64,
    /// The origin of the figures, and its date.
    pub(super) source: String,
    pub(super) read_on: String,
}

/// The instance types of a catalog file.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Catalogue {
    /// The currency of all prices.
    pub(super) currency: String,
    pub(super) instance: Vec<Instance>,
}

impl FromStr for Catalogue {
    type Err = String;

    fn from_str(path: &str) -> Result<Self, String> {
        let text = text_file::read(Path::new(path));
        let text = text.map_err(|error| format!("{path}: {error}"))?;
        let read: Self = toml::from_str(&text)
            .map_err(|error| format!("{path}: {}", redaction::toml_error(&text, &error)))?;
        match read.instance.iter().find(|instance| !instance.is_plausible()) {
            Some(bad) => Err(format!(
                "{path}: {}: resources must be above 0, and prices must not be negative",
                bad.name
            )),
            None => Ok(read),
        }
    }
}

impl Instance {
    fn is_plausible(&self) -> bool {
        let rates =
            [self.disk_mb_per_s, self.disk_iops, self.network_mb_per_s].into_iter().flatten();
        let prices = [
            self.price_per_hour,
            self.disk_price_per_gb_month,
            self.disk_free_mb_per_s,
            self.disk_price_per_mb_per_s_month,
        ];
        let mut resources = rates.chain([self.cores, self.memory_gb, self.disk_gb]);
        resources.all(|amount| amount.is_finite() && amount > 0.0)
            && prices.iter().all(|price| price.is_finite() && *price >= 0.0)
    }
}

#[test]
fn shipped_instance_catalog_gives_disk_and_network_throughput_for_every_type() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../benches/instances.toml");
    for instance in path.parse::<Catalogue>().unwrap().instance {
        assert!(instance.disk_mb_per_s.and(instance.network_mb_per_s).is_some());
    }
    assert!("/no/such".parse::<Catalogue>().unwrap_err().contains("/no/such"));
}
