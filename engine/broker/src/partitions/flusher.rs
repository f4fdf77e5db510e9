//! Path: hot. The task that flushes a hosted partition's log and advances its high watermark.
//!
//! One flush runs at a time, and the appends that arrive meanwhile form the next group.

use crate::observe::stages::Stage;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::{HostedPartition, Role};
use config::logging::{error, event, warning};
use metadata::effective_config::Flushing;
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::timer;
use std::rc::Rc;
use std::time::Duration;

/// The next action of a partition's flush task.
enum Work {
    /// Flush the log, with an fsync if the flag is set.
    Flush(bool),
    /// Complete the waiting requests and compute the deadline again, because another task has
    /// flushed or a deadline has moved.
    Settle,
    Close,
}

impl HostedPartition {
    /// Applies changed flush settings.
    pub(crate) fn set_flushing(&self, flushing: Flushing) {
        if self.flushing.replace(flushing) != flushing {
            // The flush task must compute its work and its deadline again.
            self.settings_changed.set(true);
            self.log.changed().notify();
        }
    }

    /// Whether the next flush must include an fsync.
    fn wants_sync(&self) -> bool {
        !self.committed_waiters.borrow().is_empty()
            || self.durable_wanted.get() > self.log.flushed().durable
            || self.leader.borrow().needs_sync()
            || self.log.unsynced_records() >= self.flushing.get().messages
            || self.sync_at().is_some_and(|at| clock::now() >= at)
    }

    /// The time at which `flush.ms` requires an fsync.
    fn sync_at(&self) -> Option<Nanos> {
        let ms = self.flushing.get().ms;
        let since = self.unsynced_since.get().filter(|_| ms < i64::MAX)?;
        Some(since + Duration::from_millis(ms as u64))
    }

    /// The next time at which a write or an fsync is due without any further event.
    fn due(&self) -> Nanos {
        let unsynced = self.log.unsynced_records() > 0 && !self.log.is_offline();
        let flush_at = if unsynced { self.sync_at() } else { None };
        // After a rejected fsync, the retry time overrides `flush.ms`.
        let sync_at = self.log.sync_retry_at().or(flush_at);
        sync_at.into_iter().chain(self.log.write_due()).min().unwrap_or(Nanos(u64::MAX))
    }

    /// Whether the flush task has no work now, and its timer fires early enough.
    pub(super) fn flusher_may_sleep(&self) -> bool {
        !self.settings_changed.get() && self.work().is_none()
    }

    /// The flush task's next action, if there is one.
    fn work(&self) -> Option<Work> {
        if self.closing.get() {
            return Some(Work::Close);
        }
        if self.settings_changed.take() {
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
        // The deadline has moved earlier. A wake-up alone is not enough, because the task resets
        // its timer only after some work.
        (self.due() < self.flusher_wakes_at.get()).then_some(Work::Settle)
    }

    pub(super) async fn flush_until_closed<H: Host>(self: Rc<Self>, host: Rc<H>) {
        loop {
            // All other tasks that are ready in this iteration append first, so that they share one
            // write.
            let due = self.due();
            self.flusher_wakes_at.set(due);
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
                Rc::clone(&host).on_records_lost(self.id);
            }
        }
    }

    async fn flush(&self, host: &impl Host, durable: bool) -> Option<storage::StorageError> {
        let is_lagging = || self.is_lagging.get() && self.role() == Role::Follower;
        let is_background = is_lagging();
        if is_background {
            Box::pin(self.log.write_in_background(|| is_lagging() && !self.closing.get())).await;
        }
        let is_awaited = durable && !is_background || !self.written_waiters.borrow().is_empty();
        let (began, durable) = (clock::now(), durable || self.log.prefers_journal());
        let failure = self.log.flush(durable).await.err();
        if is_awaited {
            self.log.home().pacer().on_flush(began, clock::now());
        }
        host.stages().ended(if durable { Stage::Sync } else { Stage::Write }, began);
        failure
    }

    /// Passes the log's written and durable offsets to the partition state, and completes the
    /// requests that wait for them. It also runs after a failed flush, which may have made some
    /// progress.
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
            self.wake_followers(host);
        }
        self.producers.borrow_mut().on_written(flushed.written);
        if let evicted @ 1.. = self.producers.borrow_mut().take_evicted() {
            self.warn_limited(&event!(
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

    /// Writes the producer snapshot that is due, which shortens the replay at the next start.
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
        if failure.is_transient() {
            self.warn_limited(&event!("The partition is rejecting appends.", error = failure));
        }
        if failure.is_full() && self.log.home().reserve().note_disk_full() {
            host.on_disk_full();
        }
        self.log_failure();
        self.leader.borrow_mut().on_unwritten_dropped();
        let log_end = self.leader.borrow().log_end();
        if let Some(in_sync) = &mut *self.in_sync.borrow_mut() {
            in_sync.on_unwritten_dropped(log_end);
        }
        self.producers.on_dropped(log_end);
        self.durable_wanted.set(log_end.min(self.durable_wanted.get()));
        self.failures.set(self.failures.get() + 1);
        self.settled.notify();
        self.refuse_waiters(host);
        self.wake_fetches(host);
    }

    /// Logs once why this partition went offline. A failed log directory logs its own error.
    fn log_failure(&self) {
        if let Some(failure) = self.log.take_failure()
            && failure.scope() != storage::ErrorScope::Directory
        {
            error!(
                "The partition is offline; fix the cause and restart the broker.",
                partition = self.name,
                error = failure
            );
        }
    }

    /// Replays the offset range whose aborted transactions are unknown because it was unreadable,
    /// to recover them. It does nothing while the log is still known to be corrupt.
    pub(crate) async fn rebuild_aborted_transactions(&self) {
        if !self.log.is_corrupt() {
            let committed = self.leader.borrow().high_watermark();
            self.producers.read_again(&self.log, committed, || !self.is_closing()).await;
        }
    }

    /// Stops appends, waits for the flush in progress, and fails the waiting requests. The log
    /// stays open for the caller.
    pub(crate) async fn detach_log(&self, host: &impl Host) {
        self.stop_flushing().await;
        self.fail_produce_waiters(host, ErrorCode::NotLeaderOrFollower, None);
        self.wake_all(host);
    }

    async fn stop_flushing(&self) {
        self.closing.set(true);
        self.log.changed().notify();
        self.settled.notify();
        self.log.changed().until(|| (!self.flusher_runs.get()).then_some(())).await;
    }

    /// Stops appends and waits for the flush in progress. With `keep`, it makes all records durable
    /// and closes the log cleanly.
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
            if !self.awaits_repair()
                && let Err(failure) = self.producers.close(&self.log, end).await
            {
                warning!(
                    "Failed to write the producer snapshot.",
                    partition = self.name,
                    error = failure
                );
            }
        }
        match closed {
            // The replica was reassigned or deleted, or the broker is shutting down.
            Ok(()) => self.fail_produce_waiters(host, ErrorCode::NotLeaderOrFollower, None),
            Err(_) => self.refuse_waiters(host),
        }
        self.wake_all(host);
        closed
    }
}
