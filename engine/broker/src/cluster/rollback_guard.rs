//! Detects a rollback of the metadata log by persisting how far this broker has applied it.
//!
//! Controllers restored from an old backup would otherwise make the broker delete newer topics.

use crate::cluster::controllers;
use crate::cluster::registration::dirs;
use crate::error::BrokerError;
use crate::shard::shard::Shard;
use config::logging::warning;
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::timer;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use storage::directory::notes::{self, METADATA_SEEN};
use wire::messages::LogFetchResponse;

/// The minimum time between two writes of the applied metadata offset to disk. A stale offset can
/// miss a rollback of the metadata log, but never reports a false one.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const LOST: &str = "lost";
const CHECKSUM: &str = " crc32c=";

/// A corrupt position would keep the broker from starting, so it has a checksum.
fn with_checksum(fields: &str) -> String {
    format!("{fields}{CHECKSUM}{:08x}", model::crc32c::checksum(fields.as_bytes()))
}

/// The position in the metadata log up to which this broker has applied records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AppliedMetadata {
    /// The offset after the last applied record.
    pub(crate) offset: i64,
    /// The leader epoch of the last applied metadata record.
    pub(crate) epoch: i32,
    /// The epoch of the controller that reported the last applied record as committed. Every
    /// controller from that epoch on must have the record.
    pub(crate) controller_epoch: i32,
    /// Set once the controllers were found to lack the last applied record. The check is never
    /// repeated, because their log may grow to this offset with different records.
    pub(crate) is_lost: bool,
}

impl AppliedMetadata {
    /// Reads the highest position that any online log directory has stored.
    async fn load(shard: &Shard) -> Option<Self> {
        let mut latest = None;
        for dir in dirs(shard) {
            let noted = notes::noted(&[dir], METADATA_SEEN).await.ok().flatten();
            latest = latest.max(noted.and_then(|text| Self::parse(&text)));
        }
        latest
    }

    fn parse(text: &str) -> Option<Self> {
        // Older releases write no checksum, and ignore it.
        if text.split_once(CHECKSUM).is_some_and(|(fields, _)| with_checksum(fields) != text) {
            return None;
        }
        let mut words = text.split(' ');
        let (offset, epoch) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Self {
            offset,
            epoch,
            controller_epoch: words.next()?.parse().ok()?,
            is_lost: words.next() == Some(LOST),
        })
    }

    async fn store(self, shard: &Shard) {
        let lost = if self.is_lost { LOST } else { "" };
        let text = format!("{} {} {} {lost}", self.offset, self.epoch, self.controller_epoch);
        for dir in dirs(shard) {
            // Errors are ignored, because the logs on a failing disk report it.
            let _ = notes::put(&[dir], METADATA_SEEN, &with_checksum(text.trim_end())).await;
        }
    }

    /// The explanation and remedy for an operator whose controllers lack this position.
    fn explain(self) -> String {
        format!(
            "this broker has applied metadata up to offset {} in epoch {}. If the controllers' \
             log was restored from an older backup, restore the latest one; if that is lost, run \
             `weir recover-quorum` on a controller. Then run `weir rejoin` on all of log.dirs, \
             which resets {METADATA_SEEN}: the broker continues, and deletes the topics and \
             replicas that the controllers do not know",
            self.offset, self.controller_epoch
        )
    }

    /// Whether the active controller's log lacks this position. If a snapshot has replaced that
    /// part of the log, only the snapshot's end offset and epoch can be compared.
    async fn is_missing_from_controller(self, shard: &Shard) -> Result<bool, BrokerError> {
        let (mut connection, mut epoch) =
            (controllers::open_any(shard).await?.0, self.controller_epoch);
        loop {
            let (request, version) =
                controllers::fetch(shard, &connection, epoch, (self.offset, self.epoch), 0)?;
            let mut response: LogFetchResponse =
                connection.request_in_version(&request, version, REQUEST_TIMEOUT).await?;
            let error = ErrorCode::from_code(response.error_code);
            if error == ErrorCode::InconsistentClusterId {
                // The registration reports this error, with its remedy.
                return Ok(false);
            }
            let found = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
            let found = found.ok_or(error)?;
            let (now, snapshot) = (found.current_leader.leader_epoch, found.snapshot_id);
            match ErrorCode::from_code(found.error_code) {
                ErrorCode::None => {
                    let is_earlier =
                        snapshot.end_offset <= self.offset || snapshot.epoch < self.epoch;
                    return Ok(
                        found.diverging_epoch.epoch >= 0 || snapshot.end_offset >= 0 && is_earlier
                    );
                }
                ErrorCode::FencedLeaderEpoch if now > epoch => epoch = now,
                // This may also be a deposed controller that has not noticed yet, so the check is
                // retried.
                ErrorCode::UnknownLeaderEpoch => {
                    return Err(BrokerError::Unavailable(format!(
                        "the controllers are in epoch {now}, and {}",
                        self.explain()
                    )));
                }
                error => return Err(error.into()),
            }
        }
    }
}

/// Waits until the active controller proves that it has the metadata that the previous run applied.
///
/// # Errors
/// The controllers have lost committed metadata.
pub(crate) async fn check(shard: &Shard) -> Result<(), BrokerError> {
    let Some(mut seen) = AppliedMetadata::load(shard).await else { return Ok(()) };
    let mut log_at = Nanos(0);
    while !seen.is_lost && shard.node.member_of.get().is_some() {
        match seen.is_missing_from_controller(shard).await {
            Ok(false) => return Ok(()),
            Ok(true) => {
                seen.is_lost = true;
                seen.store(shard).await;
            }
            Err(why) => {
                if clock::now() >= log_at {
                    log_at = clock::now() + LOG_INTERVAL;
                    warning!("The broker is not registered yet; retrying.", error = why);
                }
                controllers::forget(shard);
                timer::sleep(RETRY).await;
            }
        }
    }
    match seen.is_lost {
        true => Err(BrokerError::Corrupt(format!(
            "the controllers have lost metadata that was committed: {}",
            seen.explain()
        ))),
        false => Ok(()),
    }
}

/// The applied metadata position that is waiting to be persisted.
#[derive(Default)]
pub(crate) struct PendingPosition {
    seen: Cell<Option<AppliedMetadata>>,
    changed: Notify,
}

impl PendingPosition {
    pub(crate) fn set(&self, seen: AppliedMetadata) {
        self.seen.set(Some(seen));
        self.changed.notify();
    }
}

/// Persists the latest applied position until the broker stops.
pub(crate) async fn persist_positions(shard: Rc<Shard>, due: Rc<PendingPosition>) {
    loop {
        let seen = due.changed.until(|| due.seen.take()).await;
        if shard.is_stopping() {
            return;
        }
        seen.store(&shard).await;
        timer::sleep(PERSIST_INTERVAL).await;
    }
}
