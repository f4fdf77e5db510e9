//! Chooses the partitions and the limits of a replica fetcher's next request, and sends it.

use super::Answer;
use super::ReplicaFetcher;
use super::Taken;
use super::led_by;
use crate::fetch::throttle::{self, At};
use crate::partitions::replicated::now_ms;
use crate::replication::remote_ranges::CONSUMER_LIMITS;
use crate::replication::session::{Asked, Changes, Wanted};
use crate::replication::source::Source;
use client::{ClientError, ErrorKind};
use model::{TopicPartition, TopicRef};
use partition::Manner;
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

/// A fetch waits a little for more, so that a trickle costs neither side much.
const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 100,
    min_bytes: 64 * 1024,
    max_bytes: 4 * 1024 * 1024,
    partition_max_bytes: 1024 * 1024,
    read_committed: false,
};

/// The default of `replica.fetch.wait.max.ms`.
const REPLICA_WAIT_MS: i32 = 500;

/// After so many answers without records a replica's fetch waits longer.
const QUIET_AFTER: u32 = 10;

const QUIET_WAIT_MS: i32 = 2500;

/// A fetch that waits is given up for partitions that it does not name, but not sooner than so after the last one.
const GIVEN_UP_EVERY: Duration = Duration::from_millis(20);

/// A new session lists all its partitions again, so a large one first waits for the leader's response.
/// A Weir leader responds at once when it gains partitions.
const GRACE_PER_PARTITION: Duration = Duration::from_micros(200);

const GRACE_MAX: Duration = Duration::from_millis(550);

const PATIENCE: Duration = Duration::from_secs(30);

/// A leader answers a replica sooner: as long as it does not the replica is not in sync.
const REPLICA_PATIENCE: Duration = Duration::from_secs(5);

/// How long a fetch may wait where nothing comes: well within `replica.lag.time.max.ms`, or the next record would find a
/// replica that was not heard of for too long, and put it out of sync.
pub(super) fn quiet_wait_ms(lag_ms_max: u64) -> i32 {
    let within_lag = i32::try_from(lag_ms_max / 4).unwrap_or(i32::MAX);
    QUIET_WAIT_MS.min(within_lag).max(REPLICA_WAIT_MS)
}

/// Whether a broker leads partitions now that it did not lead before, or in another epoch.
fn leads_more(now: &Rc<Source>, before: &Rc<Source>, broker: i32) -> bool {
    now.changes(before).any(|(_, new)| new.is_some_and(|new| new.leader == broker))
}

impl ReplicaFetcher {
    /// What the next request is to name.
    pub(super) async fn changes(&mut self) -> Result<Changes, ClientError> {
        let is_replica = self.manner == Manner::Replica;
        let (now, source) = (clock::now(), Rc::clone(&self.view.source.borrow()));
        let mut changes = Changes::default();
        self.session.touched.extend(self.follower.on_time(now_ms()));
        self.session.touched.extend(self.lane.take_returned());
        let mut wanted = Vec::new();
        if let Some(changed) = self.session.advance(&self.shard, &source) {
            if !changed.is_empty() {
                // They may have caught up with another leader meanwhile.
                self.follower.doubt_behind(|id, _| !changed.contains(&id));
                self.session.touched.extend(changed);
            }
            for id in std::mem::take(&mut self.session.touched) {
                match Wanted::of(&self.shard, &source, self.broker, id) {
                    Some(one) if !self.is_let_be(id, now) => wanted.push(one),
                    _ => self.session.forget(id, &mut changes),
                }
            }
        } else {
            // It may have made up with another leader meanwhile.
            self.follower.doubt_behind(|id, epoch| {
                let now = Wanted::of(&self.shard, &source, self.broker, id);
                now.is_some_and(|now| now.leader_epoch == epoch)
            });
            wanted = self.wanted(now);
            let ids: BTreeSet<TopicPartition> = wanted.iter().map(|one| one.id).collect();
            self.follower.doubt_behind(|id, _| !ids.contains(&id));
        }
        if self.lane.is_consumer() {
            self.lane.find_ends(&mut self.connection, &wanted).await?;
        }
        if !is_replica {
            self.agree(&wanted).await?;
            wanted.retain(|one| self.follower.agrees(one.id));
        }
        for one in wanted {
            if one.hosted.log.sync_retry_at().is_some() {
                // Its disk is full: the others do not wait for that.
                self.rest(one.id);
                self.session.forget(one.id, &mut changes);
                continue;
            }
            if self.follower.syncs_first(one.id) {
                // It was copied from the leader before, or appended while this one led.
                self.taken.extend(Taken::unsynced(&one));
            }
            let from = self.follower.from(one.position());
            self.session.ask(one, from, &mut changes);
        }
        Ok(changes)
    }

    /// Whether a partition rests, is throttled, or belongs to the other lane.
    fn is_let_be(&self, id: TopicPartition, now: Nanos) -> bool {
        self.follower.rests(id)
            || self.lane.excludes(id)
            || self.shard.node.throttles.taken.is_spent(now) && self.is_making_up(id)
    }

    /// What this broker leads and this shard has, but for what is let be.
    pub(super) fn wanted(&self, now: Nanos) -> Vec<Wanted> {
        let led = led_by(&self.shard, &self.view, self.broker);
        let mut wanted: Vec<Wanted> = led.filter(|one| !self.is_let_be(one.id, now)).collect();
        // An answer has room for some only: it begins behind the one that was last.
        let first = wanted.partition_point(|one| Some(one.id) <= self.last);
        let count = wanted.len().max(1);
        wanted.rotate_left(first % count);
        wanted
    }

    /// Whether a replica may have to wait, so that a large move leaves room for clients: nobody waits for it.
    pub(super) fn is_making_up(&self, id: TopicPartition) -> bool {
        let (image, me) = (self.shard.image(), self.shard.node.id());
        self.follower.is_behind(id) && throttle::is_listed(&image, id, me, At::Follower)
    }

    /// Asks the leader for what follows; its answer as it came.
    pub(super) async fn ask_for(
        &mut self,
        changes: &Changes,
        version: i16,
    ) -> Result<Answer, ClientError> {
        let source = Rc::clone(&self.view.source.borrow());
        let is_replica = self.manner == Manner::Replica && !self.lane.is_consumer();
        let (limits, partition_max_bytes) = self.limits();
        let parts = changes.asked.iter().map(Rc::as_ref).map(
            |Asked { topic, from, at, log_start, .. }| FetchPartition {
                topic: match version >= BY_ID {
                    true => TopicRef::Id(at.id.topic_id),
                    false => TopicRef::Name(topic),
                },
                partition: at.id.partition.0,
                current_leader_epoch: at.leader_epoch,
                fetch_offset: from.0,
                last_fetched_epoch: at.latest_epoch.filter(|_| self.manner == Manner::Replica),
                log_start_offset: if is_replica { log_start.0 } else { -1 },
                partition_max_bytes,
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
        });
        fetch::put_partitions_request(&mut out, version, limits, replica, parts);
        finish_frame(&mut out, 0, 0);
        let sent = self.connection.socket.send(&mut vec![SharedBytes::copy_of(&out)]).await;
        sent.map_err(|error| ErrorKind::Network.with(format!("sending a fetch failed: {error}")))?;
        let patience = if is_replica { REPLICA_PATIENCE } else { PATIENCE };
        let (view, broker, may_at) = (Rc::clone(&self.view), self.broker, self.given_up_at);
        let grace = (GRACE_PER_PARTITION * self.session.asked.len() as u32).min(GRACE_MAX);
        let more = async {
            if !is_replica {
                std::future::pending::<()>().await;
            }
            let has_more = || leads_more(&view.source.borrow(), &source, broker).then_some(());
            view.changed.until(has_more).await;
            timer::sleep_until((may_at + GIVEN_UP_EVERY).max(clock::now() + grace)).await;
            Ok(Answer::GivenUp)
        };
        let answer = async {
            let socket = Rc::clone(self.connection.socket.socket());
            let mut received = pin!(self.connection.receive());
            // A large answer over a slow link takes any time: only silence ends it.
            loop {
                let before = socket.receives();
                match timer::before(Some(clock::now() + patience), &mut received).await {
                    Some(answer) => return answer.map(Answer::Came),
                    None if socket.receives() != before => {}
                    None => {
                        return Err(
                            ErrorKind::TimedOut.with(format!("no response within {patience:?}"))
                        );
                    }
                }
            }
        };
        let answer = runtime::race(answer, more).await;
        if matches!(answer, Ok(Answer::GivenUp)) {
            (self.given_up_at, self.quiet) = (clock::now(), 0);
        }
        answer
    }

    /// The limits of the next fetch, and the bytes that it requests for each partition.
    fn limits(&self) -> (FetchLimits, i32) {
        let configured = self.shard.node.config.fetch.replica_partition_bytes_max;
        match self.manner {
            _ if self.lane.is_consumer() => (CONSUMER_LIMITS, CONSUMER_LIMITS.partition_max_bytes),
            Manner::Replica => (self.replica_limits(), configured),
            Manner::Client => (LIMITS, configured),
        }
    }

    /// How long a leader may wait for records.
    fn replica_wait_ms(&self) -> i32 {
        match self.quiet {
            // What rests is to be asked for soon.
            _ if self.follower.has_rests() => self.manner.rests_ms() as i32,
            QUIET_AFTER.. => quiet_wait_ms(self.shard.node.lag_ms_max()),
            _ => REPLICA_WAIT_MS,
        }
    }

    fn replica_limits(&self) -> FetchLimits {
        let configured = &self.shard.node.config.fetch;
        let wait_ms = configured.replica_wait_ms.filter(|_| !self.follower.has_rests());
        let wait_ms = wait_ms.map(|ms| ms.min(quiet_wait_ms(self.shard.node.lag_ms_max())));
        FetchLimits {
            max_wait_ms: wait_ms.unwrap_or_else(|| self.replica_wait_ms()),
            min_bytes: configured.replica_bytes_min,
            max_bytes: configured.replica_response_bytes_max,
            ..LIMITS
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_replica_asks_well_before_it_would_be_out_of_sync() {
        for (lag_ms_max, wait_ms) in [(30_000, 2500), (5000, 1250), (1, 500), (u64::MAX, 2500)] {
            assert_eq!(quiet_wait_ms(lag_ms_max), wait_ms);
        }
    }
}
