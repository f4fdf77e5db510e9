//! Simulates quorums with delayed, lost and duplicated messages, crashes, disk losses and voter
//! changes. Checks that each epoch has at most one leader and that committed entries never change.

use raft::{
    ElectionState, LogEnd, NodeId, OutboundRequest, ReplicaKey, Settings, VoteRequest, VoteResult,
    Voter,
};
use std::collections::BTreeMap;
use testkit::seeds::run_seeds;

/// The duration of a run's faulty phase. A fault-free phase of `QUIET_MS` follows.
const FAULTY_MS: u64 = 20_000;
const QUIET_MS: u64 = 8_000;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 33) % bound
    }
}

/// A log entry.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    epoch: i32,
    /// The new voter set, if this entry changes it.
    voters: Option<Vec<ReplicaKey>>,
}

#[derive(Clone)]
enum Packet {
    /// A Vote request, addressed to one replica key.
    Vote(ReplicaKey, VoteRequest),
    VoteResponse(VoteRequest, VoteResult),
    BeginQuorumEpoch(i32),
    CurrentLeader(i32, Option<NodeId>),
    /// A request for the current leader.
    FindLeader,
    Fetch {
        number: u64,
        epoch: i32,
        end: LogEnd,
        replica: ReplicaKey,
    },
    /// A fetch response with the entries from an offset. A diverging log gets `Diverging` instead.
    Fetched {
        number: u64,
        epoch: i32,
        high_watermark: i64,
        from: usize,
        entries: Vec<Entry>,
    },
    Diverging {
        number: u64,
        epoch: i32,
        end: usize,
    },
}

struct Node {
    voter: Voter,
    disk: u128,
    log: Vec<Entry>,
    /// The voter set that applies while the log has no voters entry.
    first_voters: Vec<ReplicaKey>,
    /// The last fetch offset of each replica that fetched from this node.
    seen: BTreeMap<ReplicaKey, usize>,
    /// The last epoch in which this node appended as leader.
    leads: i32,
    fetched_ms: u64,
    /// The number of the outstanding fetch. Responses to other fetches are ignored.
    fetch: u64,
}

struct Run {
    random: Random,
    nodes: Vec<Node>,
    /// The packets in flight: arrival time, sender, receiver and content.
    packets: Vec<(u64, usize, usize, Packet)>,
    now_ms: u64,
    committed: Vec<Entry>,
    leaders: BTreeMap<i32, usize>,
    /// The number of voter changes so far.
    changes: usize,
    /// A leader attempts a voter change once in this number of simulated milliseconds, on average.
    changes_every: u64,
    is_quiet: bool,
}

fn end_of(log: &[Entry]) -> LogEnd {
    LogEnd { epoch: log.last().map_or(0, |entry| entry.epoch), offset: log.len() as i64 }
}

impl Node {
    fn key(&self, me: usize) -> ReplicaKey {
        ReplicaKey { id: id(me), directory_id: self.disk }
    }

    /// Returns the voter set that the log below offset `end` defines, and the offset after the log
    /// entry that holds this set.
    fn voters_at(&self, end: usize) -> (Vec<ReplicaKey>, usize) {
        let last = self.log[..end].iter().enumerate().rev().find_map(|(at, entry)| {
            let voters = entry.voters.clone()?;
            Some((voters, at + 1))
        });
        last.unwrap_or_else(|| (self.first_voters.clone(), 0))
    }

    fn voters(&self) -> (Vec<ReplicaKey>, usize) {
        self.voters_at(self.log.len())
    }

    /// Reports the changed log to the state machine as fsynced.
    fn log_changed(&mut self, me: usize, now_ms: u64) {
        let (voters, at) = self.voters();
        let (before, _) = self.voters_at(at.saturating_sub(1));
        let has_voted = before.contains(&self.key(me));
        self.voter.set_voters(voters, at as i64, has_voted, now_ms);
        self.voter.on_log(end_of(&self.log));
    }
}

fn id(node: usize) -> NodeId {
    NodeId(node as i32)
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let count = [1, 3, 3, 4, 5][random.below(5) as usize];
        let changes_every = [100, 20][random.below(2) as usize];
        let mut run = Self {
            changes_every,
            random,
            nodes: Vec::new(),
            packets: Vec::new(),
            now_ms: 0,
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            changes: 0,
            is_quiet: false,
        };
        let first: Vec<_> =
            (0..count).map(|node| ReplicaKey { id: id(node), directory_id: 1 }).collect();
        // The extra nodes start as observers and can become voters later.
        for node in 0..count + run.random.below(3) as usize {
            let voter = run.voter(node, 1, &first, ElectionState::default(), &[]);
            run.nodes.push(Node {
                voter,
                disk: 1,
                log: Vec::new(),
                first_voters: first.clone(),
                seen: BTreeMap::new(),
                leads: 0,
                fetched_ms: 0,
                fetch: 0,
            });
        }
        run
    }

    fn voter(
        &mut self,
        node: usize,
        disk: u128,
        voters: &[ReplicaKey],
        kept: ElectionState,
        log: &[Entry],
    ) -> Voter {
        let settings = Settings {
            me: ReplicaKey { id: id(node), directory_id: disk },
            election_timeout_ms: 100,
            fetch_timeout_ms: 200,
        };
        let seed = self.random.below(u64::MAX >> 33);
        Voter::new(settings, voters.to_vec(), kept, end_of(log), self.now_ms, seed)
    }

    fn send(&mut self, from: usize, to: usize, packet: Packet) {
        let copies =
            if self.is_quiet { 1 } else { [0, 1, 1, 1, 1, 2][self.random.below(6) as usize] };
        for _ in 0..copies {
            let late = if !self.is_quiet && self.random.below(20) == 0 { 2_000 } else { 10 };
            let at = self.now_ms + 1 + self.random.below(late);
            self.packets.push((at, from, to, packet.clone()));
        }
    }

    /// Whether node `lost` can lose its disk safely: in every node's voter set, the remaining
    /// voters form a majority, and those that lack committed entries do not.
    fn can_lose(&self, lost: usize) -> bool {
        self.nodes.iter().all(|view| {
            let (voters, _) = view.voters();
            let majority = voters.len() / 2 + 1;
            let vote =
                |node: &(usize, &Node)| node.0 != lost && voters.contains(&node.1.key(node.0));
            let others = self.nodes.iter().enumerate().filter(vote);
            let (mut able, mut whole) = (0, 0);
            for (_, node) in others {
                able += 1;
                whole += usize::from(node.log.len() >= self.committed.len());
            }
            able >= majority && able - whole < majority
        })
    }

    /// Crashes a node and restarts it with its persisted state, or with an empty disk.
    fn stop(&mut self, at: usize) {
        let is_wiped = self.random.below(3) == 0 && self.can_lose(at);
        let now = self.now_ms;
        let mut kept = self.nodes[at].voter.election_state();
        if is_wiped {
            let first_voters = self.nodes[(at + 1) % self.nodes.len()].voters().0;
            let node = &mut self.nodes[at];
            node.log.clear();
            (node.disk, node.first_voters, kept) =
                (node.disk + 1, first_voters, ElectionState::default());
        }
        let (disk, log) = (self.nodes[at].disk, self.nodes[at].log.clone());
        let first = self.nodes[at].first_voters.clone();
        self.nodes[at].voter = self.voter(at, disk, &first, kept, &log);
        self.nodes[at].log_changed(at, now);
        (self.nodes[at].leads, self.nodes[at].fetch) = (0, 0);
    }

    /// Returns the new voter set that leader `me` should append, if any. A voter whose disk was
    /// lost is removed first. Otherwise a caught-up observer is added, or a random voter is
    /// removed.
    fn change(&mut self, me: usize) -> Option<Vec<ReplicaKey>> {
        let node = &self.nodes[me];
        let (mut voters, _) = node.voters();
        let is_gone =
            |voter: &ReplicaKey| self.nodes[voter.id.0 as usize].disk != voter.directory_id;
        if !node.voter.may_change_voters() {
            return None;
        }
        if let Some(gone) = voters.iter().position(is_gone) {
            voters.remove(gone);
            return Some(voters);
        }
        let new = self.nodes.iter().enumerate().map(|(at, node)| node.key(at)).find(|key| {
            let has_all = node.seen.get(key).is_some_and(|end| end + 5 >= node.log.len());
            has_all && !voters.contains(key)
        });
        let may_go = !self.is_quiet && voters.len() > 1;
        match new {
            Some(new) => voters.push(new),
            None if may_go => {
                let gone = self.random.below(voters.len() as u64) as usize;
                voters.remove(gone);
            }
            None => return None,
        }
        Some(voters)
    }

    fn tick(&mut self) {
        self.now_ms += 1;
        let now = self.now_ms;
        let due: Vec<_> = {
            let (due, later) =
                std::mem::take(&mut self.packets).into_iter().partition(|p| p.0 <= now);
            self.packets = later;
            due
        };
        for (_, from, to, packet) in due {
            self.receive(from, to, packet);
        }
        for node in 0..self.nodes.len() {
            self.nodes[node].voter.on_time(now);
            self.act(node);
        }
        if !self.is_quiet && self.random.below(300) == 0 {
            let node = self.random.below(self.nodes.len() as u64) as usize;
            self.stop(node);
        }
    }

    fn act(&mut self, me: usize) {
        let (now, count) = (self.now_ms, self.nodes.len());
        let voters =
            (self.random.below(self.changes_every) == 0).then(|| self.change(me)).flatten();
        let voter = &self.nodes[me].voter;
        let (epoch, leads) = (voter.epoch(), voter.is_leader());
        if leads {
            let before = self.leaders.insert(epoch, me);
            assert!(before.is_none_or(|before| before == me), "two nodes lead epoch {epoch}");
            let is_new = self.nodes[me].leads != epoch;
            if is_new || voters.is_some() || self.random.below(20) == 0 {
                self.changes += usize::from(voters.is_some());
                let node = &mut self.nodes[me];
                if is_new {
                    node.seen.clear();
                }
                (node.leads, node.fetch) = (epoch, 0);
                node.log.push(Entry { epoch, voters });
                node.log_changed(me, now);
            }
            let node = &mut self.nodes[me];
            if !node.voter.is_voter() && node.voter.may_change_voters() {
                // The leader's own removal is committed, so it resigns.
                node.voter.resign(now);
            }
        }
        self.check(me);
        if now % 10 == me as u64 {
            for peer in (0..count).filter(|peer| *peer != me) {
                match self.nodes[me].voter.request_for(id(peer), now) {
                    Some(OutboundRequest::Vote(request)) => {
                        let (voters, _) = self.nodes[me].voters();
                        if let Some(voter) = voters.into_iter().find(|one| one.id == id(peer)) {
                            self.send(me, peer, Packet::Vote(voter, request));
                        }
                    }
                    Some(OutboundRequest::BeginQuorumEpoch(epoch)) => {
                        self.send(me, peer, Packet::BeginQuorumEpoch(epoch))
                    }
                    None => {}
                }
            }
        }
        let node = &self.nodes[me];
        if node.voter.leader().is_none() && now % 50 == me as u64 {
            let any = self.random.below(count as u64) as usize;
            self.send(me, any, Packet::FindLeader);
        }
        let node = &self.nodes[me];
        if let Some(leader) = node.voter.leader().filter(|leader| *leader != id(me))
            && now >= node.fetched_ms + 30
        {
            let end = end_of(&node.log);
            self.nodes[me].fetched_ms = now;
            self.nodes[me].fetch = now;
            let who = self.nodes[me].key(me);
            let fetch = Packet::Fetch { number: now, epoch, end, replica: who };
            self.send(me, leader.0 as usize, fetch);
        }
    }

    /// Checks that the node's committed entries match all that were committed before.
    fn check(&mut self, me: usize) {
        let node = &self.nodes[me];
        let high_watermark = node.voter.high_watermark().max(0) as usize;
        let both = high_watermark.min(self.committed.len());
        assert_eq!(node.log[..both], self.committed[..both], "committed entries changed");
        if high_watermark > both {
            self.committed.extend_from_slice(&node.log[both..high_watermark]);
        }
    }

    fn receive(&mut self, from: usize, me: usize, packet: Packet) {
        let now = self.now_ms;
        let response = match packet {
            Packet::Vote(voter, _) if voter != self.nodes[me].key(me) => None,
            Packet::Vote(_, request) => {
                Some(Packet::VoteResponse(request, self.nodes[me].voter.on_vote(&request, now)))
            }
            Packet::VoteResponse(request, response) => {
                self.nodes[me].voter.on_vote_response(id(from), &request, &response, now);
                None
            }
            Packet::BeginQuorumEpoch(epoch) => {
                let voter = &mut self.nodes[me].voter;
                voter.on_leader(id(from), epoch, now);
                Some(Packet::CurrentLeader(voter.epoch(), voter.leader()))
            }
            Packet::FindLeader => {
                let voter = &self.nodes[me].voter;
                Some(Packet::CurrentLeader(voter.epoch(), voter.leader()))
            }
            Packet::CurrentLeader(epoch, leader) => {
                self.nodes[me].voter.on_peer_epoch(id(from), epoch, leader, now);
                None
            }
            Packet::Fetch { number, epoch, end, replica: who } => {
                self.serve(who, me, number, epoch, end)
            }
            Packet::Fetched { number, epoch, high_watermark, from: at, entries } => {
                let node = &mut self.nodes[me];
                if node.voter.epoch() == epoch && std::mem::take(&mut node.fetch) == number {
                    assert_eq!(node.log.len(), at, "the log changed during a fetch");
                    node.log.extend(entries);
                    node.log_changed(me, now);
                    node.voter.on_fetched(id(from), epoch, high_watermark, now);
                }
                None
            }
            Packet::Diverging { number, epoch, end } => {
                let node = &mut self.nodes[me];
                if node.voter.epoch() == epoch && std::mem::take(&mut node.fetch) == number {
                    assert!(
                        end as i64 >= node.voter.high_watermark(),
                        "committed entries are truncated"
                    );
                    node.log.truncate(end);
                    node.log_changed(me, now);
                }
                None
            }
        };
        if let Some(response) = response {
            self.send(me, from, response);
        }
    }

    fn serve(
        &mut self,
        from: ReplicaKey,
        me: usize,
        number: u64,
        epoch: i32,
        end: LogEnd,
    ) -> Option<Packet> {
        let now = self.now_ms;
        let node = &mut self.nodes[me];
        if !node.voter.is_leader() || node.voter.epoch() != epoch {
            return Some(Packet::CurrentLeader(node.voter.epoch(), node.voter.leader()));
        }
        let same = node.log.iter().take_while(|entry| entry.epoch <= end.epoch).count();
        let largest = end_of(&node.log[..same]).epoch;
        let at = end.offset as usize;
        if largest != end.epoch || same < at {
            return Some(Packet::Diverging { number, epoch, end: same.min(at.saturating_sub(1)) });
        }
        node.seen.insert(from, at);
        node.voter.on_fetch(from, end.offset, now);
        let entries = node.log[at..].iter().take(50).cloned().collect();
        let high_watermark = node.voter.high_watermark();
        Some(Packet::Fetched { number, epoch, high_watermark, from: at, entries })
    }
}

fn run(seed: u64) -> usize {
    let mut run = Run::new(seed);
    while run.now_ms < FAULTY_MS {
        run.tick();
    }
    run.is_quiet = true;
    let committed = run.committed.len();
    while run.now_ms < FAULTY_MS + QUIET_MS {
        run.tick();
    }
    let voters: Vec<_> = run.nodes.iter().map(|node| &node.voter).collect();
    assert!(run.committed.len() > committed, "nothing is committed any more: {voters:#?}");
    let behind = run.nodes.iter().filter(|node| !node.voter.is_voter()).count();
    assert_eq!(behind, 0, "every caught-up observer becomes a voter: {voters:#?}");
    run.changes
}

#[test]
fn faulty_quorum_has_one_leader_per_epoch_and_keeps_committed_entries() {
    let (changes, enough) = run_seeds("elections", 41, run, |sum, changes| *sum += changes);
    assert!(!enough || changes > 0, "the voters never changed");
}
