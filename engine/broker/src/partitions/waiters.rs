//! Path: hot. Completes the produce and fetch requests that wait for a hosted partition.

use crate::fetch::fetch_sessions::FULL_SCAN_INTERVAL;
use crate::fetch::pending_requests::Token;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::hosted_partition::IdleSession;
use model::{ErrorCode, Offset};
use runtime::clock;
use std::cell::RefCell;
use wire::produce::ProduceResult;

/// Further sessions keep reading an idle partition, so that ended ones take bounded memory.
const IDLE_CONSUMERS_MAX: usize = 128;

impl HostedPartition {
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
                let waiter = waiters.pop_front().expect("the queue has a first waiter");
                let result = ProduceResult::appended(waiter.base, log_start, waiter.append_time);
                host.complete_produce(waiter.token, waiter.index, result);
            }
        }
    }

    pub(super) fn refuse_waiters(&self, host: &impl Host) {
        let why = "The partition's disk is full or failed; see the broker's log.";
        self.fail_produce_waiters(host, ErrorCode::KafkaStorageError, Some(why));
    }

    /// Fails every Produce request that waits for this partition with `error`.
    pub(super) fn fail_produce_waiters(
        &self,
        host: &impl Host,
        error: ErrorCode,
        why: Option<&'static str>,
    ) {
        self.rejections.note(None, error);
        for waiters in [&self.written_waiters, &self.committed_waiters] {
            for waiter in waiters.borrow_mut().drain(..) {
                let result = ProduceResult::refused(error, why);
                host.complete_produce(waiter.token, waiter.index, result);
            }
        }
    }

    /// Registers the fetch with `token` to be woken once, when the high watermark advances. It
    /// replaces an earlier fetch that had the same slot in its shard's table of pending requests.
    pub(crate) fn wait_for_records(&self, token: Token) {
        token.wait_among(&mut self.fetch_waiters.borrow_mut());
    }

    /// Wakes the replica fetch with `token` once, when more records are written or followers have
    /// other updates.
    pub(crate) fn wait_for_written(&self, token: Token) {
        token.wait_among(&mut self.replica_waiters.borrow_mut());
    }

    /// Notifies a follower's session once, when a record is written at `from` or followers have
    /// other updates.
    pub(crate) fn wait_idle(&self, host: &impl Host, follower: IdleSession, from: Offset) {
        if from < self.leader.borrow().written() {
            return host.notify_session(follower, self.id);
        }
        let mut idle = self.idle_followers.borrow_mut();
        match idle.iter_mut().find(|known| known.broker == follower.broker) {
            Some(known) if *known == follower => {}
            // Either session may belong to an abandoned connection, so the replaced one is
            // notified.
            Some(known) => host.notify_session(std::mem::replace(known, follower), self.id),
            None => idle.push(follower),
        }
    }

    /// Notifies a consumer's session once, when the high watermark advances or the partition fails.
    pub(crate) fn watch(&self, host: &impl Host, session: IdleSession) {
        let (mut idle, now) = (self.idle_consumers.borrow_mut(), clock::now());
        idle.retain(|(known, at)| {
            // A session that has missed its full scans has probably ended.
            let is_old = *known != session && now > *at + 3 * FULL_SCAN_INTERVAL;
            if is_old {
                host.notify_session(*known, self.id);
            }
            *known != session && !is_old
        });
        match idle.len() {
            ..IDLE_CONSUMERS_MAX => idle.push((session, now)),
            _ => host.notify_session(session, self.id),
        }
    }

    /// Makes the sessions of idle consumers read the partition again.
    pub(crate) fn notify_consumers(&self, host: &impl Host) {
        drain(&self.idle_consumers, |(session, _)| host.notify_session(session, self.id));
    }

    /// Wakes all waiting fetches of consumers and followers.
    pub(crate) fn wake_all(&self, host: &impl Host) {
        self.wake_followers(host);
        self.wake_fetches(host);
    }

    /// Wakes the waiting replica fetches, and notifies the sessions of idle followers.
    pub(crate) fn wake_followers(&self, host: &impl Host) {
        drain(&self.idle_followers, |idle| host.notify_session(idle, self.id));
        drain(&self.replica_waiters, |token| host.wake_fetch(token));
    }

    pub(super) fn wake_fetches(&self, host: &impl Host) {
        self.notify_consumers(host);
        drain(&self.fetch_waiters, |token| {
            host.wake_fetch(token);
        });
    }
}

/// Removes each waiter and passes it to `wake`. Every flush calls this, mostly for empty lists.
fn drain<T>(waiters: &RefCell<Vec<T>>, wake: impl FnMut(T)) {
    let mut waiters = waiters.borrow_mut();
    if !waiters.is_empty() {
        waiters.drain(..).for_each(wake);
    }
}
