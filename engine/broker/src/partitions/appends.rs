//! Path: hot. Appends batches to a hosted partition: those of producers, the broker's own, and
//! those that a follower has fetched.
//!
//! The leader's decision and the write to the log happen in one synchronous call, so no other
//! append comes between them.

use crate::fetch::pending_requests::Token;
use crate::partitions::hosted_partition::AckWaiter;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::hosted_partition::ONLY_COPIES;
use crate::partitions::hosted_partition::Role;
use crate::partitions::hosted_partition::Writer;
use model::{BatchBuilder, ErrorCode, LeaderEpoch, Marker, Offset, ProducerId, RecordBatch};
use partition::{Admission, Answer, Demand, Durability, Level, Replication, VerificationGuard};
use runtime::clock::{self};
use std::rc::Rc;
use wire::produce::ProduceResult;

impl HostedPartition {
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
}
