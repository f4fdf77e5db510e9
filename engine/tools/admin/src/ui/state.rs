//! The state that the sampler writes and the API reads. Both run on one thread.

use super::history::History;
use super::snapshot::Snapshot;
use super::throttling::Throttling;
use super::token::Token;
use crate::quota::{DescribeError, Quota};
use client::Settings;
use deserializer::Registry;
use runtime::clock;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Console {
    pub(super) bootstrap: String,
    pub(super) settings: Settings,
    pub(super) interval: Duration,
    /// The flags that connect a `weir` command to the same cluster.
    pub(super) connection_flags: Vec<String>,
    pub(super) token: Token,
    pub(super) registry: Option<Registry>,
    /// The registry's URL without its credentials, for the suggested commands.
    pub(super) registry_url: Option<String>,
    /// The last successful sample. It stays while the cluster is unreachable.
    pub(super) snapshot: RefCell<Option<Rc<Snapshot>>>,
    /// Why the last sample failed, if it did.
    pub(super) error: RefCell<Option<String>>,
    pub(super) history: RefCell<History>,
    /// The last attempt to describe the quotas.
    pub(super) quotas: RefCell<Option<Result<Vec<Quota>, DescribeError>>>,
    /// Each address of `--metrics-address`, and the last attempt to read it.
    pub(super) throttling: RefCell<BTreeMap<String, Option<Result<Throttling, String>>>>,
    /// The number of requests that are reading records.
    pub(super) scans: Cell<usize>,
}

impl Console {
    pub(super) fn new(
        bootstrap: String,
        settings: Settings,
        interval: Duration,
        connection_flags: Vec<String>,
    ) -> Self {
        Self {
            bootstrap,
            settings,
            interval,
            connection_flags,
            token: Token::generate(),
            registry: None,
            registry_url: None,
            snapshot: RefCell::default(),
            error: RefCell::default(),
            history: RefCell::default(),
            quotas: RefCell::default(),
            throttling: RefCell::default(),
            scans: Cell::default(),
        }
    }

    /// HOST:PORT[,...] for a new client: the brokers that last responded, then the bootstrap ones.
    pub(super) fn servers(&self) -> String {
        let snapshot = self.latest();
        let up = snapshot.brokers.values().filter(|one| !one.is_fenced && one.error.is_none());
        let addresses = up.filter_map(|broker| broker.address.as_deref());
        addresses.chain([self.bootstrap.as_str()]).collect::<Vec<_>>().join(",")
    }

    /// Whether the last attempt to sample failed, or the next sample is overdue.
    pub(super) fn is_outdated(&self) -> bool {
        let (sample, limit) = (self.latest(), self.interval * 2 + self.settings.timeout());
        // The monotonic clock stands still while the machine sleeps, and the other can be set back.
        self.error.borrow().is_some()
            || clock::unix_ms().saturating_sub(sample.time_ms) > limit.as_millis() as i64
            || clock::now() > sample.taken_at + limit
    }

    /// The last successful sample, or an empty one.
    pub(super) fn latest(&self) -> Rc<Snapshot> {
        self.snapshot.borrow().clone().unwrap_or_default()
    }
}
