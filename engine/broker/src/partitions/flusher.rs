//! Path: hot. The task that flushes a hosted partition's log and advances its high watermark.
//!
//! One flush runs at a time, and the appends that arrive meanwhile form the next group.

use crate::observe::stages::Stage;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::HostedPartition;
use config::logging::{error, event, warning};
use metadata::effective_config::Flushing;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;

/// What a partition's flush task does next.
enum Work {
    /// Flush, with a sync or without.
    Flush(bool),
    /// Someone else flushed, or something is due sooner: tell who waits, and look again.
    Settle,
    Close,
}

impl HostedPartition {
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
    pub(super) fn flusher_may_rest(&self) -> bool {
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

    pub(super) async fn flush_until_closed<H: Host>(self: Rc<Self>, host: Rc<H>) {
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
    pub(super) fn settle(self: &Rc<Self>, host: &impl Host) {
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
