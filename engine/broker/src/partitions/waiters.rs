//! Path: hot. Completes the produce and fetch requests that wait for a hosted partition.

use crate::fetch::pending_requests::Token;
use crate::partitions::hosted_partition::Host;
use crate::partitions::hosted_partition::HostedPartition;
use crate::partitions::hosted_partition::IdleFollower;
use model::{ErrorCode, Offset};
use wire::produce::ProduceResult;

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
                let waiter = waiters.pop_front().expect("looked at above");
                let result = ProduceResult::appended(waiter.base, log_start, waiter.append_time);
                host.answer_produce(waiter.token, waiter.index, result);
            }
        }
    }

    pub(super) fn refuse_waiters(&self, host: &impl Host) {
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

    pub(super) fn wake_fetches(&self, host: &impl Host) {
        for token in self.fetch_waiters.borrow_mut().drain(..) {
            host.answer_moved(token);
        }
    }
}
