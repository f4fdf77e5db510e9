//! Prices a cluster: brokers, disks and traffic between zones.

use super::args::PlanArgs;
use super::format::{figure, quantity};
use super::instances::Instance;
use super::sizing::{DISK_SPACE, DISK_THROUGHPUT, DISK_WRITES, Planner, Sizing};

pub(super) const MONTH_HOURS: f64 = 730.0;
pub(super) const REPLICATION: &str = "cross-zone replication";
/// Assumed prices in USD, of the order of public clouds' on-demand prices. They are not a quote.
const ASSUMED_CORE_HOUR: f64 = 0.05;
const ASSUMED_DISK_GB_MONTH: f64 = 0.08;
const ASSUMED_CROSS_ZONE_GB: f64 = 0.02;

/// One line of the monthly cost.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct CostItem {
    pub(super) item: &'static str,
    pub(super) per_month: f64,
    pub(super) calculation: String,
    /// Whether the price is loadgen's assumption rather than an input.
    pub(super) is_assumed: bool,
}

pub(super) fn total(items: &[CostItem]) -> f64 {
    items.iter().map(|item| item.per_month).sum()
}

/// Returns the cost line for a quantity of `units`, at the user's `given` price or else at the
/// `assumed` one. `text` explains how the quantity was calculated.
pub(super) fn item(
    item: &'static str,
    units: f64,
    text: &str,
    given: Option<f64>,
    assumed: f64,
) -> CostItem {
    let price = given.unwrap_or(assumed);
    let origin = if given.is_some() { "given" } else { "assumed" };
    let calculation = format!("{text} × {} ({origin} price)", figure(price));
    CostItem { item, per_month: units * price, calculation, is_assumed: given.is_none() }
}

impl Planner<'_> {
    pub(super) fn costs(&self, sizing: &Sizing) -> Vec<CostItem> {
        let (args, brokers) = (self.args, quantity(sizing.brokers, "broker"));
        let core_hours = sizing.brokers * args.node_cores * MONTH_HOURS;
        let cores = format!("{brokers} × {} × {MONTH_HOURS} h", quantity(args.node_cores, "core"));
        let disk_gb = sizing.brokers * args.node_disk / 1e9;
        let disks = format!("{brokers} × {} GB", figure(args.node_disk / 1e9));
        let mut items = vec![
            item("brokers", core_hours, &cores, args.price_core_hour, ASSUMED_CORE_HOUR),
            item("disks", disk_gb, &disks, args.price_disk_gb_month, ASSUMED_DISK_GB_MONTH),
        ];
        items.extend(self.cross_zone_costs(sizing));
        items
    }

    /// The GB that producers send in a month.
    pub(super) fn produced_gb(&self, sizing: &Sizing) -> f64 {
        self.load(sizing.rates.mean).mb_per_s() * MONTH_HOURS * 3600.0 / 1e3
    }

    /// The followers of a partition that are not in the zone of its leader.
    pub(super) fn remote_followers(&self) -> f64 {
        self.args.replicas - (self.args.replicas / f64::from(self.args.zones)).max(1.0)
    }

    /// Returns the monthly cost of produce, replication and fetch traffic between availability
    /// zones. It assumes that clients, leaders and replicas are spread evenly over the zones.
    pub(super) fn cross_zone_costs(&self, sizing: &Sizing) -> Vec<CostItem> {
        let (args, zones) = (self.args, f64::from(self.args.zones));
        if args.zones == 1 {
            return Vec::new();
        }
        let readable_zones = if args.follower_fetching { args.replicas.min(zones) } else { 1.0 };
        let writable_zones = if args.has_local_producers { zones } else { 1.0 };
        let streams = [
            ("cross-zone produce traffic", 1.0, "", 1.0 - writable_zones / zones),
            (REPLICATION, self.remote_followers(), "followers in other zones", 1.0),
            (
                "cross-zone fetch traffic",
                self.load(0.0).fanout,
                "readers",
                1.0 - readable_zones / zones,
            ),
        ];
        let gb = self.produced_gb(sizing);
        let priced = |(name, count, noun, share): (&'static str, f64, &str, f64)| {
            let mut text = format!("{} GB produced", figure(gb));
            if !noun.is_empty() {
                text += &format!(" × {} {noun}", figure(count));
            }
            if share < 1.0 {
                text += &format!(" × {} that crosses zones", figure(share));
            }
            item(name, gb * count * share, &text, args.price_cross_zone_gb, ASSUMED_CROSS_ZONE_GB)
        };
        streams.map(priced).into()
    }
}

impl Instance {
    /// Returns the plan's options with the per-broker cores, memory, disk and network of this
    /// instance type.
    pub(super) fn as_node(&self, args: &PlanArgs) -> PlanArgs {
        PlanArgs {
            node_cores: self.cores,
            node_memory: self.memory_gb * 1e9,
            node_disk: self.disk_gb * 1e9,
            node_disk_rate: self.disk_mb_per_s.map_or(args.node_disk_rate, |mb| mb * 1e6),
            node_disk_iops: self.disk_iops.unwrap_or(args.node_disk_iops),
            node_network: self.network_mb_per_s.map_or(args.node_network, |mb| mb * 1e6),
            ..args.clone()
        }
    }

    /// The monthly cost of a cluster of this type, and its calculation. Each volume is as large
    /// and as fast as the load requires while the spare brokers are down.
    pub(super) fn per_month(&self, planner: &Planner<'_>, sizing: &Sizing) -> (f64, String) {
        let args = planner.args;
        let working = sizing.brokers - f64::from(args.failures);
        let disk_gb = (sizing.amount(DISK_SPACE) / args.disk_fill / working).ceil();
        let busiest = sizing.amount(DISK_WRITES).max(sizing.amount(DISK_THROUGHPUT));
        let disk_mb_per_s = (busiest / args.headroom / working).ceil();
        let paid_mb_per_s = (disk_mb_per_s - self.disk_free_mb_per_s).max(0.0);
        let parts = [
            (MONTH_HOURS, "h", self.price_per_hour),
            (disk_gb, "GB", self.disk_price_per_gb_month),
            (paid_mb_per_s, "MB/s", self.disk_price_per_mb_per_s_month),
        ];
        let each: f64 = parts.iter().map(|(units, _, price)| units * price).sum();
        let texts = parts.map(|(units, unit, price)| format!("{} {unit} × {price}", figure(units)));
        let traffic = total(&planner.cross_zone_costs(sizing));
        let calculation = format!(
            "{} × ({}) + {} for cross-zone traffic",
            sizing.brokers,
            texts.join(" + "),
            figure(traffic)
        );
        (sizing.brokers * each + traffic, calculation)
    }
}
