//! The audit log: one JSON object for each authentication, denial, admin change and first access.
//!
//! A dedicated thread writes the events, so a slow disk or reader never blocks a shard. An event
//! that does not fit the queue or cannot be written is dropped and counted.

use crate::audit_sink::Sink;
use crate::log_json;
use crate::logging::warning;
use runtime::{clock, random, thread};
use siphasher::sip::SipHasher13;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

/// The setting that names the destination.
pub const AUDIT_LOG: &str = "weir.audit.log.file";
/// The maximum total size of the audit events that wait in the queue for the writer thread.
const QUEUE_BYTES: usize = 16 << 20;
/// The memory that an event takes beside its text.
const EVENT_OVERHEAD_BYTES: usize = 96;
const BATCH_BYTES: usize = 64 * 1024;
/// The maximum number of accesses (a principal's operation on a resource) that a thread remembers
/// as already logged. At this number it forgets them all, and logs them as first accesses again.
const ACCESSES_MAX: usize = 200_000;
/// The idle writer checks this often whether events were dropped or the file was rotated.
const IDLE_CHECK: Duration = Duration::from_secs(1);
/// The longest time that the exiting process waits for the writer.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A client has proved its identity.
    Authentication,
    /// A TLS handshake or a SASL exchange has failed.
    FailedAuthentication,
    /// The node closed a connection because its credential was deleted or revoked.
    Revocation,
    /// The authorizer denied an operation.
    Denial,
    /// A client sent a request of an administrative API, whatever its result.
    AdminRequest,
    /// A request changed the cluster's metadata, groups or records.
    AdminChange,
    /// A principal performed an operation on a resource for the first time.
    FirstAccess,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::FailedAuthentication => "failed_authentication",
            Self::Revocation => "revocation",
            Self::Denial => "denial",
            Self::AdminRequest => "admin_request",
            Self::AdminChange => "admin_change",
            Self::FirstAccess => "first_access",
        }
    }

    /// The part of the queue that this kind may fill. A client that floods the log with events
    /// that need no permission must not be able to hide the others.
    fn queue_bytes(self) -> usize {
        match self {
            Self::FailedAuthentication | Self::Denial | Self::AdminRequest => QUEUE_BYTES / 4,
            Self::Authentication | Self::FirstAccess => QUEUE_BYTES / 2,
            Self::Revocation | Self::AdminChange => QUEUE_BYTES,
        }
    }
}

enum Entry {
    /// An audit event to write. For a first-access event, `access` is the hash of the access, by
    /// which the writer drops the duplicates that several shards may report.
    Event { kind: Kind, unix_ms: i64, text: String, access: Option<u64> },
    /// Requests a confirmation once all earlier entries are written.
    Flush(SyncSender<()>),
}

struct AuditLog {
    queue: Sender<Entry>,
    queued_bytes: AtomicUsize,
    written: AtomicU64,
    dropped: AtomicU64,
    /// The number of times that writing the audit log has recovered from a failure. When it
    /// changes, threads forget which accesses they have logged, because those events may be lost.
    epoch: AtomicU64,
    /// Hashes accesses to detect which were already logged. It has a random key, so that a client
    /// cannot avoid the log by choosing a resource name whose hash collides with a logged access.
    hasher: SipHasher13,
}

static LOG: OnceLock<AuditLog> = OnceLock::new();

/// The hashes of the accesses that one thread has already logged as first accesses. The set is
/// cleared when `epoch` changes, which happens when the audit log recovers from a write failure.
#[derive(Default)]
struct Seen {
    epoch: u64,
    hashes: BTreeSet<u64>,
}

impl Seen {
    /// Returns whether the access is new.
    fn insert(&mut self, access: u64, epoch: u64) -> bool {
        if self.epoch != epoch || self.hashes.len() >= ACCESSES_MAX {
            *self = Self { epoch, hashes: BTreeSet::new() };
        }
        self.hashes.insert(access)
    }
}

thread_local! {
    static SEEN: RefCell<Seen> = RefCell::default();
}

fn cannot_open(destination: &str, error: &std::io::Error) -> String {
    format!(
        "{AUDIT_LOG}={destination}: {error}; name a writable file in an existing directory, or stdout"
    )
}

/// Checks that `start` could open the destination, without creating or changing it.
///
/// # Errors
/// The text with which `start` would fail.
pub fn check(destination: &str) -> Result<(), String> {
    Sink::check(destination).map_err(|error| cannot_open(destination, &error))
}

/// Opens the destination and starts the writer.
///
/// # Errors
/// The destination cannot be opened, or no thread can be started.
pub fn start(destination: &str, node_id: i32) -> Result<(), String> {
    let sink = Sink::open(destination).map_err(|error| cannot_open(destination, &error))?;
    let (queue, entries) = channel();
    let log = LOG.get_or_init(|| AuditLog {
        queue,
        queued_bytes: 0.into(),
        written: 0.into(),
        dropped: 0.into(),
        epoch: 0.into(),
        hasher: SipHasher13::new_with_keys(random::seed(), random::seed()),
    });
    let (node, seen) = (node_id.to_string(), Seen::default());
    let writer = Writer { log, sink, node, seen, reported_drops: 0, is_failing: false };
    let spawned = thread::spawn("weir-audit", None, move || writer.run(&entries));
    spawned.map(drop).map_err(|error| format!("cannot start the thread weir-audit: {error}"))
}

/// Whether the node has an audit log.
#[must_use]
pub fn is_enabled() -> bool {
    LOG.get().is_some()
}

/// The numbers of written and of dropped events.
#[must_use]
pub fn counts() -> (u64, u64) {
    LOG.get().map_or((0, 0), |log| (log.written.load(Relaxed), log.dropped.load(Relaxed)))
}

/// Records an event whose text comes from `event!`.
pub fn record(kind: Kind, text: impl FnOnce() -> String) {
    if let Some(log) = LOG.get() {
        log.enqueue(kind, None, text);
    }
}

/// Records an event unless an equal `access` has been recorded since the node started.
pub fn record_once(kind: Kind, access: impl Hash, text: impl FnOnce() -> String) {
    let Some(log) = LOG.get() else { return };
    let mut hasher = log.hasher;
    access.hash(&mut hasher);
    let (access, epoch) = (hasher.finish(), log.epoch.load(Relaxed));
    SEEN.with_borrow_mut(|seen| {
        if seen.insert(access, epoch) && !log.enqueue(kind, Some(access), text) {
            seen.hashes.remove(&access);
        }
    });
}

/// Waits until all events so far are written, or until the destination seems to have stalled.
pub fn flush() {
    let (done, is_done) = sync_channel(1);
    if LOG.get().is_some_and(|log| log.queue.send(Entry::Flush(done)).is_ok())
        && is_done.recv_timeout(FLUSH_MAX).is_err()
    {
        warning!("The audit log has stalled, so its last events may be lost; check {AUDIT_LOG}.");
    }
}

impl AuditLog {
    /// Returns false if the event was dropped.
    fn enqueue(&self, kind: Kind, access: Option<u64>, text: impl FnOnce() -> String) -> bool {
        let is_queued = self.queued_bytes.load(Relaxed) < kind.queue_bytes() && {
            let (unix_ms, text) = (clock::unix_ms(), text());
            self.queued_bytes.fetch_add(text.capacity() + EVENT_OVERHEAD_BYTES, Relaxed);
            self.queue.send(Entry::Event { kind, unix_ms, text, access }).is_ok()
        };
        self.dropped.fetch_add(u64::from(!is_queued), Relaxed);
        is_queued
    }
}

/// The state of the writer thread.
struct Writer {
    log: &'static AuditLog,
    sink: Sink,
    node: String,
    seen: Seen,
    /// The number of dropped audit events that were already reported by a `dropped` event in the
    /// audit log.
    reported_drops: u64,
    is_failing: bool,
}

impl Writer {
    fn run(mut self, entries: &Receiver<Entry>) {
        loop {
            let (mut batch, mut done) = (String::new(), None);
            let first = entries.recv_timeout(IDLE_CHECK).ok();
            for entry in first.into_iter().chain(entries.try_iter()) {
                match entry {
                    Entry::Flush(sender) => done = Some(sender),
                    Entry::Event { kind, unix_ms, text, access } => {
                        let bytes = text.capacity() + EVENT_OVERHEAD_BYTES;
                        self.log.queued_bytes.fetch_sub(bytes, Relaxed);
                        let epoch = self.log.epoch.load(Relaxed);
                        if access.is_none_or(|access| self.seen.insert(access, epoch)) {
                            batch += &self.line(unix_ms, kind.name(), &text);
                        }
                    }
                }
                if batch.len() >= BATCH_BYTES || done.is_some() {
                    break;
                }
            }
            self.write(&batch);
            if let Some(done) = done {
                self.sink.sync();
                let _ = done.try_send(());
            }
        }
    }

    fn line(&self, unix_ms: i64, event: &str, text: &str) -> String {
        let time = storage::tools::inspect::time_of(unix_ms);
        log_json::object(&[("time", &time), ("event", event), ("node", &self.node)], text) + "\n"
    }

    /// Writes a batch of audit events. If events were dropped since the last report, a `dropped`
    /// event with their count is written first.
    fn write(&mut self, batch: &str) {
        let gap = self.log.dropped.load(Relaxed) - self.reported_drops;
        let mut result = Ok(());
        if gap > 0 {
            let text = format!("Audit events were dropped. count={gap}");
            result = self.sink.write(&self.line(clock::unix_ms(), "dropped", &text)).1;
            self.reported_drops += if result.is_ok() { gap } else { 0 };
        }
        let (written, result) = if result.is_ok() { self.sink.write(batch) } else { (0, result) };
        self.log.written.fetch_add(written, Relaxed);
        self.log.dropped.fetch_add(batch.lines().count() as u64 - written, Relaxed);
        match (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            (false, Err(error)) => warning!(
                "The audit log cannot be written, so its events are dropped; check {AUDIT_LOG}.",
                error = error
            ),
            (true, Ok(())) => drop(self.log.epoch.fetch_add(1, Relaxed)),
            _ => {}
        }
    }
}
