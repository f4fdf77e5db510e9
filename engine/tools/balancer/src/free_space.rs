//! Relieves overfull log directories: within the broker if possible, and otherwise through others.

use crate::cluster::{Mobility, Scope};
use crate::directories::Contents;
use crate::goals::{FULL_PERCENT, Goal};
use crate::placement::{FILL_PERCENT, Node, Placement, Step, Transfer};

impl Placement<'_> {
    /// The indexes of a broker's log directories that are overfull under the current assignment.
    pub(crate) fn overfull_directories(&self, node: Node) -> Vec<usize> {
        let all = &self.nodes[node].broker.directories;
        let is_overfull = |dir: &usize| {
            all[*dir].is_overfull()
                && self.contents(node, *dir).used > all[*dir].limit(FULL_PERCENT)
        };
        (0..all.len()).filter(is_overfull).collect()
    }

    /// Moves replicas out of each overfull log directory, until it is at the fill limit.
    pub(crate) fn free_space(&mut self) {
        // A drain that is paused must not keep a full broker from being relieved.
        let is_paused = self.cluster.scope == Scope::FreeSpace;
        let draining = (0..self.nodes.len()).filter(|node| is_paused && self.must_leave(*node));
        for node in Vec::from_iter(self.open.iter().copied().chain(draining)) {
            for dir in self.overfull_directories(node) {
                // The next batch may fit into another directory, which spares the network.
                let all = &self.nodes[node].broker.directories;
                if all[dir].free > 0 && all.iter().any(|one| one.is_receiving) {
                    continue;
                }
                self.shed(node, dir, |this, replica| this.move_to_sibling(node, dir, replica));
                self.shed(node, dir, |this, (_, at)| this.move_to_broker(node, dir, at));
            }
        }
    }

    fn shed(&mut self, node: Node, dir: usize, try_move: impl Fn(&mut Self, (i64, usize)) -> bool) {
        let Contents { used, mut movable } = self.contents(node, dir);
        let limit = self.nodes[node].broker.directories[dir].limit(FILL_PERCENT);
        // An empty replica frees nothing, but must leave a disk that other files have filled.
        movable.retain(|(bytes, _)| *bytes > 0 || limit < 0);
        let mut excess = used - limit;
        while excess > 0 && !self.is_batch_full {
            // The smallest replica that is enough, or else the largest.
            let Some(&replica) = movable.range((excess, 0)..).next().or(movable.last()) else {
                break;
            };
            movable.remove(&replica);
            excess -= if try_move(self, replica) { replica.0 } else { 0 };
        }
    }

    fn move_to_sibling(&mut self, node: Node, from: usize, replica: (i64, usize)) -> bool {
        let all = &self.nodes[node].broker.directories;
        let targets =
            (0..all.len()).filter_map(|to| Some((self.room_after(node, (from, to), replica)?, to)));
        let target = targets.max().map(|(_, to)| to);
        target.inspect(|to| self.move_within(node, (from, *to), replica, Goal::FreeSpace)).is_some()
    }

    /// A full disk takes its own replicas out of the ISR, so those may move. An in-sync replica of
    /// an under-replicated partition stays, and so does one whose reassignment would not complete.
    fn may_relieve(&self, at: usize, from: Node) -> bool {
        let one = &self.cluster.partitions[at];
        let lags = |node: Node| one.out_of_sync.contains(&self.nodes[node].broker.id);
        let in_sync = self.replicas[at].iter().filter(|node| !lags(**node)).count();
        let completes = in_sync + 1 >= one.min_isr.min(self.replicas[at].len());
        one.mobility == Mobility::Free || lags(from) && completes
    }

    fn move_to_broker(&mut self, from: Node, dir: usize, at: usize) -> bool {
        if !self.may_relieve(at, from) {
            return false;
        }
        let one = &self.cluster.partitions[at];
        // A directory that rejects writes takes any room, even if the replica must move again.
        let is_full = self.nodes[from].broker.directories[dir].free <= 0;
        let has_room = |to: &Node| {
            self.nodes[*to].has_lasting_room(one)
                || is_full && self.nodes[*to].has_room(one.needed_bytes(), FULL_PERCENT)
        };
        let targets = self.open.iter().copied().filter(|to| self.may_replace(at, from, *to));
        let target = targets.filter(has_room).min_by_key(|to| self.burden(at, *to));
        target
            .inspect(|to| self.take(Step::new(from, *to, Transfer::Replica(at)), Goal::FreeSpace))
            .is_some()
    }
}
