//! Finds out whether another process runs as this broker, on a copy of its log directories.
//!
//! Each process writes its random token to one object in the bucket whenever it finds another token
//! there. A token that stays for several task intervals proves that no other process runs as this
//! broker. Until then the process deletes no object and replaces no snapshot, because a clone with
//! a shorter retention would destroy the original's records. A new process that detects an earlier
//! one stops writing to the bucket altogether.

use crate::shard::shard::Shard;
use config::logging::{warning, warning_of};
use remote_storage::Fenced;
use remote_storage::cut::process_key;
use remote_storage::failure::Failure;
use remote_storage::snapshot_format::{self as format, Header, Stamp};
use runtime::clock::{self, Nanos};
use runtime::timer;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Another process with this broker's id gets this many of its task intervals to show that it still
/// runs, by writing its token to the bucket again.
const INTERVALS: u64 = 3;
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The content of the bucket object that identifies the process that runs as this broker.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Process {
    token: u64,
    /// When it started, in milliseconds since the Unix epoch.
    started_ms: i64,
    /// Whether it has ever been alone.
    is_established: bool,
    interval_ms: u64,
}

impl Process {
    fn precedes(&self, other: &Self) -> bool {
        let rank = |one: &Self| (!one.is_established, one.started_ms, one.token);
        rank(self) < rank(other)
    }
}

struct Watch {
    own: Process,
    /// Whether this process has written its token to the broker's process object in the bucket. If
    /// so, another token in that object means that a second process is running.
    has_written: bool,
    /// The time from which this process counts as the only one with its broker id, if its token is
    /// still in the bucket then.
    sole_at: Option<Nanos>,
    /// How long to wait for the other process that was last seen with this broker's id to write its
    /// token to the bucket again.
    wait: Duration,
}

/// Periodically checks through the bucket whether another process runs as this broker. Runs on
/// shard 0. It also notices if the store id has disappeared from the bucket, and logs that once.
pub(super) async fn watch(shard: Rc<Shard>) {
    let interval = shard.node.config.remote.task_interval;
    let own = Process {
        token: shard.node.remote.token(),
        started_ms: clock::unix_ms(),
        is_established: false,
        interval_ms: interval.as_millis() as u64,
    };
    let mut watch = Watch { own, has_written: false, sole_at: None, wait: Duration::ZERO };
    while !shard.is_stopping() {
        match Box::pin(watch.round(&shard)).await {
            Err(Failure::Fenced(Fenced::Cloned)) => {
                shard.node.remote.is_clone.store(true, Relaxed);
                let error = Failure::Fenced(Fenced::Cloned);
                return warning!(
                    "Tiered storage is paused, and all records stay local.",
                    error = error
                );
            }
            Err(Failure::Foreign(_) | Failure::Fenced(_)) => shard.remote.doubt(),
            Ok(()) | Err(Failure::Ended) => {}
            Err(failure) => warning_of!(
                None,
                "Failed to check whether a copy of this broker uses the object store; retrying.",
                error = failure
            ),
        }
        timer::sleep(interval).await;
    }
}

impl Watch {
    async fn round(&mut self, shard: &Shard) -> Result<(), Failure> {
        // Even after a clone has taken over a manifest, this process must stop it from deleting.
        let archive = shard.remote.owned(shard.remote.recently()).await?;
        let (key, read_at) = (process_key(&archive.layout, shard.node.id()), clock::now());
        let (bytes, version) = archive.bucket.get(&key).await?.unzip();
        let stored = bytes.as_ref().and_then(|bytes| format::decode(bytes).ok());
        if stored.is_some_and(|(header, _)| header.stamp.generation > archive.generation) {
            return Err(Failure::Fenced(Fenced::Restored));
        }
        let stored = stored.filter(|(header, _)| header.stamp.generation == archive.generation);
        let found = stored.and_then(|(_, content)| format::entries::<Process>(content).ok()?.pop());
        if found.is_none_or(|found| found.token != self.own.token) {
            if let Some(other) = found {
                self.on_other(shard, other)?;
            }
            let stamp = Stamp { generation: archive.generation, ..Stamp::default() };
            let header = Header { stamp, sequence: 0, taken_ms: clock::unix_ms() };
            let bytes = format::encode(header, &format::content_of([self.own]));
            archive.bucket.swap(&key, &bytes, version.as_ref()).await?;
        }
        self.has_written = true;
        let sole_at = *self.sole_at.get_or_insert(clock::now() + self.wait);
        if self.wait.is_zero() || read_at >= sole_at {
            self.own.is_established = true;
            shard.node.remote.is_sole.store(true, Relaxed);
        }
        Ok(())
    }

    fn on_other(&mut self, shard: &Shard, other: Process) -> Result<(), Failure> {
        shard.node.remote.is_sole.store(false, Relaxed);
        self.wait =
            Duration::from_millis(other.interval_ms.saturating_mul(INTERVALS)).min(WAIT_MAX);
        self.sole_at = None;
        if self.has_written && !self.own.is_established && other.precedes(&self.own) {
            return Err(Failure::Fenced(Fenced::Cloned));
        }
        if self.has_written {
            warning_of!(
                None,
                "Another process uses the object store as this broker; stop the copy of its log directory.",
                started_ms = other.started_ms
            );
        }
        Ok(())
    }
}
