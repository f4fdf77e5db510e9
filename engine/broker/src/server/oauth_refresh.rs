//! A dedicated thread that refreshes the listeners' OAuth key sets (JWKS) and the node's own OAuth
//! tokens, so that the shards never do that work.

use crate::server::host_limits::OAUTH_THREAD;
use client::Security;
use config::logging::{info, warning};
use config::{Config, KeySetConfig};
use runtime::clock::{self, Nanos};
use runtime::threads::{RunningThread, Threads};
use runtime::timer;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use transport::token_validator::UNKNOWN_KEY_FETCH_INTERVAL;

/// How often the OAuth thread checks whether a key set or token needs a refresh. This is also the
/// shortest time between two fetches.
const POLL: Duration = Duration::from_millis(100);
/// A failure that persists is logged again after this time.
const REMINDER: Duration = Duration::from_secs(60);

/// The node's handle to the thread that refreshes OAuth key sets and tokens. A node that does not
/// use OAuth has no such thread.
pub(super) struct OauthRefresh(Option<(Arc<AtomicBool>, RunningThread)>);

impl OauthRefresh {
    pub(super) fn start(config: &Config, threads: &mut Threads) -> Result<Self, String> {
        if !config.uses_oauth() {
            return Ok(Self(None));
        }
        let (key_sets, clients) = (config.key_sets.clone(), config.token_clients());
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopping);
        let run = async move || {
            let mut tasks: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
            for key_set in key_sets {
                tasks.push(Box::pin(refresh_keys(key_set)));
            }
            for (name, security) in clients {
                tasks.push(Box::pin(renew_token(name, security)));
            }
            let stopped = async {
                while !stop.load(Ordering::Relaxed) {
                    timer::sleep(POLL).await;
                }
            };
            runtime::race(runtime::all(tasks), stopped).await;
        };
        let thread = threads.start(OAUTH_THREAD, run).map_err(|error| error.to_string())?;
        Ok(Self(Some((is_stopping, thread))))
    }

    pub(super) async fn stop(self) {
        if let Some((is_stopping, thread)) = self.0 {
            is_stopping.store(true, Ordering::Relaxed);
            thread.join().await;
        }
    }
}

/// Decides when a key set is fetched.
#[derive(Default)]
struct Schedule {
    due_at: Nanos,
    /// The earliest time at which a token with an unknown key may cause a fetch.
    on_demand_at: Nanos,
    /// The pause after the last fetch, if it failed.
    backoff: Option<Duration>,
}

impl Schedule {
    fn starts_fetch(&mut self, now: Nanos, is_wanted: bool) -> bool {
        if now >= self.due_at {
            return true;
        }
        let is_granted = is_wanted && now >= self.on_demand_at;
        if is_granted {
            self.on_demand_at = now + UNKNOWN_KEY_FETCH_INTERVAL;
        }
        is_granted
    }

    fn on_success(&mut self, now: Nanos, refresh: Duration) {
        (self.due_at, self.backoff) = (now + refresh, None);
    }

    fn on_failure(&mut self, now: Nanos, first: Duration, max: Duration) {
        let doubled = self.backoff.map(|backoff| backoff.max(POLL).saturating_mul(2));
        let backoff = doubled.unwrap_or(first).min(max);
        (self.due_at, self.backoff) = (now + backoff, Some(backoff));
    }
}

/// Limits how often a persistent failure to fetch an OAuth key set or token is logged.
#[derive(Default)]
struct Outage {
    remind_at: Option<Nanos>,
}

impl Outage {
    /// Records a failure, and returns whether to log it.
    fn logs_failure(&mut self, now: Nanos) -> bool {
        let is_due = self.remind_at.is_none_or(|at| now >= at);
        if is_due {
            self.remind_at = Some(now + REMINDER);
        }
        is_due
    }

    /// Records a success, and returns whether it ends an outage.
    fn ends(&mut self) -> bool {
        self.remind_at.take().is_some()
    }
}

async fn refresh_keys(config: KeySetConfig) {
    let KeySetConfig { listener, source, validator, .. } = &config;
    let (mut schedule, mut outage) = (Schedule::default(), Outage::default());
    loop {
        if schedule.starts_fetch(clock::now(), validator.is_fetch_wanted()) {
            let previous = validator.keys();
            let (result, now) = (validator.refresh(source.fetch()).await, clock::now());
            let keys = validator.keys();
            if let Err(why) = result {
                schedule.on_failure(now, config.backoff_first, config.backoff_max);
                if keys.ids().is_empty() && !previous.ids().is_empty() {
                    outage.logs_failure(now);
                    warning!(
                        "The identity provider has withdrawn all its keys, so the listener rejects \
                         every token. The node retries.",
                        listener = listener,
                        url = source.url(),
                        error = why
                    );
                } else if outage.logs_failure(now) {
                    warning!(
                        "Fetching the OAuth key set failed. The listener keeps the keys that it \
                         has, and the node retries.",
                        listener = listener,
                        url = source.url(),
                        keys = keys.ids().len(),
                        error = why
                    );
                }
            } else {
                schedule.on_success(now, config.refresh);
                if outage.ends() || keys.ids() != previous.ids() {
                    info!(
                        "Loaded the OAuth key set.",
                        listener = listener,
                        url = source.url(),
                        key_ids = keys.ids().join(",")
                    );
                }
            }
        }
        timer::sleep(POLL).await;
    }
}

async fn renew_token(used_by: &'static str, security: Arc<Security>) {
    let mut outage = Outage::default();
    loop {
        match security.renew_token().await {
            Ok(()) if outage.ends() => {
                info!("The node obtained an OAuth token again.", used_by = used_by);
            }
            Err(why) if outage.logs_failure(clock::now()) => warning!(
                "The node cannot obtain an OAuth token. It uses its last one until that expires, \
                 and retries.",
                used_by = used_by,
                error = why
            ),
            _ => {}
        }
        timer::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times in milliseconds at which fetches of an OAuth key set start during one minute.
    fn fetches(is_wanted: bool, succeeds: bool) -> Vec<u64> {
        let (mut schedule, seconds) = (Schedule::default(), Duration::from_secs);
        let starts = |ms: &u64| {
            let now = Nanos(ms * 1_000_000);
            let starts = schedule.starts_fetch(now, is_wanted);
            match (starts, succeeds) {
                (true, true) => schedule.on_success(now, seconds(25)),
                (true, false) => schedule.on_failure(now, seconds(2), seconds(20)),
                (false, _) => {}
            }
            starts
        };
        (0..60_000).step_by(100).filter(starts).collect()
    }

    #[test]
    fn keys_are_fetched_on_schedule_with_backoff_and_rarely_for_unknown_keys() {
        assert_eq!(fetches(false, true), [0, 25_000, 50_000]);
        assert_eq!(fetches(false, false), [0, 2_000, 6_000, 14_000, 30_000, 50_000]);
        assert_eq!(fetches(true, true)[..4], [0, 100, 5_100, 10_100]);
        assert!(fetches(true, true).len() == 13 && fetches(true, false).len() <= 15);
    }
}
