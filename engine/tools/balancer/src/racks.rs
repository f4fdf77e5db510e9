//! Spreads the replicas of each partition over the racks.

use crate::cluster::{Cluster, Role};
use crate::goals::Goal;
use crate::placement::{Node, Placement, Step, Transfer};
use std::collections::{BTreeMap, BTreeSet};

/// The racks of the open brokers. It is `None` if one has no rack, as while racks are introduced.
pub(crate) fn open_racks(cluster: &Cluster) -> Option<BTreeSet<&str>> {
    let open = cluster.brokers.iter().filter(|one| one.role == Role::Open);
    open.map(|one| one.rack.as_deref()).collect()
}

/// The indexes of the partitions whose replicas are in fewer racks than they could be.
#[must_use]
pub fn rack_violations(cluster: &Cluster) -> Vec<usize> {
    let available = open_racks(cluster).map_or(0, |racks| racks.len());
    let racks: BTreeMap<i32, &str> =
        cluster.brokers.iter().filter_map(|one| Some((one.id, one.rack.as_deref()?))).collect();
    let is_violated = |at: &usize| {
        let replicas = &cluster.partitions[*at].replicas;
        let used: Option<BTreeSet<_>> = replicas.iter().map(|id| racks.get(id)).collect();
        used.is_some_and(|used| used.len() < available.min(replicas.len()))
    };
    (0..cluster.partitions.len()).filter(is_violated).collect()
}

impl Placement<'_> {
    pub(crate) fn spread_over_racks(&mut self) {
        if open_racks(self.cluster).is_none_or(|racks| racks.len() < 2) {
            return;
        }
        for at in 0..self.replicas.len() {
            while self.is_free(at)
                && !self.is_batch_full
                && let Some(step) = self.rack_step(at)
            {
                self.take(step, Goal::Racks);
            }
        }
    }

    /// Moves a replica from the partition's most used rack to a rack that has fewer.
    fn rack_step(&self, at: usize) -> Option<Step> {
        let replicas = &self.replicas[at];
        let mates = |node: Node| self.rack_mates(replicas, node, node);
        let sources =
            replicas.iter().copied().filter(|node| self.is_open(*node) && mates(*node) > 0);
        let from = sources.max_by_key(|node| (mates(*node), self.burden(at, *node)))?;
        let others: Vec<Node> = replicas.iter().copied().filter(|node| *node != from).collect();
        let to = self.best_target(at, &others, false)?;
        (self.rack_mates(replicas, to, from) < mates(from))
            .then(|| Step::new(from, to, Transfer::Replica(at)))
    }
}
