//! One replica on its shard. It connects the decisions of `partition` with the I/O of `storage`,
//! and completes the requests that wait for them.
//!
//! A batch is checked and appended in one synchronous call, so appends never interleave. The
//! partition's own task runs one flush at a time, and the appends during a flush form the next
//! group commit.

use crate::fetch::pending_requests::Token;
use crate::observe::stages::StageTimes;
use crate::partitions::isr_proposal::IsrProposal;
use crate::partitions::producer_state::ProducerState;
use crate::partitions::rejected_batches::Rejections;
use crate::partitions::remote_log::Tier;
use config::logging::warning;
use metadata::effective_config::Flushing;
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};
use partition::{Advanced, Currency, InSyncReplicas, Leader, Replication};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use storage::Log;
use wire::produce::ProduceResult;

const COMPACTION_BACKOFF: Duration = Duration::from_secs(60);

/// The error message for a write to a shadow.
pub(crate) const SHADOW_IS_READ_ONLY: &str =
    "This broker is a read-only shadow (weir.shadow.of); produce to the source cluster.";

/// The services that a partition needs from its shard.
pub(crate) trait Host: 'static {
    /// Delivers the result of one partition to the Produce request that waits for it.
    fn complete_produce(&self, token: Token, index: u32, result: ProduceResult);
    /// Wakes a waiting fetch, because it may find more data now.
    fn wake_fetch(&self, token: Token);
    /// Notifies a fetch session that an idle partition has changed.
    fn notify_session(&self, to: IdleSession, id: TopicPartition);
    /// Counts the bytes of an appended batch.
    fn on_appended(&self, bytes: usize);
    /// The shard's latency histograms.
    fn stages(&self) -> &StageTimes;
    /// Called after a flush has failed on a full or failed disk, and the unwritten records were
    /// dropped.
    fn on_records_lost(self: Rc<Self>, id: TopicPartition);
    /// A data directory has run out of space.
    fn on_disk_full(&self);
    /// Whether the log directories record that the partition's topic has records without an fsync.
    /// If not, it starts to record that.
    fn announce_unsynced(&self, id: TopicPartition) -> bool;
    /// Queues an ISR change for the controller.
    fn on_proposal(&self, proposed: IsrProposal);
    /// Includes the partition in the next periodic check for slow replicas.
    fn watch_followers(&self, id: TopicPartition);
    /// The value of `replica.lag.time.max.ms`.
    fn lag_ms_max(&self) -> u64;
    /// Checks that this broker may still act as the partition's leader
    /// (`Replication::check_leads`), given the current metadata. Returns the replica counts, or
    /// `None` if the metadata lacks the partition.
    fn check_leads(&self, id: TopicPartition) -> Result<Option<Replication>, ErrorCode>;
    /// Whether consumers may be redirected to followers (KIP-392).
    fn has_follower_fetching(&self) -> bool;
}

/// This broker's role for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The replica is the leader, and serves producers and consumers.
    Leader,
    /// The replica follows another broker of the cluster, or waits to be elected.
    Follower,
    /// The replica mirrors another cluster, and is read-only for clients.
    Shadow,
}

/// The fetch session of a caught-up client, whose incremental fetches skip this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleSession {
    /// The follower, or `None` for a consumer.
    pub(crate) broker: Option<BrokerId>,
    /// The shard and the ID of the session.
    pub(crate) shard: u16,
    pub(crate) session_id: i32,
}

/// A produced batch whose response waits until the log is written or committed up to `end`.
pub(super) struct AckWaiter {
    pub(super) end: Offset,
    pub(super) base: Offset,
    pub(super) token: Token,
    pub(super) index: u32,
    /// The log append time, or -1 if the topic uses create time.
    pub(super) append_time: i64,
}

/// The origin of a transaction marker, which determines how it is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkerOrigin {
    Coordinator,
    /// A coordinator in a cluster whose marker bumps the producer epoch (KIP-1228). A late
    /// duplicate is detected, so that it cannot end the next transaction.
    CoordinatorWithNewEpoch,
    /// An operator who sends WriteTxnMarkers. The marker never raises the coordinator epoch, so
    /// that it cannot fence the real coordinator.
    Operator,
    /// The leader, which restores the lost marker of the transaction that starts at this offset.
    Recovery(Offset),
}

/// A replica with its log, its replication and producer state, and the requests that wait for it.
pub(crate) struct HostedPartition {
    pub(crate) id: TopicPartition,
    /// The name in log lines, such as `orders-3`.
    pub(crate) name: Box<str>,
    pub(crate) leader: RefCell<Leader>,
    pub(crate) log: Rc<Log>,
    pub(crate) producers: ProducerState,
    pub(crate) tier: Tier,
    pub(crate) rejections: Rejections,
    pub(super) role: Cell<Role>,
    /// The ISR state. It is present only while this replica leads in a cluster.
    pub(super) in_sync: RefCell<Option<InSyncReplicas>>,
    /// Set by `repair` when the corruption cannot be repaired in place. The replica is then
    /// reported as lost and stops fetching, so that it can be replicated from scratch.
    pub(crate) needs_resync: Cell<bool>,
    /// When this follower or shadow of a compacted topic last had all committed records.
    pub(crate) currency: Cell<Currency>,
    /// Set while a new copy is built to replace this one, which does not fetch meanwhile.
    pub(crate) is_rebuilding: Cell<bool>,
    /// Set while this follower lacks committed records, so that no producer waits for its writes.
    pub(crate) is_lagging: Cell<bool>,
    /// The replica fetches that wait for more written records.
    pub(super) replica_waiters: RefCell<Vec<Token>>,
    pub(super) idle_followers: RefCell<Vec<IdleSession>>,
    /// The consumers' sessions that skip this partition, each with the time when it last read it.
    pub(super) idle_consumers: RefCell<Vec<(IdleSession, Nanos)>>,
    pub(super) written_waiters: RefCell<VecDeque<AckWaiter>>,
    pub(super) committed_waiters: RefCell<VecDeque<AckWaiter>>,
    pub(super) fetch_waiters: RefCell<Vec<Token>>,
    pub(super) flushing: Cell<Flushing>,
    pub(super) settings_changed: Cell<bool>,
    /// The offset up to which an fsync was requested. It falls back to the log end offset after a
    /// failed flush.
    pub(super) durable_wanted: Cell<Offset>,
    /// Notified when the high watermark advances, a flush fails, the leadership ends or the
    /// partition closes.
    pub(super) settled: Notify,
    /// The number of times that this replica has resigned as leader since it was opened.
    pub(super) term: Cell<u64>,
    /// Incremented when a flush fails or the leadership ends. Appended records may then be replaced
    /// at the same offsets, so a waiter from before must fail.
    pub(super) failures: Cell<u64>,
    /// The start of the `flush.ms` interval: the first append after the log was fully durable, or
    /// the last fsync that left records behind.
    pub(super) unsynced_since: Cell<Option<Nanos>>,
    /// Whether `Host::announce_unsynced` has returned true. Until then, consumers see only fsynced
    /// records.
    pub(super) may_show_unsynced: Cell<bool>,
    /// Whether this leader has yet to move groups back to its log end, which no other one would.
    pub(crate) awaits_rewind: Cell<bool>,
    pub(super) flusher_runs: Cell<bool>,
    /// The time at which the flush task's timer fires.
    pub(super) flusher_wakes_at: Cell<Nanos>,
    pub(super) closing: Cell<bool>,
    quiet_until: Cell<Nanos>,
    /// The number of consumers' fetches below the log start offset.
    pub(crate) fetches_below_start: Cell<u64>,
    /// The end of the backoff after a failed or stopped compaction.
    compaction_retry_at: Cell<Nanos>,
}

impl HostedPartition {
    pub(crate) fn new(
        name: Box<str>,
        leader: Leader,
        log: Rc<Log>,
        producers: ProducerState,
        tier: Tier,
        flushing: Flushing,
        role: Role,
    ) -> Self {
        Self {
            name,
            id: log.id(),
            leader: RefCell::new(leader),
            log,
            producers,
            tier,
            rejections: Rejections::default(),
            role: Cell::new(role),
            in_sync: RefCell::default(),
            needs_resync: Cell::new(false),
            currency: Cell::default(),
            is_rebuilding: Cell::new(false),
            is_lagging: Cell::new(false),
            replica_waiters: RefCell::default(),
            idle_followers: RefCell::default(),
            idle_consumers: RefCell::default(),
            written_waiters: RefCell::default(),
            committed_waiters: RefCell::default(),
            fetch_waiters: RefCell::default(),
            flushing: Cell::new(flushing),
            settings_changed: Cell::new(false),
            durable_wanted: Cell::default(),
            settled: Notify::default(),
            term: Cell::default(),
            failures: Cell::new(0),
            unsynced_since: Cell::new(None),
            may_show_unsynced: Cell::new(false),
            awaits_rewind: Cell::new(false),
            flusher_runs: Cell::new(false),
            flusher_wakes_at: Cell::new(Nanos(u64::MAX)),
            closing: Cell::new(false),
            quiet_until: Cell::default(),
            fetches_below_start: Cell::default(),
            compaction_retry_at: Cell::default(),
        }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.leader.borrow().epoch()
    }

    /// Checks that this replica is the leader, and so may accept writes.
    pub(crate) fn check_writable(&self) -> Result<(), ErrorCode> {
        match self.role.get() {
            Role::Leader => Ok(()),
            Role::Follower => Err(ErrorCode::NotLeaderOrFollower),
            Role::Shadow => Err(ErrorCode::PolicyViolation),
        }
    }

    pub(super) fn want_durable(&self, end: Offset) {
        self.durable_wanted.set(self.durable_wanted.get().max(end));
    }

    /// Requests an fsync of all records below `end`, without waiting for it.
    pub(crate) fn sync_soon(&self, end: Offset) {
        self.want_durable(end);
        self.log.changed().notify();
    }

    /// The log start offset. With tiered storage, the local log may begin later.
    pub(crate) fn log_start(&self) -> Offset {
        self.tier.start().unwrap_or_else(|| self.log.log_start())
    }

    /// Whether the record at this offset is only in the bucket.
    pub(crate) fn is_remote(&self, offset: Offset) -> bool {
        self.tier.start().is_some_and(|start| (start..self.log.log_start()).contains(&offset))
    }

    /// The largest leader epoch up to `requested` that has records in the local log or in the
    /// bucket, and its end offset.
    pub(crate) fn end_of_epoch(&self, requested: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.log.end_of_epoch_from(requested, self.log_start())
    }

    /// The first offset that `read_committed` consumers may not read yet.
    pub(crate) fn last_stable_offset(&self) -> Offset {
        let leader = self.leader.borrow();
        let stable = self.producers.borrow().last_stable_offset(leader.high_watermark());
        // The first records of an open transaction may have been deleted.
        stable.max(leader.log_start())
    }

    /// The last stable offset for `read_committed`, and otherwise the high watermark.
    pub(crate) fn visible_end(&self, read_committed: bool) -> Offset {
        if read_committed {
            self.last_stable_offset()
        } else {
            self.leader.borrow().high_watermark()
        }
    }

    /// The number of times that this replica has resigned as leader.
    pub(crate) fn term(&self) -> u64 {
        self.term.get()
    }

    /// A count that changes whenever appended records may be lost: after a failed flush, or when
    /// the leadership ends.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.get()
    }

    /// Waits until the high watermark reaches `end`. `failures` is the value of `failures()` at the
    /// time of the append. The wait fails if that changes, because other records may then take
    /// these offsets.
    pub(crate) async fn until_committed(
        &self,
        end: Offset,
        failures: u64,
    ) -> Result<(), ErrorCode> {
        let reached = || {
            if self.failures.get() != failures || self.closing.get() {
                return Some(Err(ErrorCode::KafkaStorageError));
            }
            (self.leader.borrow().high_watermark() >= end).then_some(Ok(()))
        };
        self.settled.until(reached).await
    }

    /// Waits until all records below `end` are fsynced on this replica, regardless of the others.
    /// `failures` is the value of `failures()` at the time of the append. The wait fails if that
    /// changes, because the records may then be lost.
    pub(crate) async fn until_durable(&self, end: Offset, failures: u64) -> Result<(), ErrorCode> {
        let over = || {
            let is_lost = self.failures.get() != failures || self.closing.get();
            if is_lost || self.log.is_offline() {
                return Some(Err(ErrorCode::KafkaStorageError));
            }
            (self.log.flushed().durable >= end).then_some(Ok(()))
        };
        self.log.changed().until(over).await
    }

    /// Waits until every appended record is written, or dropped after a failed flush.
    pub(crate) async fn until_written(&self) -> Result<(), storage::StorageError> {
        let over = || {
            if self.log.is_offline() || self.closing.get() {
                return Some(Err(storage::StorageError::Offline));
            }
            let end = self.leader.borrow().log_end();
            (self.log.flushed().written >= end).then_some(Ok(()))
        };
        self.log.changed().until(over).await
    }

    /// Whether the partition is closing or closed.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    pub(super) fn on_advanced(&self, host: &impl Host, advanced: Option<Advanced>) {
        if let Some(advanced) = advanced {
            self.producers.borrow_mut().on_high_watermark(advanced.to);
            self.settled.notify();
            self.wake_fetches(host);
            if host.has_follower_fetching() {
                self.wake_followers(host);
            }
        }
    }

    /// Postpones the next compaction by `COMPACTION_BACKOFF`.
    pub(crate) fn back_off_compaction(&self) {
        self.compaction_retry_at.set(clock::now() + COMPACTION_BACKOFF);
    }

    pub(crate) fn is_compaction_backing_off(&self) -> bool {
        clock::now() < self.compaction_retry_at.get()
    }

    /// See `ProducerState::advance_checkpoint`. A state that may be wrong gets no new entry.
    pub(crate) fn advance_checkpoint(&self, renews: bool) -> u64 {
        let is_sound = !self.awaits_repair() && !self.log.is_offline() && !self.closing.get();
        if is_sound { self.producers.advance_checkpoint(&self.log, renews) } else { 0 }
    }

    /// Takes a snapshot of the current producer state, and returns once it is durable.
    pub(crate) async fn save_producers_now(&self) -> Result<(), storage::StorageError> {
        let failures = self.failures.get();
        let end = self.log.log_end();
        let snapshot = self.producers.take(end);
        self.sync_soon(end);
        // A snapshot on disk must not describe records that are not durable yet.
        let reached = || {
            let over =
                self.failures.get() != failures || self.closing.get() || self.log.is_offline();
            (over || self.log.flushed().durable >= end).then_some(over)
        };
        if self.log.changed().until(reached).await {
            if self.failures.get() != failures && !self.log.is_offline() && !self.closing.get() {
                // The log is still online, so the disk was full. The caller can retry with reserved
                // space.
                return Err(storage::StorageError::Full {
                    path: self.log.home().path().to_owned(),
                });
            }
            return Err(storage::StorageError::Offline);
        }
        self.producers.save(&self.log, snapshot).await
    }

    /// Logs a warning, at most once in ten seconds per partition, because clients retry many times
    /// a second.
    pub(crate) fn warn_limited(&self, what: &str) {
        let now = clock::now();
        if now >= self.quiet_until.get() {
            self.quiet_until.set(now + Duration::from_secs(10));
            warning!("{what}", partition = self.name);
        }
    }
}
