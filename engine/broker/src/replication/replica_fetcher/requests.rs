//! Chooses the partitions and the limits of a replica fetcher's next request, and sends it.

use super::FetchOutcome;
use super::ReplicaFetcher;
use super::UnsyncedAppend;
use super::led_by;
use crate::fetch::throttle::{self, ThrottleSide};
use crate::partitions::replicated::now_ms;
use crate::replication::bucket::downloads;
use crate::replication::remote_ranges::CONSUMER_LIMITS;
use crate::replication::session::{Changes, FetchTarget, SessionPartition};
use crate::replication::source::{FetcherId, Source};
use client::Connection;
use client::{ClientError, ErrorKind};
use model::{Offset, TopicPartition, TopicRef};
use partition::FetchMode;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use wire::ApiKey;
use wire::fetch::{self, BY_ID, FINAL_EPOCH, FetchLimits, FetchPartition, Replica};
use wire::header::finish_frame;

/// The limits of a shadow's fetch. It waits briefly for more data, so that a trickle of records is
/// cheap for both sides.
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 100,
    min_bytes: 64 * 1024,
    max_bytes: 4 * 1024 * 1024,
    partition_max_bytes: 1024 * 1024,
    read_committed: false,
};

/// The default of `replica.fetch.wait.max.ms`.
const REPLICA_WAIT_MS: i32 = 500;

/// After this number of responses without records, a follower asks for a longer wait.
const QUIET_AFTER: u32 = 10;

const QUIET_WAIT_MS: i32 = 2500;

/// The longest wait of a fetch while another fetcher may hand a partition over, which waits for it.
const HANDOVER_WAIT_MS: i32 = 100;

/// A waiting fetch is cancelled when the leader gains partitions, at most once in this interval.
const CANCEL_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// How long a waiting fetch may continue, for each partition in its session, before it is cancelled
/// because the leader has gained partitions. A cancellation starts a new session, which lists all
/// partitions again, so a large session first waits for the response. A Weir leader responds at
/// once when it gains partitions.
const GRACE_PER_PARTITION: Duration = Duration::from_micros(200);

const GRACE_MAX: Duration = Duration::from_millis(550);

const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a follower's fetch response. It is shorter than `RECEIVE_TIMEOUT`, because a
/// follower that waits too long falls out of the ISR.
const REPLICA_RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The `max_wait_ms` of an idle replica fetch. It stays well below `replica.lag.time.max.ms`, or
/// the next record would make the leader remove the replica from the ISR.
pub(super) fn quiet_wait_ms(lag_ms_max: u64) -> i32 {
    let within_lag = i32::try_from(lag_ms_max / 4).unwrap_or(i32::MAX);
    QUIET_WAIT_MS.min(within_lag).max(REPLICA_WAIT_MS)
}

/// Whether a fetcher has gained a partition, or a new leader epoch, since `before`.
fn leads_more(now: &Rc<Source>, before: &Rc<Source>, fetcher: FetcherId) -> bool {
    now.changes(before).any(|(_, new)| new.is_some_and(|new| new.fetcher() == fetcher))
}

impl ReplicaFetcher {
    /// Computes the partitions that the next request adds to the fetch session or removes from it.
    pub(super) async fn changes(&mut self) -> Result<Changes, ClientError> {
        let is_replica = self.mode == FetchMode::Replica;
        let (now, source) = (clock::now(), Rc::clone(&self.view.source.borrow()));
        let mut changes = Changes::default();
        self.session.touched.extend(self.follower.on_time(now_ms()));
        self.session.touched.extend(self.lane.take_returned());
        self.session.touched.extend(self.bucket.division.take_arrivals());
        self.session.touched.extend(self.catch_up.division.take_arrivals());
        let mut wanted = Vec::new();
        if let Some(changed) = self.session.advance(&self.shard, &source) {
            if !changed.is_empty() {
                // The changed partitions may have caught up with another leader meanwhile.
                self.follower.retain_behind(|id, _| !changed.contains(&id));
                self.session.touched.extend(changed);
            }
            for id in std::mem::take(&mut self.session.touched) {
                match FetchTarget::of(&self.shard, &source, self.id, id) {
                    Some(one) if !self.is_paused(id, now) => wanted.push(one),
                    _ => self.session.forget(id, &mut changes),
                }
            }
        } else {
            // A replica may have caught up with another leader meanwhile. It then must fsync before
            // it fetches.
            self.follower.retain_behind(|id, epoch| {
                let now = FetchTarget::of(&self.shard, &source, self.id, id);
                now.is_some_and(|now| now.leader_epoch == epoch)
            });
            wanted = self.wanted(now);
            let ids: BTreeSet<TopicPartition> = wanted.iter().map(|one| one.id).collect();
            self.follower.retain_behind(|id, _| !ids.contains(&id));
        }
        if self.lane.is_consumer() {
            self.lane.find_ends(&mut self.connection, &wanted).await?;
        }
        if !is_replica {
            self.validate_epochs(&wanted).await?;
            wanted.retain(|one| self.follower.is_validated(one.id));
        }
        for one in wanted {
            if one.hosted.log.sync_retry_at().is_some() {
                // The replica's disk is full, which must not delay the other partitions.
                self.back_off(one.id);
                self.session.forget(one.id, &mut changes);
                continue;
            }
            if self.follower.syncs_first(one.id) {
                // The log may have unsynced records from the previous leader or from this replica's
                // own leadership. The fetch offset would report them as durable.
                self.unsynced.extend(UnsyncedAppend::unsynced(&one));
                one.hosted.is_lagging.update(|was| was && self.catch_up.division.is_second());
            }
            let from = self.follower.fetch_offset(one.position());
            let is_new_replica = self.is_new_replica(&one);
            self.session.update(one, from, is_new_replica, &mut changes);
        }
        Ok(changes)
    }

    /// Whether the main fetcher has a replica that is empty and outside the ISR, as after a reassignment.
    fn is_new_replica(&self, one: &FetchTarget) -> bool {
        let is_out_of_sync = || {
            let image = self.shard.image();
            let placed =
                image.by_id.get(&one.id.topic_id).and_then(|it| it.placed(one.id.partition.0));
            placed.is_some_and(|placed| !placed.in_sync.contains(&self.shard.node.id()))
        };
        one.hosted.log.log_end() == Offset::ZERO
            && self.is_main()
            && self.has_sessions(BY_ID)
            && is_out_of_sync()
    }

    /// Whether a partition is left out of the next fetch. It is backing off, is throttled, or
    /// belongs to another fetcher of the same leader.
    fn is_paused(&self, id: TopicPartition, now: Nanos) -> bool {
        self.follower.is_backing_off(id)
            || self.excludes(id)
            || self.shard.node.throttles.follower.is_spent(now) && self.is_subject_to_throttle(id)
    }

    /// This shard's partitions that the source broker leads, except the paused ones.
    pub(super) fn wanted(&self, now: Nanos) -> Vec<FetchTarget> {
        let led = led_by(&self.shard, &self.view, self.id);
        let mut wanted: Vec<FetchTarget> = led.filter(|one| !self.is_paused(one.id, now)).collect();
        // Not all partitions may fit in a response, so the order starts after the one that last
        // received records.
        let first = wanted.partition_point(|one| Some(one.id) <= self.last);
        let count = wanted.len().max(1);
        wanted.rotate_left(first % count);
        wanted
    }

    /// Whether the follower throttle applies: the replica is listed, and lags the high watermark so
    /// that no producer waits for it.
    pub(super) fn is_subject_to_throttle(&self, id: TopicPartition) -> bool {
        let (image, me) = (self.shard.image(), self.shard.node.id());
        let is_behind = self.follower.is_behind(id) || self.catch_up.division.is_second();
        is_behind && throttle::is_listed(&image, id, me, ThrottleSide::Follower)
    }

    /// Sends a fetch, and waits for its response frame or its cancellation.
    pub(super) async fn send_fetch(
        &mut self,
        changes: &Changes,
        version: i16,
    ) -> Result<FetchOutcome, ClientError> {
        let source = Rc::clone(&self.view.source.borrow());
        let is_replica = self.mode == FetchMode::Replica && !self.lane.is_consumer();
        let (limits, partition_max_bytes) = self.limits();
        let parts = changes.updated.iter().map(Rc::as_ref).map(
            |SessionPartition { topic, from, at, log_start, is_probe, .. }| FetchPartition {
                topic: match version >= BY_ID {
                    true => TopicRef::Id(at.id.topic_id),
                    false => TopicRef::Name(topic),
                },
                partition: at.id.partition.0,
                current_leader_epoch: at.leader_epoch,
                fetch_offset: from.0,
                last_fetched_epoch: at.latest_epoch.filter(|_| self.mode == FetchMode::Replica),
                log_start_offset: if is_replica { log_start.0 } else { -1 },
                partition_max_bytes: if *is_probe { 1 } else { partition_max_bytes },
            },
        );
        let mut out = Vec::new();
        self.connection.begin(&mut out, ApiKey::Fetch, version);
        let node = &self.shard.node;
        let replica = is_replica.then(|| Replica {
            id: node.id().0,
            epoch: node.broker_epoch(),
            session_id: self.session.id,
            session_epoch: if self.has_sessions(version) {
                self.session.epoch
            } else {
                FINAL_EPOCH
            },
            forgotten: &changes.forgotten,
            offers_download: self.bucket.is_bucket() && downloads::is_ready(&self.shard),
        });
        fetch::put_partitions_request(&mut out, version, limits, replica, parts);
        finish_frame(&mut out, 0, 0);
        let sent = self.connection.socket.send(&mut vec![SharedBytes::copy_of(&out)]).await;
        sent.map_err(|error| ErrorKind::Network.with(format!("sending a fetch failed: {error}")))?;
        let timeout = if is_replica { REPLICA_RECEIVE_TIMEOUT } else { RECEIVE_TIMEOUT };
        let (view, id, may_at) = (Rc::clone(&self.view), self.id, self.cancelled_at);
        let grace = (GRACE_PER_PARTITION * self.session.partitions.len() as u32).min(GRACE_MAX);
        let (bucket, is_main) = (self.bucket.clone(), self.is_main());
        let more = async {
            // New partitions start with the main fetcher.
            if !is_replica || !is_main {
                std::future::pending::<()>().await;
            }
            let has_more = || {
                (bucket.division.has_arrivals() || leads_more(&view.source.borrow(), &source, id))
                    .then_some(())
            };
            view.changed.until(has_more).await;
            timer::sleep_until((may_at + CANCEL_INTERVAL_MIN).max(clock::now() + grace)).await;
            Ok(FetchOutcome::Cancelled)
        };
        let result = runtime::race(receive(&mut self.connection, timeout), more).await;
        if matches!(result, Ok(FetchOutcome::Cancelled)) {
            (self.cancelled_at, self.quiet) = (clock::now(), 0);
        }
        result
    }

    /// The limits of the next fetch, and the bytes that it requests for each partition.
    fn limits(&self) -> (FetchLimits, i32) {
        let configured = self.shard.node.config.fetch.replica_partition_bytes_max;
        match self.mode {
            _ if self.lane.is_consumer() => (CONSUMER_LIMITS, CONSUMER_LIMITS.partition_max_bytes),
            FetchMode::Replica if self.bucket.is_bucket() => {
                let (max_bytes, partition_max_bytes) = self.downloads.reserve(&self.shard);
                let limits = self.replica_limits();
                let max_wait_ms = limits.max_wait_ms.min(HANDOVER_WAIT_MS);
                (FetchLimits { max_bytes, max_wait_ms, ..limits }, partition_max_bytes)
            }
            FetchMode::Replica if self.catch_up.division.has_second() => {
                let mut limits = self.replica_limits();
                limits.max_wait_ms = limits.max_wait_ms.min(HANDOVER_WAIT_MS);
                (limits, configured)
            }
            FetchMode::Replica => (self.replica_limits(), configured),
            FetchMode::Client => (LIMITS, configured),
        }
    }

    /// The default `max_wait_ms` of the next replica fetch.
    fn replica_wait_ms(&self) -> i32 {
        match self.quiet {
            // The fetch must return when the backoff of a partition ends.
            _ if self.follower.has_backoffs() => self.mode.backoff_ms() as i32,
            QUIET_AFTER.. => quiet_wait_ms(self.shard.node.lag_ms_max()),
            _ => REPLICA_WAIT_MS,
        }
    }

    fn replica_limits(&self) -> FetchLimits {
        let configured = &self.shard.node.config.fetch;
        let wait_ms = configured.replica_wait_ms.filter(|_| !self.follower.has_backoffs());
        let wait_ms = wait_ms.map(|ms| ms.min(quiet_wait_ms(self.shard.node.lag_ms_max())));
        FetchLimits {
            max_wait_ms: wait_ms.unwrap_or_else(|| self.replica_wait_ms()),
            min_bytes: configured.replica_bytes_min,
            max_bytes: configured.replica_response_bytes_max,
            ..LIMITS
        }
    }
}

async fn receive(
    connection: &mut Connection,
    timeout: Duration,
) -> Result<FetchOutcome, ClientError> {
    let socket = Rc::clone(connection.socket.socket());
    let mut received = pin!(connection.receive());
    // A large response on a slow link can take arbitrarily long, so the timeout applies
    // only while no bytes arrive.
    loop {
        let before = socket.receives();
        match timer::before(Some(clock::now() + timeout), &mut received).await {
            Some(result) => return result.map(FetchOutcome::Response),
            None if socket.receives() != before => {}
            None => {
                return Err(ErrorKind::TimedOut.with(format!("no response within {timeout:?}")));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_replica_fetch_wait_follows_the_lag_time_within_bounds() {
        for (lag_ms_max, wait_ms) in [(30_000, 2500), (5000, 1250), (1, 500), (u64::MAX, 2500)] {
            assert_eq!(quiet_wait_ms(lag_ms_max), wait_ms);
        }
    }
}
