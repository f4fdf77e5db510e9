//! The cases of loadgen's accuracy test. Each has the settings of a proxy that delays, limits or
//! drops traffic, a load, and the figures that loadgen must then report.

use crate::calibrate::link::{Counts, Shape};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Every case sends 1,000-byte records. `acks=1` keeps the disk out of the latencies.
pub(super) const COMMON: &str = "--record-size 1000 --partitions 2 --producers 2 --consumers 2 \
                                 --acks 1 --duration 5s --warmup 0s --rate 1000 --quiet";
const SECONDS: f64 = 5.0;
const BANDWIDTH: f64 = 1e6;
/// The loadgen flags for few and small requests, so that the records in flight are a small part of
/// a run.
const NARROW: &str = "--max-in-flight 3 --batch-size 4096";

/// The expected figures of a test case: each one's path in `result.json`, and its true value. A
/// path under `series` means the median over the measured seconds.
pub(super) type Truth = Vec<(String, f64)>;

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) flags: String,
    pub(super) outcome: &'static str,
    pub(super) own_limit: Option<&'static str>,
    pub(super) truth: fn(&Counts) -> Truth,
}

fn count(counter: &AtomicU64) -> f64 {
    counter.load(Relaxed) as f64
}

fn under(prefix: &str, figures: &[(&str, f64)]) -> Truth {
    figures.iter().map(|(name, value)| (format!("{prefix}.{name}"), *value)).collect()
}

/// The figures of latencies that are spread evenly from `low` to `high` ms.
fn uniform(latency: &str, low: f64, high: f64) -> Truth {
    let shares =
        [("p50_ms", 0.5), ("mean_ms", 0.5), ("p90_ms", 0.9), ("p95_ms", 0.95), ("p99_ms", 0.99)];
    under(&format!("latency.{latency}"), &shares.map(|(name, at)| (name, low + at * (high - low))))
}

/// The expected throughput figures of a run that sends, acknowledges and consumes `per_s` records
/// per second.
fn carried(per_s: f64) -> Truth {
    let rates = ["sent_per_s", "acknowledged_per_s", "consumed_per_s"].map(|name| (name, per_s));
    let series = ["sent_per_s", "acked_per_s", "consumed_per_s"].map(|name| (name, per_s));
    [under("throughput", &rates), under("series", &series)].concat()
}

/// The records per second that fit through the test proxy at its bandwidth limit, given the request
/// bytes per record that it counted.
fn capacity(link: &Counts) -> f64 {
    BANDWIDTH * count(&link.records) / count(&link.request_bytes).max(1.0)
}

/// The expected figures when the test proxy delays each direction by 100 ms, so that a round trip
/// takes 200 ms. A record also waits for the next fetch, which takes up to 200 ms more.
fn delayed(link: &Counts) -> Truth {
    let records = ["offered_records", "sent_records", "acknowledged_records", "consumed_records"];
    let batches = [
        ("count", count(&link.batches)),
        ("records", count(&link.records)),
        ("bytes", count(&link.batch_bytes)),
        ("requests", count(&link.requests)),
        ("fetches", count(&link.fetches)),
        ("compression_ratio", 1000.0 * count(&link.records) / count(&link.batch_bytes)),
        ("retries", 0.0),
    ];
    let series = [("planned_per_s", 1000.0), ("produce_p50_ms", 202.0), ("e2e_p50_ms", 303.0)];
    let level = [("record_bytes", 1000.0), ("schedule_met", 1.0), ("queue_growth_per_s", 0.0)];
    [
        carried(1000.0),
        under("throughput", &records.map(|name| (name, 1000.0 * SECONDS))),
        under("throughput", &level),
        under("batches", &batches),
        under("series", &series),
        uniform("produce", 202.0, 202.0),
        uniform("service", 201.0, 201.0),
        uniform("end_to_end", 202.0, 404.0),
        under("latency", &[("produce.count", 5000.0), ("end_to_end.count", 5000.0)]),
        under("verification", &[("lost", 0.0), ("duplicated", 0.0), ("out_of_order", 0.0)]),
        vec![("measured_s".to_owned(), SECONDS), ("failed_records".to_owned(), 0.0)],
    ]
    .concat()
}

/// The expected figures when 2,000 records/s are offered to a test proxy that carries fewer. A
/// record that is scheduled at second t passes the proxy at t × 2,000 / capacity.
fn overloaded(link: &Counts) -> Truth {
    let (per_s, rate) = (capacity(link), 2000.0);
    let last_ms = 1e3 * SECONDS * (rate / per_s - 1.0);
    let shortfall = [("schedule_met", per_s / rate), ("queue_growth_per_s", rate - per_s)];
    [
        carried(per_s),
        under("throughput", &shortfall),
        uniform("produce", 0.0, last_ms),
        uniform("end_to_end", 0.0, last_ms),
        under("latency", &[("produce.max_ms", last_ms)]),
    ]
    .concat()
}

/// The expected latencies when the test proxy stalls for 1 s of a 5 s run: a fifth of the records
/// wait between 0 and 1 s.
fn stalled(_: &Counts) -> Truth {
    let tail = [("p90_ms", 500.0), ("p95_ms", 750.0), ("p99_ms", 950.0), ("max_ms", 1000.0)];
    [under("latency.produce", &tail), under("latency.end_to_end", &tail)].concat()
}

/// The expected figures when the consumers read at half of the produce rate. The lag is sampled from
/// 0.25 s to 5 s.
fn lagging(_: &Counts) -> Truth {
    let lag = [
        ("max_records", 2500.0),
        ("max_partition_records", 1250.0),
        ("mean_records", 1312.0),
        ("max_time_ms", 2500.0),
        ("slope_per_s.0", 500.0),
    ];
    [
        under("throughput", &[("acknowledged_per_s", 1000.0), ("consumed_per_s", 500.0)]),
        under("lag.groups.0", &lag),
        under("lag", &[("drain_s", SECONDS), ("end_records", 0.0)]),
        uniform("end_to_end", 0.0, 1e3 * SECONDS),
    ]
    .concat()
}

fn bursting(_: &Counts) -> Truth {
    [under("throughput", &[("schedule_met", 1.0)]), uniform("produce", 0.0, 700.0)].concat()
}

pub(super) fn all() -> Vec<Case> {
    let (ms, open) = (Duration::from_millis, Shape::default());
    let limited = Shape { bandwidth: Some(BANDWIDTH), ..open };
    let case = |name, shape, flags: &str, outcome, truth| Case {
        name,
        shape,
        flags: flags.to_owned(),
        outcome,
        own_limit: None,
        truth,
    };
    let wide = "--max-in-flight 1000";
    let slow = "--consume-rate 250 --lag-interval 250ms";
    let lost: fn(&Counts) -> Truth =
        |link| under("verification", &[("lost", count(&link.lost_records))]);
    let unthrottled = format!("{NARROW} --rate max --buffer-memory 500000 --warmup 1s");
    let window = "--max-in-flight 1 --batch-size 4096";
    vec![
        case(
            "delay",
            Shape { delay: ms(100), ..open },
            &format!("{wide} --warmup 2s"),
            "passed",
            delayed,
        ),
        case("overload", limited, &format!("{NARROW} --rate 2000"), "overloaded", overloaded),
        case("unthrottled", limited, &unthrottled, "passed", |link| carried(capacity(link))),
        case("stall", Shape { stall: Some((ms(2000), ms(3000))), ..open }, "", "passed", stalled),
        case("slow-consumer", open, slow, "overloaded", lagging),
        case(
            "loss",
            Shape { loses_every: Some(50), ..open },
            "--max-in-flight 1",
            "verification_failed",
            lost,
        ),
        case(
            "bursts",
            Shape { bursts: Some(ms(700)), ..open },
            &format!("{wide} --duration 4900ms"),
            "passed",
            bursting,
        ),
        Case {
            own_limit: Some("in_flight_requests"),
            ..case("request-window", Shape { delay: ms(15), ..open }, window, "invalid", |_| {
                Vec::new()
            })
        },
    ]
}
