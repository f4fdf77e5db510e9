//! The steps that come before leveling: draining brokers, replication factors and free space.

use crate::cluster::{Mobility, Role};
use crate::goals::FULL_PERCENT;
use crate::goals::Goal;
use crate::placement::{FILL_PERCENT, Load, Node, Placement, Step, Transfer};
use std::cmp::Reverse;

impl Placement<'_> {
    pub(crate) fn must_leave(&self, node: Node) -> bool {
        matches!(self.nodes[node].broker.role, Role::Draining | Role::Gone)
    }

    pub(crate) fn needs_repair(&self, at: usize) -> bool {
        self.replicas[at].len() != self.cluster.partitions[at].replication_factor
            || self.replicas[at].iter().any(|node| self.must_leave(*node))
    }

    /// Repairs the largest partitions first, so that the small ones can even out the result.
    pub(crate) fn repair(&mut self) {
        let partitions = &self.cluster.partitions;
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.retain(|at| partitions[*at].mobility != Mobility::Pinned && self.needs_repair(*at));
        let has_lost = |at: usize| {
            self.replicas[at].iter().any(|node| self.nodes[*node].broker.role == Role::Gone)
        };
        order.sort_by_cached_key(|at| (!has_lost(*at), Reverse(partitions[*at].bytes)));
        for at in order {
            if self.is_batch_full {
                return;
            }
            let replicas = self.repaired(at);
            if replicas != self.replicas[at] {
                let is_drained = self.replicas[at].iter().any(|node| self.must_leave(*node));
                self.assign(
                    at,
                    replicas,
                    if is_drained { Goal::Drain } else { Goal::ReplicationFactor },
                );
            }
        }
    }

    /// A replica that has no replacement stays where it is.
    fn repaired(&self, at: usize) -> Vec<Node> {
        let (one, mut replicas) = (&self.cluster.partitions[at], self.replicas[at].clone());
        while replicas.len() > one.replication_factor {
            let dispensability = |slot: &usize| {
                let (node, state) = (replicas[*slot], &self.nodes[replicas[*slot]]);
                let is_out_of_sync = one.out_of_sync.contains(&state.broker.id);
                let mates = self.rack_mates(&replicas, node, node);
                (self.must_leave(node), is_out_of_sync, mates, *slot > 0, self.burden(at, node))
            };
            let slot = (0..replicas.len()).max_by_key(dispensability);
            replicas.remove(slot.expect("the partition has more replicas than it needs"));
        }
        for slot in 0..one.replication_factor {
            let old = replicas.get(slot).copied();
            if old.is_some_and(|node| !self.must_leave(node)) {
                continue;
            }
            let staying: Vec<Node> =
                replicas.iter().copied().filter(|node| !self.must_leave(*node)).collect();
            let is_intact = old.is_some_and(|node| self.nodes[node].broker.role != Role::Gone);
            match (self.best_target(at, &staying, is_intact), old) {
                (Some(node), Some(_)) => replicas[slot] = node,
                (Some(node), None) => replicas.push(node),
                (None, _) => {}
            }
        }
        replicas
    }

    /// The order in which brokers get a replica of this partition.
    pub(crate) fn burden(&self, at: usize, node: Node) -> (bool, i64, i64) {
        let state = &self.nodes[node];
        let bytes = if self.is_negligible(at) { 0 } else { state.load(Load::Bytes) };
        let is_tight = !state.has_room(self.cluster.partitions[at].bytes, FILL_PERCENT);
        (is_tight, bytes, state.load(Load::Replicas))
    }

    /// The broker for one more replica beside `others`. With `needs_best_rack`, a lack of room in
    /// the least used racks is no reason to use another rack.
    pub(crate) fn best_target(
        &self,
        at: usize,
        others: &[Node],
        needs_best_rack: bool,
    ) -> Option<Node> {
        let bytes = self.cluster.partitions[at].bytes;
        self.examined.set(self.examined.get() + 1);
        let rank = |node: &Node| {
            let lacks_room = !self.nodes[*node].has_room(bytes, FULL_PERCENT);
            let mates = self.rack_mates(others, *node, *node);
            (lacks_room && !needs_best_rack, mates, lacks_room, self.burden(at, *node))
        };
        let best = self.open.iter().copied().filter(|node| !others.contains(node)).min_by_key(rank);
        best.filter(|node| self.nodes[*node].has_room(bytes, FULL_PERCENT))
    }

    pub(crate) fn is_overfull(&self, node: Node) -> bool {
        self.nodes[node].bytes > self.nodes[node].limit(FULL_PERCENT)
    }

    /// Moves replicas off each overfull broker, until it is at the fill limit.
    pub(crate) fn free_space(&mut self) {
        let mut overfull = self.open.clone();
        overfull.retain(|node| self.is_overfull(*node));
        for from in overfull {
            let excess =
                |this: &Self| this.nodes[from].bytes - this.nodes[from].limit(FILL_PERCENT);
            let mut left = self.nodes[from].by_bytes.clone();
            left.retain(|(bytes, _)| *bytes > 0);
            while excess(self) > 0 && !self.is_batch_full {
                // The smallest replica that is enough, or else the largest.
                let enough = left.range((excess(self), 0)..).next();
                let Some(&(bytes, at)) = enough.or(left.last()) else { break };
                left.remove(&(bytes, at));
                let targets = self.open.iter().copied().filter(|to| self.may_move(at, from, *to));
                if let Some(to) = targets.min_by_key(|to| self.burden(at, *to)) {
                    self.take(Step::new(from, to, Transfer::Replica(at)), Goal::FreeSpace);
                }
            }
        }
    }
}
