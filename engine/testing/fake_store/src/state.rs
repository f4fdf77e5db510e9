//! The contents of the fake store, and the methods with which a test inspects and edits them.

use crate::fault::{Fault, Operation, Request};
use aws::signing::sha256_hex;
use object_store::StoreConfig;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

/// The name of the only bucket.
pub const BUCKET: &str = "weir";
/// The region of the bucket.
pub const REGION: &str = "us-east-1";
/// The access key that the store accepts.
pub const ACCESS_KEY_ID: &str = "fake-access-key";
/// The secret of that key.
pub const SECRET_ACCESS_KEY: &str = "fake-secret-key";

/// The log keeps this number of the newest requests.
const LOGGED_MAX: usize = 100_000;

/// The broker settings for the fake store at `address`. The prefix may be empty.
#[must_use]
pub fn settings(address: SocketAddr, prefix: &str) -> Vec<(String, String)> {
    let values = [
        ("url", format!("s3://{BUCKET}/{prefix}")),
        ("endpoint", format!("http://{address}")),
        ("region", REGION.to_owned()),
        ("access.key.id", ACCESS_KEY_ID.to_owned()),
        ("secret.access.key", SECRET_ACCESS_KEY.to_owned()),
    ];
    values.map(|(name, value)| (format!("weir.remote.storage.{name}"), value)).into()
}

/// The configuration that results from [`settings`].
///
/// # Panics
/// The prefix is not a valid key.
#[must_use]
pub fn config(address: SocketAddr, prefix: &str) -> StoreConfig {
    let settings = BTreeMap::from_iter(settings(address, prefix));
    let config = StoreConfig::from_settings(&|name| settings.get(name).cloned());
    config.expect("the prefix is valid").expect("the URL is set")
}

pub(crate) struct Object {
    pub(crate) bytes: Vec<u8>,
    pub(crate) etag: String,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) objects: BTreeMap<String, Object>,
    pub(crate) page_keys: Option<usize>,
    pub(crate) connections: u64,
    pub(crate) needs_unquoted_etags: bool,
    pub(crate) needs_encryption: bool,
    /// The latency of every request while the store serves a benchmark.
    pub(crate) benchmark_latency: Option<Duration>,
    /// The rate at which one request transfers its body, or the body of its response.
    pub(crate) request_bytes_per_s: Option<NonZeroU64>,
    writes: u64,
    log: VecDeque<Request>,
    counts: BTreeMap<Operation, u64>,
}

type Hook = Box<dyn FnMut(&Request) -> Option<Fault>>;

/// A handle to an in-memory bucket. Creating, inspecting and editing it needs no runtime.
#[derive(Clone, Default)]
pub struct FakeStore {
    pub(crate) state: Rc<RefCell<State>>,
    hook: Rc<RefCell<Option<Hook>>>,
}

impl FakeStore {
    /// Creates an empty bucket without faults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The keys of all objects, sorted.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.state.borrow().objects.keys().cloned().collect()
    }

    /// Whether the object exists.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        self.state.borrow().objects.contains_key(key)
    }

    /// A copy of an object.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.state.borrow().objects.get(key).map(|object| object.bytes.clone())
    }

    /// A copy of all objects.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.state.borrow();
        state.objects.iter().map(|(key, object)| (key.clone(), object.bytes.clone())).collect()
    }

    /// Creates or replaces an object. As in S3, equal bytes get equal ETags.
    pub fn insert(&self, key: &str, bytes: Vec<u8>) {
        let mut state = self.state.borrow_mut();
        state.writes += 1;
        let etag = match state.benchmark_latency {
            Some(_) => format!("\"{}\"", state.writes),
            None => format!("\"{}\"", &sha256_hex(&bytes)[..32]),
        };
        state.objects.insert(key.to_owned(), Object { bytes, etag });
    }

    /// The key and the size of each object.
    #[must_use]
    pub fn sizes(&self) -> Vec<(String, usize)> {
        let state = self.state.borrow();
        state.objects.iter().map(|(key, object)| (key.clone(), object.bytes.len())).collect()
    }

    /// Delays every request. The store then verifies no signature and hashes only small bodies,
    /// so that it takes little CPU time from the broker beside it.
    pub fn serve_benchmark(&self, latency: Duration) {
        self.state.borrow_mut().benchmark_latency = Some(latency);
    }

    /// Limits each request to this rate, however many run at once, as S3 does. Zero removes the limit.
    pub fn set_request_rate(&self, bytes_per_s: u64) {
        self.state.borrow_mut().request_bytes_per_s = NonZeroU64::new(bytes_per_s);
    }

    /// Removes an object, and returns whether it existed.
    pub fn remove(&self, key: &str) -> bool {
        self.state.borrow_mut().objects.remove(key).is_some()
    }

    /// Limits a page of a listing to this number of entries instead of 1,000.
    pub fn set_page_keys(&self, keys: usize) {
        self.state.borrow_mut().page_keys = Some(keys.max(1));
    }

    /// Makes `If-Match` fail with a quoted ETag, as Ceph RGW does.
    pub fn require_unquoted_etags(&self) {
        self.state.borrow_mut().needs_unquoted_etags = true;
    }

    /// Denies each PUT that does not ask for server-side encryption, as a bucket policy can.
    pub fn require_encryption(&self) {
        self.state.borrow_mut().needs_encryption = true;
    }

    /// Installs the function that chooses the fault of each request. The function may inspect and
    /// edit the store, but it must not call `set_faults` or `clear_faults`.
    pub fn set_faults(&self, hook: impl FnMut(&Request) -> Option<Fault> + 'static) {
        *self.hook.borrow_mut() = Some(Box::new(hook));
    }

    /// Removes that function. Delayed requests still land.
    pub fn clear_faults(&self) {
        *self.hook.borrow_mut() = None;
    }

    /// The number of requests of this kind so far, including the failed ones.
    #[must_use]
    pub fn count(&self, operation: Operation) -> u64 {
        self.state.borrow().counts.get(&operation).copied().unwrap_or(0)
    }

    /// Returns the logged requests, oldest first, and empties the log.
    pub fn take_requests(&self) -> Vec<Request> {
        self.state.borrow_mut().log.drain(..).collect()
    }

    /// Logs a request and returns its fault.
    pub(crate) fn admit(&self, request: &Request) -> Option<Fault> {
        {
            let mut state = self.state.borrow_mut();
            *state.counts.entry(request.operation).or_default() += 1;
            if state.log.len() == LOGGED_MAX {
                state.log.pop_front();
            }
            state.log.push_back(request.clone());
        }
        self.hook.borrow_mut().as_mut().and_then(|hook| hook(request))
    }
}
