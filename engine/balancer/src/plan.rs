//! Runs the goals in their order, and describes the result.

use crate::cluster::{Cluster, Mobility, Role};
use crate::goals::{Batch, Goal};
use crate::placement::{Load, Node, Placement};
use crate::racks::{open_racks, rack_violations};
use std::collections::BTreeMap;

/// No further pass starts after this number of candidates. Only very large clusters reach it, and
/// their later passes would each gain a few small moves, which the next plan finds.
const EXAMINED_MAX: u64 = 6_000_000;

/// The new assignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// An index into `Cluster::partitions`.
    pub partition: usize,
    /// Its replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The most important goal that changed it.
    pub reason: Goal,
}

/// Something that remains wrong after a plan. Partitions are indexes into `Cluster::partitions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// These partitions need more replicas than there are brokers to hold them.
    TooFewBrokers(Vec<usize>),
    /// No suitable broker has room for a replica that these partitions need.
    NoRoom(Vec<usize>),
    /// Only these open brokers have no rack, so the plan does not repair the rack spread.
    MissingRacks(Vec<i32>),
    /// Some partitions have more replicas than there are racks.
    TooFewRacks {
        /// The racks of the open brokers.
        racks: usize,
        /// The highest replication factor.
        replication_factor: usize,
    },
    /// The unused racks have no room for these partitions.
    RackViolations(Vec<usize>),
    /// These brokers stay overfull.
    Overfull(Vec<i32>),
    /// The bytes of these brokers stay outside the tolerance.
    Imbalanced(Vec<i32>),
}

/// The changes that balance a cluster. They are safe to run at once.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// In the order of the partitions.
    pub changes: Vec<Change>,
    /// Empty if the plan filled its batch, because more changes then follow.
    pub shortfalls: Vec<Shortfall>,
    /// The number of candidate moves that the planner examined.
    pub examined: u64,
}

impl Plan {
    /// The cluster after the changes have completed.
    #[must_use]
    pub fn applied_to(&self, before: &Cluster) -> Cluster {
        let mut after = before.clone();
        for change in &self.changes {
            let one = &mut after.partitions[change.partition];
            one.replicas.clone_from(&change.replicas);
            one.out_of_sync.retain(|id| change.replicas.contains(id));
        }
        let (old, new) = (usage(before), usage(&after));
        for broker in &mut after.brokers {
            let growth = new[&broker.id].bytes - old[&broker.id].bytes;
            if let Some(space) = &mut broker.space {
                space.free -= growth;
                space.intake_max = space.intake_max.saturating_sub(growth);
            }
        }
        after
    }
}

/// The load of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The size of its replicas.
    pub bytes: i64,
    /// The estimated bytes per second that it receives and sends.
    pub traffic: i64,
    /// The partitions whose preferred leader it is.
    pub leaders: usize,
    /// Its replicas.
    pub replicas: usize,
}

/// The load of each broker that is registered or has a replica.
#[must_use]
pub fn usage(cluster: &Cluster) -> BTreeMap<i32, Usage> {
    let mut all: BTreeMap<i32, Usage> =
        cluster.brokers.iter().map(|one| (one.id, Usage::default())).collect();
    for one in &cluster.partitions {
        for (slot, id) in one.replicas.iter().enumerate() {
            let usage = all.entry(*id).or_default();
            usage.bytes += one.bytes;
            usage.traffic += one.traffic(slot == 0);
            usage.leaders += usize::from(slot == 0);
            usage.replicas += 1;
        }
    }
    all
}

/// Plans the whole balance, or its first batch.
#[must_use]
pub fn plan(cluster: &Cluster, batch: Option<Batch>) -> Plan {
    let mut placement = Placement::new(cluster, batch);
    placement.repair();
    placement.set_bands();
    // A later goal can open a step for an earlier one, so the passes repeat until one is idle.
    while !placement.is_batch_full {
        let steps = placement.steps;
        placement.spread_over_racks();
        placement.free_space();
        placement.level(Load::Bytes);
        placement.level(Load::Traffic);
        placement.level(Load::Leaders);
        // This comes before the totals, which do not choose among topics.
        placement.spread_topics();
        placement.level(Load::Replicas);
        if placement.steps == steps || placement.examined.get() >= EXAMINED_MAX {
            break;
        }
    }
    let id = |node: &Node| placement.nodes[*node].broker.id;
    let change = |(partition, reason): (usize, &Option<Goal>)| {
        let reason = (*reason)?;
        let replicas: Vec<i32> = placement.replicas[partition].iter().map(id).collect();
        let before = &cluster.partitions[partition].replicas;
        let is_same = replicas.len() == before.len()
            && replicas.first() == before.first()
            && replicas.iter().all(|id| before.contains(id));
        (!is_same).then_some(Change { partition, replicas, reason })
    };
    let changes = placement.reasons.iter().enumerate().filter_map(change).collect();
    let mut plan = Plan { changes, shortfalls: Vec::new(), examined: placement.examined.get() };
    if !placement.is_batch_full {
        plan.shortfalls = shortfalls(&placement, &plan.applied_to(cluster));
    }
    plan
}

fn shortfalls(placement: &Placement<'_>, after: &Cluster) -> Vec<Shortfall> {
    let partitions = &after.partitions;
    let unrepaired = (0..partitions.len())
        .filter(|at| partitions[*at].mobility != Mobility::Pinned && placement.needs_repair(*at));
    let (too_few, no_room) = unrepaired.partition(|at: &usize| {
        let is_closed = |node: &&Node| placement.nodes[**node].broker.role == Role::Closed;
        let closed = placement.replicas[*at].iter().filter(is_closed).count();
        placement.open.len() + closed < partitions[*at].replication_factor
    });
    let brokers = |is_affected: &dyn Fn(Node) -> bool| -> Vec<i32> {
        let affected = placement.open.iter().filter(|node| is_affected(**node));
        affected.map(|node| placement.nodes[*node].broker.id).collect()
    };
    let mut rackless = brokers(&|node| placement.nodes[node].broker.rack.is_none());
    rackless
        .retain(|_| after.brokers.iter().any(|one| one.role == Role::Open && one.rack.is_some()));
    let mut violations = rack_violations(after);
    violations.retain(|at| placement.is_free(*at));
    let racks = open_racks(after).map_or(0, |racks| racks.len());
    let replication_factor = partitions.iter().map(|one| one.replicas.len()).max().unwrap_or(0);
    fn any<T>(kind: fn(Vec<T>) -> Shortfall, affected: Vec<T>) -> Option<Shortfall> {
        (!affected.is_empty()).then(|| kind(affected))
    }
    let all = [
        any(Shortfall::TooFewBrokers, too_few),
        any(Shortfall::NoRoom, no_room),
        any(Shortfall::MissingRacks, rackless),
        (1..replication_factor)
            .contains(&racks)
            .then_some(Shortfall::TooFewRacks { racks, replication_factor }),
        any(Shortfall::RackViolations, violations),
        any(Shortfall::Overfull, brokers(&|node| placement.is_overfull(node))),
        any(Shortfall::Imbalanced, brokers(&|node| placement.is_outlier(node, Load::Bytes))),
    ];
    all.into_iter().flatten().collect()
}

/// The brokers whose bytes are outside the tolerance although a move would help, each with its
/// distance from the mean in percent.
#[must_use]
pub fn imbalanced_brokers(cluster: &Cluster) -> Vec<(i32, i64)> {
    let mut placement = Placement::new(cluster, None);
    placement.set_bands();
    let mean = placement.bands[Load::Bytes as usize].mean.max(1);
    let is_imbalanced = |node: &&Node| {
        placement.is_outlier(**node, Load::Bytes) && placement.can_level(**node, Load::Bytes)
    };
    let describe = |node: &Node| {
        (placement.nodes[*node].broker.id, placement.deviation(*node, Load::Bytes) * 100 / mean)
    };
    placement.open.iter().filter(is_imbalanced).map(describe).collect()
}
