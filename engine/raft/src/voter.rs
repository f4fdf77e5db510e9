//! The Raft state machine of a voter or observer.
//!
//! A candidate needs the votes of a majority whose logs are no more up to date than its own. A
//! follower's fetch offset reports what it has fsynced. The leader commits the offset that a
//! majority has reached, once that includes a record of its own epoch.

use crate::role::{Follower, LeaderState, Role};
use crate::types::{
    Ask, ElectionState, LogEnd, NodeId, ReplicaKey, Settings, VoteRequest, VoteResult,
};

/// An election makes one more epoch. Who claims to be so many ahead is none of the cluster, and nobody could be elected
/// behind the last one that there is.
const EPOCHS_AHEAD_MAX: i32 = 1 << 16;

/// One node's Raft state machine. It votes at most once per epoch, provided that the caller
/// persists its `ElectionState` before sending messages.
#[derive(Clone, Debug)]
pub struct Voter {
    settings: Settings,
    /// All who vote, by the last record of its log that says so.
    voters: Vec<ReplicaKey>,
    /// Behind that record.
    voters_at: i64,
    /// Whether this node voted before it.
    has_voted: bool,
    kept: ElectionState,
    role: Role,
    /// Where its own log ends, as far as it is on the disk.
    log: LogEnd,
    /// All before it is committed; -1: not known.
    high_watermark: i64,
    /// So that two candidates do not keep each other from being elected for ever.
    chance: u64,
    /// The epoch whose leader fell silent: until then others who say that there is one may not have noticed.
    lost_in: Option<(i32, u64)>,
}

impl Voter {
    /// A voter that begins with what it kept, and with its log.
    #[must_use]
    pub fn new(
        settings: Settings,
        voters: Vec<ReplicaKey>,
        kept: ElectionState,
        log: LogEnd,
        now_ms: u64,
        seed: u64,
    ) -> Self {
        let role = Role::Unattached { until_ms: now_ms };
        let (high_watermark, chance, lost_in) = (-1, seed | 1, None);
        let mut voter = Self {
            settings,
            voters,
            voters_at: 0,
            has_voted: false,
            kept,
            role,
            log,
            high_watermark,
            chance,
            lost_in,
        };
        if !voter.is_alone() {
            // Whoever leads says so before long.
            voter.role = Role::Unattached { until_ms: now_ms + voter.a_while() };
        }
        voter
    }

    /// Its log says since this offset who votes: that counts from now on, committed or not. Changes may be taken back, as
    /// all that is not committed. `has_voted`: this node voted before that.
    pub fn set_voters(&mut self, voters: Vec<ReplicaKey>, at: i64, has_voted: bool, now_ms: u64) {
        (self.voters, self.voters_at, self.has_voted) = (voters, at, has_voted);
        let others = self.others();
        if let Role::Leader(leading) = &mut self.role {
            let known = std::mem::take(&mut leading.followers);
            let follower = |other: ReplicaKey| {
                let before = known.get(&other.id).filter(|before| before.key.is(&other));
                (other.id, before.copied().unwrap_or(Follower::new(other, now_ms)))
            };
            leading.followers = others.into_iter().map(follower).collect();
            self.advance();
        }
    }

    /// Whether it may say now that others vote: one change after the other, and the first once something of its own epoch is
    /// committed. So any two majorities that count at the same time have a voter in common.
    #[must_use]
    pub fn may_change_voters(&self) -> bool {
        let Role::Leader(leading) = &self.role else { return false };
        self.high_watermark > leading.began_at && self.high_watermark >= self.voters_at
    }

    /// Whether this leader hears of a voter. Of itself it does.
    #[must_use]
    pub fn hears(&self, voter: NodeId, now_ms: u64) -> bool {
        let Role::Leader(leading) = &self.role else { return false };
        if voter == self.settings.me.id {
            return true;
        }
        let heard = leading.followers.get(&voter).map(|follower| follower.heard_ms);
        heard.is_some_and(|heard| heard + self.lost_after() >= now_ms)
    }

    /// Whether this node votes.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.voters.iter().any(|voter| voter.is(&self.settings.me))
    }

    /// Whether it may lead. Who is to vote no more may be the only one that has the record which says so.
    fn may_stand(&self) -> bool {
        self.is_voter() || (self.has_voted && self.high_watermark < self.voters_at)
    }

    fn others(&self) -> Vec<ReplicaKey> {
        let me = &self.settings.me;
        self.voters.iter().filter(|voter| !voter.is(me)).copied().collect()
    }

    /// What is to be on the disk before any answer or ask that was made since it changed.
    #[must_use]
    pub fn kept(&self) -> ElectionState {
        self.kept
    }

    /// The latest epoch that it knows of.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.kept.epoch
    }

    /// Who leads in that epoch, as far as it knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower { leader, .. } => Some(*leader),
            Role::Leader(_) => Some(self.settings.me.id),
            Role::Unattached { .. } | Role::Candidate { .. } => None,
        }
    }

    /// Whether it leads.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// All before this offset is committed; -1: not known.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// When `on_time` is due next.
    #[must_use]
    pub fn next_ms(&self) -> u64 {
        match &self.role {
            Role::Unattached { until_ms }
            | Role::Candidate { until_ms, .. }
            | Role::Follower { until_ms, .. } => *until_ms,
            Role::Leader(leading) => {
                let heard = self.majority_of(leading.followers.values().map(|one| one.heard_ms));
                heard.map_or(u64::MAX, |heard| heard + self.lost_after())
            }
        }
    }

    fn is_alone(&self) -> bool {
        self.voters.len() == 1 && self.is_voter()
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// The value that a majority has reached, this node taken for one that has; `None`: it suffices alone.
    fn majority_of<T: Ord + Copy>(&self, others: impl Iterator<Item = T>) -> Option<T> {
        let mut others: Vec<T> = others.collect();
        others.sort_unstable_by(|a, b| b.cmp(a));
        let needed = self.majority() - usize::from(self.is_voter());
        needed.checked_sub(1).map(|place| others[place])
    }

    /// A leader that no majority has asked for so long is none any more (KAFKA-15489).
    fn lost_after(&self) -> u64 {
        self.settings.fetch_timeout_ms * 3 / 2
    }

    /// Some time that is another one at each voter.
    fn a_while(&mut self) -> u64 {
        self.chance ^= self.chance << 13;
        self.chance ^= self.chance >> 7;
        self.chance ^= self.chance << 17;
        let longest = self.settings.election_timeout_ms.max(2);
        longest / 2 + self.chance % (longest / 2)
    }

    /// Does what is due.
    pub fn on_time(&mut self, now_ms: u64) {
        if now_ms < self.next_ms() {
            return;
        }
        if matches!(self.role, Role::Follower { .. }) {
            let until_ms = now_ms + 2 * self.settings.fetch_timeout_ms;
            self.lost_in = Some((self.kept.epoch, until_ms));
        }
        match self.role {
            // Also one whose leader is silent: on trial this harms nobody.
            Role::Unattached { .. } | Role::Follower { .. } if self.may_stand() => {
                if self.is_alone() {
                    self.stand(now_ms);
                } else {
                    self.ask(true, now_ms);
                }
            }
            _ => self.role = Role::Unattached { until_ms: now_ms + self.a_while() },
        }
    }

    /// Asks everybody for their votes.
    fn ask(&mut self, is_pre_vote: bool, now_ms: u64) {
        let until_ms = now_ms + self.settings.election_timeout_ms + self.a_while();
        let own = self.is_voter().then_some((self.settings.me.id, true));
        let answers = own.into_iter().collect();
        self.role = Role::Candidate { is_pre_vote, until_ms, answers };
    }

    /// Becomes a candidate in an epoch of its own.
    fn stand(&mut self, now_ms: u64) {
        self.kept.epoch += 1;
        self.kept.voted_for = Some(self.settings.me);
        self.ask(false, now_ms);
        if self.is_alone() {
            self.lead(now_ms);
        }
    }

    fn lead(&mut self, now_ms: u64) {
        let others = self.others().into_iter();
        let followers = others.map(|one| (one.id, Follower::new(one, now_ms))).collect();
        self.role = Role::Leader(LeaderState { began_at: self.log.offset, followers });
    }

    /// What it writes in its epoch begins there: its log may end behind what the disk has.
    pub fn lead_from(&mut self, offset: i64) {
        if let Role::Leader(leading) = &mut self.role {
            leading.began_at = leading.began_at.max(offset);
        }
    }

    /// Stops leading, because it cannot or is to stop.
    pub fn resign(&mut self, now_ms: u64) {
        if self.is_leader() {
            // Others first.
            let until_ms = now_ms + self.settings.fetch_timeout_ms + self.a_while();
            self.role = Role::Unattached { until_ms };
        }
    }

    /// Takes over what another node knows: a later epoch, or who leads in this one.
    fn learn(&mut self, epoch: i32, leader: Option<NodeId>, now_ms: u64) {
        if !self.may_be(epoch) {
            return;
        }
        if epoch > self.kept.epoch {
            self.kept = ElectionState { epoch, voted_for: None };
            self.role = Role::Unattached { until_ms: now_ms + self.a_while() };
        }
        // One that is not known to vote may have been added since this log ends.
        let is_other = |id: &NodeId| *id != self.settings.me.id;
        let waits = matches!(self.role, Role::Unattached { .. } | Role::Candidate { .. });
        if let Some(leader) = leader.filter(is_other)
            && epoch == self.kept.epoch
            && !self.lost_in.is_some_and(|(lost, until_ms)| lost == epoch && now_ms < until_ms)
            && waits
        {
            let until_ms = now_ms + self.settings.fetch_timeout_ms + self.a_while() / 2;
            self.role = Role::Follower { leader, until_ms };
        }
    }

    fn may_be(&self, epoch: i32) -> bool {
        // A new node knows nothing yet.
        let known = if self.kept.epoch == 0 { i32::MAX / 2 } else { self.kept.epoch };
        epoch <= known.saturating_add(EPOCHS_AHEAD_MAX)
    }

    /// The leader itself says that it leads.
    fn hear(&mut self, leader: NodeId, epoch: i32, now_ms: u64) {
        self.lost_in = self.lost_in.filter(|(lost, _)| *lost != epoch);
        self.learn(epoch, Some(leader), now_ms);
    }

    /// What is to be asked of another voter now.
    #[must_use]
    pub fn ask_of(&self, voter: NodeId, now_ms: u64) -> Option<Ask> {
        let vote = |is_pre_vote| {
            let (candidate, epoch, log) = (self.settings.me, self.kept.epoch, self.log);
            Some(Ask::Vote(VoteRequest { candidate, epoch, log, is_pre_vote }))
        };
        match &self.role {
            Role::Candidate { is_pre_vote, answers, .. } if !answers.contains_key(&voter) => {
                vote(*is_pre_vote)
            }
            Role::Leader(leading) => {
                // One that is silent may have lost sight of its leader.
                let is_due = |one: &&Follower| {
                    !one.is_told || now_ms > one.heard_ms + self.settings.fetch_timeout_ms
                };
                let due = leading.followers.get(&voter).filter(is_due);
                due.map(|_| Ask::Follow(self.kept.epoch))
            }
            _ => None,
        }
    }

    /// Another voter wants to lead.
    pub fn on_vote(&mut self, asked: &VoteRequest, now_ms: u64) -> VoteResult {
        // The candidate may vote by a log that is longer than this one.
        if !asked.is_pre_vote {
            self.learn(asked.epoch, None, now_ms);
        }
        let is_open = match self.kept.voted_for {
            _ if asked.is_pre_vote => self.leader().is_none() && asked.epoch >= self.kept.epoch,
            Some(other) => other.is(&asked.candidate) && asked.epoch == self.kept.epoch,
            None => self.leader().is_none() && asked.epoch == self.kept.epoch,
        };
        let is_granted = is_open && asked.log >= self.log;
        if is_granted && !asked.is_pre_vote && self.kept.voted_for.is_none() {
            self.kept.voted_for = Some(asked.candidate);
            let until_ms = now_ms + self.settings.election_timeout_ms + self.a_while();
            self.role = Role::Unattached { until_ms };
        }
        VoteResult { is_granted, epoch: self.kept.epoch, leader: self.leader() }
    }

    /// A voter has answered.
    pub fn on_vote_answer(
        &mut self,
        from: NodeId,
        asked: &VoteRequest,
        answer: &VoteResult,
        now_ms: u64,
    ) {
        self.learn(answer.epoch, answer.leader, now_ms);
        let (majority, count) = (self.majority(), self.voters.len());
        let is_voter = self.voters.iter().any(|voter| voter.id == from);
        let Role::Candidate { is_pre_vote, answers, .. } = &mut self.role else { return };
        if !is_voter || asked.epoch != self.kept.epoch || asked.is_pre_vote != *is_pre_vote {
            return;
        }
        answers.insert(from, answer.is_granted);
        let granted = answers.values().filter(|is_granted| **is_granted).count();
        let refused = answers.len() - granted;
        if granted >= majority {
            if *is_pre_vote { self.stand(now_ms) } else { self.lead(now_ms) }
        } else if refused > count - majority {
            self.role = Role::Unattached { until_ms: now_ms + self.a_while() };
        }
    }

    /// A node says that it leads. Whether that can be.
    pub fn on_leader(&mut self, leader: NodeId, epoch: i32, now_ms: u64) -> bool {
        self.hear(leader, epoch, now_ms);
        epoch == self.kept.epoch && self.leader() == Some(leader)
    }

    /// The leader goes: the first of its successors need not wait.
    pub fn on_resigned(&mut self, leader: NodeId, epoch: i32, successors: &[NodeId], now_ms: u64) {
        let is_leader = epoch == self.kept.epoch && self.leader() == Some(leader);
        if is_leader && leader != self.settings.me.id {
            let is_first = successors.first() == Some(&self.settings.me.id);
            let until_ms = if is_first { now_ms } else { now_ms + self.a_while() };
            self.role = Role::Unattached { until_ms };
        }
    }

    /// The leader's process is not there: an election need not wait for its silence to last. If others still hear it, they
    /// refuse a trial.
    pub fn on_gone(&mut self, gone: NodeId, now_ms: u64) {
        let soon = now_ms + self.a_while() / 8;
        if let Role::Follower { leader, until_ms } = &mut self.role
            && *leader == gone
        {
            *until_ms = soon.min(*until_ms);
        }
    }

    /// Another node has said in which epoch it is, and who leads there. If it is this one, a voter knows now.
    pub fn on_told(&mut self, voter: NodeId, epoch: i32, leader: Option<NodeId>, now_ms: u64) {
        self.learn(epoch, leader, now_ms);
        if let Role::Leader(leading) = &mut self.role
            && epoch == self.kept.epoch
            && let Some(follower) = leading.followers.get_mut(&voter)
        {
            follower.is_told = true;
        }
    }

    /// Somebody fetches from this leader, and has all before `end` for good: its log does not part from this one there. It
    /// counts if it votes.
    pub fn on_fetch(&mut self, who: ReplicaKey, end: i64, now_ms: u64) {
        let Role::Leader(leading) = &mut self.role else { return };
        let follower = leading.followers.get_mut(&who.id);
        if let Some(follower) = follower.filter(|follower| follower.key.is(&who)) {
            (follower.end, follower.heard_ms, follower.is_told) = (Some(end), now_ms, true);
            self.advance();
        }
    }

    /// A follower's fetch was answered by the leader; -1: it does not know what is committed.
    pub fn on_fetched(&mut self, leader: NodeId, epoch: i32, high_watermark: i64, now_ms: u64) {
        self.hear(leader, epoch, now_ms);
        let until = now_ms + self.settings.fetch_timeout_ms + self.a_while() / 2;
        let Role::Follower { leader: known, until_ms } = &mut self.role else { return };
        if epoch != self.kept.epoch || *known != leader {
            return;
        }
        *until_ms = until;
        self.high_watermark = self.high_watermark.max(high_watermark.min(self.log.offset));
    }

    /// So much of the own log is on the disk now.
    pub fn on_log(&mut self, end: LogEnd) {
        // Others may have had it before this disk.
        let is_shorter = end.offset < self.log.offset;
        assert!(!is_shorter || end.offset >= self.high_watermark, "what is committed stays");
        self.log = end;
        self.advance();
    }

    /// Finds what a majority has.
    fn advance(&mut self) {
        let Role::Leader(leading) = &self.role else { return };
        let mut ends: Vec<i64> = leading.followers.values().filter_map(|one| one.end).collect();
        // The leader is one voter among others: its disk may be the slowest. One that goes has no vote.
        ends.extend(self.is_voter().then_some(self.log.offset));
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let Some(reached) = ends.get(self.majority() - 1).copied() else { return };
        if reached > leading.began_at {
            self.high_watermark = self.high_watermark.max(reached);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in figure 8 of the Raft paper: what a majority has of an epoch before may yet be overwritten.
    #[test]
    fn what_others_began_is_committed_with_something_new() {
        let [me, other, third] = [1, 2, 3].map(|id| ReplicaKey { id: NodeId(id), directory_id: 7 });
        let settings = Settings { me, election_timeout_ms: 100, fetch_timeout_ms: 200 };
        let kept = ElectionState { epoch: 2, ..ElectionState::default() };
        let log = LogEnd { epoch: 2, offset: 5 };
        let mut voter = Voter::new(settings, vec![me, other, third], kept, log, 0, 7);
        voter.on_time(voter.next_ms());
        for is_pre_vote in [true, false] {
            let Some(Ask::Vote(asked)) = voter.ask_of(other.id, 0) else {
                panic!("it wants to lead")
            };
            assert_eq!(asked.is_pre_vote, is_pre_vote);
            let answer = VoteResult { is_granted: true, epoch: asked.epoch, leader: None };
            voter.on_vote_answer(other.id, &asked, &answer, 0);
        }
        assert!(voter.is_leader() && voter.epoch() == 3);
        voter.on_fetch(other, 5, 0);
        assert_eq!(voter.high_watermark(), -1);
        voter.on_log(LogEnd { epoch: 3, offset: 6 });
        voter.on_fetch(other, 5, 0);
        assert_eq!(voter.high_watermark(), -1);
        voter.on_fetch(other, 6, 0);
        assert_eq!(voter.high_watermark(), 6);
        assert!(voter.hears(me.id, 9_999) && voter.hears(other.id, 100));
        assert!(!voter.hears(other.id, 9_999), "another disk may take its place");
        // The others may be faster than the leader's own disk.
        voter.on_fetch(other, 9, 0);
        voter.on_fetch(third, 9, 0);
        assert_eq!(voter.high_watermark(), 9);
        voter.on_log(LogEnd { epoch: 3, offset: 7 });
        // Whoever asks for the last epoch that there is wants no cluster at all.
        let last = VoteRequest {
            candidate: other,
            epoch: i32::MAX,
            log: LogEnd { epoch: i32::MAX, offset: 99 },
            is_pre_vote: false,
        };
        assert!(!voter.on_vote(&last, 0).is_granted && !voter.on_leader(other.id, i32::MAX, 0));
        assert!(voter.is_leader() && voter.epoch() == 3);
    }
}
