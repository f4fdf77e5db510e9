//! The replication logic of a `HostedPartition`: role changes, follower progress and ISR changes.

use crate::partitions::hosted_partition::{Host, HostedPartition, Role};
use crate::partitions::isr_proposal::IsrProposal;
use metadata::image::{MetadataImage, PartitionImage, TopicImage};
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use partition::{Currency, Decision, InSyncReplicas, NotCounted, Placement};
use runtime::clock;
use std::ops::Range;
use std::rc::Rc;

/// The effect of new metadata on a replica's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoleChange {
    None,
    /// The replica became the leader.
    BecameLeader,
    /// The replica resigned as leader.
    Resigned,
}

pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

/// A broker's epoch, if it is eligible for the ISR: registered, not fenced and not shutting down.
fn registered(image: &MetadataImage, id: BrokerId) -> Option<i64> {
    let broker = image.brokers.get(&id)?;
    (!broker.is_fenced && !broker.is_stopping).then_some(broker.epoch)
}

fn placement<'p>(topic: &TopicImage, placed: &'p PartitionImage) -> Placement<'p> {
    Placement {
        partition_epoch: placed.partition_epoch,
        replicas: &placed.replicas,
        in_sync: &placed.in_sync,
        in_sync_min: topic.in_sync_min,
        is_recovering: placed.is_recovering,
    }
}

impl HostedPartition {
    pub(crate) fn role(&self) -> Role {
        self.role.get()
    }

    /// Whether this follower is corrupt and waits for `repair`. Until then it neither leads nor
    /// fetches.
    pub(crate) fn awaits_repair(&self) -> bool {
        self.role.get() == Role::Follower
            && (self.producers.in_doubt.get() || self.needs_resync.get())
    }

    /// Whether this uncleanly elected or repaired replica must compare its log with the bucket
    /// before it leads.
    pub(crate) fn must_reconcile(&self, topic: &TopicImage, placed: &PartitionImage) -> bool {
        let is_new = self.role.get() == Role::Follower
            && self.tier.compared_in.get() != Some(placed.leader_epoch);
        let may_lack = placed.is_recovering && topic.tiering.is_enabled
            || self.tier.recorded.get().was_repaired();
        self.tier.has_store && may_lack && is_new
    }

    /// Whether this replica is the leader and the partition has other replicas.
    pub(crate) fn has_followers(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(InSyncReplicas::has_others)
    }

    /// The number of records by which the slowest fetching follower lags this leader.
    pub(crate) fn follower_lag(&self) -> i64 {
        let slowest = self.in_sync.borrow().as_ref().and_then(InSyncReplicas::slowest_end);
        slowest.map_or(0, |end| self.leader.borrow().written().since(end).max(0))
    }

    /// Takes the role that the metadata assigns to this replica, and updates a leader's ISR.
    pub(crate) fn apply_metadata<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        me: BrokerId,
        topic: &TopicImage,
        placed: &PartitionImage,
        image: &MetadataImage,
    ) -> RoleChange {
        // If a leader epoch was skipped, another broker may have led in between. The replica then
        // resigns before it leads again, so that pending writes fail and coordinators reload.
        let next = self.leader.borrow().epoch().0.saturating_add(1);
        let has_missed = self.role.get() == Role::Leader && placed.leader_epoch.0 > next;
        let may_lead = !self.awaits_repair() && !self.must_reconcile(topic, placed);
        let leads = placed.leader == me && may_lead && !has_missed;
        if !leads {
            let led = self.role.get() == Role::Leader;
            if led {
                self.resign(&**host);
            }
            return if led { RoleChange::Resigned } else { RoleChange::None };
        }
        let is_same = self.leader.borrow().epoch() == placed.leader_epoch;
        let registered = |id| registered(image, id);
        if self.role.get() == Role::Leader && is_same {
            if let Some(in_sync) = &mut *self.in_sync.borrow_mut() {
                in_sync.on_metadata(&placement(topic, placed), registered, now_ms());
            }
            self.update_high_watermark_and_isr(&**host);
            return RoleChange::None;
        }
        if self.log.latest_epoch().is_some_and(|latest| latest > placed.leader_epoch) {
            // The log has records of a later epoch, so this metadata is stale and another broker
            // leads.
            return RoleChange::None;
        }
        let my_epoch = image.brokers.get(&me).map_or(-1, |broker| broker.epoch);
        let (placement, log_end) = (placement(topic, placed), self.log.log_end());
        let in_sync =
            InSyncReplicas::new((me, my_epoch), &placement, registered, log_end, now_ms());
        self.leader.borrow_mut().follow_epoch(placed.leader_epoch);
        *self.in_sync.borrow_mut() = Some(in_sync);
        let led = self.role.replace(Role::Leader) == Role::Leader;
        self.update_high_watermark_and_isr(&**host);
        if led { RoleChange::None } else { RoleChange::BecameLeader }
    }

    /// Becomes a follower, and fails the waiting requests so that their clients find the new
    /// leader.
    fn resign(&self, host: &impl Host) {
        self.role.set(Role::Follower);
        self.tier.upload_buffer.take();
        self.currency.set(Currency::default());
        *self.in_sync.borrow_mut() = None;
        self.term.set(self.term.get() + 1);
        // Uncommitted records may be truncated now, so no wait for their commit may succeed.
        self.failures.set(self.failures.get() + 1);
        self.settled.notify();
        self.fail_produce_waiters(host, ErrorCode::NotLeaderOrFollower, None);
        self.wake_all(host);
    }

    /// Records a follower's fetch. `has` ranges from its log start offset to its fetch offset, and
    /// `fetch` identifies the request.
    pub(crate) fn on_fetched(
        &self,
        host: &impl Host,
        from: (BrokerId, i64),
        fetch: u64,
        has: Range<Offset>,
    ) -> Result<(), ErrorCode> {
        // A follower can fetch only written records, so it does not count as lagging when the
        // leader's disk is slow.
        let written = self.leader.borrow().written();
        let counted = match &mut *self.in_sync.borrow_mut() {
            Some(in_sync) => in_sync.on_fetch(from, fetch, has, written, now_ms()),
            None => return Err(ErrorCode::NotLeaderOrFollower),
        };
        let is_new = counted.map_err(|why| match why {
            // This broker's metadata may not list the new replica yet.
            NotCounted::NoReplica => ErrorCode::UnknownLeaderEpoch,
            NotCounted::OldEpoch => ErrorCode::NotLeaderOrFollower,
        })?;
        // A waiting fetch is read more than once, possibly while other fetches are being woken.
        // Only its first read updates the state.
        if is_new {
            self.update_high_watermark_and_isr(host);
        }
        Ok(())
    }

    /// Advances the high watermark as far as the followers allow, completes the waiting requests,
    /// and proposes an ISR change if one is due.
    pub(crate) fn update_high_watermark_and_isr(&self, host: &impl Host) {
        let (now_ms, lag_ms_max) = (now_ms(), host.lag_ms_max());
        let all_have = match &*self.in_sync.borrow() {
            Some(in_sync) => in_sync.replicated_offset(now_ms, lag_ms_max),
            None => return,
        };
        let advanced = self.leader.borrow_mut().on_replicated(all_have);
        self.release(host);
        self.on_advanced(host, advanced);
        let (high_watermark, written, leader_epoch) = {
            let leader = self.leader.borrow();
            (leader.high_watermark(), leader.written(), leader.epoch())
        };
        if all_have.min(high_watermark) < self.log.log_end() {
            host.watch_followers(self.id);
        }
        let proposal = match &mut *self.in_sync.borrow_mut() {
            Some(in_sync) => {
                in_sync.is_closed =
                    self.awaits_rewind.get() || self.producers.doubts.need_this_leader();
                in_sync.propose(high_watermark, written, now_ms, lag_ms_max)
            }
            None => None,
        };
        if let Some(proposal) = proposal {
            host.on_proposal(IsrProposal { id: self.id, leader_epoch, proposal });
        }
    }

    /// Runs the periodic check for slow followers and for a slow local disk. It may propose to
    /// remove a slow follower from the ISR, or to add it again.
    pub(crate) fn check_slow_replicas(&self, host: &impl Host) {
        let has_slow = self.in_sync.borrow_mut().as_mut().is_some_and(|all| {
            all.check_local_disk(&self.leader.borrow());
            all.check_slow_followers()
        });
        if has_slow {
            host.watch_followers(self.id);
        }
        self.update_high_watermark_and_isr(host);
    }

    /// Whether this leader should hand over the leadership, because its own disk delays followers
    /// that can do without it.
    pub(crate) fn should_step_down(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(|all| all.should_resign(&self.leader.borrow()))
    }

    /// Called once this replica was reported to the controller as being in the special directory
    /// `LOST`. A leader with followers then rejects appends, because the controller elects another.
    pub(crate) fn on_reported_lost(&self) {
        let mut in_sync = self.in_sync.borrow_mut();
        if let Some(in_sync) = in_sync.as_mut().filter(|all| all.has_others()) {
            in_sync.on_resigned();
        }
    }

    /// Whether this leader was reported to the controller as being in the special directory `LOST`,
    /// so that another broker may lead before the local metadata shows it.
    pub(super) fn has_stepped_down(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(InSyncReplicas::has_resigned)
    }

    /// Applies the controller's response to an ISR change, unless the leader epoch has changed
    /// since the proposal.
    pub(crate) fn on_decision(
        &self,
        host: &impl Host,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        decision: Decision,
    ) {
        if self.leader.borrow().epoch() != leader_epoch {
            return;
        }
        if let Some(in_sync) = &mut *self.in_sync.borrow_mut() {
            in_sync.on_decision(partition_epoch, decision);
        }
        self.update_high_watermark_and_isr(host);
    }

    /// Advances a follower's high watermark towards the leader's.
    pub(crate) fn on_leaders_high_watermark(&self, host: &impl Host, high_watermark: Offset) {
        if self.role.get() == Role::Follower {
            let advanced = self.leader.borrow_mut().on_replicated(high_watermark);
            self.on_advanced(host, advanced);
        }
    }

    /// Records the high watermark and log start offset that a response reports to a follower.
    /// Returns whether the response is urgent: records were deleted, or the high watermark has
    /// advanced and consumers read from followers.
    pub(crate) fn report_high_watermark(&self, host: &impl Host, to: BrokerId) -> bool {
        let high_watermark = self.leader.borrow().high_watermark();
        let mut in_sync = self.in_sync.borrow_mut();
        let is_news = in_sync
            .as_mut()
            .is_some_and(|others| others.advertise_high_watermark(to, high_watermark));
        let start = self.leader.borrow().log_start();
        let is_deleted =
            in_sync.as_mut().is_some_and(|others| others.advertise_log_start(to, start));
        is_deleted || is_news && host.has_follower_fetching()
    }

    /// Whether all followers in the ISR have reported a log start offset of at least `start`.
    pub(crate) fn isr_has_deleted_below(&self, start: Offset) -> bool {
        self.in_sync.borrow().as_ref().is_none_or(|all| all.all_begin_at(start))
    }

    /// The ISR follower with the highest log end offset, among those that can serve `from` and that
    /// `is_there` accepts.
    pub(crate) fn furthest_follower(
        &self,
        from: Offset,
        is_there: impl Fn(&BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let in_sync = self.in_sync.borrow();
        let readable = in_sync.as_ref()?.readable(from).filter(|(id, _)| is_there(id));
        readable.max_by_key(|(_, end)| *end).map(|(id, _)| id)
    }

    /// Whether this new leader's high watermark is below its log end offset at the election. The
    /// previous leader may then have reported a higher one.
    pub(crate) fn is_catching_up(&self) -> bool {
        let in_sync = self.in_sync.borrow();
        let began_at = in_sync.as_ref().map(InSyncReplicas::epoch_start_offset);
        began_at.is_some_and(|began_at| self.leader.borrow().high_watermark() < began_at)
    }
}
