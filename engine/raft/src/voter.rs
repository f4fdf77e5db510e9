//! The Raft state machine of a voter or observer.
//!
//! A candidate needs the votes of a majority whose logs are no more up to date than its own. A
//! follower's fetch offset reports what it has fsynced. The leader commits the offset that a
//! majority has reached, once that includes a record of its own epoch.

use crate::doubt::Doubt;
use crate::role::{Follower, LeaderState, Role};
use crate::types::{
    ElectionState, LogEnd, NodeId, OutboundRequest, ReplicaKey, Settings, VoteRequest, VoteResult,
};

/// The largest epoch increase that a node accepts from a peer. An election adds only one epoch, so
/// a larger jump does not come from this cluster, and adopting the last possible epoch would
/// prevent all further elections.
const EPOCHS_AHEAD_MAX: i32 = 1 << 16;
/// A voter that is unsure of its last write waits this many fetch timeouts for an absent voter.
const DOUBT_FETCH_TIMEOUTS: u64 = 15;

/// One node's Raft state machine. It votes at most once per epoch, provided that the caller
/// persists its `ElectionState` before sending messages.
#[derive(Clone, Debug)]
pub struct Voter {
    settings: Settings,
    /// The voter set from the latest voters record in the log, committed or not.
    voters: Vec<ReplicaKey>,
    /// The offset after the latest voters record in the log.
    voters_end_offset: i64,
    /// Whether this node was in the voter set that preceded the latest voters record in the log.
    was_voter: bool,
    election_state: ElectionState,
    role: Role,
    /// The end of the fsynced part of the local log.
    log: LogEnd,
    /// The offset below which all records are committed, or -1 if unknown. It never decreases.
    high_watermark: i64,
    /// The xorshift state for randomized timeouts, which keep candidates from splitting the vote
    /// repeatedly.
    random_state: u64,
    /// The epoch whose leader timed out, and a deadline. Until the deadline, the node ignores peers
    /// that report a leader for that epoch, because they may not have noticed the failure. Contact
    /// with the leader itself clears this field.
    lost_leader: Option<(i32, u64)>,
    doubt: Option<Doubt>,
}

impl Voter {
    /// Creates an unattached node from its persisted election state and the end of its log.
    #[must_use]
    pub fn new(
        settings: Settings,
        voters: Vec<ReplicaKey>,
        election_state: ElectionState,
        log: LogEnd,
        now_ms: u64,
        seed: u64,
    ) -> Self {
        let role = Role::Unattached { until_ms: now_ms };
        let (high_watermark, chance, lost_in) = (-1, seed | 1, None);
        let mut voter = Self {
            settings,
            voters,
            voters_end_offset: 0,
            was_voter: false,
            election_state,
            role,
            log,
            high_watermark,
            random_state: chance,
            lost_leader: lost_in,
            doubt: None,
        };
        if !voter.is_only_voter() {
            // Wait before starting an election, so that an existing leader can announce itself.
            voter.role = Role::Unattached { until_ms: now_ms + voter.random_backoff_ms() };
        }
        voter
    }

    /// Records that the log may lack a committed record that this node had acknowledged.
    pub fn set_unsure(&mut self, now_ms: u64) {
        let until_ms = now_ms + DOUBT_FETCH_TIMEOUTS * self.settings.fetch_timeout_ms;
        self.doubt = Some(Doubt { logs: std::collections::BTreeMap::new(), until_ms });
    }

    /// Whether the node was unsure of its log, and has neither led nor caught up with a leader since.
    #[must_use]
    pub fn is_unsure(&self) -> bool {
        self.doubt.is_some()
    }

    fn supports(&self, log: LogEnd, now_ms: u64) -> bool {
        self.doubt.as_ref().is_none_or(|doubt| doubt.allows(log, &self.others(), now_ms))
    }

    /// Installs the voter set of the record that ends at offset `at`. The set takes effect
    /// immediately, committed or not, and a truncation can revert it. `was_voter` says whether this
    /// node was in the previous set.
    pub fn set_voters(&mut self, voters: Vec<ReplicaKey>, at: i64, was_voter: bool, now_ms: u64) {
        (self.voters, self.voters_end_offset, self.was_voter) = (voters, at, was_voter);
        let others = self.others();
        if let Role::Leader(leading) = &mut self.role {
            let known = std::mem::take(&mut leading.followers);
            let follower = |other: ReplicaKey| {
                let before = known.get(&other.id).filter(|before| before.key.matches(&other));
                (other.id, before.copied().unwrap_or(Follower::new(other, now_ms)))
            };
            leading.followers = others.into_iter().map(follower).collect();
            self.advance();
        }
    }

    /// Whether this leader may append a voter change. It must have committed both a record of its
    /// own epoch and the previous change. This guarantees that any two majorities in effect at the
    /// same time share a voter.
    #[must_use]
    pub fn may_change_voters(&self) -> bool {
        let Role::Leader(leading) = &self.role else { return false };
        self.high_watermark > leading.epoch_start_offset
            && self.high_watermark >= self.voters_end_offset
    }

    /// Whether this node is the leader and `voter` has fetched within the check-quorum timeout. The
    /// leader itself always counts as reachable.
    #[must_use]
    pub fn is_reachable(&self, voter: NodeId, now_ms: u64) -> bool {
        let Role::Leader(leading) = &self.role else { return false };
        if voter == self.settings.me.id {
            return true;
        }
        let received = leading.followers.get(&voter).map(|follower| follower.last_fetch_ms);
        received.is_some_and(|received| received + self.check_quorum_timeout_ms() >= now_ms)
    }

    /// Whether this node is in the current voter set.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.voters.iter().any(|voter| voter.matches(&self.settings.me))
    }

    /// Whether this node may start an election. A removed voter may do so until its removal is
    /// committed, because it may be the only node that has the removal record.
    fn may_be_candidate(&self) -> bool {
        self.is_voter() || (self.was_voter && self.high_watermark < self.voters_end_offset)
    }

    fn others(&self) -> Vec<ReplicaKey> {
        let me = &self.settings.me;
        self.voters.iter().filter(|voter| !voter.matches(me)).copied().collect()
    }

    /// The state that the caller must fsync before it sends any request or response created since
    /// the state last changed.
    #[must_use]
    pub fn election_state(&self) -> ElectionState {
        self.election_state
    }

    /// The highest epoch that this node has seen.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.election_state.epoch
    }

    /// The leader of the current epoch, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower { leader, .. } => Some(*leader),
            Role::Leader(_) => Some(self.settings.me.id),
            Role::Unattached { .. } | Role::Candidate { .. } => None,
        }
    }

    /// Whether this node is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The offset below which all records are committed, or -1 if unknown.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The time at which `on_time` must next be called.
    #[must_use]
    pub fn next_ms(&self) -> u64 {
        match &self.role {
            Role::Unattached { until_ms }
            | Role::Candidate { until_ms, .. }
            | Role::Follower { until_ms, .. } => *until_ms,
            Role::Leader(leading) => {
                let received =
                    self.majority_of(leading.followers.values().map(|one| one.last_fetch_ms));
                received.map_or(u64::MAX, |received| received + self.check_quorum_timeout_ms())
            }
        }
    }

    fn is_only_voter(&self) -> bool {
        self.voters.len() == 1 && self.is_voter()
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Returns the highest value that a majority has reached, given the other voters' values. This
    /// node counts as having reached it if it is a voter. Returns `None` if this node alone is a
    /// majority.
    fn majority_of<T: Ord + Copy>(&self, others: impl Iterator<Item = T>) -> Option<T> {
        let mut others: Vec<T> = others.collect();
        others.sort_unstable_by(|a, b| b.cmp(a));
        let needed = self.majority() - usize::from(self.is_voter());
        needed.checked_sub(1).map(|place| others[place])
    }

    /// A leader steps down if a majority has not fetched within this timeout (KAFKA-15489).
    fn check_quorum_timeout_ms(&self) -> u64 {
        self.settings.fetch_timeout_ms * 3 / 2
    }

    /// Returns a random delay between half the election timeout and the full timeout.
    fn random_backoff_ms(&mut self) -> u64 {
        self.random_state ^= self.random_state << 13;
        self.random_state ^= self.random_state >> 7;
        self.random_state ^= self.random_state << 17;
        let longest = self.settings.election_timeout_ms.max(2);
        longest / 2 + self.random_state % (longest / 2)
    }

    /// Handles an expired timeout: starts an election, abandons one, or steps down as leader.
    pub fn on_time(&mut self, now_ms: u64) {
        if now_ms < self.next_ms() {
            return;
        }
        if matches!(self.role, Role::Follower { .. }) {
            let until_ms = now_ms + 2 * self.settings.fetch_timeout_ms;
            self.lost_leader = Some((self.election_state.epoch, until_ms));
        }
        match self.role {
            // A follower whose leader timed out also starts an election. It begins with a pre-vote,
            // which cannot disrupt a live leader.
            Role::Unattached { .. } | Role::Follower { .. } if self.may_be_candidate() => {
                if self.is_only_voter() {
                    self.start_election(now_ms);
                } else {
                    self.request_votes(true, now_ms);
                }
            }
            _ => self.role = Role::Unattached { until_ms: now_ms + self.random_backoff_ms() },
        }
    }

    /// Becomes a candidate that requests votes or pre-votes. Its own vote counts only if it is a
    /// voter.
    fn request_votes(&mut self, is_pre_vote: bool, now_ms: u64) {
        let until_ms = now_ms + self.settings.election_timeout_ms + self.random_backoff_ms();
        let own = self.is_voter().then_some((self.settings.me.id, true));
        let responses = own.into_iter().collect();
        self.role = Role::Candidate { is_pre_vote, until_ms, votes: responses };
    }

    /// Increments the epoch, votes for itself and requests binding votes.
    fn start_election(&mut self, now_ms: u64) {
        self.election_state.epoch += 1;
        self.election_state.voted_for = Some(self.settings.me);
        self.request_votes(false, now_ms);
        if self.is_only_voter() {
            self.become_leader(now_ms);
        }
    }

    fn become_leader(&mut self, now_ms: u64) {
        self.doubt = None;
        let others = self.others().into_iter();
        let followers = others.map(|one| (one.id, Follower::new(one, now_ms))).collect();
        self.role = Role::Leader(LeaderState { epoch_start_offset: self.log.offset, followers });
    }

    /// Raises the offset at which this leader's epoch starts. The log may contain records beyond
    /// the fsynced end that was known at the election.
    pub fn set_epoch_start_offset(&mut self, offset: i64) {
        if let Role::Leader(leading) = &mut self.role {
            leading.epoch_start_offset = leading.epoch_start_offset.max(offset);
        }
    }

    /// Steps down if this node is the leader, because it cannot continue or is shutting down.
    pub fn resign(&mut self, now_ms: u64) {
        if self.is_leader() {
            // Wait longer than the other voters, so that one of them is elected.
            let until_ms = now_ms + self.settings.fetch_timeout_ms + self.random_backoff_ms();
            self.role = Role::Unattached { until_ms };
        }
    }

    /// Adopts a higher epoch, or the leader of the current epoch, from a peer's message.
    fn observe_epoch(&mut self, epoch: i32, leader: Option<NodeId>, now_ms: u64) {
        if !self.is_plausible_epoch(epoch) {
            return;
        }
        if epoch > self.election_state.epoch {
            self.election_state = ElectionState { epoch, voted_for: None };
            self.role = Role::Unattached { until_ms: now_ms + self.random_backoff_ms() };
        }
        // Accept a leader outside the known voter set: it may have been added after the end of this
        // log.
        let is_other = |id: &NodeId| *id != self.settings.me.id;
        let waits = matches!(self.role, Role::Unattached { .. } | Role::Candidate { .. });
        if let Some(leader) = leader.filter(is_other)
            && epoch == self.election_state.epoch
            && !self.lost_leader.is_some_and(|(lost, until_ms)| lost == epoch && now_ms < until_ms)
            && waits
        {
            let until_ms = now_ms + self.settings.fetch_timeout_ms + self.random_backoff_ms() / 2;
            self.role = Role::Follower { leader, until_ms };
        }
    }

    fn is_plausible_epoch(&self, epoch: i32) -> bool {
        // A new node accepts a much wider range. It may have learned an epoch from a quorum without
        // a leader, whose recovery then skips many epochs, so only its empty log identifies it.
        let floor = if self.log.offset == 0 { i32::MAX / 2 } else { 0 };
        let known = self.election_state.epoch.max(floor);
        epoch <= known.saturating_add(EPOCHS_AHEAD_MAX)
    }

    /// Adopts `epoch` and `leader` from a message that the leader itself sent. If that leader had
    /// timed out in this epoch, the node accepts it again.
    fn observe_leader(&mut self, leader: NodeId, epoch: i32, now_ms: u64) {
        self.lost_leader = self.lost_leader.filter(|(lost, _)| *lost != epoch);
        self.observe_epoch(epoch, Some(leader), now_ms);
    }

    /// Returns the request that is currently due to `voter`, if any.
    #[must_use]
    pub fn request_for(&self, voter: NodeId, now_ms: u64) -> Option<OutboundRequest> {
        let vote = |is_pre_vote| {
            let (candidate, epoch, log) = (self.settings.me, self.election_state.epoch, self.log);
            Some(OutboundRequest::Vote(VoteRequest { candidate, epoch, log, is_pre_vote }))
        };
        match &self.role {
            Role::Candidate { is_pre_vote, votes: responses, .. }
                if !responses.contains_key(&voter) =>
            {
                vote(*is_pre_vote)
            }
            Role::Leader(leading) => {
                // Announce the epoch again to a voter that stopped fetching: it may have lost track
                // of the leader.
                let is_due = |one: &&Follower| {
                    !one.has_acknowledged
                        || now_ms > one.last_fetch_ms + self.settings.fetch_timeout_ms
                };
                let due = leading.followers.get(&voter).filter(is_due);
                due.map(|_| OutboundRequest::BeginQuorumEpoch(self.election_state.epoch))
            }
            _ => None,
        }
    }

    /// Handles a Vote request. The vote is granted only if the candidate's log is at least as up to
    /// date as the local log.
    pub fn on_vote(&mut self, request: &VoteRequest, now_ms: u64) -> VoteResult {
        // The candidate need not be in the local voter set: its longer log may contain a newer set.
        if !request.is_pre_vote {
            self.observe_epoch(request.epoch, None, now_ms);
        }
        let is_open = match self.election_state.voted_for {
            _ if request.is_pre_vote => {
                self.leader().is_none() && request.epoch >= self.election_state.epoch
            }
            Some(other) => {
                other.matches(&request.candidate) && request.epoch == self.election_state.epoch
            }
            None => self.leader().is_none() && request.epoch == self.election_state.epoch,
        };
        if let Some(doubt) = &mut self.doubt {
            doubt.logs.insert(request.candidate.id, request.log);
        }
        let is_open = is_open && self.supports(request.log, now_ms);
        let is_granted = is_open && request.log >= self.log;
        if is_granted && !request.is_pre_vote && self.election_state.voted_for.is_none() {
            self.election_state.voted_for = Some(request.candidate);
            let until_ms = now_ms + self.settings.election_timeout_ms + self.random_backoff_ms();
            self.role = Role::Unattached { until_ms };
        }
        VoteResult { is_granted, epoch: self.election_state.epoch, leader: self.leader() }
    }

    /// Handles the response of voter `from` to a Vote request.
    pub fn on_vote_response(
        &mut self,
        from: NodeId,
        request: &VoteRequest,
        response: &VoteResult,
        now_ms: u64,
    ) {
        self.observe_epoch(response.epoch, response.leader, now_ms);
        // An unsure candidate does not count its own pre-vote, unless its log is the longest.
        let abstains = request.is_pre_vote && !self.supports(self.log, now_ms);
        let count = self.voters.len();
        let majority = count.min(self.majority() + usize::from(abstains));
        let is_voter = self.voters.iter().any(|voter| voter.id == from);
        let Role::Candidate { is_pre_vote, votes: responses, .. } = &mut self.role else { return };
        if !is_voter
            || request.epoch != self.election_state.epoch
            || request.is_pre_vote != *is_pre_vote
        {
            return;
        }
        responses.insert(from, response.is_granted);
        let granted = responses.values().filter(|is_granted| **is_granted).count();
        let refused = responses.len() - granted;
        if granted >= majority {
            if *is_pre_vote { self.start_election(now_ms) } else { self.become_leader(now_ms) }
        } else if refused > count - majority {
            self.role = Role::Unattached { until_ms: now_ms + self.random_backoff_ms() };
        }
    }

    /// Handles BeginQuorumEpoch. Returns whether this node now accepts `leader` as the leader of
    /// `epoch`.
    pub fn on_leader(&mut self, leader: NodeId, epoch: i32, now_ms: u64) -> bool {
        self.observe_leader(leader, epoch, now_ms);
        epoch == self.election_state.epoch && self.leader() == Some(leader)
    }

    /// Handles EndQuorumEpoch. The first preferred successor starts an election immediately, and
    /// the other nodes back off.
    pub fn on_resigned(&mut self, leader: NodeId, epoch: i32, successors: &[NodeId], now_ms: u64) {
        let is_leader = epoch == self.election_state.epoch && self.leader() == Some(leader);
        if is_leader && leader != self.settings.me.id {
            let is_first = successors.first() == Some(&self.settings.me.id);
            let until_ms = if is_first { now_ms } else { now_ms + self.random_backoff_ms() };
            self.role = Role::Unattached { until_ms };
        }
    }

    /// Shortens the fetch timeout when the leader's process is known to have exited. If the other
    /// voters can still reach the leader, they reject the pre-vote.
    pub fn on_peer_exited(&mut self, gone: NodeId, now_ms: u64) {
        let soon = now_ms + self.random_backoff_ms() / 8;
        if let Role::Follower { leader, until_ms } = &mut self.role
            && *leader == gone
        {
            *until_ms = soon.min(*until_ms);
        }
    }

    /// Handles a peer's report of its epoch and leader. If this node leads that epoch, the peer has
    /// acknowledged it.
    pub fn on_peer_epoch(
        &mut self,
        voter: NodeId,
        epoch: i32,
        leader: Option<NodeId>,
        now_ms: u64,
    ) {
        self.observe_epoch(epoch, leader, now_ms);
        if let Role::Leader(leading) = &mut self.role
            && epoch == self.election_state.epoch
            && let Some(follower) = leading.followers.get_mut(&voter)
        {
            follower.has_acknowledged = true;
        }
    }

    /// Records on the leader that a replica has fsynced all records below `end`. The caller must
    /// have checked that the replica's log does not diverge. Only voters count towards the high
    /// watermark.
    pub fn on_fetch(&mut self, replica: ReplicaKey, end: i64, now_ms: u64) {
        let Role::Leader(leading) = &mut self.role else { return };
        let follower = leading.followers.get_mut(&replica.id);
        if let Some(follower) = follower.filter(|follower| follower.key.matches(&replica)) {
            (follower.end, follower.last_fetch_ms, follower.has_acknowledged) =
                (Some(end), now_ms, true);
            self.advance();
        }
    }

    /// Handles a successful fetch response: resets the fetch timeout and adopts the leader's high
    /// watermark (-1 if unknown), up to the fsynced end of the local log.
    pub fn on_fetched(&mut self, leader: NodeId, epoch: i32, high_watermark: i64, now_ms: u64) {
        self.observe_leader(leader, epoch, now_ms);
        let until = now_ms + self.settings.fetch_timeout_ms + self.random_backoff_ms() / 2;
        let Role::Follower { leader: known, until_ms } = &mut self.role else { return };
        if epoch != self.election_state.epoch || *known != leader {
            return;
        }
        *until_ms = until;
        self.doubt.take_if(|_| {
            self.log.epoch == epoch && (0..=self.log.offset).contains(&high_watermark)
        });
        self.high_watermark = self.high_watermark.max(high_watermark.min(self.log.offset));
    }

    /// Records the new fsynced end of the local log, after an fsync or a truncation.
    pub fn on_log(&mut self, end: LogEnd) {
        // The high watermark can exceed the local end if the followers fsynced first, so check it
        // only on truncation.
        let is_shorter = end.offset < self.log.offset;
        assert!(
            !is_shorter || end.offset >= self.high_watermark,
            "committed records are never truncated"
        );
        self.log = end;
        self.advance();
    }

    /// Advances the leader's high watermark to the offset that a majority has fsynced, if that
    /// includes a record of the current epoch.
    fn advance(&mut self) {
        let Role::Leader(leading) = &self.role else { return };
        let mut ends: Vec<i64> = leading.followers.values().filter_map(|one| one.end).collect();
        // The leader counts like any other voter, and its disk may be the slowest. A removed leader
        // does not count.
        ends.extend(self.is_voter().then_some(self.log.offset));
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let Some(reached) = ends.get(self.majority() - 1).copied() else { return };
        if reached > leading.epoch_start_offset {
            self.high_watermark = self.high_watermark.max(reached);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Figure 8 of the Raft paper: a record of an earlier epoch can be overwritten even if a
    /// majority has it.
    #[test]
    fn earlier_epoch_records_commit_only_with_a_record_of_the_current_epoch() {
        let [me, other, third] = [1, 2, 3].map(|id| ReplicaKey { id: NodeId(id), directory_id: 7 });
        let settings = Settings { me, election_timeout_ms: 100, fetch_timeout_ms: 200 };
        let kept = ElectionState { epoch: 2, ..ElectionState::default() };
        let log = LogEnd { epoch: 2, offset: 5 };
        let mut voter = Voter::new(settings, vec![me, other, third], kept, log, 0, 7);
        voter.on_time(voter.next_ms());
        for is_pre_vote in [true, false] {
            let Some(OutboundRequest::Vote(request)) = voter.request_for(other.id, 0) else {
                panic!("the node is a candidate")
            };
            assert_eq!(request.is_pre_vote, is_pre_vote);
            let response = VoteResult { is_granted: true, epoch: request.epoch, leader: None };
            voter.on_vote_response(other.id, &request, &response, 0);
        }
        assert!(voter.is_leader() && voter.epoch() == 3);
        voter.on_fetch(other, 5, 0);
        assert_eq!(voter.high_watermark(), -1);
        voter.on_log(LogEnd { epoch: 3, offset: 6 });
        voter.on_fetch(other, 5, 0);
        assert_eq!(voter.high_watermark(), -1);
        voter.on_fetch(other, 6, 0);
        assert_eq!(voter.high_watermark(), 6);
        assert!(voter.is_reachable(me.id, 9_999) && voter.is_reachable(other.id, 100));
        assert!(
            !voter.is_reachable(other.id, 9_999),
            "a voter that stopped fetching is unreachable"
        );
        // The followers may fsync before the leader does.
        voter.on_fetch(other, 9, 0);
        voter.on_fetch(third, 9, 0);
        assert_eq!(voter.high_watermark(), 9);
        voter.on_log(LogEnd { epoch: 3, offset: 7 });
        // A request with the last possible epoch is ignored, because no election could follow it.
        let last = VoteRequest {
            candidate: other,
            epoch: i32::MAX,
            log: LogEnd { epoch: i32::MAX, offset: 99 },
            is_pre_vote: false,
        };
        assert!(!voter.on_vote(&last, 0).is_granted && !voter.on_leader(other.id, i32::MAX, 0));
        assert!(voter.is_leader() && voter.epoch() == 3);
    }

    #[test]
    fn only_a_node_with_an_empty_log_follows_the_epoch_jump_of_a_recovered_quorum() {
        let [me, survivor] = [1, 2].map(|id| ReplicaKey { id: NodeId(id), directory_id: 7 });
        for (log, expected) in [(LogEnd::default(), 100_000), (LogEnd { epoch: 1, offset: 5 }, 1)] {
            let settings = Settings { me, election_timeout_ms: 100, fetch_timeout_ms: 200 };
            let state = ElectionState { epoch: 1, voted_for: None };
            let mut voter = Voter::new(settings, vec![survivor], state, log, 0, 7);
            for epoch in [100_000, i32::MAX] {
                voter.on_peer_epoch(survivor.id, epoch, Some(survivor.id), 0);
                assert_eq!(voter.epoch(), expected);
            }
        }
    }

    #[test]
    fn unsure_voter_supports_only_the_longest_log_until_it_has_caught_up() {
        let [me, short, long] = [1, 2, 3].map(|id| ReplicaKey { id: NodeId(id), directory_id: 7 });
        let settings = Settings { me, election_timeout_ms: 100, fetch_timeout_ms: 200 };
        let (kept, log) =
            (ElectionState { epoch: 2, voted_for: None }, LogEnd { epoch: 2, offset: 5 });
        let mut voter = Voter::new(settings, vec![me, short, long], kept, log, 0, 7);
        voter.set_unsure(0);
        let request = |candidate, offset| VoteRequest {
            candidate,
            epoch: 2,
            log: LogEnd { offset, ..log },
            is_pre_vote: true,
        };
        // Only `long` still has the record at offset 5, which this voter had acknowledged.
        assert!(!voter.on_vote(&request(short, 5), 0).is_granted);
        assert!(voter.clone().on_vote(&request(short, 5), 3_000).is_granted, "`long` stays away");
        voter.on_time(voter.next_ms());
        let granted = VoteResult { is_granted: true, epoch: 2, leader: None };
        voter.on_vote_response(short.id, &request(me, 5), &granted, 100);
        assert_eq!(voter.epoch(), 2, "its own log does not win a pre-vote");
        assert!(voter.on_vote(&request(long, 6), 100).is_granted);
        assert!(!voter.on_vote(&request(short, 5), 100).is_granted);
        voter.on_fetched(long.id, 3, 5, 200);
        assert!(voter.is_unsure());
        voter.on_log(LogEnd { epoch: 3, offset: 7 });
        voter.on_fetched(long.id, 3, 7, 200);
        assert!(!voter.is_unsure());
    }
}
