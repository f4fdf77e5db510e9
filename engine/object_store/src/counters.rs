//! Counts the requests that all threads send to the store.

use crate::error::{ErrorKind, Failure};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Get,
    Put,
    Swap,
    List,
    Delete,
}

const NAMES: [&str; 5] = ["get", "put", "swap", "list", "delete"];

/// The totals of one kind of request, without those of the probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationCounts {
    /// One of `get`, `put`, `swap`, `list` and `delete`.
    pub operation: &'static str,
    /// The number of requests. Each retry and each page counts.
    pub requests: u64,
    /// The number of failed requests. A missing object is not a failure.
    pub errors: u64,
    /// The object bytes that successful requests have transferred.
    pub bytes: u64,
}

#[derive(Default)]
struct Totals {
    requests: AtomicU64,
    errors: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Default)]
pub(crate) struct Counters([Totals; NAMES.len()]);

impl Counters {
    pub(crate) fn on_request<T>(
        &self,
        operation: Operation,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let totals = &self.0[operation as usize];
        totals.requests.fetch_add(1, Relaxed);
        if result.as_ref().is_err_and(|failure| failure.kind != ErrorKind::NotFound) {
            totals.errors.fetch_add(1, Relaxed);
        }
        result
    }

    pub(crate) fn on_bytes(&self, operation: Operation, bytes: usize) {
        self.0[operation as usize].bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn read(&self) -> Vec<OperationCounts> {
        let read = |(operation, totals): (&'static str, &Totals)| OperationCounts {
            operation,
            requests: totals.requests.load(Relaxed),
            errors: totals.errors.load(Relaxed),
            bytes: totals.bytes.load(Relaxed),
        };
        NAMES.into_iter().zip(&self.0).map(read).collect()
    }
}
