//! The file of `--heartbeat-file`, whose age shows a probe whether the watcher works.

use crate::view::remark;
use client::{Cluster, Settings, within};
use model::ErrorCode;
use model::calendar::format_rfc3339;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::cell::Cell;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer round hangs. A shorter one may only be waiting for the timeouts of a failed broker.
const ROUND_MAX: Duration = Duration::from_secs(120);

/// Whether an error names one of Kafka's authorization errors.
pub(super) fn is_denial(error: &str) -> bool {
    let denials = [
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::GroupAuthorizationFailed,
    ];
    denials.iter().any(|code| error.contains(&code.name()))
}

/// What the watcher's rounds have shown about its health.
#[derive(Default)]
pub(super) struct Heartbeat {
    round_started_at: Cell<Option<Nanos>>,
    /// Whether a round has ended, and the last one lacked no permission.
    is_authorized: Cell<bool>,
    has_failed: Cell<bool>,
}

fn unwritable(path: &Path, error: &io::Error) -> String {
    format!("cannot write the heartbeat file {}: {error}", path.display())
}

/// Checks the path without leaving a fresh file, which a probe would take for a heartbeat.
pub(super) fn check_writable(path: &Path) -> Result<(), String> {
    let opened = match fs::metadata(path) {
        Ok(found) if found.is_file() => OpenOptions::new().write(true).open(path).map(drop),
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            fs::write(path, "").and_then(|()| remove_if_present(path))
        }
        Err(error) => Err(error),
    };
    opened.map_err(|error| unwritable(path, &error))
}

/// Removes the file that `path` resolves to, unless another process has done so.
fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::canonicalize(path).and_then(fs::remove_file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl Heartbeat {
    pub(super) fn start_round(&self, now: Nanos) {
        self.round_started_at.set(Some(now));
    }

    pub(super) fn end_round(&self, error: Option<&str>) {
        self.round_started_at.set(None);
        self.is_authorized.set(!error.is_some_and(is_denial));
        self.has_failed.set(error.is_some());
    }

    fn is_working(&self, now: Nanos) -> bool {
        self.is_authorized.get()
            && self.round_started_at.get().is_none_or(|started| now < started + ROUND_MAX)
    }

    /// Rewrites the file until it is cancelled. It sends its own requests, because rounds may be
    /// hours apart.
    pub(super) async fn keep_writing(
        &self,
        path: &Path,
        (bootstrap, settings): (&str, &Settings),
        may_join_group: impl Fn() -> bool,
    ) {
        let (mut connected, mut has_warned) = (None, false);
        loop {
            if !self.is_working(clock::now()) || !may_join_group() {
                timer::sleep(RETRY_INTERVAL).await;
                continue;
            }
            // An open connection outlives its credentials, which may be why the round has failed.
            let reused = connected.take().filter(|_| !self.has_failed.get());
            let request = async {
                let mut cluster = match reused {
                    Some(cluster) => cluster,
                    None => Cluster::open_first(bootstrap, settings).await.ok()?,
                };
                cluster.metadata(Some(Vec::new())).await.ok().map(|_| cluster)
            };
            connected = within(REQUEST_TIMEOUT, request).await.flatten();
            if connected.is_some() {
                let written = fs::write(path, format_rfc3339(clock::unix_ms()) + "\n");
                if let (Err(error), false) = (&written, has_warned) {
                    remark(&unwritable(path, error));
                }
                has_warned = written.is_err();
            }
            timer::sleep(INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failures::format_error;

    #[test]
    fn file_that_another_process_has_removed_is_no_error() {
        let absent = std::env::temp_dir().join("weir-absent-directory/heartbeat");
        assert!(remove_if_present(&absent).is_ok());
        assert!(check_writable(&absent).is_err(), "a missing directory is still refused");
    }

    #[test]
    fn paused_watcher_works_but_a_denied_or_hung_one_does_not() {
        let (heartbeat, start) = (Heartbeat::default(), Nanos(0));
        assert!(!heartbeat.is_working(start));
        heartbeat.end_round(Some("these partitions are offline: t-0"));
        assert!(heartbeat.is_working(start + 100 * ROUND_MAX));
        heartbeat.start_round(start);
        assert!(heartbeat.is_working(start + INTERVAL) && !heartbeat.is_working(start + ROUND_MAX));
        let denial = format_error("t", ErrorCode::TopicAuthorizationFailed.code(), None);
        heartbeat.end_round(Some(&denial));
        assert!(!heartbeat.is_working(start));
    }
}
