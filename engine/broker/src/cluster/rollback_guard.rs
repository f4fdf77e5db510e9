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

/// It is written no more often than that. A note that is old only sees less.
const NOTE_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
const TELL_EVERY: Duration = Duration::from_secs(10);
const LOST: &str = "lost";

/// The position in the metadata log up to which this broker has applied records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AppliedMetadata {
    /// Behind the last record.
    pub(crate) offset: i64,
    /// Of that record.
    pub(crate) epoch: i32,
    /// Of the controller that had it committed: every one from then on has it.
    pub(crate) told_in: i32,
    /// Controllers were found to lack it. Their log may grow to that length with other records, so they are not asked again.
    pub(crate) is_lost: bool,
}

impl AppliedMetadata {
    /// The latest that a data directory knows of.
    async fn noted(shard: &Shard) -> Option<Self> {
        let mut latest = None;
        for dir in dirs(shard) {
            let noted = notes::noted(&[dir], METADATA_SEEN).await.ok().flatten();
            latest = latest.max(noted.and_then(|text| Self::parse(&text)));
        }
        latest
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (offset, epoch) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Self {
            offset,
            epoch,
            told_in: words.next()?.parse().ok()?,
            is_lost: words.next() == Some(LOST),
        })
    }

    async fn note(self, shard: &Shard) {
        let lost = if self.is_lost { LOST } else { "" };
        let text = format!("{} {} {} {lost}", self.offset, self.epoch, self.told_in);
        for dir in dirs(shard) {
            // A disk that refuses is told of by whoever has records for it.
            let _ = notes::put(&[dir], METADATA_SEEN, text.trim_end()).await;
        }
    }

    /// For whoever reads that the controllers lack it.
    fn explain(self) -> String {
        format!(
            "this broker has applied metadata up to offset {} in epoch {}. If the controllers' \
             log was restored from an older backup, restore the latest one; if that is lost, run \
             `weir recover-quorum` on a controller. Then run `weir rejoin` on all of log.dirs, \
             which resets {METADATA_SEEN}: the broker continues, and deletes the topics and \
             replicas that the controllers do not know",
            self.offset, self.told_in
        )
    }

    /// Whether the active controller lacks it. Of what a snapshot stands for that is known only by its end.
    async fn is_lacked(self, shard: &Shard) -> Result<bool, BrokerError> {
        let (mut connection, mut epoch) = (controllers::open_any(shard).await?.0, self.told_in);
        loop {
            let (request, version) =
                controllers::fetch(shard, &connection, epoch, (self.offset, self.epoch), 0)?;
            let mut answer: LogFetchResponse =
                connection.ask_within(&request, version, ANSWER_WITHIN).await?;
            let error = ErrorCode::from_code(answer.error_code);
            if error == ErrorCode::InconsistentClusterId {
                // Its registration says what to do about that.
                return Ok(false);
            }
            let found = answer.responses.pop().and_then(|mut topic| topic.partitions.pop());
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
                // It may also be one that was replaced, and has yet to notice.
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

/// Waits until the controllers have shown that they have what the run before has seen.
///
/// # Errors
/// They have not.
pub(crate) async fn check(shard: &Shard) -> Result<(), BrokerError> {
    let Some(mut seen) = AppliedMetadata::noted(shard).await else { return Ok(()) };
    let mut tell_at = Nanos(0);
    while !seen.is_lost && shard.node.member_of.get().is_some() {
        match seen.is_lacked(shard).await {
            Ok(false) => return Ok(()),
            Ok(true) => {
                seen.is_lost = true;
                seen.note(shard).await;
            }
            Err(why) => {
                if clock::now() >= tell_at {
                    tell_at = clock::now() + TELL_EVERY;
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
pub(crate) struct Due {
    seen: Cell<Option<AppliedMetadata>>,
    changed: Notify,
}

impl Due {
    pub(crate) fn set(&self, seen: AppliedMetadata) {
        self.seen.set(Some(seen));
        self.changed.notify();
    }
}

/// Notes what is due until the broker stops.
pub(crate) async fn note_for_ever(shard: Rc<Shard>, due: Rc<Due>) {
    loop {
        let seen = due.changed.until(|| due.seen.take()).await;
        if shard.stopping.get() {
            return;
        }
        seen.note(&shard).await;
        timer::sleep(NOTE_EVERY).await;
    }
}
