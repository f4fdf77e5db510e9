//! Moves replicas between the log directories of one broker, and levels those by their capacities.

use crate::cluster::{Directory, Mobility};
use crate::goals::{DirectoryMove, FULL_PERCENT, Goal, TOLERANCE_PERCENT};
use crate::placement::{AIM_PERCENT, BYTES_FLOOR, ByWeight, FILL_PERCENT, Fill, Node, Placement};
use crate::throttle::leaves_headroom;
use std::collections::BTreeSet;

/// A broker abandons a move that would leave less than this share of the file system free.
const SPARED_PERCENT: i64 = 1;

/// What stays in a log directory under the current assignment.
pub(crate) struct Contents {
    pub(crate) used: i64,
    /// The replicas that may still leave, by size.
    pub(crate) movable: ByWeight,
}

/// A log directory's part in leveling.
struct Share {
    dir: usize,
    /// The bytes by which the peaks of its replicas exceed `fair`.
    excess: i64,
    fair: i64,
    movable: ByWeight,
}

impl Share {
    fn exceeds(&self, percent: i64) -> bool {
        self.excess.abs() > (self.fair / 100 * percent).max(BYTES_FLOOR)
    }
}

impl Placement<'_> {
    fn moves_on(&self, node: Node) -> impl Iterator<Item = &DirectoryMove> {
        let id = self.nodes[node].broker.id;
        self.directory_moves.iter().filter(move |one| one.broker == id)
    }

    pub(crate) fn contents(&self, node: Node, dir: usize) -> Contents {
        let directory = &self.nodes[node].broker.directories[dir];
        let moved: BTreeSet<usize> = self.moves_on(node).map(|one| one.partition).collect();
        let mut contents = Contents { used: directory.used, movable: ByWeight::new() };
        for &(at, bytes) in &directory.replicas {
            let one = &self.cluster.partitions[at];
            if moved.contains(&at) || !self.replicas[at].contains(&node) {
                contents.used -= bytes;
            } else if one.mobility != Mobility::Pinned && !one.is_moving {
                contents.movable.insert((bytes, at));
            }
        }
        contents
    }

    /// The room that is left in the target after a move, or `None` if the move is not allowed.
    pub(crate) fn room_after(
        &self,
        node: Node,
        (from, to): (usize, usize),
        (bytes, at): (i64, usize),
    ) -> Option<i64> {
        let (state, one) = (&self.nodes[node], &self.cluster.partitions[at]);
        let (source, target) = (&state.broker.directories[from], &state.broker.directories[to]);
        // Directories on one file system report the same space, and a move between them gains none.
        let gains_space = source.total != target.total || target.free - source.free > bytes / 2;
        let is_copyable = !source.immovable.contains(&at)
            && leaves_headroom(one.recent_rate, state.broker.throttle.directories);
        if from == to || target.is_cordoned || target.is_receiving || !gains_space || !is_copyable {
            return None;
        }
        // The broker may also put every replica that the plan adds into the target.
        let Fill { arrived, peak } = state.fills[to];
        let intake = state.intake + arrived + bytes;
        let room = if source.free <= 0 {
            target.limit(FULL_PERCENT) - target.used - intake
        } else {
            target.limit(FILL_PERCENT) - peak - state.intake - one.peak().max(bytes)
        };
        (room > target.releasing && target.free - intake > target.total / 100 * SPARED_PERCENT)
            .then_some(room)
    }

    pub(crate) fn move_within(
        &mut self,
        node: Node,
        (from, to): (usize, usize),
        (bytes, partition): (i64, usize),
        reason: Goal,
    ) {
        let state = &mut self.nodes[node];
        state.fills[to].arrived += bytes;
        state.fills[to].peak += self.cluster.partitions[partition].peak().max(bytes);
        // The room for new replicas was that of the directories before this move.
        state.broker.space.iter_mut().for_each(|space| space.intake_max = 0);
        let [from, to] = [from, to].map(|dir| state.broker.directories[dir].path.clone());
        let copied: i64 = state.fills.iter().map(|one| one.arrived).sum();
        self.directory_moves.push(DirectoryMove {
            partition,
            broker: state.broker.id,
            from,
            to,
            bytes,
            reason,
        });
        self.steps += 1;
        self.is_batch_full |= self
            .batch
            .is_some_and(|batch| self.steps >= batch.moves || copied >= batch.bytes_per_broker);
    }

    /// Levels the directories of each broker that neither gains nor loses a replica, because the
    /// broker chooses where a new one goes.
    pub(crate) fn level_directories(&mut self) {
        let mut busy: BTreeSet<i32> = self.directory_moves.iter().map(|one| one.broker).collect();
        for (one, replicas) in self.cluster.partitions.iter().zip(&self.replicas) {
            let ids: Vec<i32> = replicas.iter().map(|node| self.nodes[*node].broker.id).collect();
            busy.extend(ids.iter().filter(|id| one.is_moving || !one.replicas.contains(id)));
            busy.extend(one.replicas.iter().filter(|id| !ids.contains(id)));
        }
        for node in self.open.clone() {
            let broker = &self.nodes[node].broker;
            let is_idle = !busy.contains(&broker.id)
                && broker.directories.iter().all(|dir| !dir.is_receiving);
            if is_idle && broker.directories.len() > 1 {
                let mut shares = self.shares(node);
                let is_uneven = shares.iter().any(|one| one.exceeds(TOLERANCE_PERCENT));
                while is_uneven && !self.is_batch_full && self.level_once(node, &mut shares) {}
            }
        }
    }

    fn shares(&self, node: Node) -> Vec<Share> {
        let state = &self.nodes[node];
        let is_open = |(_, dir): &(usize, &Directory)| !dir.is_cordoned && dir.limit(100) > 0;
        let open = || state.broker.directories.iter().enumerate().filter(is_open);
        let peak = |dir: usize| state.fills[dir].peak;
        let bytes: i128 = open().map(|(dir, _)| i128::from(peak(dir))).sum();
        let capacity: i128 = open().map(|(_, one)| i128::from(one.limit(100))).sum();
        let share = |(dir, one): (usize, &Directory)| {
            let fair = (bytes * i128::from(one.limit(100)) / capacity) as i64;
            Share { dir, excess: peak(dir) - fair, fair, movable: self.contents(node, dir).movable }
        };
        open().map(share).collect()
    }

    /// Makes one move that narrows the gap between two directories. Returns whether there was one.
    fn level_once(&mut self, node: Node, shares: &mut [Share]) -> bool {
        shares.sort_by_key(|one| one.excess);
        let weight = |(bytes, at): (i64, usize)| self.cluster.partitions[at].peak().max(bytes);
        let mut pairs =
            (0..shares.len()).rev().flat_map(|from| (0..from).map(move |to| (from, to)));
        let found = pairs.find_map(|(from, to)| {
            let (source, target) = (&shares[from], &shares[to]);
            let is_needed = source.exceeds(AIM_PERCENT) || target.exceeds(AIM_PERCENT);
            if source.excess <= 0 || target.excess >= 0 || !is_needed {
                return None;
            }
            // A replica of nearly the whole gap would only reverse it.
            let gap = source.excess - target.excess;
            let helps =
                |one: &(i64, usize)| !self.is_negligible(one.1) && weight(*one) < gap / 4 * 3;
            let fits = |one: &(i64, usize)| {
                self.room_after(node, (source.dir, target.dir), *one).is_some()
            };
            let ideal = source.excess.min(-target.excess);
            let replica = source
                .movable
                .iter()
                .copied()
                .filter(helps)
                .filter(fits)
                .min_by_key(|one| (weight(*one) - ideal).abs())?;
            Some((from, to, replica, weight(replica)))
        });
        let Some((from, to, replica, weight)) = found else { return false };
        shares[from].movable.remove(&replica);
        shares[from].excess -= weight;
        shares[to].excess += weight;
        self.move_within(node, (shares[from].dir, shares[to].dir), replica, Goal::Bytes);
        true
    }
}
