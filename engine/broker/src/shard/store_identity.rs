//! What a broker knows of the store id, the random id that marks an object store as its cluster's.
//!
//! A file in each log directory records the id. Until the broker has one, and whenever the store
//! shows another id, the broker writes nothing to the store, evicts no local segments and deletes
//! no objects.
// Only maintenance tasks take the lock, briefly and never across an await.
#![allow(clippy::disallowed_types)]

use config::logging::{info, warning};
use model::TopicId;
use remote_storage::failure::Failure;
use runtime::clock::{self, Nanos};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The name of the file in each log directory that records the object store's id. It holds a
/// `Claim`, and on a second line the cluster id.
pub const NOTE: &str = "remote-store";
/// The warning that the object store is not this cluster's is repeated after this time.
const REMINDER: Duration = Duration::from_secs(600);

/// What a broker has recorded of its object store's id: none, a proposed id or a confirmed one. It
/// is stored in the log directories and reported to other brokers. Later states compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The broker has recorded no id.
    #[default]
    None,
    /// The broker may have written this id to a store.
    Proposed(TopicId),
    /// The cluster's store has this id.
    Confirmed(TopicId),
}

impl fmt::Display for Claim {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => out.write_str("none"),
            Self::Proposed(id) => write!(out, "proposed {id}"),
            Self::Confirmed(id) => write!(out, "confirmed {id}"),
        }
    }
}

impl Claim {
    /// Parses a proposed or confirmed store id from the first line of a text. Any other text gives
    /// `Claim::None`.
    pub(crate) fn parse(text: &str) -> Self {
        let words = text.lines().next().and_then(|line| line.split_once(' '));
        match words.and_then(|(state, id)| Some((state, TopicId::parse(id)?))) {
            Some(("proposed", id)) => Self::Proposed(id),
            Some(("confirmed", id)) => Self::Confirmed(id),
            _ => Self::None,
        }
    }

    /// The content of the `remote-store` file: the proposed or confirmed store id, and on a second
    /// line the cluster id.
    pub fn note(self, cluster_id: &str) -> String {
        format!("{self}\n{cluster_id}")
    }
}

#[derive(Default)]
struct State {
    /// The store id that this broker has recorded. It is `None` until the `remote-store` files of
    /// the log directories have been read.
    claim: Option<Claim>,
    /// Why the last attempt to confirm the object store's id has failed.
    failure: Option<Failure>,
    /// The last warning that the object store is not this cluster's, and when it was logged.
    logged: Option<(String, Nanos)>,
}

/// What the broker knows of its object store's id. All shards share it.
#[derive(Default)]
pub(crate) struct StoreIdentity {
    state: Mutex<State>,
    has_evicted_logs: AtomicBool,
}

impl StoreIdentity {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn claim(&self) -> Option<Claim> {
        self.state().claim
    }

    pub(crate) fn set_claim(&self, claim: Claim) {
        self.state().claim = Some(claim);
    }

    /// The confirmed id of the object store, or why there is none. `None` means that the broker is
    /// still determining it.
    pub(crate) fn outcome(&self) -> Option<Result<TopicId, Failure>> {
        match &*self.state() {
            State { claim: Some(Claim::Confirmed(id)), .. } => Some(Ok(*id)),
            State { failure, .. } => failure.clone().map(Err),
        }
    }

    pub(crate) fn set_failure(&self, failure: Failure) {
        self.report(&failure);
        self.state().failure = Some(failure);
    }

    /// Logs, once for the whole broker, that the object store is not this cluster's. Other failures
    /// are left to the callers.
    pub(crate) fn report(&self, failure: &Failure) {
        let (Failure::Foreign(why), now) = (failure, clock::now()) else { return };
        let logged = &mut self.state().logged;
        if logged.as_ref().is_none_or(|(last, at)| last != why || now >= *at + REMINDER) {
            *logged = Some((why.clone(), now));
            warning!("Tiered storage is paused, and all records stay local.", error = why);
        }
    }

    /// Records that the object store has the id that this broker has confirmed. After an earlier
    /// mismatch, it logs that tiered storage resumes.
    pub(crate) fn on_match(&self) {
        if self.state().logged.take().is_some() {
            info!("The object store has this cluster's identity, so tiered storage resumes.");
        }
    }

    /// Why the object store is not this cluster's, as it was last logged.
    pub(crate) fn mismatch(&self) -> Option<String> {
        self.state().logged.as_ref().map(|(why, _)| why.clone())
    }

    /// Notes a log that starts in the bucket, which proves that the cluster has used a store.
    pub(crate) fn on_evicted_log(&self) {
        self.has_evicted_logs.store(true, Relaxed);
    }

    pub(crate) fn has_evicted_logs(&self) -> bool {
        self.has_evicted_logs.load(Relaxed)
    }
}

/// Builds the error for an object store location that lacks the store id that this cluster has
/// recorded, or has proposed.
pub(crate) fn missing(location: &str, cluster_id: &str, id: TopicId) -> Failure {
    Failure::Foreign(format!(
        "{location} is missing, was emptied, or is not the store that this cluster has used; correct \
         weir.remote.storage.url, mount the volume, or recover the objects. To continue in this \
         location instead, run `weir remote repair --source-cluster {cluster_id} --store-id {id}`"
    ))
}

/// Builds the error for an object store location that another cluster with the same cluster id
/// uses, as its different store id shows.
pub(crate) fn taken(location: &str, cluster_id: &str) -> Failure {
    Failure::Foreign(format!(
        "{location} belongs to another cluster with the id {cluster_id}; give this cluster its own \
         prefix in weir.remote.storage.url, or, if it has lost its disks, stop it and run `weir \
         remote restore`"
    ))
}
