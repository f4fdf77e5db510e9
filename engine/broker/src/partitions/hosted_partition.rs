//! One partition on its shard: decide (partition), do (storage), settle (release who waits).
//!
//! One append at a time enters between `accept` and `on_appended`: both run in one synchronous
//! call. Flushes follow from the partition's own task, one at a time; appends made during a flush
//! form the next group.

use crate::fetch::pending_requests::Token;
use crate::observe::stages::{Stage, StageTimes};
use crate::partitions::isr_proposal::IsrProposal;
use crate::partitions::producer_state::ProducerState;
use crate::partitions::rejected_batches::Refusals;
use crate::partitions::remote_log::Tier;
use config::logging::{error, event, warning};
use metadata::effective_config::Flushing;
use model::{
    BatchBuilder, BrokerId, ErrorCode, LeaderEpoch, Marker, Offset, ProducerId, RecordBatch,
    TopicPartition,
};
use partition::{
    Admission, Advanced, Answer, Demand, Durability, InSyncReplicas, Leader, Level, Replication,
    VerificationGuard,
};
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::timer;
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
    end: Offset,
    base: Offset,
    token: Token,
    index: u32,
    /// The broker's own stamp, -1 if there is none.
    append_time: i64,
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

/// What a partition's flush task does next.
enum Work {
    /// Flush, with a sync or without.
    Flush(bool),
    /// Someone else flushed, or something is due sooner: tell who waits, and look again.
    Settle,
    Close,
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
    replica_waiters: RefCell<Vec<Token>>,
    idle_followers: RefCell<Vec<IdleFollower>>,
    pub(super) written_waiters: RefCell<VecDeque<AckWaiter>>,
    pub(super) committed_waiters: RefCell<VecDeque<AckWaiter>>,
    fetch_waiters: RefCell<Vec<Token>>,
    pub(super) flushing: Cell<Flushing>,
    look_again: Cell<bool>,
    /// Someone here waits until the log is durable up to this.
    durable_wanted: Cell<Offset>,
    /// The HighWatermark moved, or a flush failed.
    pub(super) settled: Notify,
    /// How often a leadership has ended here.
    pub(super) term: Cell<u64>,
    /// Flushes that failed and dropped what was appended.
    pub(super) failures: Cell<u64>,
    /// When the oldest record that is not synced was appended.
    unsynced_since: Cell<Option<Nanos>>,
    pub(super) flusher_runs: Cell<bool>,
    /// When the flush task looks again by itself.
    flusher_rests_until: Cell<Nanos>,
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

    /// Appends a validated batch, or finds that it is there already. The result comes now
    /// (`acks=0`, refusals) or to `token` once the level that is demanded is reached. `proof` is
    /// what the coordinator's word on its transaction was asked with.
    pub(crate) fn append<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        demand: Demand,
        proof: Option<VerificationGuard>,
        token: Token,
        index: u32,
    ) -> Option<ProduceResult> {
        if let Err(error) = self.check_writable() {
            let why = (self.role.get() == Role::Copies).then_some(ONLY_COPIES);
            return Some(ProduceResult::refused(error, why));
        }
        let append_time = if batch.is_log_append_time() { batch.max_timestamp() } else { -1 };
        let Demand { level, answer } = demand;
        let admission = match batch.producer() {
            Some(producer) => self.admit(producer.id, batch, proof),
            None => Ok(Admission::New),
        };
        let (base, append_time, records) = match admission {
            // It was appended before: the answer waits for what the first one waits for.
            Ok(Admission::Duplicate(known)) => {
                (known.base, known.append_time, known.last.since(known.base) + 1)
            }
            Ok(Admission::New) => match self.enter(host, batch, level, self.epoch()) {
                Ok(base) => (base, append_time, i64::from(batch.last_offset_delta()) + 1),
                Err(error) => {
                    self.refusals.note(None, error);
                    let why = (error == ErrorCode::KafkaStorageError)
                        .then_some("The partition's disk failed; see the broker's log.");
                    return Some(ProduceResult::refused(error, why));
                }
            },
            Err(error) => return Some(ProduceResult::refused(error, None)),
        };
        if answer == Answer::AtOnce {
            if level == Level::Durable {
                // Nobody waits for the sync, but consumers see the records only after it.
                self.want_durable(base.plus(records));
            }
            let log_start = self.leader.borrow().log_start();
            return Some(ProduceResult::appended(base, log_start, append_time));
        }
        let waiter = AckWaiter { end: base.plus(records), base, token, index, append_time };
        let (reached, waiters) = {
            let leader = self.leader.borrow();
            if level == Level::Durable || answer == Answer::WhenCommitted {
                (leader.high_watermark(), &self.committed_waiters)
            } else {
                (leader.written(), &self.written_waiters)
            }
        };
        if waiter.end <= reached {
            let log_start = self.leader.borrow().log_start();
            return Some(ProduceResult::appended(base, log_start, append_time));
        }
        // Almost always at the end; a duplicate of what is still awaited goes beside it.
        let mut waiters = waiters.borrow_mut();
        let at = waiters.partition_point(|other| other.end <= waiter.end);
        waiters.insert(at, waiter);
        None
    }

    /// As `Producers::admit`; but a batch whose forerunner may have been refused is refused alike.
    fn admit(
        &self,
        of: ProducerId,
        batch: RecordBatch<'_>,
        proof: Option<VerificationGuard>,
    ) -> Result<Admission, ErrorCode> {
        let producers = self.producers.borrow();
        if let Some(error) = self.refusals.recent(of) {
            if producers.lacks_forerunner(batch) {
                return Err(error);
            }
            self.refusals.forget(of);
        }
        let again = ErrorCode::NotEnoughReplicas;
        let admitted =
            producers.admit(batch, proof).map_err(|error| self.or_again(error, proof, again));
        admitted.inspect_err(|error| self.refusals.note(Some(of), *error))
    }

    /// What a write in a transaction is refused with. If its coordinator has agreed, among replicas it is to come `again`: another
    /// leader may have had the last marker, or that came while the coordinator was asked.
    pub(crate) fn or_again(
        &self,
        error: ErrorCode,
        proof: Option<VerificationGuard>,
        again: ErrorCode,
    ) -> ErrorCode {
        let may_pass = error == ErrorCode::InvalidTxnState && proof.is_some() && self.has_others();
        if may_pass { again } else { error }
    }

    fn epoch(&self) -> LeaderEpoch {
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

    fn want_durable(&self, end: Offset) {
        self.durable_wanted.set(self.durable_wanted.get().max(end));
    }

    /// Has everything below `end` made durable.
    pub(crate) fn sync_soon(&self, end: Offset) {
        self.want_durable(end);
        self.log.changed().notify();
    }

    /// Puts a batch at the log's end, to be made safe soon; returns its base offset.
    fn enter<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        level: Level,
        epoch: LeaderEpoch,
    ) -> Result<Offset, ErrorCode> {
        if self.closing.get() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if self.has_given_way() {
            // The next leader would have it cut.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let base = self.leader.borrow().log_end();
        if self.log.append(batch, base, epoch).is_err() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let records = i64::from(batch.last_offset_delta()) + 1;
        self.leader.borrow_mut().on_appended(records, self.committed_at(level));
        let snapshot = self.producers.on_appended(batch, base, base.plus(records));
        snapshot.into_iter().for_each(|end| self.want_durable(end));
        if self.unsynced_since.get().is_none() {
            self.unsynced_since.set(Some(clock::now()));
        }
        if !self.flusher_runs.replace(true) {
            runtime::spawn(Rc::clone(self).flush_until_closed(Rc::clone(host)));
        }
        // What is kept is never taken back: followers may have it at once.
        let is_wanted = level == Level::Written || self.in_sync.borrow().is_some();
        if is_wanted && self.log.keep() {
            self.settle(&**host);
        }
        if !self.flusher_may_rest() {
            self.log.changed().notify();
        }
        Ok(base)
    }

    /// Among replicas a leader counts with what it has synced, as its followers do, whenever its producer is answered: it
    /// may be elected again after a power cut, and must have what consumers have seen.
    fn committed_at(&self, level: Level) -> Level {
        let syncs = self.flushing.get().durability == Durability::Acks;
        if self.has_others() && syncs { Level::Durable } else { level }
    }

    /// Appends the broker's own records; they are synced. Returns where the log ends then.
    pub(crate) fn append_own<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
    ) -> Result<Offset, ErrorCode> {
        // A coordinator may not know yet that its partition is led elsewhere.
        self.check_writable()?;
        self.append_synced(host, batch, self.epoch())
    }

    fn append_synced<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        epoch: LeaderEpoch,
    ) -> Result<Offset, ErrorCode> {
        let base = self.enter(host, batch, Level::Durable, epoch)?;
        let end = base.plus(i64::from(batch.last_offset_delta()) + 1);
        self.sync_soon(end);
        Ok(end)
    }

    /// Appends a batch at the log's end as a leader elsewhere has it there, in that leader's epoch. It is synced, and
    /// visible then.
    pub(crate) fn append_copied<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        if self.role.get() == Role::Leads {
            // It has come to lead since it asked.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.leader.borrow_mut().follow_epoch(epoch);
        // Not in the latest epoch that is known here: it is from before, perhaps.
        self.append_synced(host, batch, epoch).map(drop)
    }

    /// Appends the marker that ends a transaction here, stamped with the time of the decision.
    /// Returns where the log ends then.
    pub(crate) fn append_marker<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        (marker, decided_ms): (&Marker, i64),
        writer: Writer,
    ) -> Result<Offset, ErrorCode> {
        self.check_writable()?;
        host.check_leads(self.id)?.map_or(Ok(()), Replication::check_in_sync)?;
        let marker = &match writer {
            Writer::Coordinator | Writer::CoordinatorWithNewEpoch => *marker,
            Writer::Operator => self.producers.borrow().by_operator(*marker),
        };
        self.producers.borrow().check_marker(marker)?;
        if writer == Writer::CoordinatorWithNewEpoch && self.producers.borrow().has_had(marker)? {
            return Ok(self.log.log_end());
        }
        let mut builder = BatchBuilder::default();
        if marker.commit {
            self.tier.on_commit(decided_ms);
        }
        self.append_own(host, marker.put(&mut builder, decided_ms))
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

    /// Takes over changed settings.
    pub(crate) fn set_flushing(&self, flushing: Flushing) {
        if self.flushing.replace(flushing) != flushing {
            // The flush task looks again at what there is to do, and until when.
            self.look_again.set(true);
            self.log.changed().notify();
        }
    }

    /// Whether what is appended is to be synced, not only written.
    fn wants_sync(&self) -> bool {
        !self.committed_waiters.borrow().is_empty()
            || self.durable_wanted.get() > self.log.flushed().durable
            || self.leader.borrow().owes_sync()
            || self.log.unsynced_records() >= self.flushing.get().messages
            || self.sync_at().is_some_and(|at| clock::now() >= at)
    }

    /// When `flush.ms` asks for a sync.
    fn sync_at(&self) -> Option<Nanos> {
        let ms = self.flushing.get().ms;
        let since = self.unsynced_since.get().filter(|_| ms < i64::MAX)?;
        Some(since + Duration::from_millis(ms as u64))
    }

    /// When there is something to do though nothing happens.
    fn due(&self) -> Nanos {
        let unsynced = self.log.unsynced_records() > 0 && !self.log.is_offline();
        let asked_at = if unsynced { self.sync_at() } else { None };
        // While the disk refuses a sync, none is due before the next try, whatever `flush.ms` says.
        let sync_at = self.log.sync_retry_at().or(asked_at);
        sync_at.into_iter().chain(self.log.write_due()).min().unwrap_or(Nanos(u64::MAX))
    }

    /// Whether the flush task has nothing to do now, and looks again in time.
    fn flusher_may_rest(&self) -> bool {
        !self.look_again.get() && self.work().is_none()
    }

    /// What there is to do, if anything.
    fn work(&self) -> Option<Work> {
        if self.closing.get() {
            return Some(Work::Close);
        }
        if self.look_again.take() {
            return Some(Work::Settle);
        }
        let flushed = self.log.flushed();
        let known = {
            let leader = self.leader.borrow();
            (leader.written(), leader.durable())
        };
        if known != (flushed.written, flushed.durable) {
            return Some(Work::Settle);
        }
        let waits = !self.written_waiters.borrow().is_empty()
            || !self.committed_waiters.borrow().is_empty()
            || self.settled.has_waiters();
        if self.log.is_offline() {
            return waits.then_some(Work::Flush(true));
        }
        let durable = self.wants_sync();
        if self.log.is_dirty(durable) {
            return Some(Work::Flush(durable));
        }
        // To be woken is not enough: its timer is set anew only after some work.
        (self.due() < self.flusher_rests_until.get()).then_some(Work::Settle)
    }

    async fn flush_until_closed<H: Host>(self: Rc<Self>, host: Rc<H>) {
        loop {
            // Everything else that is ready in this turn appends first: one group, one write.
            let due = self.due();
            self.flusher_rests_until.set(due);
            let at = (due < Nanos(u64::MAX)).then_some(due);
            let work = timer::before(at, self.log.changed().until(|| self.work())).await;
            let failure = match work {
                Some(Work::Close) => {
                    self.flusher_runs.set(false);
                    self.log.changed().notify();
                    return;
                }
                Some(Work::Settle) => None,
                Some(Work::Flush(durable)) => self.flush(&*host, durable).await,
                None => self.flush(&*host, self.wants_sync()).await,
            };
            self.settle(&*host);
            if let Some(failure) = failure {
                self.on_failure(&*host, &failure);
                Rc::clone(&host).on_lost(self.id);
            }
        }
    }

    async fn flush(&self, host: &impl Host, durable: bool) -> Option<storage::StorageError> {
        let began = clock::now();
        let failure = self.log.flush(durable).await.err();
        host.stages().ended(if durable { Stage::Sync } else { Stage::Write }, began);
        failure
    }

    /// Tells the leader how far the disk is, and everyone who waits for that. Also a flush that
    /// failed may have got somewhere first.
    fn settle(self: &Rc<Self>, host: &impl Host) {
        let flushed = self.log.flushed();
        if flushed.durable == self.log.log_end() {
            self.unsynced_since.set(None);
        } else if flushed.durable > self.leader.borrow().durable() {
            self.unsynced_since.set(Some(clock::now()));
        }
        let written_before = self.leader.borrow().written();
        let advanced = self.leader.borrow_mut().on_flushed(flushed.written, flushed.durable);
        if flushed.written > written_before {
            self.wake_copies(host);
        }
        self.producers.borrow_mut().on_written(flushed.written);
        if let evicted @ 1.. = self.producers.borrow_mut().take_evicted() {
            self.complain(&event!(
                "Evicted the producer IDs that were idle longest, so their retries are no longer \
                 deduplicated. Reuse producers, or raise weir.producer.ids.per.partition.max.",
                evicted = evicted
            ));
        }
        if self.producers.is_due(flushed.durable) {
            runtime::spawn(Rc::clone(self).save_producers());
        }
        self.release(host);
        self.on_advanced(host, advanced);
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

    /// What a start would else read from the log.
    async fn save_producers(self: Rc<Self>) {
        if let Err(failure) = self.producers.save_due(&self.log).await {
            warning!(
                "Failed to write the producer snapshot.",
                partition = self.name,
                error = failure
            );
        }
    }

    fn on_failure(&self, host: &impl Host, failure: &storage::StorageError) {
        if failure.is_passing() {
            self.complain(&event!("The partition is rejecting appends.", error = failure));
        }
        if failure.is_full() && self.log.home().reserve().note_disk_full() {
            host.on_disk_full();
        }
        self.tell_failure();
        self.leader.borrow_mut().on_unwritten_dropped();
        self.producers.on_dropped(self.leader.borrow().log_end());
        self.durable_wanted.set(self.leader.borrow().log_end().min(self.durable_wanted.get()));
        self.failures.set(self.failures.get() + 1);
        self.settled.notify();
        self.refuse_waiters(host);
        self.wake_fetches(host);
    }

    /// Says, once, what took this partition alone offline; a failed directory tells of itself.
    fn tell_failure(&self) {
        if let Some(failure) = self.log.take_failure()
            && failure.concern() != storage::Concern::Directory
        {
            error!(
                "The partition is offline; fix the cause and restart the broker.",
                partition = self.name,
                error = failure
            );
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

    pub(super) fn release(&self, host: &impl Host) {
        let (written, committed, log_start) = {
            let leader = self.leader.borrow();
            (leader.written(), leader.high_watermark(), leader.log_start())
        };
        for (waiters, reached) in
            [(&self.written_waiters, written), (&self.committed_waiters, committed)]
        {
            let mut waiters = waiters.borrow_mut();
            while waiters.front().is_some_and(|waiter| waiter.end <= reached) {
                let waiter = waiters.pop_front().expect("looked at above");
                let result = ProduceResult::appended(waiter.base, log_start, waiter.append_time);
                host.answer_produce(waiter.token, waiter.index, result);
            }
        }
    }

    fn refuse_waiters(&self, host: &impl Host) {
        let why = "The partition's disk is full or failed; see the broker's log.";
        self.send_away(host, ErrorCode::KafkaStorageError, Some(why));
    }

    /// Tells everyone who waits for an append that there is nothing to wait for.
    pub(super) fn send_away(&self, host: &impl Host, error: ErrorCode, why: Option<&'static str>) {
        self.refusals.note(None, error);
        for waiters in [&self.written_waiters, &self.committed_waiters] {
            for waiter in waiters.borrow_mut().drain(..) {
                let result = ProduceResult::refused(error, why);
                host.answer_produce(waiter.token, waiter.index, result);
            }
        }
    }

    /// Tells `token` once when the HighWatermark moves. One entry a request slot at most.
    pub(crate) fn wait_for_records(&self, token: Token) {
        token.wait_among(&mut self.fetch_waiters.borrow_mut());
    }

    /// The same for a follower: once there is more that may be copied.
    pub(crate) fn wait_for_written(&self, token: Token) {
        token.wait_among(&mut self.replica_waiters.borrow_mut());
    }

    /// Tells a follower's session once when there is something at `from`, or anything else to learn.
    pub(crate) fn wait_idle(&self, host: &impl Host, follower: IdleFollower, from: Offset) {
        if from < self.leader.borrow().written() {
            return host.tell_news(follower, self.id);
        }
        let mut idle = self.idle_followers.borrow_mut();
        match idle.iter_mut().find(|known| known.broker == follower.broker) {
            Some(known) if *known == follower => {}
            // Either may be the one of a connection that was given up.
            Some(known) => host.tell_news(std::mem::replace(known, follower), self.id),
            None => idle.push(follower),
        }
    }

    /// Wakes every fetch that waits here, those of followers, too.
    pub(crate) fn wake_all(&self, host: &impl Host) {
        self.wake_copies(host);
        self.wake_fetches(host);
    }

    /// Followers have something to learn.
    pub(crate) fn wake_copies(&self, host: &impl Host) {
        self.idle_followers.borrow_mut().drain(..).for_each(|idle| host.tell_news(idle, self.id));
        self.replica_waiters.borrow_mut().drain(..).for_each(|token| host.answer_moved(token));
    }

    fn wake_fetches(&self, host: &impl Host) {
        for token in self.fetch_waiters.borrow_mut().drain(..) {
            host.answer_moved(token);
        }
    }

    /// Reads again what its producers' state is unsure of, unless that is known to be rotten still.
    pub(crate) async fn make_sure(&self) {
        if !self.log.is_rotten() {
            let committed = self.leader.borrow().high_watermark();
            self.producers.read_again(&self.log, committed, || !self.is_closing()).await;
        }
    }

    /// No more appends; the flush in progress finishes, and who waits is sent away. The log is left to whoever asked.
    pub(crate) async fn give_back(&self, host: &impl Host) {
        self.stop_flushing().await;
        self.refuse_waiters(host);
        self.wake_all(host);
    }

    async fn stop_flushing(&self) {
        self.closing.set(true);
        self.log.changed().notify();
        self.settled.notify();
        self.log.changed().until(|| (!self.flusher_runs.get()).then_some(())).await;
    }

    /// Ends the partition: no more appends, the flush in progress finishes. With `keep` everything
    /// is made durable and the log closed cleanly.
    pub(crate) async fn close(
        &self,
        host: &impl Host,
        keep: bool,
    ) -> Result<(), storage::StorageError> {
        self.stop_flushing().await;
        let closed = if keep {
            self.log.close().await
        } else {
            self.log.forget();
            Ok(())
        };
        if keep && closed.is_ok() {
            let end = self.log.log_end();
            self.leader.borrow_mut().on_flushed(end, end);
            self.release(host);
            if !self.is_in_doubt()
                && let Err(failure) = self.producers.close(&self.log, end).await
            {
                warning!(
                    "Failed to write the producer snapshot.",
                    partition = self.name,
                    error = failure
                );
            }
        }
        self.refuse_waiters(host);
        self.wake_all(host);
        closed
    }
}
