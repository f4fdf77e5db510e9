//! Prices a capacity plan for each instance type of a catalog.

use super::instances::Instance;
use super::model::{Need, PlanArgs};

/// A month, on average.
const HOURS: f64 = 730.0;

impl Instance {
    /// The plan's inputs with brokers of this kind.
    pub(super) fn as_node(&self, args: &PlanArgs) -> PlanArgs {
        PlanArgs {
            node_cores: self.cores,
            node_memory: self.memory_gb * 1e9,
            node_disk: self.disk_gb * 1e9,
            node_disk_rate: self.disk_mb_per_s.map_or(args.node_disk_rate, |mb| mb * 1e6),
            node_network: self.network_mb_per_s.map_or(args.node_network, |mb| mb * 1e6),
            ..args.clone()
        }
    }

    /// What so many of them cost in a month, with their disks: as much of those as the needs ask for.
    pub(super) fn per_month(&self, args: &PlanArgs, brokers: f64, needs: &[Need]) -> f64 {
        let amount = |resource: &str| {
            needs.iter().find(|need| need.resource == resource).map_or(0.0, |need| need.amount)
        };
        let disk_gb = amount("disk space") / args.disk_fill;
        let disk_mb_per_s = amount("disk writes") / args.headroom;
        let paid_mb_per_s = (disk_mb_per_s - brokers * self.disk_free_mb_per_s).max(0.0);
        brokers * self.price_per_hour * HOURS
            + disk_gb * self.disk_price_per_gb_month
            + paid_mb_per_s * self.disk_price_per_mb_per_s_month
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::plan::instances::Catalogue;
    use clap::Parser;
    use std::path::Path;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        plan: PlanArgs,
    }

    #[test]
    fn the_catalogue_that_we_ship_is_read_and_priced() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../benches/instances.toml");
        let catalogue: Catalogue = path.to_str().unwrap().parse().unwrap();
        let one = &catalogue.instance[0];
        let args = Line::parse_from(["x", "--disk-fill", "0.8", "--headroom", "0.5"]).plan;
        let need =
            |resource, amount| Need { resource, amount, unit: "", per_broker: 1.0, brokers: 1.0 };
        let needs = [need("disk space", 8000.0), need("disk writes", 500.0)];
        // 3 machines; 10,000 GB; 1000 MB/s, of which 375 are free: by the prices in the file.
        let expected = 3.0 * 0.34 * 730.0 + 10_000.0 * 0.08 + 625.0 * 0.04;
        assert!((one.per_month(&args, 3.0, &needs) - expected).abs() < 1e-6);
        assert_eq!(one.as_node(&args).node_cores, 8.0);
        assert!("/no/such".parse::<Catalogue>().unwrap_err().contains("/no/such"));
    }
}
