//! Prices Weir's replication through the bucket against direct replication between zones.

use super::costs::{CostItem, MONTH_HOURS, REPLICATION, item, total};
use super::format::figure;
use super::sizing::{Planner, Sizing};
use super::tiering::{ASSUMED_MILLION_GETS, ASSUMED_MILLION_PUTS};

/// The broker's defaults: the time between uploads, the least bytes of an upload for all followers
/// and for one, the largest object, and the time between two listings for its cleanup.
const INTERVAL_S: f64 = 0.25;
const UPLOAD_BYTES_MIN: f64 = 300_000.0;
const DOWNLOAD_BYTES_MIN: f64 = 7_500.0;
const OBJECT_BYTES_MAX: f64 = 8_388_608.0;
const LISTING_S: f64 = 12.0;
/// Brokers replicate directly while an upload and its download take longer.
pub(super) const STORE_LATENCY_MAX_S: f64 = 0.8;

/// Whether the plan recommends replication through the bucket, or else why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Recommended,
    /// Traffic is below the threshold at which brokers use the bucket.
    TooLittleTraffic,
    /// The store's latency is above the limit up to which brokers use the bucket.
    StoreTooSlow,
    NoSaving,
    TooSlow,
}

/// The cost and latency of replication between zones, directly and through the bucket.
pub(super) struct BucketReplication {
    pub(super) direct: CostItem,
    pub(super) requests: [CostItem; 2],
    pub(super) puts_per_s: f64,
    pub(super) gets_per_s: f64,
    /// The measured end-to-end p99, and the estimate of it with the bucket.
    pub(super) p99_ms: (f64, f64),
    pub(super) verdict: Verdict,
}

/// The number of downloads of each upload, for a leader whose partitions have this number of
/// `replicas` in other zones. Each shard of a follower downloads its own part, and a broker uses the
/// shards that its load needs.
fn fetchers_per_leader(planner: &Planner<'_>, sizing: &Sizing, replicas: f64) -> f64 {
    let (args, brokers) = (planner.args, sizing.brokers);
    let shards = (sizing.amount("CPU") / brokers / args.headroom).ceil();
    let elsewhere = brokers - brokers / f64::from(args.zones);
    (elsewhere * shards.clamp(1.0, args.node_cores.max(1.0))).min(replicas).max(1.0)
}

impl BucketReplication {
    /// Returns `None` unless Weir replicates between zones and the requests have a price in the
    /// plan's currency.
    pub(super) fn of(planner: &Planner<'_>, sizing: &Sizing) -> Option<Self> {
        let (args, prices, brokers) = (planner.args, &planner.args.tiering, sizing.brokers);
        let is_priced = args.currency == "USD"
            || prices.price_million_puts.and(prices.price_million_gets).is_some();
        let followers = planner.remote_followers();
        let direct =
            planner.cross_zone_costs(sizing).into_iter().find(|cost| cost.item == REPLICATION);
        let direct =
            direct.filter(|_| planner.measured.is_weir() && is_priced && followers > 0.0)?;
        let partitions = planner.partitions(sizing).0;
        let leaders = brokers.min(partitions);
        let bytes =
            planner.load(sizing.rates.mean).mb_per_s() * 1e6 * followers * INTERVAL_S / leaders;
        let objects = (bytes / OBJECT_BYTES_MAX).ceil();
        let fetchers = fetchers_per_leader(planner, sizing, partitions / leaders * followers);
        let puts_per_s = leaders * objects / INTERVAL_S;
        let gets_per_s = leaders * (fetchers + objects - 1.0) / INTERVAL_S;
        let millions = |per_s: f64| per_s * MONTH_HOURS * 3600.0 / 1e6;
        let each = |count: f64, noun: &str, per_s: f64| {
            format!(
                "{} leaders × {} {noun} ÷ {INTERVAL_S} s = {} million",
                figure(leaders),
                figure(count),
                figure(millions(per_s))
            )
        };
        let listings = millions(brokers / LISTING_S);
        let puts = format!(
            "({} + {} million listings)",
            each(objects, "objects", puts_per_s),
            figure(listings)
        );
        let gets = each(fetchers + objects - 1.0, "ranges", gets_per_s);
        let requests = [
            item(
                "PUT and LIST requests",
                millions(puts_per_s) + listings,
                &puts,
                prices.price_million_puts,
                ASSUMED_MILLION_PUTS,
            ),
            item(
                "GET requests",
                millions(gets_per_s),
                &gets,
                prices.price_million_gets,
                ASSUMED_MILLION_GETS,
            ),
        ];
        // A record waits for the upload and download of the follower's previous response, for the
        // next upload, and then for its own.
        let measured_ms = planner.knee.end_to_end_p99_ms.unwrap_or_else(|| args.objective_ms());
        let p99_ms = (measured_ms, measured_ms + 1e3 * (INTERVAL_S + 2.0 * args.store_latency()));
        let verdict = if bytes < UPLOAD_BYTES_MIN || bytes / fetchers < DOWNLOAD_BYTES_MIN {
            Verdict::TooLittleTraffic
        } else if args.store_latency() > STORE_LATENCY_MAX_S {
            Verdict::StoreTooSlow
        } else if total(&requests) >= direct.per_month {
            Verdict::NoSaving
        } else if p99_ms.1 > args.objective_ms() {
            Verdict::TooSlow
        } else {
            Verdict::Recommended
        };
        Some(Self { direct, requests, puts_per_s, gets_per_s, p99_ms, verdict })
    }

    /// What the bucket saves in a month. It is negative if the requests cost more than the traffic.
    pub(super) fn saving(&self) -> f64 {
        self.direct.per_month - total(&self.requests)
    }
}
