//! The leader's tracking of follower progress, and the ISR changes that it proposes.
//!
//! The high watermark waits for the maximal ISR (KIP-497): a pending proposal counts for the
//! replicas that it adds, but not for those that it removes. Only one proposal is pending at a
//! time. It ends with a definite rejection or a newer partition state.

use crate::leader::Leader;
use model::{BrokerId, Offset};
use std::collections::BTreeMap;
use std::ops::Range;

/// A follower is slow once it has lacked, for so many looks, what enough others have. Looks are counted, not time: a leader
/// that stood still itself blames nobody.
pub const LOOKS_UNTIL_SLOW: u8 = 4;
/// So many looks it is kept out, unless it is needed: each return would hold up producers again.
const LOOKS_KEPT_OUT: u8 = 5 * LOOKS_UNTIL_SLOW;

/// A partition's replicas and ISR according to the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement<'a> {
    /// Grows with each change.
    pub partition_epoch: i32,
    /// All that are to have it.
    pub replicas: &'a [BrokerId],
    /// Those that have what is committed.
    pub in_sync: &'a [BrokerId],
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
    /// Its leader was elected though it was not in sync, and has not been confirmed.
    pub is_recovering: bool,
}

/// An ISR change that the leader sends to the controller in AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The state that it changes.
    pub partition_epoch: i32,
    /// Who is to be in sync, each in the epoch in which the leader saw it.
    pub in_sync: Vec<(BrokerId, i64)>,
}

/// The outcome of a proposed ISR change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The partition is so now.
    Now {
        /// Its epoch.
        partition_epoch: i32,
        /// Who is in sync.
        in_sync: Vec<BrokerId>,
    },
    /// It was surely not carried out.
    Refused,
    /// It may have been, or may be yet: metadata will tell.
    Unknown,
}

/// The reason why a follower's fetch does not count as replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotCounted {
    /// The partition is not to be there, as far as this leader knows.
    NoReplica,
    /// A broker that has begun anew since, or a client that poses as one.
    OldEpoch,
}

/// A follower's progress, as observed from its fetches.
#[derive(Clone, Debug, Default)]
struct Replica {
    /// Where its log ends; `None` before its first fetch of this leader.
    end: Option<Offset>,
    /// Where it begins.
    start: Offset,
    /// Which fetch said so last: one that waits is looked at more than once.
    fetch: u64,
    fetched_ms: u64,
    /// Where the leader's log ended at its last fetch.
    leader_end: Offset,
    /// The HighWatermark that it was told last.
    told: Offset,
    /// The log start that it is being told, and for how many more fetches.
    told_start: (Offset, u8),
    /// When it had last all that the leader had; `None`: never, as far as this leader knows.
    caught_up_ms: Option<u64>,
    /// For so many more looks it counts as slow.
    slow_for: u8,
    /// In which it fetched.
    epoch: i64,
    /// In which it is registered, unless it is fenced or about to stop.
    registered: Option<i64>,
}

/// The leader's view of one partition's ISR and followers, with at most one pending proposal.
#[derive(Debug)]
pub struct InSyncReplicas {
    me: BrokerId,
    /// The epoch in which this broker is registered.
    my_epoch: i64,
    /// Where the log ended when this leadership began.
    began_at: Offset,
    partition_epoch: i32,
    in_sync: Vec<BrokerId>,
    in_sync_min: usize,
    is_recovering: bool,
    proposed: Option<Proposal>,
    /// What enough replicas had, and how many looks ago.
    mark: (Offset, u8),
    /// Where the log ended, and for how many looks the disk here has not got there.
    owed: (Offset, u8),
    /// What followers could have at the last look, and whether that was more than at the one before.
    given: (Offset, bool),
    /// So many more times they must take something new within a look, before they count as quick.
    doubts: u8,
    /// The controller has heard that another is to lead.
    has_given_way: bool,
    /// All replicas but the leader.
    /// Boxed, for a node of the tree has room for eleven.
    others: BTreeMap<BrokerId, Box<Replica>>,
}

impl Replica {
    /// Whether it had all not long ago.
    fn is_near(&self, now_ms: u64, lag_ms_max: u64) -> bool {
        self.caught_up_ms.is_some_and(|at| now_ms.saturating_sub(at) <= lag_ms_max)
    }
}

impl InSyncReplicas {
    /// Whether a proposed change of the ISR is still undecided.
    #[must_use]
    pub fn has_proposal(&self) -> bool {
        self.proposed.is_some()
    }

    /// A leadership that begins where the log ends now. `registered` says in which epoch a broker may be in sync.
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
            began_at: log_end,
            partition_epoch: placement.partition_epoch - 1,
            in_sync: Vec::new(),
            in_sync_min: 1,
            is_recovering: false,
            proposed: None,
            mark: (Offset::ZERO, 0),
            owed: (log_end, 0),
            given: (log_end, false),
            // Who leads in another's place hands on only to who is known to be quick: all disks may be slow.
            doubts: if placement.replicas.first() == Some(&me) { 0 } else { LOOKS_UNTIL_SLOW },
            has_given_way: false,
            others: BTreeMap::new(),
        };
        replicas.on_metadata(placement, registered, now_ms);
        replicas
    }

    /// What the metadata says now. Of an older state, or the same, only who may be in sync is taken.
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
            self.has_given_way = false;
            self.others.retain(|id, _| placement.replicas.contains(id));
            for id in placement.replicas.iter().filter(|id| **id != self.me) {
                let new = Replica { epoch: -1, ..Replica::default() };
                let follower = self.others.entry(*id).or_insert_with(|| Box::new(new));
                if self.in_sync.contains(id) {
                    // It had all under the leader before, and has time to say so again.
                    follower.caught_up_ms.get_or_insert(now_ms);
                }
            }
        }
        for (id, follower) in &mut self.others {
            follower.registered = registered(*id);
        }
        assert!(!self.others.contains_key(&self.me), "nobody follows itself");
    }

    /// Replaces the ISR. The position of a removed follower is unknown until it fetches again, because its disk or its
    /// broker may have failed.
    fn set_in_sync(&mut self, in_sync: Vec<BrokerId>) {
        let before = std::mem::replace(&mut self.in_sync, in_sync);
        for gone in before.iter().filter(|id| !self.in_sync.contains(id)) {
            if let Some(follower) = self.others.get_mut(gone) {
                (follower.end, follower.caught_up_ms) = (None, None);
            }
        }
        assert!(!self.others.contains_key(&self.me), "the leader is not its own follower");
    }

    /// A follower asks for what comes behind that which it `has`. `fetch` is another number for each request. Whether that
    /// is new.
    ///
    /// # Errors
    /// It counts for nothing.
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
        // Every broker of a cluster that this one can join names its epoch (KIP-903): who names none is no follower.
        if epoch < follower.registered.unwrap_or(0) {
            return Err(NotCounted::OldEpoch);
        }
        if follower.fetch == fetch && follower.end == Some(end) {
            return Ok(false);
        }
        if end >= leader_end {
            follower.caught_up_ms = Some(now_ms);
        } else if end >= follower.leader_end && follower.end.is_some() {
            // It has all that there was when it asked last: a steady producer does not put it out of sync.
            follower.caught_up_ms = follower.caught_up_ms.max(Some(follower.fetched_ms));
        }
        (follower.end, follower.fetch, follower.epoch) = (Some(end), fetch, epoch);
        follower.start = has.start;
        follower.told_start.1 = follower.told_start.1.saturating_sub(1);
        (follower.fetched_ms, follower.leader_end) = (now_ms, leader_end);
        Ok(true)
    }

    /// A follower is told the HighWatermark. Whether that is news to it.
    pub fn tell(&mut self, to: BrokerId, high_watermark: Offset) -> bool {
        assert!(high_watermark.0 >= 0, "a HighWatermark is an offset");
        let follower = self.others.get_mut(&to);
        follower.is_some_and(|to| std::mem::replace(&mut to.told, high_watermark) < high_watermark)
    }

    /// The same of the log's start. That is news until the follower says that it begins there, for not all that is read is
    /// sent; but for a few fetches only, for its disk may refuse.
    pub fn tell_start(&mut self, to: BrokerId, start: Offset) -> bool {
        assert!(start.0 >= 0, "a log begins at an offset");
        let Some(follower) = self.others.get_mut(&to) else { return false };
        if follower.told_start.0 < start {
            follower.told_start = (start, 3);
        }
        follower.start < start && follower.told_start.1 > 0
    }

    /// Whether all that are in sync have said that they have nothing below this.
    #[must_use]
    pub fn all_begin_at(&self, start: Offset) -> bool {
        self.in_sync.iter().filter_map(|id| self.others.get(id)).all(|one| one.start >= start)
    }

    /// First offset that somebody lacks for whom the HighWatermark waits.
    #[must_use]
    pub fn all_have(&self, now_ms: u64, lag_ms_max: u64) -> Offset {
        let needed = self.in_sync_min.min(self.others.len() + 1);
        if self.in_sync.len() < needed {
            // Who leads next may be somebody else who has no more than what was committed before (KIP-966).
            return Offset::ZERO;
        }
        let counts = |(id, follower): &(&BrokerId, &Replica)| {
            let is_near = follower.registered.is_some()
                && follower.end.is_some()
                && (follower.slow_for == 0 || self.in_sync.len() <= self.followers_needed())
                && follower.is_near(now_ms, lag_ms_max);
            self.in_sync.contains(id) || self.is_proposed(**id) || is_near
        };
        assert!(needed <= self.others.len() + 1, "no more are needed than there are");
        let ends = self.followers().filter(counts);
        ends.map(|(_, follower)| follower.end.unwrap_or(Offset::ZERO))
            .min()
            .unwrap_or(Offset(i64::MAX))
    }

    /// Followers in sync that have what comes from an offset on, or will have it next, and how far each is.
    pub fn readable(&self, from: Offset) -> impl Iterator<Item = (BrokerId, Offset)> {
        let lives = |id: &BrokerId, follower: &Replica| {
            self.in_sync.contains(id) && follower.registered.is_some()
        };
        self.others.iter().filter_map(move |(id, follower)| {
            let end = follower.end.filter(|end| follower.start <= from && from <= *end)?;
            lives(id, follower).then_some((*id, end))
        })
    }

    /// Followers that must stay in sync however slow they are: the leader alone is never enough for that.
    fn followers_needed(&self) -> usize {
        self.in_sync_min.max(2) - 1
    }

    /// Looks for followers that hold up the others; to be called at even intervals. Whether any counts as slow.
    pub fn look_for_slow(&mut self) -> bool {
        let (mark, looks) = self.mark;
        assert!(looks < LOOKS_UNTIL_SLOW, "a mark is set anew once it has found somebody");
        let (mut is_waiting, mut has_slow) = (false, false);
        for (id, follower) in &mut self.others {
            let is_in_sync = self.in_sync.contains(id);
            // The high watermark also waits for a follower outside the ISR that has recently caught up.
            let is_awaited = is_in_sync || follower.caught_up_ms.is_some();
            if follower.end.unwrap_or(self.began_at) < mark && is_awaited {
                match looks + 1 < LOOKS_UNTIL_SLOW {
                    true => is_waiting = true,
                    false if is_in_sync => follower.slow_for = LOOKS_KEPT_OUT,
                    false => follower.caught_up_ms = None,
                }
            }
            has_slow |= follower.slow_for > 0;
            follower.slow_for = follower.slow_for.saturating_sub(1);
        }
        let ends = || self.in_sync.iter().filter_map(|id| self.others.get(id)?.end);
        let enough_have =
            |end: &Offset| ends().filter(|other| other >= end).count() >= self.followers_needed();
        self.mark = match is_waiting {
            true => (mark, looks + 1),
            false => (ends().filter(enough_have).max().unwrap_or(Offset::ZERO), 0),
        };
        has_slow
    }

    /// Looks whether the disk here holds up the others; to be called with `look_for_slow`.
    pub fn look_at_own_disk(&mut self, own: &Leader) {
        let (owed, looks) = self.owed;
        // What a full disk has dropped is not owed.
        self.owed = match own.reached() < owed.min(own.log_end()) {
            true => (owed, looks.saturating_add(1)),
            false => (own.log_end(), 0),
        };
        // With the disk the metadata goes on, and tells who leads.
        self.has_given_way &= self.owed.1 > 0;
        let (given, is_new) = self.given;
        self.doubts = match self.least_in_sync().unwrap_or(self.began_at) >= given {
            true => self.doubts.saturating_sub(u8::from(is_new)),
            false => LOOKS_UNTIL_SLOW,
        };
        self.given = (given.max(own.written()), own.written() > given);
        assert!(self.began_at <= self.given.0, "what was there before is nothing new");
    }

    /// Whether another is to lead: the disk here holds up followers that are quick, and enough without it.
    #[must_use]
    pub fn gives_way(&self, own: &Leader) -> bool {
        let Some(others_have) = self.least_in_sync() else { return false };
        let (owed, looks) = self.owed;
        // A disk that writes nothing leaves them nothing to be quicker with: it is given longer.
        let patience = if others_have > own.reached() { LOOKS_UNTIL_SLOW } else { LOOKS_KEPT_OUT };
        let is_slow = own.reached() < owed.min(own.log_end()) && looks >= patience;
        let are_enough = self.in_sync.len() > self.followers_needed() + 1;
        // Each of them: the controller chooses.
        let mut others = self.in_sync.iter().filter_map(|id| self.others.get(id));
        let may_lead = others.all(|one| one.registered.is_some() && one.slow_for == 0);
        let is_settled = self.proposed.is_none() && !self.has_given_way;
        is_slow && self.doubts == 0 && are_enough && may_lead && is_settled
    }

    /// The controller has heard of it.
    pub fn on_given_way(&mut self) {
        assert!(self.has_others(), "somebody else can lead");
        self.has_given_way = true;
    }

    /// Whether another leads by now, though the metadata here may not say so: that, too, can wait for the disk.
    #[must_use]
    pub fn has_given_way(&self) -> bool {
        self.has_given_way
    }

    /// What all followers in sync have; `None`: there are none, or one has not asked yet.
    fn least_in_sync(&self) -> Option<Offset> {
        let ends = self.in_sync.iter().filter_map(|id| self.others.get(id)).map(|one| one.end);
        let least = ends.min().flatten();
        assert!(least.is_none() || self.has_others(), "only followers have asked");
        least
    }

    fn is_proposed(&self, id: BrokerId) -> bool {
        let proposed = self.proposed.iter().flat_map(|proposal| &proposal.in_sync);
        proposed.into_iter().any(|(other, _)| *other == id)
    }

    fn followers(&self) -> impl Iterator<Item = (&BrokerId, &Replica)> {
        self.others.iter().map(|(id, follower)| (id, &**follower))
    }

    /// Whether there are replicas beside the leader.
    #[must_use]
    pub fn has_others(&self) -> bool {
        assert!(!self.others.contains_key(&self.me), "a leader does not follow itself");
        !self.others.is_empty()
    }

    /// Where the log ended when this leadership began: all that was committed before is below.
    #[must_use]
    pub fn began_at(&self) -> Offset {
        self.began_at
    }

    /// Who is in sync, as far as is known.
    #[must_use]
    pub fn in_sync(&self) -> &[BrokerId] {
        &self.in_sync
    }

    /// What is to be proposed now, if anything; then it is on its way until `on_decision`.
    pub fn propose(
        &mut self,
        high_watermark: Offset,
        leader_end: Offset,
        now_ms: u64,
        lag_ms_max: u64,
    ) -> Option<Proposal> {
        assert!(high_watermark <= leader_end, "what is committed is there");
        if self.proposed.is_some() {
            return None;
        }
        let me = (self.me, self.my_epoch);
        let in_sync = if self.is_recovering {
            vec![me]
        } else {
            let is_late = |follower: &Replica| {
                !follower.is_near(now_ms, lag_ms_max) && follower.end != Some(leader_end)
            };
            let is_spared = |follower: &Replica| {
                let others = self.in_sync.iter().filter_map(|id| self.others.get(id));
                let quick = others.filter(|other| other.slow_for == 0 && !is_late(other));
                follower.slow_for > 0 && quick.count() >= self.followers_needed()
            };
            let joins = |id: &BrokerId, follower: &Replica| {
                let is_there = follower.end.is_some_and(|end| end >= high_watermark.max(self.began_at))
                    // One that was there once, and is silent since, would join and leave for ever.
                    && now_ms.saturating_sub(follower.fetched_ms) <= lag_ms_max;
                let is_same = follower.registered == Some(follower.epoch);
                let may = follower.registered.is_some() && is_same && !is_spared(follower);
                !self.in_sync.contains(id) && is_there && may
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
        assert!(in_sync.contains(&me), "who leads is in sync");
        let proposal = Proposal { partition_epoch: self.partition_epoch, in_sync };
        self.proposed = Some(proposal.clone());
        Some(proposal)
    }

    /// The lowest log end offset among the followers that are fetching.
    #[must_use]
    pub fn slowest_end(&self) -> Option<Offset> {
        self.others.values().filter_map(|follower| follower.end).min()
    }

    /// What became of the proposal that was made of this state.
    pub fn on_decision(&mut self, of_partition_epoch: i32, decision: Decision) {
        let is_it = |proposal: &Proposal| proposal.partition_epoch == of_partition_epoch;
        if !self.proposed.as_ref().is_some_and(is_it) {
            // The metadata was faster.
            return;
        }
        assert!(of_partition_epoch <= self.partition_epoch, "it was proposed here");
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

    /// Broker 2 or 3 fetches from an offset.
    fn fetches(replicas: &mut InSyncReplicas, id: i32, end: i64, leader_end: i64, now_ms: u64) {
        let from = (BrokerId(id), i64::from(id) * 10);
        let fetch = now_ms * 10 + id as u64;
        replicas.on_fetch(from, fetch, Offset(0)..Offset(end), Offset(leader_end), now_ms).unwrap();
    }

    #[test]
    fn who_was_taken_out_joins_once_it_asks_again() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 100, 100, 1);
        replicas.on_metadata(&placement(6, &ALL[..2]), registered, 2);
        assert_eq!(replicas.propose(Offset(100), Offset(100), 3, LAG_MS), None, "it may be gone");
        assert_eq!(replicas.all_have(3, LAG_MS), Offset(100), "nobody waits for it");
        fetches(&mut replicas, 3, 100, 100, 4);
        let proposal = replicas.propose(Offset(100), Offset(100), 4, LAG_MS);
        assert_eq!(proposal.map(|proposal| proposal.in_sync.len()), Some(3));
    }

    #[test]
    fn the_high_watermark_waits_for_who_is_in_sync_and_for_who_may_be_soon() {
        let mut replicas = leader(&ALL[..2]);
        assert_eq!(replicas.all_have(0, LAG_MS), Offset::ZERO, "nothing is known of broker 2");
        fetches(&mut replicas, 2, 100, 120, 1);
        assert_eq!(replicas.all_have(1, LAG_MS), Offset(100));
        fetches(&mut replicas, 2, 120, 120, 2);
        assert_eq!(replicas.all_have(2, LAG_MS), Offset(120));
        fetches(&mut replicas, 3, 110, 120, 3);
        assert_eq!(replicas.all_have(3, LAG_MS), Offset(120), "broker 3 never had all");
        fetches(&mut replicas, 3, 110, 110, 4);
        assert_eq!(replicas.all_have(4, LAG_MS), Offset(110), "it comes near");
        assert_eq!(replicas.all_have(3 + 2 * LAG_MS, LAG_MS), Offset(120), "and is not any more");
        let proposal = replicas.propose(Offset(110), Offset(120), 4, LAG_MS).unwrap();
        assert_eq!(proposal.in_sync, [(BrokerId(1), 10), (BrokerId(2), 20), (BrokerId(3), 30)]);
        assert_eq!(replicas.all_have(3 + 2 * LAG_MS, LAG_MS), Offset(110), "it may be in sync now");
    }

    #[test]
    fn consumers_are_sent_to_who_is_in_sync_and_has_what_they_want() {
        let mut replicas = leader(&ALL[..2]);
        assert_eq!(replicas.readable(Offset(0)).count(), 0, "nothing is known yet");
        fetches(&mut replicas, 2, 110, 120, 1);
        fetches(&mut replicas, 3, 110, 120, 1);
        let readable = |from| replicas.readable(Offset(from)).collect::<Vec<_>>();
        assert_eq!(readable(110), [(BrokerId(2), Offset(110))], "broker 3 is not in sync");
        assert_eq!(readable(111), [], "broker 2 is not so far");
        let mut tell = |to, high_watermark| replicas.tell(BrokerId(to), Offset(high_watermark));
        assert!(tell(2, 110) && !tell(2, 110) && tell(3, 110) && tell(2, 111), "each is told once");
        assert!(!tell(9, 110), "who has no copy needs not know");
    }

    /// Who is proposed after so many more looks.
    fn after(replicas: &mut InSyncReplicas, looks: u8) -> Option<Vec<i32>> {
        for _ in 0..looks {
            replicas.look_for_slow();
        }
        let proposal = replicas.propose(Offset(100), Offset(120), 9, LAG_MS)?;
        Some(proposal.in_sync.iter().map(|(id, _)| id.0).collect())
    }

    /// Broker 2 has all, and broker 3 does not get on.
    fn with_one_behind() -> InSyncReplicas {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 120, 120, 1);
        fetches(&mut replicas, 3, 100, 120, 1);
        assert_eq!(after(&mut replicas, LOOKS_UNTIL_SLOW), None);
        replicas
    }

    #[test]
    fn who_holds_up_the_others_leaves_and_stays_out_unless_it_is_needed() {
        for is_needed in [false, true] {
            let mut replicas = with_one_behind();
            assert_eq!(after(&mut replicas, 1), Some(vec![1, 2]));
            assert_eq!(replicas.all_have(9, LAG_MS), Offset(100), "until that is decided");
            replicas
                .on_decision(5, Decision::Now { partition_epoch: 6, in_sync: ALL[..2].to_vec() });
            assert_eq!(replicas.all_have(9, LAG_MS), Offset(120));
            fetches(&mut replicas, 3, 120, 120, 8);
            assert_eq!(after(&mut replicas, 1), None);
            if is_needed {
                replicas.on_metadata(&placement(7, &ALL[..1]), registered, 9);
                assert_eq!(after(&mut replicas, 0), Some(vec![1, 3]));
            } else {
                assert_eq!(after(&mut replicas, LOOKS_KEPT_OUT), Some(vec![1, 2, 3]));
            }
        }
    }

    #[test]
    fn a_follower_that_left_the_isr_does_not_delay_the_high_watermark_again() {
        for fetches_once_more in [false, true] {
            let mut replicas = leader(&ALL);
            fetches(&mut replicas, 3, 100, 100, 0);
            fetches(&mut replicas, 2, 120, 120, 1);
            assert_eq!(after(&mut replicas, LOOKS_UNTIL_SLOW + 1), Some(vec![1, 2]));
            let in_sync = ALL[..2].to_vec();
            replicas.on_decision(5, Decision::Now { partition_epoch: 6, in_sync });
            if fetches_once_more {
                fetches(&mut replicas, 3, 120, 120, 2);
            }
            fetches(&mut replicas, 2, 150, 150, 3);
            for look in 0..2 * LOOKS_KEPT_OUT {
                replicas.look_for_slow();
                assert_eq!(replicas.all_have(9, LAG_MS), Offset(150), "at look {look}");
            }
        }
    }

    #[test]
    fn who_never_asks_a_new_leader_is_slow_too() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 120, 120, 1);
        assert_eq!(after(&mut replicas, LOOKS_UNTIL_SLOW + 1), Some(vec![1, 2]));
    }

    #[test]
    fn nobody_leaves_for_being_slow_if_too_few_would_be_left() {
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
    fn nothing_is_committed_by_too_few() {
        let mut replicas = leader(&ALL[..1]);
        assert_eq!(replicas.all_have(0, LAG_MS), Offset::ZERO);
        replicas.on_metadata(&placement(6, &ALL[..2]), registered, 0);
        fetches(&mut replicas, 2, 130, 130, 1);
        assert_eq!(replicas.all_have(1, LAG_MS), Offset(130));
    }

    #[test]
    fn who_lags_for_long_is_proposed_to_leave_and_counts_until_that_is_decided() {
        let mut replicas = leader(&ALL);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 100, 100, 1);
        // Broker 2 keeps up with a steady producer, though it never has all.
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
        assert_eq!(replicas.all_have(1500, LAG_MS), Offset(100));
        replicas.on_decision(5, Decision::Unknown);
        assert_eq!(replicas.all_have(1500, LAG_MS), Offset(100));
        replicas.on_decision(5, Decision::Now { partition_epoch: 6, in_sync: ALL[..2].to_vec() });
        assert_eq!(replicas.all_have(1500, LAG_MS), Offset(1500));
    }

    #[test]
    fn only_a_newer_state_ends_a_proposal() {
        let mut replicas = leader(&ALL[..2]);
        fetches(&mut replicas, 2, 150, 150, 1);
        fetches(&mut replicas, 3, 150, 150, 1);
        assert!(replicas.propose(Offset(150), Offset(150), 1, LAG_MS).is_some());
        // The same state once more: the proposal may be decided already.
        replicas.on_metadata(&placement(5, &ALL[..2]), registered, 1);
        fetches(&mut replicas, 2, 190, 190, 2);
        let late = 2 + 2 * LAG_MS;
        assert_eq!(replicas.all_have(late, LAG_MS), Offset(150));
        assert!(replicas.propose(Offset(150), Offset(190), 2, LAG_MS).is_none());
        replicas.on_decision(4, Decision::Refused);
        assert_eq!(replicas.all_have(late, LAG_MS), Offset(150), "that was another one");
        replicas.on_decision(5, Decision::Refused);
        assert_eq!(replicas.all_have(late, LAG_MS), Offset(190));
    }

    #[test]
    fn who_may_not_lead_is_not_proposed() {
        let mut replicas = leader(&ALL[..2]);
        fetches(&mut replicas, 2, 100, 100, 1);
        fetches(&mut replicas, 3, 99, 100, 1);
        assert!(
            replicas.propose(Offset(99), Offset(100), 1, LAG_MS).is_none(),
            "not of this epoch"
        );
        fetches(&mut replicas, 3, 100, 100, 2);
        let fenced = |id| registered(id).filter(|_| id != BrokerId(3));
        replicas.on_metadata(&placement(5, &ALL[..2]), fenced, 2);
        assert!(replicas.propose(Offset(100), Offset(100), 2, LAG_MS).is_none());
        let forged =
            replicas.on_fetch((BrokerId(3), -1), 9, Offset(0)..Offset(100), Offset(100), 2);
        assert_eq!(forged, Err(NotCounted::OldEpoch), "nor while that broker is fenced");
        let anew = |id| registered(id).map(|epoch| epoch + i64::from(id == BrokerId(3)));
        replicas.on_metadata(&placement(5, &ALL[..2]), anew, 2);
        assert!(replicas.propose(Offset(100), Offset(100), 2, LAG_MS).is_none(), "it was another");
        let old = replicas.on_fetch((BrokerId(3), 30), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(old, Err(NotCounted::OldEpoch));
        let none = replicas.on_fetch((BrokerId(3), -1), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(none, Err(NotCounted::OldEpoch));
        let stranger =
            replicas.on_fetch((BrokerId(7), 70), 9, Offset(0)..Offset(100), Offset(100), 3);
        assert_eq!(stranger, Err(NotCounted::NoReplica));
    }

    #[test]
    fn an_unclean_leader_is_confirmed_alone_first() {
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
