//! Sizes and prices the same load with tiered storage, for comparison with the plan without it.

use super::costs::{CostItem, MONTH_HOURS, item, total};
use super::format::figure;
use super::sizing::{CONFIDENCE, DISK_SPACE, Planner, Sizing, Tier};

/// Assumed prices in USD, of the order of public clouds' standard object storage.
const ASSUMED_STORE_GB_MONTH: f64 = 0.023;
pub(super) const ASSUMED_MILLION_PUTS: f64 = 5.0;
pub(super) const ASSUMED_MILLION_GETS: f64 = 0.4;
/// The PUT requests per uploaded object: one for the object, and one each to update its partition's
/// list of objects when it is added and when it is removed.
const PUTS_PER_OBJECT: f64 = 3.0;
/// The assumed size of a GET request to the object store. Brokers read at least this much with one
/// request, so the plan does not understate the number of requests.
const GET_BYTES: f64 = 1_048_576.0;
const MONTH_S: f64 = MONTH_HOURS * 3600.0;

/// A cluster with or without tiered storage, and what it costs.
pub(super) struct Design {
    pub(super) sizing: Sizing,
    pub(super) partitions: f64,
    pub(super) costs: Vec<CostItem>,
    pub(super) store_gb: f64,
    /// The smallest disk with which these brokers hold the data while the spares are down.
    pub(super) disk_gb_min: f64,
    /// The monthly cost with disks of that size.
    pub(super) per_month_min: f64,
}

/// The records beyond the retention that stay on disk, because brokers delete only whole segments.
/// With tiered storage the sizing includes them, unless the retention has capped it.
fn expired_gb(planner: &Planner<'_>, sizing: &Sizing, partitions: f64) -> f64 {
    /// The default of `segment.ms`.
    const SEGMENT_S_MAX: f64 = 7.0 * 86_400.0;
    let (args, mb_per_s) = (planner.args, planner.load(sizing.rates.mean).mb_per_s());
    let segment_s = (args.tiering.segment_size * partitions / mb_per_s / 1e6).min(SEGMENT_S_MAX);
    let kept_s = planner.tier.map_or(args.retention, |tier| {
        (tier.local_retention_s + args.tiering.store_outage).min(args.retention)
    });
    let beyond_s = (kept_s + segment_s - args.retention).max(0.0);
    beyond_s * mb_per_s * args.replicas / 1e3
}

impl Design {
    pub(super) fn of(planner: &Planner<'_>) -> Self {
        let (args, sizing) = (planner.args, planner.size(CONFIDENCE));
        let partitions = planner.partitions(&sizing).0;
        let (mut costs, mut store_gb) = (planner.costs(&sizing), 0.0);
        if let Some(tier) = planner.tier {
            store_gb = planner.load(sizing.rates.mean).mb_per_s() * args.retention / 1e3;
            costs.extend(store_costs(planner, &sizing, tier, store_gb));
        }
        let working = sizing.brokers - f64::from(args.failures);
        let data_gb = sizing.amount(DISK_SPACE) + expired_gb(planner, &sizing, partitions);
        let disk_gb_min = (data_gb / args.disk_fill / working).ceil();
        let unused = 1.0 - disk_gb_min * 1e9 / args.node_disk;
        let disks = costs.iter().find(|cost| cost.item == "disks");
        let per_month_min = total(&costs) - disks.map_or(0.0, |cost| cost.per_month * unused);
        Self { sizing, partitions, costs, store_gb, disk_gb_min, per_month_min }
    }

    /// The design with tiered storage, if `--local-retention` is set.
    ///
    /// Each partition keeps a segment on disk, and more brokers get more partitions, so the sizing
    /// is repeated until the count stops growing. It does stop: local data never exceeds retention.
    pub(super) fn tiered(planner: &Planner<'_>) -> Option<Self> {
        let local_retention_s = planner.args.tiering.local_retention?;
        let mut partitions = 1.0;
        loop {
            let tier = Some(Tier { local_retention_s, partitions });
            let design = Self::of(&Planner { tier, ..*planner });
            if design.partitions <= partitions {
                return Some(design);
            }
            partitions = design.partitions;
        }
    }
}

fn store_costs(planner: &Planner<'_>, sizing: &Sizing, tier: Tier, store_gb: f64) -> [CostItem; 3] {
    let (args, load) = (&planner.args.tiering, planner.load(sizing.rates.mean));
    let stored = format!("{} GB, stored once", figure(store_gb));
    let filled_s =
        args.object_size.min(args.segment_size) * tier.partitions / load.mb_per_s() / 1e6;
    let period_s = filled_s.min(args.upload_interval).min(tier.local_retention_s);
    let puts = tier.partitions * MONTH_S / period_s * PUTS_PER_OBJECT / 1e6;
    let writes = format!(
        "{} partitions × {} s ÷ {} s between uploads × {PUTS_PER_OBJECT} requests = {} million",
        figure(tier.partitions),
        figure(MONTH_S),
        figure(period_s),
        figure(puts)
    );
    let consumed_gb = planner.produced_gb(sizing) * load.fanout;
    let gets = consumed_gb * args.cold_read_share * 1e9 / GET_BYTES / 1e6;
    let reads = format!(
        "{} GB consumed × {} read from the store ÷ 1 MiB per request = {} million",
        figure(consumed_gb),
        figure(args.cold_read_share),
        figure(gets)
    );
    [
        item(
            "object storage",
            store_gb,
            &stored,
            args.price_store_gb_month,
            ASSUMED_STORE_GB_MONTH,
        ),
        item("PUT requests", puts, &writes, args.price_million_puts, ASSUMED_MILLION_PUTS),
        item("GET requests", gets, &reads, args.price_million_gets, ASSUMED_MILLION_GETS),
    ]
}
