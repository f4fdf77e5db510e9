//! The state that all threads of a process share for one object store.

use crate::config::{Location, StoreConfig};
use crate::counters::{Counters, OperationCounts};
use crate::credential_source::uses_tls;
use runtime::spare_chunks::SpareChunks;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use transport::ServiceTls;

/// The configuration, the results of the probe and the counters of an object store.
pub struct Store {
    /// The memory that downloads and uploads reuse. The owner of the store trims it.
    pub buffers: Arc<SpareChunks>,
    pub(crate) config: StoreConfig,
    pub(crate) counters: Arc<Counters>,
    /// The TLS configuration, or the reason why HTTPS cannot be used.
    pub(crate) tls: Result<ServiceTls, String>,
    /// Whether the probe has seen the store reject a wrong CRC-32C.
    pub(crate) enforces_crc32c: AtomicBool,
    /// Whether the probe has seen that the store accepts `If-Match` only without quotes.
    pub(crate) unquotes_etags: AtomicBool,
    /// One bit for each lock of a directory that this process holds.
    pub(crate) held_locks: AtomicU64,
}

impl Store {
    /// Prepares the store without contacting it.
    #[must_use]
    pub fn new(config: StoreConfig) -> Arc<Self> {
        let tls = match &config.0 {
            Location::S3(s3) if s3.endpoint.is_tls || uses_tls(s3.credentials.as_ref()) => {
                s3.tls.clone().map_or_else(system_tls, Ok)
            }
            _ => Err("the store is not configured for TLS".to_owned()),
        };
        Arc::new(Self {
            buffers: Arc::default(),
            config,
            counters: Arc::default(),
            tls,
            enforces_crc32c: AtomicBool::new(false),
            unquotes_etags: AtomicBool::new(false),
            held_locks: AtomicU64::new(0),
        })
    }

    /// The URL of the store, for logs.
    #[must_use]
    pub fn location(&self) -> String {
        self.config.location()
    }

    /// The totals of every kind of request.
    #[must_use]
    pub fn counts(&self) -> Vec<OperationCounts> {
        self.counters.read()
    }
}

fn system_tls() -> Result<ServiceTls, String> {
    ServiceTls::trusting(None).map_err(|_| {
        "the system has no CA certificates; install them, or set weir.remote.storage.ca.file"
            .to_owned()
    })
}
