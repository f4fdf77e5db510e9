//! Searches the cheapest design that carries the load: disk size, client placement, tiering and
//! the path of replication.

use super::args::PlanArgs;
use super::bucket_replication::{BucketReplication, Verdict};
use super::format::{duration, figure, quantity};
use super::sizing::Planner;
use super::tiering::Design;
use crate::numbers::thousands;
use serde_json::{Value, json};

/// The largest network volume that clouds commonly offer.
const DISK_BYTES_MAX: f64 = 16e12;
/// Disk sizes are tried in this many steps for each halving, down to a 64th of the largest.
const STEPS: i32 = 4;
const ASSUMED_LOCAL_RETENTION_S: f64 = 3600.0;

/// The cheapest cluster design that the search found, and the plan options that produce it.
pub(super) struct Cheapest {
    args: PlanArgs,
    design: Design,
    is_weir: bool,
    replicates_through_bucket: bool,
}

/// Returns the variants of the plan's options to price: each disk size, with and without tiered
/// storage. Follower fetching and rack-aware producers are enabled wherever the workload allows
/// them.
fn choices(planner: &Planner<'_>) -> Vec<PlanArgs> {
    let (given, mut all) = (planner.args, Vec::new());
    let has_zones = given.zones > 1;
    // The assumed prices of an object store are in USD.
    let may_tier = given.currency == "USD" && given.retention > ASSUMED_LOCAL_RETENTION_S;
    let tiered = given.tiering.local_retention.or(may_tier.then_some(ASSUMED_LOCAL_RETENTION_S));
    for (local_retention, step) in
        [None, tiered].into_iter().flat_map(|one| (0..=6 * STEPS).map(move |step| (one, step)))
    {
        let mut args = given.clone();
        // Follower fetching and rack-aware producers never add a broker, so they never cost more.
        args.follower_fetching |=
            has_zones && given.replicas > 1.0 && planner.load(0.0).fanout > 0.0;
        args.has_local_producers |= has_zones && !planner.measured.has_keys();
        args.tiering.local_retention = local_retention;
        args.node_disk =
            given.node_disk.max(DISK_BYTES_MAX) / (f64::from(step) / f64::from(STEPS)).exp2();
        all.push(args);
    }
    all
}

impl Cheapest {
    pub(super) fn of(planner: &Planner<'_>) -> Self {
        let priced = |args: PlanArgs| {
            let planner = Planner { args: &args, ..*planner };
            let mut design = Design::tiered(&planner).unwrap_or_else(|| Design::of(&planner));
            let bucket = BucketReplication::of(&planner, &design.sizing)
                .filter(|one| one.verdict == Verdict::Recommended);
            design.per_month_min -= bucket.as_ref().map_or(0.0, BucketReplication::saving);
            Self {
                is_weir: planner.measured.is_weir(),
                replicates_through_bucket: bucket.is_some(),
                args,
                design,
            }
        };
        let all = choices(planner).into_iter().map(priced);
        let cheapest = all.min_by(|a, b| a.design.per_month_min.total_cmp(&b.design.per_month_min));
        cheapest.expect("there is a choice")
    }

    /// Describes the Kafka settings that the cheapest design needs, and whether each belongs on the
    /// brokers, the topics or the clients.
    fn settings(&self) -> Vec<String> {
        let (args, mut settings) = (&self.args, Vec::new());
        if args.follower_fetching && args.zones > 1 {
            settings.push(
                "follower fetching (brokers: broker.rack and replica.selector.class=\
                 org.apache.kafka.common.replica.RackAwareReplicaSelector; consumers: client.rack)"
                    .to_owned(),
            );
        }
        if args.has_local_producers && args.zones > 1 {
            let text = "rack-aware producers (client.rack and partitioner.rack.aware=true, for records \
                        without keys)";
            settings.push(text.to_owned());
        }
        if self.replicates_through_bucket {
            let text = "replication through the bucket (brokers: weir.remote.storage.url; topics: weir.remote.replication.enable=true)";
            settings.push(text.to_owned());
        }
        if let Some(seconds) = args.tiering.local_retention {
            let store =
                if self.is_weir { "weir.remote.storage.url" } else { "a remote storage plug-in" };
            settings.push(format!(
                "tiered storage with {} on disk (brokers: {store}; topics: \
                 remote.storage.enable=true and local.retention.ms={:.0})",
                duration(seconds),
                seconds * 1e3
            ));
        }
        settings
    }

    /// Describes the cheapest design for the report's summary, with its saving relative to
    /// `asked_per_month`, the monthly cost of the plan with the user's own options.
    pub(super) fn sentence(&self, asked_per_month: f64) -> String {
        let (design, settings) = (&self.design, self.settings());
        let using = match settings.is_empty() {
            true => String::new(),
            false => {
                format!(" It uses {}. The effect on latency was not measured.", settings.join(", "))
            }
        };
        format!(
            "{} with {} GB of disk each and {} cost {} {} a month, or {:.0}% less.{using}",
            quantity(design.sizing.brokers, "broker"),
            figure(design.disk_gb_min),
            quantity(design.partitions, "partition"),
            thousands(design.per_month_min),
            self.args.currency,
            (100.0 * (1.0 - design.per_month_min / asked_per_month)).max(0.0)
        )
    }

    /// The field `cheapest` of `plan.json`.
    pub(super) fn json(&self) -> Value {
        let (args, design) = (&self.args, &self.design);
        json!({
            "brokers": design.sizing.brokers, "binding": design.sizing.binding,
            "partitions": design.partitions, "disk_gb": design.disk_gb_min,
            "per_month": design.per_month_min, "follower_fetching": args.follower_fetching,
            "bucket_replication": self.replicates_through_bucket,
            "rack_aware_producers": args.has_local_producers,
            "local_retention_s": args.tiering.local_retention, "settings": self.settings(),
        })
    }
}
