//! Ends a run once no broker has responded for the drain timeout.

use crate::workers::progress::Progress;
use client::{Connection, Settings, within};
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often it is looked whether anything went through.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Silence is normal for so long: a slow load has no more to say.
const QUIET: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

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

    /// Why the cluster is taken for gone, if it is.
    pub(crate) fn gone(&self) -> Option<String> {
        self.gone.borrow().clone()
    }

    /// Looks while `watching`. Trouble that is made on purpose (`suffering`) is none.
    pub(crate) async fn watch(&self, watching: &Cell<bool>, suffering: &Cell<bool>) {
        let counts = || self.progress.acked.load(Relaxed) + self.progress.consumed.load(Relaxed);
        let (mut known, mut heard_at) = (counts(), clock::now());
        while watching.get() && self.gone.borrow().is_none() {
            timer::sleep(LOOK_EVERY).await;
            let now = clock::now();
            if std::mem::replace(&mut known, counts()) != counts() || suffering.get() {
                heard_at = now;
            }
            if now < heard_at + QUIET {
                continue;
            }
            match self.ask(watching).await {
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

    /// Whether any broker says which versions it speaks.
    async fn ask(&self, watching: &Cell<bool>) -> Result<(), String> {
        let mut last = "no broker is known".to_owned();
        for address in &self.brokers {
            if !watching.get() {
                break;
            }
            match within(ANSWER_WITHIN, Connection::open(address, &self.settings)).await {
                Some(Ok(_)) => return Ok(()),
                Some(Err(why)) => last = why.into(),
                None => last = format!("broker {address} does not respond"),
            }
        }
        Err(last)
    }
}
