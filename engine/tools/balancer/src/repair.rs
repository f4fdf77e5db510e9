//! The steps that come before leveling: draining brokers and setting replication factors.

use crate::cluster::{Mobility, Role};
use crate::goals::FULL_PERCENT;
use crate::goals::Goal;
use crate::placement::{Load, Node, Placement};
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
                self.assign_all(
                    vec![(at, replicas)],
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
        let is_tight = !state.has_lasting_room(&self.cluster.partitions[at]);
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
        let bytes = self.cluster.partitions[at].needed_bytes();
        self.examined.set(self.examined.get() + 1);
        let is_fit = |node: &Node| {
            self.nodes[*node].has_room(bytes, FULL_PERCENT)
                && self.can_copy(at, others.iter().copied(), *node)
        };
        let rank = |node: &Node| {
            let is_unfit = !is_fit(node);
            let mates = self.rack_mates(others, *node, *node);
            (is_unfit && !needs_best_rack, mates, is_unfit, self.burden(at, *node))
        };
        let best = self.open.iter().copied().filter(|node| !others.contains(node)).min_by_key(rank);
        best.filter(is_fit)
    }
}
