//! Ends a run once no broker has responded for the drain timeout.

use crate::workers::progress::Progress;
use client::{Connection, Settings, within};
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The interval at which the check for an unreachable cluster looks for newly acknowledged or
/// consumed records.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time without an acknowledged or consumed record after which loadgen checks whether any
/// broker still responds. Shorter gaps are normal at a low rate.
const QUIET: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that at least one broker still responds.
pub(crate) struct LivenessProbe {
    progress: Arc<Progress>,
    settings: Settings,
    brokers: Vec<String>,
    limit: Duration,
    gone: RefCell<Option<String>>,
}

impl LivenessProbe {
    pub(crate) fn new(
        progress: &Arc<Progress>,
        settings: Settings,
        brokers: impl Iterator<Item = String>,
        limit: Duration,
    ) -> Self {
        let brokers: BTreeSet<String> = brokers.collect();
        Self {
            progress: Arc::clone(progress),
            settings,
            brokers: brokers.into_iter().collect(),
            limit: limit.max(QUIET),
            gone: RefCell::default(),
        }
    }

    /// The reason why the cluster counts as unreachable, if it does.
    pub(crate) fn gone(&self) -> Option<String> {
        self.gone.borrow().clone()
    }

    /// Checks for liveness while `watching` is set. Time during an injected fault (`fault_active`)
    /// does not count as unresponsive.
    pub(crate) async fn watch(&self, watching: &Cell<bool>, fault_active: &Cell<bool>) {
        let counts = || self.progress.acked.load(Relaxed) + self.progress.consumed.load(Relaxed);
        let (mut known, mut heard_at) = (counts(), clock::now());
        while watching.get() && self.gone.borrow().is_none() {
            timer::sleep(POLL_INTERVAL).await;
            let now = clock::now();
            if std::mem::replace(&mut known, counts()) != counts() || fault_active.get() {
                heard_at = now;
            }
            // While connections wait for their turn, a probe would time out among them.
            heard_at =
                heard_at.max(self.settings.security.connections_limited_at().unwrap_or_default());
            if now < heard_at + QUIET {
                continue;
            }
            match self.probe(watching).await {
                Ok(()) => heard_at = clock::now(),
                Err(why) if clock::now() >= heard_at + self.limit => {
                    let seconds = clock::now().since(heard_at) as f64 / 1e9;
                    *self.gone.borrow_mut() =
                        Some(format!("no broker has responded for {seconds:.1} s ({why})"));
                }
                Err(_) => {}
            }
        }
    }

    /// Succeeds if any broker accepts a connection and responds to ApiVersions.
    async fn probe(&self, watching: &Cell<bool>) -> Result<(), String> {
        let mut last = "no broker is known".to_owned();
        for address in &self.brokers {
            if !watching.get() {
                break;
            }
            match within(PROBE_TIMEOUT, Connection::open(address, &self.settings)).await {
                Some(Ok(_)) => return Ok(()),
                Some(Err(why)) => last = why.into(),
                None => last = format!("broker {address} does not respond"),
            }
        }
        Err(last)
    }
}
