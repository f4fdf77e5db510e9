//! A partition that several brokers have: leading it, following, and how far those who follow are.

use crate::partitions::hosted_partition::{Host, HostedPartition, Role};
use crate::partitions::isr_proposal::IsrProposal;
use metadata::image::{MetadataImage, PartitionImage, TopicImage};
use model::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use partition::{Decision, InSyncReplicas, NotCounted, Placement};
use runtime::clock;
use std::ops::Range;
use std::rc::Rc;

/// What became of a partition's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    /// It is led here from now on.
    Began,
    /// It is led elsewhere from now on.
    Ended,
}

pub(crate) fn now_ms() -> u64 {
    clock::now().0 / 1_000_000
}

/// Who may be in sync, and in which epoch each is registered.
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

    /// Whether it waits for `copying::refill`, and neither leads nor follows until then.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.role.get() == Role::Follows
            && (self.producers.in_doubt.get() || self.is_given_up.get())
    }

    /// Whether this uncleanly elected or repaired replica must compare its log with the bucket before it leads.
    pub(crate) fn must_reconcile(&self, topic: &TopicImage, placed: &PartitionImage) -> bool {
        let is_new = self.role.get() == Role::Follows
            && self.tier.compared_in.get() != Some(placed.leader_epoch);
        let may_lack = placed.is_recovering && topic.tiering.is_enabled
            || self.tier.recorded.get().is_truncated;
        self.tier.has_store && may_lack && is_new
    }

    /// Whether it is led here, and other brokers have it, too.
    pub(crate) fn has_others(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(InSyncReplicas::has_others)
    }

    /// The number of records by which the slowest fetching follower lags this leader.
    pub(crate) fn follower_lag(&self) -> i64 {
        let slowest = self.in_sync.borrow().as_ref().and_then(InSyncReplicas::slowest_end);
        slowest.map_or(0, |end| self.leader.borrow().written().since(end).max(0))
    }

    /// Is to the partition what the cluster's metadata says.
    pub(crate) fn obey<H: Host>(
        self: &Rc<Self>,
        host: &Rc<H>,
        me: BrokerId,
        topic: &TopicImage,
        placed: &PartitionImage,
        image: &MetadataImage,
    ) -> Change {
        // Somebody else may have led in between: this leadership ends before the next begins.
        let next = self.leader.borrow().epoch().0.saturating_add(1);
        let has_missed = self.role.get() == Role::Leads && placed.leader_epoch.0 > next;
        let may_lead = !self.is_in_doubt() && !self.must_reconcile(topic, placed);
        let leads = placed.leader == me && may_lead && !has_missed;
        if !leads {
            let led = self.role.get() == Role::Leads;
            if led {
                self.resign(&**host);
            }
            return if led { Change::Ended } else { Change::None };
        }
        let is_same = self.leader.borrow().epoch() == placed.leader_epoch;
        let registered = |id| registered(image, id);
        if self.role.get() == Role::Leads && is_same {
            if let Some(in_sync) = &mut *self.in_sync.borrow_mut() {
                in_sync.on_metadata(&placement(topic, placed), registered, now_ms());
            }
            self.settle_others(&**host);
            return Change::None;
        }
        if self.log.latest_epoch().is_some_and(|latest| latest > placed.leader_epoch) {
            // What this shard sees is older than what it has copied: somebody else leads by now.
            return Change::None;
        }
        let my_epoch = image.brokers.get(&me).map_or(-1, |broker| broker.epoch);
        let (placement, log_end) = (placement(topic, placed), self.log.log_end());
        let in_sync =
            InSyncReplicas::new((me, my_epoch), &placement, registered, log_end, now_ms());
        self.leader.borrow_mut().follow_epoch(placed.leader_epoch);
        *self.in_sync.borrow_mut() = Some(in_sync);
        let led = self.role.replace(Role::Leads) == Role::Leads;
        self.settle_others(&**host);
        if led { Change::None } else { Change::Began }
    }

    /// Somebody else leads: whoever waits here is to look for the new leader.
    fn resign(&self, host: &impl Host) {
        self.role.set(Role::Follows);
        *self.in_sync.borrow_mut() = None;
        self.term.set(self.term.get() + 1);
        // What was appended may be gone soon.
        self.failures.set(self.failures.get() + 1);
        self.settled.notify();
        self.send_away(host, ErrorCode::NotLeaderOrFollower, None);
        self.wake_all(host);
    }

    /// A follower asks for what comes behind that which it `has`. `fetch` is another number for each request.
    pub(crate) fn on_fetched(
        &self,
        host: &impl Host,
        from: (BrokerId, i64),
        fetch: u64,
        has: Range<Offset>,
    ) -> Result<(), ErrorCode> {
        // It is given no more than that, and is not late for what the disk here holds back.
        let written = self.leader.borrow().written();
        let counted = match &mut *self.in_sync.borrow_mut() {
            Some(in_sync) => in_sync.on_fetch(from, fetch, has, written, now_ms()),
            None => return Err(ErrorCode::NotLeaderOrFollower),
        };
        let is_new = counted.map_err(|why| match why {
            // This broker may not have heard of it yet.
            NotCounted::NoReplica => ErrorCode::UnknownLeaderEpoch,
            NotCounted::OldEpoch => ErrorCode::NotLeaderOrFollower,
        })?;
        // A fetch that waits is read again while others are being woken.
        if is_new {
            self.settle_others(host);
        }
        Ok(())
    }

    /// Moves the HighWatermark as far as others have the log, and proposes who is in sync now.
    pub(crate) fn settle_others(&self, host: &impl Host) {
        let (now_ms, lag_ms_max) = (now_ms(), host.lag_ms_max());
        let all_have = match &*self.in_sync.borrow() {
            Some(in_sync) => in_sync.all_have(now_ms, lag_ms_max),
            None => return,
        };
        let advanced = self.leader.borrow_mut().on_others(all_have);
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
            Some(in_sync) => in_sync.propose(high_watermark, written, now_ms, lag_ms_max),
            None => None,
        };
        if let Some(proposal) = proposal {
            host.on_proposal(IsrProposal { id: self.id, leader_epoch, proposal });
        }
    }

    /// Proposes to go on without followers that hold up the others, and with them again later.
    pub(crate) fn look_for_slow(&self, host: &impl Host) {
        let has_slow = self.in_sync.borrow_mut().as_mut().is_some_and(|all| {
            all.look_at_own_disk(&self.leader.borrow());
            all.look_for_slow()
        });
        if has_slow {
            host.watch_followers(self.id);
        }
        self.settle_others(host);
    }

    /// As `InSyncReplicas::gives_way`.
    pub(crate) fn gives_way(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(|all| all.gives_way(&self.leader.borrow()))
    }

    /// The controller was told that this replica is lost.
    pub(crate) fn on_told_lost(&self) {
        let mut in_sync = self.in_sync.borrow_mut();
        if let Some(in_sync) = in_sync.as_mut().filter(|all| all.has_others()) {
            in_sync.on_given_way();
        }
    }

    /// As `InSyncReplicas::has_given_way`.
    pub(super) fn has_given_way(&self) -> bool {
        self.in_sync.borrow().as_ref().is_some_and(InSyncReplicas::has_given_way)
    }

    /// The controller has decided.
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
        self.settle_others(host);
    }

    /// The leader's HighWatermark, as it told this follower.
    pub(crate) fn on_leaders_high_watermark(&self, host: &impl Host, high_watermark: Offset) {
        if self.role.get() == Role::Follows {
            let advanced = self.leader.borrow_mut().on_others(high_watermark);
            self.on_advanced(host, advanced);
        }
    }

    /// A follower is told the HighWatermark. Whether it wants to know at once, for consumers that read there, or
    /// because records were deleted.
    pub(crate) fn tell_high_watermark(&self, host: &impl Host, to: BrokerId) -> bool {
        let high_watermark = self.leader.borrow().high_watermark();
        let mut in_sync = self.in_sync.borrow_mut();
        let is_news = in_sync.as_mut().is_some_and(|others| others.tell(to, high_watermark));
        let start = self.leader.borrow().log_start();
        let is_deleted = in_sync.as_mut().is_some_and(|others| others.tell_start(to, start));
        is_deleted || is_news && host.sends_to_followers()
    }

    /// As `InSyncReplicas::all_begin_at`.
    pub(crate) fn all_begin_at(&self, start: Offset) -> bool {
        self.in_sync.borrow().as_ref().is_none_or(|all| all.all_begin_at(start))
    }

    /// Of the followers in sync that have what comes from an offset on, and that `is_there` takes, the one that is furthest.
    pub(crate) fn furthest_follower(
        &self,
        from: Offset,
        is_there: impl Fn(&BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let in_sync = self.in_sync.borrow();
        let readable = in_sync.as_ref()?.readable(from).filter(|(id, _)| is_there(id));
        readable.max_by_key(|(_, end)| *end).map(|(id, _)| id)
    }

    /// Whether the HighWatermark is not known yet to be as far as that of the leader before.
    pub(crate) fn is_catching_up(&self) -> bool {
        let in_sync = self.in_sync.borrow();
        let began_at = in_sync.as_ref().map(InSyncReplicas::began_at);
        began_at.is_some_and(|began_at| self.leader.borrow().high_watermark() < began_at)
    }
}
