//! How far a node's membership is, on its first shard.

use runtime::clock::Nanos;
use runtime::notify::Notify;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// What the first shard knows of its node's membership.
#[derive(Default)]
pub(crate) struct Member {
    /// Offset behind the last record of the metadata that holds here.
    pub(crate) applied: Cell<i64>,
    /// All shards have seen the metadata with this broker in it.
    pub(crate) is_caught_up: Cell<bool>,
    /// It may lead.
    pub(crate) is_unfenced: Cell<bool>,
    /// It asks to be let go.
    pub(crate) wants_to_leave: Cell<bool>,
    pub(crate) may_leave: Cell<bool>,
    /// Of the controller that its metadata comes from.
    pub(crate) controller_epoch: Cell<i32>,
    /// When the controller answered last.
    pub(crate) heard_at: Cell<Nanos>,
    /// When a heartbeat failed last.
    pub(crate) unheard_at: Cell<Nanos>,
    /// When it answered again after a session had run out.
    back_at: Cell<Nanos>,
    /// All that was decided before then holds here.
    pub(crate) known_as_of: Cell<Nanos>,
    /// Since its start there was a topic whose `acks=all` does not wait for the leader's sync.
    pub(crate) answers_unsynced: Cell<bool>,
    /// Why it cannot go on.
    pub(crate) failure: RefCell<Option<String>>,
    pub(crate) changed: Notify,
}

impl Member {
    /// The controller has answered a heartbeat. Whether the broker may go by its metadata: after a session that ran out it
    /// must hear first what was decided meanwhile.
    pub(crate) fn on_heard(&self, now: Nanos, session: Duration) -> bool {
        let before = self.heard_at.replace(now);
        if before != Nanos(0) && now >= before + session {
            self.back_at.set(now);
        }
        self.known_as_of.get() >= self.back_at.get()
    }

    pub(crate) fn fail(&self, why: impl Into<String>) {
        let why = why.into();
        self.failure.borrow_mut().get_or_insert(why);
        self.changed.notify();
    }

    /// Waits until the broker cannot go on, and says why.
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
    fn who_was_cut_off_hears_what_was_decided_before_it_goes_on() {
        let member = Member::default();
        let heard = |now| member.on_heard(Nanos(now), Duration::from_nanos(9));
        assert!(heard(100) && heard(108));
        member.known_as_of.set(Nanos(109));
        assert!(!heard(120) && !heard(122));
        member.known_as_of.set(Nanos(121));
        assert!(heard(124));
    }
}
