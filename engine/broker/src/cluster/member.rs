//! The lifecycle state of a broker in a KRaft cluster.

use model::TopicId;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

/// The state that registration, heartbeats and the metadata listener share. It lives on shard 0.
#[derive(Default)]
pub(crate) struct Member {
    /// The offset after the last applied metadata record.
    pub(crate) applied: Cell<i64>,
    /// Set once all shards have applied metadata that contains this broker's current registration.
    pub(crate) is_caught_up: Cell<bool>,
    /// Whether the last heartbeat response left the broker unfenced, so that it can lead.
    pub(crate) is_unfenced: Cell<bool>,
    /// Set when the controlled shutdown starts. The controller confirms it through `may_shut_down`.
    pub(crate) wants_shutdown: Cell<bool>,
    pub(crate) may_shut_down: Cell<bool>,
    /// The epoch of the controller with which the metadata listener last caught up.
    pub(crate) controller_epoch: Cell<i32>,
    /// The arrival time of the last successful heartbeat response.
    pub(crate) heartbeat_ok_at: Cell<Nanos>,
    /// The time of the last failed heartbeat.
    pub(crate) heartbeat_failed_at: Cell<Nanos>,
    /// The time of the first successful heartbeat after the last gap of at least the session
    /// timeout.
    session_resumed_at: Cell<Nanos>,
    /// The broker has applied all metadata that was committed before this time. It advances with
    /// each metadata fetch that reaches the high watermark.
    pub(crate) metadata_as_of: Cell<Nanos>,
    /// The topics that could acknowledge `acks=all` before the leader's fsync during this run.
    pub(crate) acks_before_fsync: RefCell<BTreeSet<TopicId>>,
    /// Whether the broker registered as unsure of its last writes.
    pub(crate) is_unsure: Cell<bool>,
    /// The first fatal error, which stops the broker.
    pub(crate) failure: RefCell<Option<String>>,
    pub(crate) changed: Notify,
}

impl Member {
    /// Records a successful heartbeat, and returns whether the broker may trust its metadata. After
    /// a session timeout it must first catch up, because its partitions may have new leaders.
    pub(crate) fn on_heartbeat(&self, now: Nanos, session: Duration) -> bool {
        let before = self.heartbeat_ok_at.replace(now);
        if before != Nanos(0) && now >= before + session {
            self.session_resumed_at.set(now);
        }
        self.metadata_as_of.get() >= self.session_resumed_at.get()
    }

    pub(crate) fn fail(&self, why: impl Into<String>) {
        let why = why.into();
        self.failure.borrow_mut().get_or_insert(why);
        self.changed.notify();
    }

    /// Waits for a fatal error, and returns it.
    pub(crate) async fn until_failed(&self) -> String {
        self.changed.until(|| self.failure.borrow().clone()).await
    }

    pub(crate) async fn until(&self, is_so: impl Fn(&Self) -> bool) -> Result<(), String> {
        let over = || match &*self.failure.borrow() {
            Some(why) => Some(Err(why.clone())),
            None => is_so(self).then_some(Ok(())),
        };
        self.changed.until(over).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_after_session_timeout_trusts_metadata_only_after_catching_up() {
        let member = Member::default();
        let received = |now| member.on_heartbeat(Nanos(now), Duration::from_nanos(9));
        assert!(received(100) && received(108));
        member.metadata_as_of.set(Nanos(109));
        assert!(!received(120) && !received(122));
        member.metadata_as_of.set(Nanos(121));
        assert!(received(124));
    }
}
