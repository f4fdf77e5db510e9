//! The usage of every entity that has a quota, in one table for all shards.
//!
//! A connection looks its meters up once and keeps them. A request then takes only the lock of a
//! meter.
#![allow(clippy::disallowed_types)]

use crate::observe::metrics::{label, put_header, put_metric};
use crate::quotas::rate::SampledRate;
use config::QuotaWindows;
use metadata::quotas::QuotaKind;
use runtime::{clock, random};
use siphasher::sip128::{Hasher128 as _, SipHasher13};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::hash::Hash as _;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// The table keeps at most this many meters that no connection uses.
const UNUSED_MAX: usize = 10_000;
/// The metrics name at most this many entities.
const REPORTED_MAX: usize = 100;
/// Names are shortened to this many characters in the metrics. Their hashes keep them apart.
const NAME_CHARS_MAX: usize = 100;
/// A meter that no connection uses is removed this long after its last use, as in Kafka.
const EXPIRY_MS: u64 = 60 * 60 * 1000;

/// Identifies the clients that share one quota. A field is `None` if the quota does not distinguish
/// clients by it.
#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Sharers<'a> {
    pub(crate) user: Option<&'a str>,
    pub(crate) client_id: Option<&'a str>,
    pub(crate) address: Option<IpAddr>,
}

/// The usage of one quota by the clients that share it.
pub(crate) struct Meter {
    kind: QuotaKind,
    labels: String,
    usage: Mutex<Usage>,
}

struct Usage {
    rate: SampledRate,
    /// The quota at the last lookup, for the metrics.
    limit: f64,
    looked_up_ms: u64,
    throttled_ms: u64,
}

#[derive(Default)]
struct Table {
    meters: BTreeMap<u128, Arc<Meter>>,
    /// The size at which unused meters are removed.
    evicts_at: usize,
}

/// All meters of a broker.
pub(crate) struct Meters {
    pub(crate) windows: QuotaWindows,
    /// Hashes a quota's kind and clients to the key of their meter in the table. Its random key
    /// prevents a client from choosing an id that shares another client's meter.
    hasher: OnceLock<SipHasher13>,
    table: Mutex<Table>,
    /// Throttled requests and their throttle time in milliseconds, by `QuotaKind`.
    totals: [(AtomicU64, AtomicU64); QuotaKind::ALL.len()],
}

/// The monotonic clock in milliseconds.
pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Meter {
    /// Reads or changes the rate under the meter's lock.
    pub(crate) fn with_rate<T>(&self, change: impl FnOnce(&mut SampledRate) -> T) -> T {
        change(&mut lock(&self.usage).rate)
    }

    /// The measured rate divided by the quota.
    fn usage_ratio(&self, now_ms: u64) -> f64 {
        let mut usage = lock(&self.usage);
        usage.rate.per_second(now_ms) / usage.limit
    }
}

impl Table {
    /// Removes the usage meters that no connection uses, except for the `UNUSED_MAX / 2` that are
    /// closest to their quotas. A flood of client ids therefore displaces its own meters, and not
    /// those of throttled clients that reconnect.
    fn evict(&mut self, now_ms: u64) {
        let unused = self.meters.iter().filter(|(_, meter)| Arc::strong_count(meter) == 1);
        let mut unused: Vec<_> = unused.map(|(key, one)| (one.usage_ratio(now_ms), *key)).collect();
        unused.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
        for (_, key) in unused.iter().skip(UNUSED_MAX / 2) {
            self.meters.remove(key);
        }
        self.evicts_at = self.meters.len() + UNUSED_MAX / 2;
    }
}

impl Meters {
    pub(crate) fn new(windows: QuotaWindows) -> Self {
        Self {
            windows,
            hasher: OnceLock::new(),
            table: Mutex::default(),
            totals: Default::default(),
        }
    }

    /// The meter of these clients, which is created if necessary.
    pub(crate) fn get(&self, kind: QuotaKind, sharers: Sharers<'_>, limit: f64) -> Arc<Meter> {
        let keyed = || SipHasher13::new_with_keys(random::seed(), random::seed());
        let (mut hasher, now_ms) = (*self.hasher.get_or_init(keyed), now_ms());
        (kind, sharers).hash(&mut hasher);
        let create = || {
            let rate = SampledRate::new(self.windows);
            let usage = Mutex::new(Usage { rate, limit, looked_up_ms: now_ms, throttled_ms: 0 });
            Arc::new(Meter { kind, labels: labels_of(kind, sharers), usage })
        };
        let mut table = lock(&self.table);
        let key = hasher.finish128().as_u128();
        let meter = Arc::clone(table.meters.entry(key).or_insert_with(create));
        if table.meters.len() >= table.evicts_at {
            table.evict(now_ms);
        }
        drop(table);
        let mut usage = lock(&meter.usage);
        (usage.limit, usage.looked_up_ms) = (limit, now_ms);
        drop(usage);
        meter
    }

    /// Counts a new connection of an address, unless it exceeds `limit` per second. In that case
    /// the result is the time for which the broker holds the connection before it closes it.
    pub(crate) fn admit_connection(&self, address: IpAddr, limit: f64) -> Result<(), u32> {
        let sharers = Sharers { address: Some(address), ..Sharers::default() };
        let (meter, now_ms) = (self.get(QuotaKind::ConnectionRate, sharers, limit), now_ms());
        let throttle_ms = meter.with_rate(|rate| {
            // An idle address can always connect, whatever the windows are.
            let is_idle = rate.is_empty(now_ms);
            let throttle_ms = if is_idle { 0 } else { rate.throttle_ms(1.0, limit, now_ms) };
            if throttle_ms == 0 {
                rate.record(1.0, now_ms);
            }
            throttle_ms.min(self.windows.length_ms as u32)
        });
        if throttle_ms == 0 {
            return Ok(());
        }
        self.on_throttled(&meter, throttle_ms);
        Err(throttle_ms)
    }

    /// Counts a throttled request or connection.
    pub(crate) fn on_throttled(&self, meter: &Meter, throttle_ms: u32) {
        let (count, total_ms) = &self.totals[meter.kind as usize];
        count.fetch_add(1, Ordering::Relaxed);
        total_ms.fetch_add(u64::from(throttle_ms), Ordering::Relaxed);
        lock(&meter.usage).throttled_ms += u64::from(throttle_ms);
    }

    /// Writes the metrics in Prometheus's text format.
    pub(crate) fn put(&self, out: &mut String) {
        let totals = || QuotaKind::ALL.into_iter().map(QuotaKind::name).zip(&self.totals);
        put_header(out, "weir_quota_throttled_total");
        for (quota, (count, _)) in totals() {
            let count = count.load(Ordering::Relaxed);
            let _ = writeln!(out, "weir_quota_throttled_total{{quota=\"{quota}\"}} {count}");
        }
        put_header(out, "weir_quota_throttle_seconds_total");
        for (quota, (_, total_ms)) in totals() {
            let total = total_ms.load(Ordering::Relaxed) as f64 / 1000.0;
            let _ = writeln!(out, "weir_quota_throttle_seconds_total{{quota=\"{quota}\"}} {total}");
        }
        let (count, reported) = self.most_throttled();
        put_metric(out, "weir_quota_clients", count);
        put_header(out, "weir_client_throttle_seconds_total");
        for (meter, throttled_ms, _) in &reported {
            let (labels, total) = (&meter.labels, *throttled_ms as f64 / 1000.0);
            let _ = writeln!(out, "weir_client_throttle_seconds_total{{{labels}}} {total}");
        }
        put_header(out, "weir_client_quota_usage_ratio");
        // Controller mutation quotas get no ratio here, because the controller measures their use.
        for (meter, _, ratio) in
            reported.iter().filter(|one| one.0.kind != QuotaKind::ControllerMutation)
        {
            let _ = writeln!(out, "weir_client_quota_usage_ratio{{{}}} {ratio:.4}", meter.labels);
        }
    }

    /// Removes expired meters. Returns the number of meters, and those to report with their
    /// throttle times and usage ratios.
    fn most_throttled(&self) -> (usize, Vec<(Arc<Meter>, u64, f64)>) {
        let (now_ms, mut table) = (now_ms(), lock(&self.table));
        table.meters.retain(|_, meter| {
            let mut usage = lock(&meter.usage);
            if Arc::strong_count(meter) > 1 {
                usage.looked_up_ms = now_ms;
            }
            now_ms < usage.looked_up_ms + EXPIRY_MS || !usage.rate.is_empty(now_ms)
        });
        let meters: Vec<_> = table.meters.values().cloned().collect();
        drop(table);
        let figures = |meter: Arc<Meter>| {
            let (ratio, throttled_ms) =
                (meter.usage_ratio(now_ms), lock(&meter.usage).throttled_ms);
            (meter, throttled_ms, ratio)
        };
        let mut all: Vec<_> = meters.into_iter().map(figures).collect();
        let count = all.len();
        // Clients that are near their quotas now displace those that were throttled earlier.
        let rank = |one: &(Arc<Meter>, u64, f64)| (one.1 > 0 && one.2 > 0.5, one.1);
        all.sort_by(|a, b| rank(b).cmp(&rank(a)).then(b.2.total_cmp(&a.2)));
        all.truncate(REPORTED_MAX);
        (count, all)
    }
}

fn labels_of(kind: QuotaKind, sharers: Sharers<'_>) -> String {
    let shown = |name: Option<&str>| {
        let name = name.unwrap_or_default();
        let Some((end, _)) = name.char_indices().nth(NAME_CHARS_MAX) else { return label(name) };
        // The suffix keeps two long names from becoming one series. A client could match a CRC.
        let digest = auth::scram::Hash::Sha256.mac(b"label", name.as_bytes());
        let suffix = String::from_iter(digest[..8].iter().map(|byte| format!("{byte:02x}")));
        format!("{}...{suffix}", label(&name[..end]))
    };
    let (user, client_id) = (shown(sharers.user), shown(sharers.client_id));
    let ip = sharers.address.map(|address| address.to_string()).unwrap_or_default();
    format!("quota=\"{}\",user=\"{user}\",client_id=\"{client_id}\",ip=\"{ip}\"", kind.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meters() -> Meters {
        Meters::new(QuotaWindows { count: 11, length_ms: 3_600_000 })
    }

    fn of_id(client_id: &str) -> Sharers<'_> {
        Sharers { client_id: Some(client_id), ..Sharers::default() }
    }

    #[test]
    #[ignore = "slow: cargo xtask check"]
    fn a_million_client_ids_neither_fill_memory_nor_displace_a_heavy_client() {
        let meters = meters();
        let get = |id: &str| meters.get(QuotaKind::Produce, of_id(id), 1.0);
        let connected = get("connected");
        get("heavy").with_rate(|rate| rate.record(1e6, now_ms()));
        for number in 0..1_000_000 {
            get(&number.to_string()).with_rate(|rate| rate.record(1.0, now_ms()));
            assert!(lock(&meters.table).meters.len() <= UNUSED_MAX + 2);
        }
        assert!(Arc::ptr_eq(&connected, &get("connected")));
        assert!(get("heavy").with_rate(|rate| rate.throttle_ms(0.0, 1.0, now_ms())) > 0);
        let mut page = String::new();
        meters.put(&mut page);
        assert!(page.lines().count() < 2 * REPORTED_MAX + 30 && page.contains("\"heavy\""));
    }

    #[test]
    fn client_ids_in_metric_labels_are_escaped_and_shortened_but_stay_distinct() {
        let (meters, long) = (meters(), "é".repeat(15_000));
        for id in ["a\"} 1\n", &format!("{long}1"), &format!("{long}2")] {
            meters.get(QuotaKind::Fetch, of_id(id), 1.0);
        }
        let mut page = String::new();
        meters.put(&mut page);
        let lines = page.lines().filter(|line| line.starts_with("weir_client_throttle"));
        let lines: std::collections::BTreeSet<_> = lines.collect();
        assert!(lines.len() == 3 && lines.iter().all(|line| line.len() < 400), "{page}");
        assert!(page.contains(r#"client_id="a\"} 1\n""#), "{page}");
    }
}
