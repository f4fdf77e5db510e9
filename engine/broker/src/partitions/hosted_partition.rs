//! One partition on its shard: decide (partition), do (storage), settle (release who waits).
//!
//! One append at a time enters between `accept` and `on_appended`: both run in one synchronous
//! call. Flushes follow from the partition's own task, one at a time; appends made during a flush
//! form the next group.

use crate::fetch::pending_requests::Token;
use crate::observe::stages::StageTimes;
use crate::partitions::isr_proposal::IsrProposal;
use crate::partitions::producer_state::ProducerState;
use crate::partitions::rejected_batches::Refusals;
use crate::partitions::remote_log::Tier;
use config::logging::warning;
use metadata::effective_config::Flushing;
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};
use partition::{Advanced, InSyncReplicas, Leader, Replication};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use storage::Log;
use wire::produce::ProduceResult;

const COMPACTION_RESTS: Duration = Duration::from_secs(60);

/// Why a shadow refuses what would change something.
pub(crate) const ONLY_COPIES: &str =
    "This broker is a read-only shadow (weir.shadow.of); produce to the source cluster.";

/// What a partition needs of whoever has it: a host.
pub(crate) trait Host: 'static {
    /// The result of a partition of a produce, for whoever asked.
    fn answer_produce(&self, token: Token, index: u32, result: ProduceResult);
    /// A fetch that found too little may find more now.
    fn answer_moved(&self, token: Token);
    /// A partition that a follower's session takes for idle has news.
    fn tell_news(&self, to: IdleFollower, id: TopicPartition);
    /// Where it notes how long things take.
    fn stages(&self) -> &StageTimes;
    /// Records of a partition were lost to a full or failed disk.
    fn on_lost(self: Rc<Self>, id: TopicPartition);
    /// A data directory has run out of space.
    fn on_disk_full(&self);
    /// Who is in sync with a partition is to change, if the controller agrees.
    fn on_proposal(&self, proposed: IsrProposal);
    /// A partition is to look for slow followers, when that is due next.
    fn watch_followers(&self, id: TopicPartition);
    /// A follower that is so long behind is not in sync.
    fn lag_ms_max(&self) -> u64;
    /// As `Replication::check_leads`, of a partition as the metadata has it; and who has it, if that knows it.
    fn check_leads(&self, id: TopicPartition) -> Result<Option<Replication>, ErrorCode>;
    /// Whether consumers are sent to followers.
    fn sends_to_followers(&self) -> bool;
}

/// What this broker is to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Clients write and read here.
    Leads,
    /// It has what its leader has, another broker of the cluster.
    Follows,
    /// It has what another cluster has; clients may read here.
    Copies,
}

/// A follower that has all of a partition, and whose fetches leave it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleFollower {
    pub(crate) broker: BrokerId,
    /// Where its session is, and which.
    pub(crate) shard: u16,
    pub(crate) session_id: i32,
}

/// Who waits for an append to reach its level.
pub(super) struct AckWaiter {
    pub(super) end: Offset,
    pub(super) base: Offset,
    pub(super) token: Token,
    pub(super) index: u32,
    /// The broker's own stamp, -1 if there is none.
    pub(super) append_time: i64,
}

/// Who writes a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    Coordinator,
    /// One of a cluster, whose marker begins an epoch of the producer (KIP-1228): what it sent twice may come late.
    CoordinatorWithNewEpoch,
    /// By WriteTxnMarkers.
    Operator,
}

/// A partition and everyone who waits for it.
pub(crate) struct HostedPartition {
    pub(crate) id: TopicPartition,
    /// The name in log lines, such as `orders-3`.
    pub(crate) name: Box<str>,
    pub(crate) leader: RefCell<Leader>,
    pub(crate) log: Rc<Log>,
    pub(crate) producers: ProducerState,
    pub(crate) tier: Tier,
    pub(crate) refusals: Refusals,
    pub(super) role: Cell<Role>,
    /// Of a partition that is led here and that others have, too.
    pub(super) in_sync: RefCell<Option<InSyncReplicas>>,
    /// Its damage cannot be mended: it is told as lost and does not follow, to be copied anew (`copying::refill`).
    pub(crate) is_given_up: Cell<bool>,
    /// Fetches of followers that found nothing more.
    pub(super) replica_waiters: RefCell<Vec<Token>>,
    pub(super) idle_followers: RefCell<Vec<IdleFollower>>,
    pub(super) written_waiters: RefCell<VecDeque<AckWaiter>>,
    pub(super) committed_waiters: RefCell<VecDeque<AckWaiter>>,
    pub(super) fetch_waiters: RefCell<Vec<Token>>,
    pub(super) flushing: Cell<Flushing>,
    pub(super) look_again: Cell<bool>,
    /// Someone here waits until the log is durable up to this.
    pub(super) durable_wanted: Cell<Offset>,
    /// The HighWatermark moved, or a flush failed.
    pub(super) settled: Notify,
    /// How often a leadership has ended here.
    pub(super) term: Cell<u64>,
    /// Flushes that failed and dropped what was appended.
    pub(super) failures: Cell<u64>,
    /// When the oldest record that is not synced was appended.
    pub(super) unsynced_since: Cell<Option<Nanos>>,
    pub(super) flusher_runs: Cell<bool>,
    /// When the flush task looks again by itself.
    pub(super) flusher_rests_until: Cell<Nanos>,
    pub(super) closing: Cell<bool>,
    quiet_until: Cell<Nanos>,
    /// After a failure compaction lets the partition be for a while.
    compaction_rests_until: Cell<Nanos>,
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
            refusals: Refusals::default(),
            role: Cell::new(role),
            in_sync: RefCell::default(),
            is_given_up: Cell::new(false),
            replica_waiters: RefCell::default(),
            idle_followers: RefCell::default(),
            written_waiters: RefCell::default(),
            committed_waiters: RefCell::default(),
            fetch_waiters: RefCell::default(),
            flushing: Cell::new(flushing),
            look_again: Cell::new(false),
            durable_wanted: Cell::default(),
            settled: Notify::default(),
            term: Cell::default(),
            failures: Cell::new(0),
            unsynced_since: Cell::new(None),
            flusher_runs: Cell::new(false),
            flusher_rests_until: Cell::new(Nanos(u64::MAX)),
            closing: Cell::new(false),
            quiet_until: Cell::default(),
            compaction_rests_until: Cell::default(),
        }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.leader.borrow().epoch()
    }

    /// Whether clients may change it.
    pub(crate) fn check_writable(&self) -> Result<(), ErrorCode> {
        match self.role.get() {
            Role::Leads => Ok(()),
            Role::Follows => Err(ErrorCode::NotLeaderOrFollower),
            Role::Copies => Err(ErrorCode::PolicyViolation),
        }
    }

    pub(super) fn want_durable(&self, end: Offset) {
        self.durable_wanted.set(self.durable_wanted.get().max(end));
    }

    /// Has everything below `end` made durable.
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

    /// The largest epoch up to `asked` that has records in either tier, and its end offset.
    pub(crate) fn end_of_epoch(&self, asked: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.log.end_of_epoch_from(asked, self.log_start())
    }

    /// First offset that readers of committed records may not see yet.
    pub(crate) fn last_stable_offset(&self) -> Offset {
        let leader = self.leader.borrow();
        let stable = self.producers.borrow().last_stable_offset(leader.high_watermark());
        // The start of an open transaction may have been deleted.
        stable.max(leader.log_start())
    }

    /// First offset that a reader may not see yet.
    pub(crate) fn visible_end(&self, read_committed: bool) -> Offset {
        if read_committed {
            self.last_stable_offset()
        } else {
            self.leader.borrow().high_watermark()
        }
    }

    /// Which leadership it is, counted from the start.
    pub(crate) fn term(&self) -> u64 {
        self.term.get()
    }

    /// How often appended records were dropped because the disk refused them.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.get()
    }

    /// Waits until everything below `end` is committed; `failures` is what `failures()` said when
    /// it was appended.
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

    /// Waits until everything below `end` is on the disk here, whoever else has it; `failures` as for `until_committed`.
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

    /// Waits until all that was appended is written, or dropped because it cannot be.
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

    /// Whether the partition ends, or has ended.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    pub(super) fn on_advanced(&self, host: &impl Host, advanced: Option<Advanced>) {
        if let Some(advanced) = advanced {
            self.producers.borrow_mut().on_high_watermark(advanced.to);
            self.settled.notify();
            self.wake_fetches(host);
            if host.sends_to_followers() {
                self.wake_copies(host);
            }
        }
    }

    /// Compaction failed here: it is tried again later.
    pub(crate) fn rest_compaction(&self) {
        self.compaction_rests_until.set(clock::now() + COMPACTION_RESTS);
    }

    pub(crate) fn compaction_rests(&self) -> bool {
        clock::now() < self.compaction_rests_until.get()
    }

    /// Writes down what is known of the producers now; it is on the disk when this returns.
    pub(crate) async fn save_producers_now(&self) -> Result<(), storage::StorageError> {
        let failures = self.failures.get();
        let end = self.log.log_end();
        let snapshot = self.producers.take(end);
        self.sync_soon(end);
        // Of what is not durable yet a snapshot on the disk must not know.
        let reached = || {
            let over =
                self.failures.get() != failures || self.closing.get() || self.log.is_offline();
            (over || self.log.flushed().durable >= end).then_some(over)
        };
        if self.log.changed().until(reached).await {
            if self.failures.get() != failures && !self.log.is_offline() && !self.closing.get() {
                // There was no space: with a little of it, it can be tried again.
                return Err(storage::StorageError::Full {
                    path: self.log.home().path().to_owned(),
                });
            }
            return Err(storage::StorageError::Offline);
        }
        self.producers.save(&self.log, snapshot).await
    }

    /// Clients retry many times a second: one line in ten seconds says it.
    pub(crate) fn complain(&self, what: &str) {
        let now = clock::now();
        if now >= self.quiet_until.get() {
            self.quiet_until.set(now + Duration::from_secs(10));
            warning!("{what}", partition = self.name);
        }
    }
}
