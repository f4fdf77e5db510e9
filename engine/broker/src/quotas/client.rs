//! The quotas that apply to one client id on one connection, and the accounting of its requests.

use crate::quotas::meters::{Meter, Meters, Sharers, now_ms};
use config::QuotaWindows;
use metadata::quotas::{QuotaKind, Quotas};
use runtime::{clock, timer};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// One percent of a second of a thread's time.
const PERCENT_NS: f64 = 1e7;
/// The quotas that users and client ids can have, in the order of their discriminants.
const KINDS: [QuotaKind; 4] =
    [QuotaKind::Produce, QuotaKind::Fetch, QuotaKind::Request, QuotaKind::ControllerMutation];

/// The maximum throttle time of a share fetch that has delivered records, because the member must
/// be able to acknowledge them before their locks expire. Its next request serves the rest of the
/// throttle time.
const DELIVERY_THROTTLE_MS_MAX: u32 = 500;
const RESERVATION_RETRY: Duration = Duration::from_millis(1);

thread_local! {
    /// The client whose request this thread is running, if its request time is limited.
    static RUNNING: RefCell<Option<Arc<ClientQuotas>>> = const { RefCell::new(None) };
}

struct Limit {
    per_second: f64,
    meter: Arc<Meter>,
}

/// The quotas of a client, with the usage meters that it shares with other clients of the same
/// quota. Every shard that works on its requests adds the time spent, for the request quota.
pub(crate) struct ClientQuotas {
    limits: [Option<Limit>; KINDS.len()],
    windows: QuotaWindows,
    /// The request time that has not been recorded yet.
    busy_ns: AtomicU64,
    /// The throttle time of the fetch in progress. A connection has one fetch at a time.
    fetch_throttle_ms: AtomicU32,
    is_replica_fetch: AtomicBool,
}

impl ClientQuotas {
    /// Returns `None` if no quota applies to the client.
    pub(crate) fn find(meters: &Meters, quotas: &Quotas, user: &str, id: &str) -> Option<Self> {
        let limits = KINDS.map(|kind| {
            let quota = quotas.of_client(kind, user, id)?;
            let (user, client_id) =
                (quota.per_user.then_some(user), quota.per_client_id.then_some(id));
            let meter = meters.get(kind, Sharers { user, client_id, address: None }, quota.limit);
            Some(Limit { per_second: quota.limit, meter })
        });
        limits.iter().any(Option::is_some).then(|| Self {
            limits,
            windows: meters.windows,
            busy_ns: AtomicU64::new(0),
            fetch_throttle_ms: AtomicU32::new(0),
            is_replica_fetch: AtomicBool::new(false),
        })
    }

    fn limit(&self, kind: QuotaKind) -> Option<&Limit> {
        self.limits.get(kind as usize)?.as_ref()
    }

    /// The limit per second of each of the client's quotas, in the order of `KINDS`.
    pub(crate) fn values(&self) -> [Option<f64>; KINDS.len()] {
        KINDS.map(|kind| Some(self.limit(kind)?.per_second))
    }

    /// Records usage, and returns the throttle time.
    pub(crate) fn record(&self, kind: QuotaKind, amount: f64) -> u32 {
        let Some(Limit { per_second, meter }) = self.limit(kind) else { return 0 };
        let now_ms = now_ms();
        meter.with_rate(|rate| {
            rate.record(amount, now_ms);
            let throttle_ms = rate.throttle_ms(0.0, *per_second, now_ms);
            match kind {
                QuotaKind::Produce => rate.paced_ms(amount, *per_second, throttle_ms, now_ms),
                _ => throttle_ms,
            }
        })
    }

    /// Counts a throttled request against the quota that caused it.
    pub(crate) fn on_throttled(&self, meters: &Meters, kind: QuotaKind, throttle_ms: u32) {
        if let Some(limit) = self.limit(kind) {
            meters.on_throttled(&limit.meter, throttle_ms);
        }
    }

    /// The size of the largest fetch response that the quota can ever admit.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        let seconds = (self.windows.count - 1).max(1) * self.windows.length_ms / 1000;
        let limit = self.limit(QuotaKind::Fetch);
        limit.map_or(usize::MAX, |limit| (limit.per_second * seconds as f64) as usize)
    }

    /// Decides whether a consumer gets the records that its fetch has read, and records them if so.
    /// A client without recent usage always gets them, or one large batch would block it
    /// permanently.
    pub(crate) fn admit_fetch(&self, bytes: usize) -> bool {
        let limit = self.limit(QuotaKind::Fetch).filter(|_| bytes > 0);
        let Some(Limit { per_second, meter }) = limit else { return true };
        let now_ms = now_ms();
        meter.with_rate(|rate| {
            let throttle_ms = rate.throttle_ms(bytes as f64, *per_second, now_ms);
            let is_admitted = throttle_ms == 0 || rate.is_empty(now_ms);
            if is_admitted {
                rate.record(bytes as f64, now_ms);
            }
            self.fetch_throttle_ms.store(throttle_ms, Relaxed);
            is_admitted
        })
    }

    /// Reserves a part of the client's remaining fetch quota before a share fetch reads, because
    /// acquired records cannot be withheld afterwards. Returns `None`, and throttles the fetch, if
    /// nothing is left.
    pub(crate) async fn reserve_fetch(&self, wanted: usize) -> Option<Reservation<'_>> {
        let Some(Limit { per_second, meter }) = self.limit(QuotaKind::Fetch) else {
            return Some(Reservation { client: self, bytes: wanted });
        };
        loop {
            let reserved = meter.with_rate(|rate| {
                let left = rate.allowance(*per_second, now_ms())?;
                // Each fetch may exceed its reservation by a batch, so only a few may run at once.
                let is_free = rate.reserved <= left / 2.0;
                let bytes = wanted.min((left / 2.0) as usize).max(1);
                rate.reserved += if is_free { bytes as f64 } else { 0.0 };
                Ok(is_free.then_some(bytes))
            });
            match reserved {
                Ok(Some(bytes)) => return Some(Reservation { client: self, bytes }),
                Ok(None) => timer::sleep(RESERVATION_RETRY).await,
                Err(throttle_ms) => {
                    self.fetch_throttle_ms.store(throttle_ms, Relaxed);
                    return None;
                }
            }
        }
    }

    /// Marks the fetch in progress as an authorized follower's, to which no client quota applies.
    pub(crate) fn on_replica_fetch(&self) {
        self.is_replica_fetch.store(true, Relaxed);
    }

    /// The throttle time of the fetch that has ended, or `None` if it was a follower's.
    pub(crate) fn end_fetch(&self) -> Option<u32> {
        let throttle_ms = self.fetch_throttle_ms.swap(0, Relaxed);
        (!self.is_replica_fetch.swap(false, Relaxed)).then_some(throttle_ms)
    }

    /// Records the request time so far, unless it is exempt. As in Kafka, the resulting throttle
    /// time is at most one window, so that one stall of the broker does not punish a client for
    /// long.
    pub(crate) fn end_request(&self, is_exempt: bool) -> u32 {
        let busy_ns = self.busy_ns.swap(0, Relaxed);
        if is_exempt {
            return 0;
        }
        let throttle_ms = self.record(QuotaKind::Request, busy_ns as f64 / PERCENT_NS);
        throttle_ms.min(self.windows.length_ms as u32)
    }

    fn has_time_limit(&self) -> bool {
        self.limit(QuotaKind::Request).is_some()
    }
}

/// The bytes of the client's fetch quota that are reserved for one share fetch. Dropping it
/// releases them.
pub(crate) struct Reservation<'a> {
    client: &'a ClientQuotas,
    pub(crate) bytes: usize,
}

impl Reservation<'_> {
    /// Records the bytes that the fetch has acquired.
    pub(crate) fn settle(self, bytes: usize) {
        let limit = self.client.limit(QuotaKind::Fetch).filter(|_| bytes > 0);
        let Some(Limit { per_second, meter }) = limit else { return };
        let debt_ms =
            meter.with_rate(|rate| rate.record_acquired(bytes as f64, *per_second, now_ms()));
        self.client.fetch_throttle_ms.store(debt_ms.min(DELIVERY_THROTTLE_MS_MAX), Relaxed);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if let Some(limit) = self.client.limit(QuotaKind::Fetch) {
            limit.meter.with_rate(|rate| rate.reserved -= self.bytes as f64);
        }
    }
}

/// Adds the time until it is dropped to a client's request time. It must not live across an await.
pub(crate) struct Stopwatch<'a> {
    client: &'a ClientQuotas,
    started: clock::Nanos,
}

impl<'a> Stopwatch<'a> {
    /// Returns `None`, without reading the clock, if the client's request time is not limited.
    pub(crate) fn start(client: Option<&'a ClientQuotas>) -> Option<Self> {
        let client = client.filter(|client| client.has_time_limit())?;
        Some(Self { client, started: clock::now() })
    }
}

impl Drop for Stopwatch<'_> {
    fn drop(&mut self) {
        self.client.busy_ns.fetch_add(clock::now().since(self.started), Relaxed);
    }
}

/// Runs `step` and charges its duration to the client's request time quota. This includes the tasks
/// that `step` starts with `spawn_for(running_client(), ..)`.
pub(crate) fn run_for<T>(client: &Arc<ClientQuotas>, step: impl FnOnce() -> T) -> T {
    let Some(_stopwatch) = Stopwatch::start(Some(client)) else { return step() };
    let outer = RUNNING.replace(Some(Arc::clone(client)));
    let output = step();
    RUNNING.set(outer);
    output
}

/// The client whose request quota is charged for the code that is running now, as set by the
/// enclosing `run_for`.
pub(crate) fn running_client() -> Option<Arc<ClientQuotas>> {
    RUNNING.with_borrow(Clone::clone)
}

/// Starts a task whose running time is charged to the client's request time quota.
pub(crate) fn spawn_for(
    client: Option<Arc<ClientQuotas>>,
    mut task: Pin<Box<dyn Future<Output = ()>>>,
) {
    runtime::spawn(poll_fn(move |cx| match &client {
        Some(client) => run_for(client, || task.as_mut().poll(cx)),
        None => task.as_mut().poll(cx),
    }));
}
