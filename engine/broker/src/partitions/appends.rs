//! Path: hot. Appends batches to a hosted partition: those of producers, the broker's own, and
//! those that a follower has fetched.
//!
//! The leader's decision and the write to the log happen in one synchronous call, so no other
//! append comes between them.

use crate::fetch::pending_requests::Token;
use crate::partitions::hosted_partition::AckWaiter;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::hosted_partition::MarkerOrigin;
use crate::partitions::hosted_partition::Role;
use crate::partitions::hosted_partition::SHADOW_IS_READ_ONLY;
use model::{
    BatchBuilder, ErrorCode, LeaderEpoch, Marker, Offset, Producer, ProducerId, RecordBatch,
};
use partition::{
    AckPoint, AckRequirement, Admission, Durability, Level, Replication, VerificationGuard,
};
use runtime::clock::{self};
use std::rc::Rc;
use wire::produce::ProduceResult;

impl HostedPartition {
    /// Appends a validated batch, unless it is a duplicate. Returns the result if it is known now,
    /// as for `acks=0` or a rejection. Otherwise the result goes to the pending request `token`
    /// once the batch is as durable and replicated as `demand` requires. `guard` is from the
    /// transaction's verification with the coordinator.
    pub(crate) fn append<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        demand: AckRequirement,
        guard: Option<VerificationGuard>,
        token: Token,
        index: u32,
    ) -> Option<ProduceResult> {
        if let Err(error) = self.check_writable() {
            let why = (self.role.get() == Role::Shadow).then_some(SHADOW_IS_READ_ONLY);
            return Some(ProduceResult::refused(error, why));
        }
        let append_time = if batch.is_log_append_time() { batch.max_timestamp() } else { -1 };
        let AckRequirement { level, ack_point: response } = demand;
        let admission = match batch.producer() {
            Some(producer) => self.admit(producer.id, batch, guard),
            None => Ok(Admission::New),
        };
        let (base, append_time, records) = match admission {
            // The response to a duplicate waits until the original batch can be acknowledged.
            Ok(Admission::Duplicate(known)) => {
                (known.base, known.append_time, known.last.since(known.base) + 1)
            }
            Ok(Admission::New) => match self.append_to_log(host, batch, level, self.epoch()) {
                Ok(base) => (base, append_time, i64::from(batch.last_offset_delta()) + 1),
                Err(error) => {
                    self.rejections.note(None, error);
                    let why = (error == ErrorCode::KafkaStorageError)
                        .then_some("The partition's disk failed; see the broker's log.");
                    return Some(ProduceResult::refused(error, why));
                }
            },
            Err(error) => return Some(ProduceResult::refused(error, None)),
        };
        if response == AckPoint::AtOnce {
            if level == Level::Durable {
                // No response waits for the fsync, but consumers see the records only after it.
                self.want_durable(base.plus(records));
            }
            let log_start = self.leader.borrow().log_start();
            return Some(ProduceResult::appended(base, log_start, append_time));
        }
        let waiter = AckWaiter { end: base.plus(records), base, token, index, append_time };
        let (reached, waiters) = {
            let leader = self.leader.borrow();
            if level == Level::Durable || response == AckPoint::WhenCommitted {
                (leader.high_watermark(), &self.committed_waiters)
            } else {
                (leader.written(), &self.written_waiters)
            }
        };
        if waiter.end <= reached {
            let log_start = self.leader.borrow().log_start();
            return Some(ProduceResult::appended(base, log_start, append_time));
        }
        // The waiters are sorted by end offset. Only a duplicate is inserted before the end.
        let mut waiters = waiters.borrow_mut();
        let at = waiters.partition_point(|other| other.end <= waiter.end);
        waiters.insert(at, waiter);
        None
    }

    /// Checks a batch against its producer's state with `Producers::admit`. However, a batch that
    /// leaves a sequence gap after a recent retriable rejection gets the error of that rejection,
    /// so that the producer retries in order.
    fn admit(
        &self,
        of: ProducerId,
        batch: RecordBatch<'_>,
        guard: Option<VerificationGuard>,
    ) -> Result<Admission, ErrorCode> {
        let producers = self.producers.borrow();
        if let Some(error) = self.rejections.recent(of) {
            if producers.has_sequence_gap(batch) {
                return Err(error);
            }
            self.rejections.forget(of);
        }
        let again = ErrorCode::NotEnoughReplicas;
        let admitted = (self.producers.doubts.admit(of))
            .and_then(|()| producers.admit(batch, guard))
            .map_err(|error| self.retriable_if_verified(error, guard, again));
        admitted.inspect_err(|error| self.rejections.note(Some(of), *error))
    }

    /// Replaces INVALID_TXN_STATE with the retriable error `again` if the coordinator has verified
    /// the write and the partition is replicated. A previous leader may have written the last
    /// marker, or it may have arrived during the verification.
    pub(crate) fn retriable_if_verified(
        &self,
        error: ErrorCode,
        guard: Option<VerificationGuard>,
        again: ErrorCode,
    ) -> ErrorCode {
        let is_retriable =
            error == ErrorCode::InvalidTxnState && guard.is_some() && self.has_followers();
        if is_retriable { again } else { error }
    }

    /// Appends a batch at the log end offset and schedules its flush. Returns its base offset.
    fn append_to_log<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        level: Level,
        epoch: LeaderEpoch,
    ) -> Result<Offset, ErrorCode> {
        if self.closing.get() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if self.has_stepped_down() {
            // The controller is electing another leader, and this record would be truncated.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let base = self.leader.borrow().log_end();
        if self.log.append(batch, base, epoch).is_err() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let records = i64::from(batch.last_offset_delta()) + 1;
        let mut committed_at = self.committed_at(level);
        if !self.may_show_unsynced.get() && self.is_at_risk(committed_at) {
            self.may_show_unsynced.set(host.announce_unsynced(self.id));
            if !self.may_show_unsynced.get() {
                committed_at = Level::Durable;
                self.want_durable(base.plus(records));
            }
        }
        self.leader.borrow_mut().on_appended(records, committed_at);
        host.on_appended(batch.bytes().len());
        let snapshot = self.producers.on_appended(batch, base, base.plus(records));
        snapshot.into_iter().for_each(|end| self.want_durable(end));
        if self.unsynced_since.get().is_none() {
            self.unsynced_since.set(Some(clock::now()));
        }
        if !self.flusher_runs.replace(true) {
            runtime::spawn(Rc::clone(self).flush_until_closed(Rc::clone(host)));
        }
        // Records in the shared-memory tail cache count as written and are never rolled back, so
        // followers may fetch them at once.
        let is_wanted = level == Level::Written || self.in_sync.borrow().is_some();
        if is_wanted && self.log.mark_written_in_shared_memory() {
            self.settle(&**host);
        }
        if !self.flusher_may_sleep() {
            self.log.changed().notify();
        }
        Ok(base)
    }

    /// The durability (written or fsynced) that a batch must reach on the leader before the high
    /// watermark passes it. With replicas and `Durability::Acks` this is an fsync, as on the
    /// followers, whatever `acks` is. The leader may be elected again after a power loss, and must
    /// then have every record that consumers have seen.
    fn committed_at(&self, level: Level) -> Level {
        let syncs = self.flushing.get().durability == Durability::Acks;
        if self.has_followers() && syncs { Level::Durable } else { level }
    }

    /// Whether consumers can read a batch before this replica has fsynced it. A follower with weakened
    /// durability acknowledges such batches.
    fn is_at_risk(&self, committed_at: Level) -> bool {
        let is_weak = matches!(self.flushing.get().durability, Durability::Memory | Durability::Os);
        committed_at == Level::Written || is_weak && self.role.get() == Role::Follower
    }

    /// Appends the broker's own records as the leader, and requests an fsync. Returns the new log
    /// end offset.
    pub(crate) fn append_own<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
    ) -> Result<Offset, ErrorCode> {
        // A coordinator may not know yet that this broker has lost the leadership.
        self.check_writable()?;
        self.append_synced(host, batch, self.epoch())
    }

    fn append_synced<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        epoch: LeaderEpoch,
    ) -> Result<Offset, ErrorCode> {
        let base = self.append_to_log(host, batch, Level::Durable, epoch)?;
        let end = base.plus(i64::from(batch.last_offset_delta()) + 1);
        self.sync_soon(end);
        Ok(end)
    }

    /// Appends a fetched batch at the log end offset with its original leader epoch, and requests
    /// an fsync. The batch is not visible before that fsync.
    pub(crate) fn append_as_follower<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        batch: RecordBatch<'_>,
        epoch: LeaderEpoch,
    ) -> Result<(), ErrorCode> {
        if self.role.get() == Role::Leader {
            // This replica became the leader after it sent the fetch.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.leader.borrow_mut().follow_epoch(epoch);
        // The batch keeps its own epoch, which may be older than the latest known one.
        self.append_synced(host, batch, epoch).map(drop)
    }

    /// Checks that a coordinator's marker cannot end a transaction whose own marker is lost. One that
    /// bumps the epoch of the open transaction is that transaction's own, unless it only fences.
    pub(crate) fn admit_marker(
        &self,
        marker: &Marker,
        writer: MarkerOrigin,
    ) -> Result<(), ErrorCode> {
        let (doubts, Producer { id, epoch }) = (&self.producers.doubts, marker.producer);
        let is_own = writer == MarkerOrigin::CoordinatorWithNewEpoch
            && doubts.of(id).is_some_and(|it| {
                !it.is_undecided() && it.producer.epoch.checked_add(1) == Some(epoch)
            });
        if is_own { Ok(()) } else { doubts.admit(id) }
    }

    /// Appends the marker that ends a transaction here, stamped with the time of the decision.
    /// Returns where the log ends then.
    pub(crate) fn append_marker<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        (marker, decided_ms): (&Marker, i64),
        writer: MarkerOrigin,
    ) -> Result<Offset, ErrorCode> {
        self.check_writable()?;
        host.check_leads(self.id)?.map_or(Ok(()), Replication::check_in_sync)?;
        let marker = &match writer {
            MarkerOrigin::Coordinator | MarkerOrigin::CoordinatorWithNewEpoch => {
                self.admit_marker(marker, writer).map(|()| *marker)?
            }
            MarkerOrigin::Recovery(first)
                if self
                    .producers
                    .doubts
                    .of(marker.producer.id)
                    .is_none_or(|it| it.first != first) =>
            {
                return Err(ErrorCode::InvalidTxnState);
            }
            MarkerOrigin::Operator | MarkerOrigin::Recovery(_) => {
                self.producers.borrow().by_operator(*marker)
            }
        };
        self.producers.borrow().check_marker(marker)?;
        if writer == MarkerOrigin::CoordinatorWithNewEpoch
            && self.producers.borrow().is_duplicate_marker(marker)?
        {
            return Ok(self.log.log_end());
        }
        let mut builder = BatchBuilder::default();
        if marker.commit {
            self.tier.on_commit(decided_ms);
        }
        self.append_own(host, marker.put(&mut builder, decided_ms))
    }
}
