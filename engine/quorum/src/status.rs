//! A controller's state and counters for metrics, which any thread reads without waiting.

use model::limits::CONTROLLER_LISTENERS_MAX;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering};
use wire::ApiKey;

/// The keys of all served APIs are below this number.
const API_KEYS: usize = 128;

/// The latest state that the controller thread has published. The fields change independently.
#[derive(Debug)]
pub struct Status {
    /// Whether this controller is the active one.
    pub(crate) is_active: AtomicBool,
    /// The ID of the active controller, or -1.
    pub(crate) leader_id: AtomicI32,
    /// Whether this controller has caught up with the committed metadata at least once since it
    /// started. It stays false while the voter set lists this node with the directory id of a lost
    /// disk.
    pub has_caught_up: AtomicBool,
    /// The quorum's epoch.
    pub epoch: AtomicI32,
    /// The high watermark of the metadata log, or -1 while it is unknown.
    pub high_watermark: AtomicI64,
    /// The end offset of this controller's metadata log.
    pub end_offset: AtomicI64,
    /// Registered brokers that are not fenced. Valid while this controller is active.
    pub active_brokers: AtomicU64,
    /// Registered brokers that are fenced. Valid while this controller is active.
    pub fenced_brokers: AtomicU64,
    /// Partitions without a leader. Valid while this controller is active.
    pub offline_partitions: AtomicU64,
    /// Clean leader elections that this controller has committed.
    pub clean_elections: AtomicU64,
    /// Unclean leader elections that this controller has committed.
    pub unclean_elections: AtomicU64,
    /// Corrupt files of the metadata log that were rewritten from memory.
    pub scrub_repairs: AtomicU64,
}

impl Default for Status {
    fn default() -> Self {
        Self {
            is_active: false.into(),
            leader_id: (-1).into(),
            has_caught_up: false.into(),
            epoch: 0.into(),
            high_watermark: (-1).into(),
            end_offset: 0.into(),
            active_brokers: 0.into(),
            fenced_brokers: 0.into(),
            offline_partitions: 0.into(),
            clean_elections: 0.into(),
            unclean_elections: 0.into(),
            scrub_repairs: 0.into(),
        }
    }
}

/// The number of requests of each API in which the authorizer denied an operation.
#[derive(Debug)]
pub struct DeniedRequests([AtomicU64; API_KEYS]);

impl Default for DeniedRequests {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; API_KEYS])
    }
}

impl DeniedRequests {
    /// Counts one request.
    pub fn count(&self, key: ApiKey) {
        self.0[key as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of denied requests for each API that a broker or a controller serves.
    pub fn all(&self) -> impl Iterator<Item = (ApiKey, u64)> {
        (0..).zip(&self.0).filter_map(|(code, count)| {
            Some((ApiKey::of_controllers(code)?, count.load(Ordering::Relaxed)))
        })
    }
}

/// Counters of the authentications and requests that a controller listener rejected. A broker in
/// the same process adds the requests that it denied.
#[derive(Debug, Default)]
pub struct Refusals {
    /// Failed TLS handshakes and SASL authentications on each controller listener.
    pub failed_logins: [AtomicU64; CONTROLLER_LISTENERS_MAX],
    /// Denied requests.
    pub denied: DeniedRequests,
}
