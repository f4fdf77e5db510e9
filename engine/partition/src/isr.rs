//! The leader's tracking of follower progress, and the ISR changes that it proposes.
//!
//! The high watermark waits for the maximal ISR (KIP-497): a pending proposal counts for the
//! replicas that it adds, but not for those that it removes. Only one proposal is pending at a
//! time. It ends with a definite rejection or a newer partition state.

use crate::leader::Leader;
use model::{BrokerId, Offset};
use std::collections::BTreeMap;
use std::ops::Range;

/// A follower counts as slow once, for this number of calls to `check_slow_followers`, it has
/// lacked an offset that enough other followers have. Counting calls instead of time keeps a leader
/// that was itself paused from blaming its followers.
pub const CHECKS_UNTIL_SLOW: u8 = 4;
/// A slow follower stays out of the ISR for this number of calls to `check_slow_followers`, unless
/// the ISR would be too small without it, because each return would delay producers again.
const CHECKS_KEPT_OUT: u8 = 5 * CHECKS_UNTIL_SLOW;

/// A partition's replicas and ISR according to the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement<'a> {
    /// The partition epoch, which increases with every change.
    pub partition_epoch: i32,
    /// The assigned replicas.
    pub replicas: &'a [BrokerId],
    /// The ISR.
    pub in_sync: &'a [BrokerId],
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
    /// Whether the leader was elected uncleanly and has not yet reported that it has recovered.
    pub is_recovering: bool,
}

/// An ISR change that the leader sends to the controller in AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The partition epoch on which the change is based.
    pub partition_epoch: i32,
    /// The proposed ISR, with the broker epoch that the leader knows for each member.
    pub in_sync: Vec<(BrokerId, i64)>,
}

/// The outcome of a proposed ISR change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The controller returned the partition's current state.
    Now {
        /// The current partition epoch.
        partition_epoch: i32,
        /// The current ISR.
        in_sync: Vec<BrokerId>,
    },
    /// The controller definitely did not apply the change.
    Refused,
    /// The change may have been applied, or may still be. The proposal stays pending until newer
    /// metadata arrives.
    Unknown,
}

/// The reason why a follower's fetch does not count as replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotCounted {
    /// The broker is not a follower of the partition, according to the leader's metadata.
    NoReplica,
    /// The broker epoch is stale or missing: the broker has registered again, or the sender is a
    /// client.
    OldEpoch,
}

/// A follower's progress, as observed from its fetches.
#[derive(Clone, Debug, Default)]
struct Replica {
    /// The follower's log end offset. It is `None` before the first fetch from this leader, and
    /// from a removal from the ISR until the next fetch.
    end: Option<Offset>,
    /// The follower's log start offset.
    start: Offset,
    /// The id of the last counted fetch. A delayed fetch is evaluated repeatedly but counts once.
    fetch: u64,
    fetched_ms: u64,
    /// The leader's log end offset at the follower's last fetch.
    leader_end: Offset,
    /// The high watermark that was last sent to the follower.
    sent_high_watermark: Offset,
    /// The log start offset that the leader is sending to the follower, and the number of further
    /// fetches whose responses may still announce it as a change.
    sent_log_start: (Offset, u8),
    /// When the follower last had the leader's whole log. It is `None` if that is unknown, and is
    /// reset when the follower leaves the ISR or is found slow outside it.
    caught_up_ms: Option<u64>,
    /// The number of further calls to `check_slow_followers` for which the follower counts as slow.
    slow_for: u8,
    /// The broker epoch in the follower's last fetch, or -1 before the first.
    epoch: i64,
    /// The broker epoch in the metadata, or `None` if the broker is fenced or shutting down.
    registered: Option<i64>,
}

/// An offset that a replica must reach, and the number of periodic checks at which it had not.
#[derive(Clone, Copy, Debug)]
struct Target {
    offset: Offset,
    checks: u8,
}

impl Target {
    fn new(offset: Offset) -> Self {
        Self { offset, checks: 0 }
    }
}

/// The leader's view of one partition's ISR and followers, with at most one pending proposal.
#[derive(Debug)]
pub struct InSyncReplicas {
    me: BrokerId,
    /// This broker's broker epoch.
    my_epoch: i64,
    /// The log end offset at the start of this leader epoch.
    epoch_start_offset: Offset,
    partition_epoch: i32,
    in_sync: Vec<BrokerId>,
    in_sync_min: usize,
    is_recovering: bool,
    /// Set while no follower may join, because only this leader knows of a task that it must finish.
    pub is_closed: bool,
    proposed: Option<Proposal>,
    /// An offset that enough ISR followers have reached. `check_slow_followers` chooses a new one
    /// once the other followers have reached it too, or once they are marked slow.
    follower_target: Target,
    /// An earlier log end offset that the leader's disk must reach. Once the disk has reached it,
    /// `check_local_disk` replaces it with the current log end offset.
    disk_target: Target,
    /// The offset up to which followers could fetch at the last call to `check_local_disk`, and
    /// whether it had advanced since the call before.
    fetchable: (Offset, bool),
    /// The number of further calls to `check_local_disk` at which the ISR followers must have kept
    /// up with new records before a leader with a slow disk may resign. It is reset whenever an ISR
    /// follower falls behind.
    probation_checks: u8,
    /// Whether the controller has received this leader's request to be replaced. It is cleared by a
    /// new partition epoch, or when the local disk catches up.
    has_resigned: bool,
    /// All replicas except the leader. The values are boxed because a B-tree node reserves space
    /// for eleven.
    others: BTreeMap<BrokerId, Box<Replica>>,
}

impl Replica {
    /// Whether the follower was caught up within the last `lag_ms_max`.
    fn is_recently_caught_up(&self, now_ms: u64, lag_ms_max: u64) -> bool {
        self.caught_up_ms.is_some_and(|at| now_ms.saturating_sub(at) <= lag_ms_max)
    }
}

impl InSyncReplicas {
    /// Whether a proposed change of the ISR is still undecided.
    #[must_use]
    pub fn has_proposal(&self) -> bool {
        self.proposed.is_some()
    }

    /// Creates the state for a leader epoch that starts at `log_end`. `registered` returns a
    /// broker's epoch if the broker is eligible for the ISR.
    #[must_use]
    pub fn new(
        (me, my_epoch): (BrokerId, i64),
        placement: &Placement<'_>,
        registered: impl Fn(BrokerId) -> Option<i64>,
        log_end: Offset,
        now_ms: u64,
    ) -> Self {
        let mut replicas = Self {
            me,
            my_epoch,
            epoch_start_offset: log_end,
            partition_epoch: placement.partition_epoch - 1,
            in_sync: Vec::new(),
            in_sync_min: 1,
            is_recovering: false,
            is_closed: false,
            proposed: None,
            follower_target: Target::new(Offset::ZERO),
            disk_target: Target::new(log_end),
            fetchable: (log_end, false),
            // A leader other than the preferred one resigns only to followers that have proved
            // fast, because all disks may be slow.
            probation_checks: if placement.replicas.first() == Some(&me) {
                0
            } else {
                CHECKS_UNTIL_SLOW
            },
            has_resigned: false,
            others: BTreeMap::new(),
        };
        replicas.on_metadata(placement, registered, now_ms);
        replicas
    }

    /// Applies the partition's metadata. Unless the partition epoch is newer, only
    /// `min.insync.replicas` and the broker registrations are updated.
    pub fn on_metadata(
        &mut self,
        placement: &Placement<'_>,
        registered: impl Fn(BrokerId) -> Option<i64>,
        now_ms: u64,
    ) {
        self.in_sync_min = placement.in_sync_min;
        if placement.partition_epoch > self.partition_epoch {
            self.partition_epoch = placement.partition_epoch;
            self.set_in_sync(placement.in_sync.to_vec());
            self.is_recovering = placement.is_recovering;
            self.proposed = None;
            self.has_resigned = false;
            self.others.retain(|id, _| placement.replicas.contains(id));
            for id in placement.replicas.iter().filter(|id| **id != self.me) {
                let new = Replica { epoch: -1, ..Replica::default() };
                let follower = self.others.entry(*id).or_insert_with(|| Box::new(new));
                if self.in_sync.contains(id) {
                    // An ISR member was caught up under the previous leader, so it gets a full lag
                    // interval to fetch.
                    follower.caught_up_ms.get_or_insert(now_ms);
                }
            }
        }
        for (id, follower) in &mut self.others {
            follower.registered = registered(*id);
        }
        assert!(!self.others.contains_key(&self.me), "the leader is not its own follower");
    }

    /// Replaces the ISR. The position of a removed follower is unknown until it fetches again,
    /// because its disk or its broker may have failed.
    fn set_in_sync(&mut self, in_sync: Vec<BrokerId>) {
        let before = std::mem::replace(&mut self.in_sync, in_sync);
        for gone in before.iter().filter(|id| !self.in_sync.contains(id)) {
            if let Some(follower) = self.others.get_mut(gone) {
                (follower.end, follower.caught_up_ms) = (None, None);
            }
        }
    }

    /// Records a fetch from a follower whose log covers the range `has`. `fetch` is unique for each
    /// request. Returns false if this fetch was already counted.
    ///
    /// # Errors
    /// The reason why the fetch does not count as progress.
    pub fn on_fetch(
        &mut self,
        (from, epoch): (BrokerId, i64),
        fetch: u64,
        has: Range<Offset>,
        leader_end: Offset,
        now_ms: u64,
    ) -> Result<bool, NotCounted> {
        let end = has.end;
        let follower = self.others.get_mut(&from).ok_or(NotCounted::NoReplica)?;
        // Every broker of a supported cluster sends its broker epoch (KIP-903), so a fetch without
        // one is not from a follower.
        if epoch < follower.registered.unwrap_or(0) {
            return Err(NotCounted::OldEpoch);
        }
        if follower.fetch == fetch && follower.end == Some(end) {
            return Ok(false);
        }
        if end >= leader_end {
            follower.caught_up_ms = Some(now_ms);
        } else if end >= follower.leader_end && follower.end.is_some() {
            // The follower has everything that existed at its previous fetch. This keeps it in the
            // ISR under continuous writes.
            follower.caught_up_ms = follower.caught_up_ms.max(Some(follower.fetched_ms));
        }
        (follower.end, follower.fetch, follower.epoch) = (Some(end), fetch, epoch);
        follower.start = has.start;
        follower.sent_log_start.1 = follower.sent_log_start.1.saturating_sub(1);
        (follower.fetched_ms, follower.leader_end) = (now_ms, leader_end);
        Ok(true)
    }

    /// Records the high watermark that is sent to a follower. Returns whether it is higher than the
    /// last one sent.
    pub fn advertise_high_watermark(&mut self, to: BrokerId, high_watermark: Offset) -> bool {
        assert!(high_watermark.0 >= 0, "the high watermark is not negative");
        let follower = self.others.get_mut(&to);
        follower.is_some_and(|to| {
            std::mem::replace(&mut to.sent_high_watermark, high_watermark) < high_watermark
        })
    }

    /// Returns whether a fetch response must announce the log start offset `start` to follower
    /// `to`. This holds until the follower reports that offset, because a prepared response is not
    /// always sent. It lasts at most three fetches, because the follower's disk may reject the
    /// change.
    pub fn advertise_log_start(&mut self, to: BrokerId, start: Offset) -> bool {
        assert!(start.0 >= 0, "the log start offset is not negative");
        let Some(follower) = self.others.get_mut(&to) else { return false };
        if follower.sent_log_start.0 < start {
            follower.sent_log_start = (start, 3);
        }
        follower.start < start && follower.sent_log_start.1 > 0
    }

    /// Whether every ISR follower has reported a log start offset of at least `start`.
    #[must_use]
    pub fn all_begin_at(&self, start: Offset) -> bool {
        self.in_sync.iter().filter_map(|id| self.others.get(id)).all(|one| one.start >= start)
    }

    /// The followers' bound on the high watermark: the lowest log end offset in the maximal ISR and
    /// among other eligible followers that recently caught up. It is zero while the ISR is below
    /// its minimum size.
    #[must_use]
    pub fn replicated_offset(&self, now_ms: u64, lag_ms_max: u64) -> Offset {
        let needed = self.in_sync_min.min(self.others.len() + 1);
        if self.in_sync.len() < needed {
            // Below the minimum ISR the high watermark must not advance: the next leader may be an
            // eligible replica that has only the records committed so far (KIP-966).
            return Offset::ZERO;
        }
        let counts = |(id, follower): &(&BrokerId, &Replica)| {
            let is_near = follower.registered.is_some()
                && follower.end.is_some()
                && (follower.slow_for == 0 || self.in_sync.len() <= self.followers_needed())
                && follower.is_recently_caught_up(now_ms, lag_ms_max);
            self.in_sync.contains(id) || self.is_proposed(**id) || is_near
        };
        let ends = self.followers().filter(counts);
        ends.map(|(_, follower)| follower.end.unwrap_or(Offset::ZERO))
            .min()
            .unwrap_or(Offset(i64::MAX))
    }

    /// The live ISR followers that can serve a consumer at offset `from`, each with its log end
    /// offset.
    pub fn readable(&self, from: Offset) -> impl Iterator<Item = (BrokerId, Offset)> {
        let lives = |id: &BrokerId, follower: &Replica| {
            self.in_sync.contains(id) && follower.registered.is_some()
        };
        self.others.iter().filter_map(move |(id, follower)| {
            let end = follower.end.filter(|end| follower.start <= from && from <= *end)?;
            lives(id, follower).then_some((*id, end))
        })
    }

    /// The number of followers that stay in the ISR however slow they are. Slowness never shrinks
    /// the ISR to the leader alone.
    fn followers_needed(&self) -> usize {
        self.in_sync_min.max(2) - 1
    }

    /// Detects followers that delay the high watermark. Call it at regular intervals. Returns
    /// whether any follower counts as slow.
    pub fn check_slow_followers(&mut self) -> bool {
        let Target { offset, checks } = self.follower_target;
        assert!(checks < CHECKS_UNTIL_SLOW, "the target is renewed once a follower is marked slow");
        let (mut is_waiting, mut has_slow) = (false, false);
        for (id, follower) in &mut self.others {
            let is_in_sync = self.in_sync.contains(id);
            // The high watermark also waits for a follower outside the ISR that has recently caught
            // up.
            let is_awaited = is_in_sync || follower.caught_up_ms.is_some();
            if follower.end.unwrap_or(self.epoch_start_offset) < offset && is_awaited {
                match checks + 1 < CHECKS_UNTIL_SLOW {
                    true => is_waiting = true,
                    false if is_in_sync => follower.slow_for = CHECKS_KEPT_OUT,
                    false => follower.caught_up_ms = None,
                }
            }
            has_slow |= follower.slow_for > 0;
            follower.slow_for = follower.slow_for.saturating_sub(1);
        }
        let ends = || self.in_sync.iter().filter_map(|id| self.others.get(id)?.end);
        let enough_have =
            |end: &Offset| ends().filter(|other| other >= end).count() >= self.followers_needed();
        self.follower_target = match is_waiting {
            true => Target { offset, checks: checks + 1 },
            false => Target::new(ends().filter(enough_have).max().unwrap_or(Offset::ZERO)),
        };
        has_slow
    }

    /// Tracks whether the local disk lags and whether the followers keep up. Call it together with
    /// `check_slow_followers`.
    pub fn check_local_disk(&mut self, own: &Leader) {
        let Target { offset, checks } = self.disk_target;
        // Cap the target at the log end offset, because a full disk may have dropped appends.
        self.disk_target = match own.reached() < offset.min(own.log_end()) {
            true => Target { offset, checks: checks.saturating_add(1) },
            false => Target::new(own.log_end()),
        };
        // Once the disk catches up, metadata shows who leads, so forget the resignation.
        self.has_resigned &= self.disk_target.checks > 0;
        let (fetchable, is_new) = self.fetchable;
        self.probation_checks =
            match self.least_in_sync().unwrap_or(self.epoch_start_offset) >= fetchable {
                true => self.probation_checks.saturating_sub(u8::from(is_new)),
                false => CHECKS_UNTIL_SLOW,
            };
        self.fetchable = (fetchable.max(own.written()), own.written() > fetchable);
        assert!(
            self.epoch_start_offset <= self.fetchable.0,
            "the fetchable offset is not below the epoch start offset"
        );
    }

    /// Whether the leader should resign: its disk is slow, and the ISR followers are fast and
    /// numerous enough without it.
    #[must_use]
    pub fn should_resign(&self, own: &Leader) -> bool {
        let Some(others_have) = self.least_in_sync() else { return false };
        let Target { offset, checks } = self.disk_target;
        // If the disk writes nothing, the followers cannot get ahead of it, so wait longer before
        // resigning.
        let timeout = if others_have > own.reached() { CHECKS_UNTIL_SLOW } else { CHECKS_KEPT_OUT };
        let is_slow = own.reached() < offset.min(own.log_end()) && checks >= timeout;
        let are_enough = self.in_sync.len() > self.followers_needed() + 1;
        // Every ISR follower must be fit to lead, because the controller chooses the successor.
        let mut others = self.in_sync.iter().filter_map(|id| self.others.get(id));
        let may_lead = others.all(|one| one.registered.is_some() && one.slow_for == 0);
        let is_settled = self.proposed.is_none() && !self.has_resigned;
        is_slow && self.probation_checks == 0 && are_enough && may_lead && is_settled
    }

    /// Records that the controller has received the request to replace this leader.
    pub fn on_resigned(&mut self) {
        assert!(self.has_others(), "a resigning leader has followers");
        self.has_resigned = true;
    }

    /// Whether this leader has resigned. The local metadata may not show that yet, because applying
    /// it can also wait for the slow disk.
    #[must_use]
    pub fn has_resigned(&self) -> bool {
        self.has_resigned
    }

    /// The lowest log end offset of the ISR followers, or `None` if there are none or one has not
    /// fetched yet.
    fn least_in_sync(&self) -> Option<Offset> {
        let ends = self.in_sync.iter().filter_map(|id| self.others.get(id)).map(|one| one.end);
        ends.min().flatten()
    }

    fn is_proposed(&self, id: BrokerId) -> bool {
        let proposed = self.proposed.iter().flat_map(|proposal| &proposal.in_sync);
        proposed.into_iter().any(|(other, _)| *other == id)
    }

    fn followers(&self) -> impl Iterator<Item = (&BrokerId, &Replica)> {
        self.others.iter().map(|(id, follower)| (id, &**follower))
    }

    /// Whether the partition has replicas other than the leader.
    #[must_use]
    pub fn has_others(&self) -> bool {
        assert!(!self.others.contains_key(&self.me), "a leader does not follow itself");
        !self.others.is_empty()
    }

    /// The log end offset at the start of this leader epoch. All records committed in earlier
    /// epochs are below it.
    #[must_use]
    pub fn epoch_start_offset(&self) -> Offset {
        self.epoch_start_offset
    }

    /// Lowers the epoch start offset if the disk has rejected appends from before the election. No
    /// follower could reach it otherwise. This replica never acknowledged those appends.
    pub fn on_unwritten_dropped(&mut self, log_end: Offset) {
        self.epoch_start_offset = self.epoch_start_offset.min(log_end);
    }

    /// The last known ISR, without any pending proposal.
    #[must_use]
    pub fn in_sync(&self) -> &[BrokerId] {
        &self.in_sync
    }

    /// Returns the ISR change to send to the controller, if one is due. It stays pending until
    /// `on_decision` or newer metadata resolves it.
    pub fn propose(
        &mut self,
        high_watermark: Offset,
        leader_end: Offset,
        now_ms: u64,
        lag_ms_max: u64,
    ) -> Option<Proposal> {
        assert!(
            high_watermark <= leader_end,
            "the high watermark does not exceed the log end offset"
        );
        if self.proposed.is_some() {
            return None;
        }
        let me = (self.me, self.my_epoch);
        let in_sync = if self.is_recovering {
            vec![me]
        } else {
            let is_late = |follower: &Replica| {
                !follower.is_recently_caught_up(now_ms, lag_ms_max)
                    && follower.end != Some(leader_end)
            };
            let is_spared = |follower: &Replica| {
                let others = self.in_sync.iter().filter_map(|id| self.others.get(id));
                let quick = others.filter(|other| other.slow_for == 0 && !is_late(other));
                follower.slow_for > 0 && quick.count() >= self.followers_needed()
            };
            let joins = |id: &BrokerId, follower: &Replica| {
                let is_there = follower.end.is_some_and(|end| end >= high_watermark.max(self.epoch_start_offset))
                    // Require a recent fetch. Otherwise a follower that caught up and then stopped
                    // would join and leave repeatedly.
                    && now_ms.saturating_sub(follower.fetched_ms) <= lag_ms_max;
                let is_same = follower.registered == Some(follower.epoch);
                let may = follower.registered.is_some() && is_same && !is_spared(follower);
                !self.is_closed && !self.in_sync.contains(id) && is_there && may
            };
            let some_join = self.others.iter().any(|(id, follower)| joins(id, follower));
            let stays = |(id, follower): &(&BrokerId, &Replica)| match some_join {
                true => self.in_sync.contains(id) || joins(id, follower),
                false => self.in_sync.contains(id) && !is_late(follower) && !is_spared(follower),
            };
            let epoch_of = |follower: &Replica| follower.registered.unwrap_or(-1);
            let others = self.followers().filter(stays).map(|(id, f)| (*id, epoch_of(f)));
            let in_sync: Vec<_> = std::iter::once(me).chain(others).collect();
            if in_sync.len() == self.in_sync.len() && self.in_sync.contains(&self.me) {
                return None;
            }
            in_sync
        };
        assert!(in_sync.contains(&me), "the leader is in the ISR");
        let proposal = Proposal { partition_epoch: self.partition_epoch, in_sync };
        self.proposed = Some(proposal.clone());
        Some(proposal)
    }

    /// The lowest log end offset among the followers that are fetching.
    #[must_use]
    pub fn slowest_end(&self) -> Option<Offset> {
        self.others.values().filter_map(|follower| follower.end).min()
    }

    /// Applies the outcome of the proposal that was based on `of_partition_epoch`.
    pub fn on_decision(&mut self, of_partition_epoch: i32, decision: Decision) {
        let is_it = |proposal: &Proposal| proposal.partition_epoch == of_partition_epoch;
        if !self.proposed.as_ref().is_some_and(is_it) {
            // Newer metadata has already resolved the proposal.
            return;
        }
        assert!(
            of_partition_epoch <= self.partition_epoch,
            "a proposal is based on a known partition epoch"
        );
        match decision {
            Decision::Now { partition_epoch, in_sync }
                if partition_epoch >= self.partition_epoch =>
            {
                self.partition_epoch = partition_epoch;
                self.set_in_sync(in_sync);
                (self.is_recovering, self.proposed) = (false, None);
            }
            Decision::Refused => self.proposed = None,
            Decision::Now { .. } | Decision::Unknown => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG_MS: u64 = 1000;
    const ALL: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    fn placement(partition_epoch: i32, in_sync: &[BrokerId]) -> Placement<'_> {
        Placement { partition_epoch, replicas: &ALL, in_sync, in_sync_min: 2, is_recovering: false }
    }

    fn registered(id: BrokerId) -> Option<i64> {
        Some(i64::from(id.0) * 10)
    }

    fn leader(in_sync: &[BrokerId]) -> InSyncReplicas {
        InSyncReplicas::new((BrokerId(1), 10), &placement(5, in_sync), registered, Offset(100), 0)
    }

    /// Simulates a fetch by broker 2 or 3 at offset `end`.
    fn fetches(replicas: &mut InSyncReplicas, id: i32, end: i64, leader_end: i64, now_ms: u64) {
        let from = (BrokerId(id), i64::from(id) * 10);
        let fetch = now_ms * 10 + id as u64;
        replicas.on_fetch(from, fetch, Offset(0)..Offset(end), Offset(leader_end), now_ms).unwrap();
    }

    #[test]
    fn removed_follower_rejoins_the_isr_only_after_a_new_fetch() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 100, 100, 1);
        replicas.on_metadata(&placement(6, &ALL[..2]), registered, 2);
        assert_eq!(replicas.propose(Offset(100), Offset(100), 3, LAG_MS), None, "no new fetch");
        assert_eq!(
            replicas.replicated_offset(3, LAG_MS),
            Offset(100),
            "the removed follower is not awaited"
        );
        fetches(&mut replicas, 3, 100, 100, 4);
        let proposal = replicas.propose(Offset(100), Offset(100), 4, LAG_MS);
        assert_eq!(proposal.map(|proposal| proposal.in_sync.len()), Some(3));
    }

    #[test]
    fn high_watermark_waits_for_the_isr_and_for_followers_about_to_join() {
        let mut replicas = leader(&ALL[..2]);
        assert_eq!(
            replicas.replicated_offset(0, LAG_MS),
            Offset::ZERO,
            "nothing is known of broker 2"
        );
        fetches(&mut replicas, 2, 100, 120, 1);
        assert_eq!(replicas.replicated_offset(1, LAG_MS), Offset(100));
        fetches(&mut replicas, 2, 120, 120, 2);
        assert_eq!(replicas.replicated_offset(2, LAG_MS), Offset(120));
        fetches(&mut replicas, 3, 110, 120, 3);
        assert_eq!(replicas.replicated_offset(3, LAG_MS), Offset(120), "broker 3 never caught up");
        fetches(&mut replicas, 3, 110, 110, 4);
        assert_eq!(replicas.replicated_offset(4, LAG_MS), Offset(110), "broker 3 has caught up");
        assert_eq!(
            replicas.replicated_offset(3 + 2 * LAG_MS, LAG_MS),
            Offset(120),
            "broker 3 lags again"
        );
        let proposal = replicas.propose(Offset(110), Offset(120), 4, LAG_MS).unwrap();
        assert_eq!(proposal.in_sync, [(BrokerId(1), 10), (BrokerId(2), 20), (BrokerId(3), 30)]);
        assert_eq!(
            replicas.replicated_offset(3 + 2 * LAG_MS, LAG_MS),
            Offset(110),
            "broker 3 is proposed"
        );
    }

    #[test]
    fn follower_can_serve_a_consumer_only_if_it_is_in_the_isr_and_has_the_fetch_offset() {
        let mut replicas = leader(&ALL[..2]);
        assert_eq!(replicas.readable(Offset(0)).count(), 0, "nothing is known yet");
        fetches(&mut replicas, 2, 110, 120, 1);
        fetches(&mut replicas, 3, 110, 120, 1);
        let readable = |from| replicas.readable(Offset(from)).collect::<Vec<_>>();
        assert_eq!(readable(110), [(BrokerId(2), Offset(110))], "broker 3 is not in sync");
        assert_eq!(readable(111), [], "broker 2 has not reached the offset");
        let mut report = |to, high_watermark| {
            replicas.advertise_high_watermark(BrokerId(to), Offset(high_watermark))
        };
        assert!(
            report(2, 110) && !report(2, 110) && report(3, 110) && report(2, 111),
            "each value is new once"
        );
        assert!(!report(9, 110), "broker 9 is not a replica");
    }

    /// Calls `check_slow_followers` `checks` times, and returns the ISR that is then proposed.
    fn after(replicas: &mut InSyncReplicas, checks: u8) -> Option<Vec<i32>> {
        for _ in 0..checks {
            replicas.check_slow_followers();
        }
        let proposal = replicas.propose(Offset(100), Offset(120), 9, LAG_MS)?;
        Some(proposal.in_sync.iter().map(|(id, _)| id.0).collect())
    }

    /// Creates a leader where broker 2 is caught up and broker 3 makes no progress.
    fn with_one_behind() -> InSyncReplicas {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 120, 120, 1);
        fetches(&mut replicas, 3, 100, 120, 1);
        assert_eq!(after(&mut replicas, CHECKS_UNTIL_SLOW), None);
        replicas
    }

    #[test]
    fn slow_follower_leaves_the_isr_and_stays_out_unless_needed() {
        for is_needed in [false, true] {
            let mut replicas = with_one_behind();
            assert_eq!(after(&mut replicas, 1), Some(vec![1, 2]));
            assert_eq!(
                replicas.replicated_offset(9, LAG_MS),
                Offset(100),
                "the removal is still pending"
            );
            replicas
                .on_decision(5, Decision::Now { partition_epoch: 6, in_sync: ALL[..2].to_vec() });
            assert_eq!(replicas.replicated_offset(9, LAG_MS), Offset(120));
            fetches(&mut replicas, 3, 120, 120, 8);
            assert_eq!(after(&mut replicas, 1), None);
            if is_needed {
                replicas.on_metadata(&placement(7, &ALL[..1]), registered, 9);
                assert_eq!(after(&mut replicas, 0), Some(vec![1, 3]));
            } else {
                assert_eq!(after(&mut replicas, CHECKS_KEPT_OUT), Some(vec![1, 2, 3]));
            }
        }
    }

    #[test]
    fn a_follower_that_left_the_isr_does_not_delay_the_high_watermark_again() {
        for fetches_once_more in [false, true] {
            let mut replicas = leader(&ALL);
            fetches(&mut replicas, 3, 100, 100, 0);
            fetches(&mut replicas, 2, 120, 120, 1);
            assert_eq!(after(&mut replicas, CHECKS_UNTIL_SLOW + 1), Some(vec![1, 2]));
            let in_sync = ALL[..2].to_vec();
            replicas.on_decision(5, Decision::Now { partition_epoch: 6, in_sync });
            if fetches_once_more {
                fetches(&mut replicas, 3, 120, 120, 2);
            }
            fetches(&mut replicas, 2, 150, 150, 3);
            for look in 0..2 * CHECKS_KEPT_OUT {
                replicas.check_slow_followers();
                assert_eq!(replicas.replicated_offset(9, LAG_MS), Offset(150), "at look {look}");
            }
        }
    }

    #[test]
    fn follower_that_never_fetches_from_a_new_leader_is_slow() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 120, 120, 1);
        assert_eq!(after(&mut replicas, CHECKS_UNTIL_SLOW + 1), Some(vec![1, 2]));
    }

    #[test]
    fn slow_follower_stays_if_the_isr_would_become_too_small() {
        for (in_sync, in_sync_min) in [(&ALL[..], 3), (&[ALL[0], ALL[2]], 1)] {
            let mut replicas = with_one_behind();
            replicas.on_metadata(
                &Placement { in_sync_min, ..placement(6, in_sync) },
                registered,
                2,
            );
            assert_eq!(after(&mut replicas, 1), None);
        }
    }

    #[test]
    fn high_watermark_does_not_advance_below_min_isr() {
        let mut replicas = leader(&ALL[..1]);
        assert_eq!(replicas.replicated_offset(0, LAG_MS), Offset::ZERO);
        replicas.on_metadata(&placement(6, &ALL[..2]), registered, 0);
        fetches(&mut replicas, 2, 130, 130, 1);
        assert_eq!(replicas.replicated_offset(1, LAG_MS), Offset(130));
    }

    #[test]
    fn lagging_follower_bounds_the_high_watermark_until_its_removal_is_confirmed() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 100, 100, 1);
        // Broker 2 keeps up with continuous writes, although it never reaches the log end offset.
        for now_ms in (100..=1500).step_by(100) {
            fetches(&mut replicas, 2, 100 + now_ms as i64 - 100, 100 + now_ms as i64, now_ms);
            let is_in_time = now_ms <= 1001;
            let proposal =
                replicas.propose(Offset(100), Offset(100 + now_ms as i64), now_ms, LAG_MS);
            assert_eq!(proposal.is_none(), is_in_time || now_ms > 1100, "{now_ms}");
            if let Some(proposal) = proposal {
                assert_eq!(proposal.in_sync, [(BrokerId(1), 10), (BrokerId(2), 20)]);
            }
        }
        assert_eq!(replicas.replicated_offset(1500, LAG_MS), Offset(100));
        replicas.on_decision(5, Decision::Unknown);
        assert_eq!(replicas.replicated_offset(1500, LAG_MS), Offset(100));
        replicas.on_decision(5, Decision::Now { partition_epoch: 6, in_sync: ALL[..2].to_vec() });
        assert_eq!(replicas.replicated_offset(1500, LAG_MS), Offset(1500));
    }

    #[test]
    fn isr_proposal_stays_pending_after_same_epoch_metadata_or_a_stale_rejection() {
        let mut replicas = leader(&ALL[..2]);
        fetches(&mut replicas, 2, 150, 150, 1);
        fetches(&mut replicas, 3, 150, 150, 1);
        assert!(replicas.propose(Offset(150), Offset(150), 1, LAG_MS).is_some());
        // Metadata with the same partition epoch keeps the proposal, which the controller may
        // already have applied.
        replicas.on_metadata(&placement(5, &ALL[..2]), registered, 1);
        fetches(&mut replicas, 2, 190, 190, 2);
        let late = 2 + 2 * LAG_MS;
        assert_eq!(replicas.replicated_offset(late, LAG_MS), Offset(150));
        assert!(replicas.propose(Offset(150), Offset(190), 2, LAG_MS).is_none());
        replicas.on_decision(4, Decision::Refused);
        assert_eq!(
            replicas.replicated_offset(late, LAG_MS),
            Offset(150),
            "the rejection was for another proposal"
        );
        replicas.on_decision(5, Decision::Refused);
        assert_eq!(replicas.replicated_offset(late, LAG_MS), Offset(190));
    }

    #[test]
    fn ineligible_follower_is_not_proposed_for_the_isr() {
        let mut replicas = leader(&ALL[..2]);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 99, 100, 1);
        assert!(
            replicas.propose(Offset(99), Offset(100), 1, LAG_MS).is_none(),
            "the follower is below the epoch start offset"
        );
        fetches(&mut replicas, 3, 100, 100, 2);
        let fenced = |id| registered(id).filter(|_| id != BrokerId(3));
        replicas.on_metadata(&placement(5, &ALL[..2]), fenced, 2);
        assert!(replicas.propose(Offset(100), Offset(100), 2, LAG_MS).is_none());
        let forged =
            replicas.on_fetch((BrokerId(3), -1), 9, Offset(0)..Offset(100), Offset(100), 2);
        assert_eq!(forged, Err(NotCounted::OldEpoch), "a fenced broker needs an epoch too");
        let reregistered = |id| registered(id).map(|epoch| epoch + i64::from(id == BrokerId(3)));
        replicas.on_metadata(&placement(5, &ALL[..2]), reregistered, 2);
        assert!(replicas.propose(Offset(100), Offset(100), 2, LAG_MS).is_none(), "stale epoch");
        let old = replicas.on_fetch((BrokerId(3), 30), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(old, Err(NotCounted::OldEpoch));
        let none = replicas.on_fetch((BrokerId(3), -1), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(none, Err(NotCounted::OldEpoch));
        let stranger =
            replicas.on_fetch((BrokerId(7), 70), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(stranger, Err(NotCounted::NoReplica));
    }

    #[test]
    fn recovering_leader_first_proposes_an_isr_of_itself() {
        let placement = Placement { is_recovering: true, ..placement(5, &ALL[..1]) };
        let mut replicas =
            InSyncReplicas::new((BrokerId(1), 10), &placement, registered, Offset(100), 0);
        fetches(&mut replicas, 2, 100, 100, 1);
        let proposal = replicas.propose(Offset(100), Offset(100), 1, LAG_MS).unwrap();
        assert_eq!(proposal.in_sync, [(BrokerId(1), 10)]);
        replicas.on_decision(5, Decision::Now { partition_epoch: 6, in_sync: ALL[..1].to_vec() });
        let proposal = replicas.propose(Offset(100), Offset(100), 1, LAG_MS).unwrap();
        assert_eq!(proposal.in_sync, [(BrokerId(1), 10), (BrokerId(2), 20)]);
    }
}
