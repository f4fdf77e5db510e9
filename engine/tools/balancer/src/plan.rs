//! Runs the goals in their order, and describes the result.

use crate::cluster::{Cluster, Mobility, Obstacle, Role, Scope};
use crate::goals::{Batch, DirectoryMove, Goal};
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
    /// These partitions must leave a broker or get another replication factor, and cannot.
    Blocked(Obstacle, Vec<usize>),
    /// These partitions cannot move, which may be why another goal is not met.
    Immovable(Obstacle, Vec<usize>),
    /// These log directories stay overfull, on brokers that have several.
    OverfullDirectories(Vec<(i32, String)>),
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

/// The changes that balance a cluster. The disks have room for all of them at once.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// In the order of the partitions.
    pub changes: Vec<Change>,
    /// The moves within brokers. No change removes their replicas.
    pub directory_moves: Vec<DirectoryMove>,
    /// Empty if the plan filled its batch, because more changes then follow.
    pub shortfalls: Vec<Shortfall>,
    /// The number of candidate moves that the planner examined.
    pub examined: u64,
}

impl Plan {
    /// Whether it moves nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.directory_moves.is_empty()
    }

    /// The cluster after the changes have completed, without the brokers' log directories.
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
            broker.directories.clear();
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
    if cluster.scope >= Scope::Repairs {
        placement.repair();
    }
    placement.set_bands();
    // A disk that rejects writes cannot wait for many batches of rack moves.
    placement.free_space();
    // A later goal can open a step for an earlier one, so the passes repeat until one is idle.
    while cluster.scope == Scope::All && !placement.is_batch_full {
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
    if cluster.scope >= Scope::Directories {
        placement.level_directories();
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
    let mut directory_moves = placement.directory_moves.clone();
    directory_moves
        .retain(|one| placement.replicas[one.partition].iter().any(|node| id(node) == one.broker));
    let mut plan = Plan {
        changes,
        directory_moves,
        shortfalls: Vec::new(),
        examined: placement.examined.get(),
    };
    if !placement.is_batch_full {
        plan.shortfalls = shortfalls(&placement, &plan.applied_to(cluster));
    }
    plan
}

/// Why a partition can get no further replica, whatever the space.
fn obstacle(placement: &Placement<'_>, at: usize) -> Option<Obstacle> {
    let replicas = &placement.replicas[at];
    let mut targets = placement.open.iter().filter(|node| !replicas.contains(node)).peekable();
    let is_too_busy = targets.peek().is_some()
        && targets.all(|to| !placement.can_copy(at, replicas.iter().copied(), *to));
    placement.cluster.partitions[at].obstacle.or(is_too_busy.then_some(Obstacle::Throttle))
}

/// The partitions with an obstacle: those that need a repair, and the others if `has_unmet_goal`.
fn obstructed(placement: &Placement<'_>, has_unmet_goal: bool) -> Vec<Shortfall> {
    let mut all: BTreeMap<(bool, Obstacle), Vec<usize>> = BTreeMap::new();
    for at in 0..placement.replicas.len() {
        let needs_repair = placement.needs_repair(at);
        if (needs_repair || has_unmet_goal && placement.reasons[at].is_none())
            && let Some(obstacle) = obstacle(placement, at)
        {
            all.entry((needs_repair, obstacle)).or_default().push(at);
        }
    }
    let shortfall = |((needs_repair, obstacle), partitions)| match needs_repair {
        true => Shortfall::Blocked(obstacle, partitions),
        false => Shortfall::Immovable(obstacle, partitions),
    };
    all.into_iter().map(shortfall).collect()
}

/// The overfull brokers that have one log directory, and the overfull directories of the others.
fn overfull(placement: &Placement<'_>) -> (Vec<i32>, Vec<(i32, String)>) {
    let (mut brokers, mut directories) = (Vec::new(), Vec::new());
    for &node in &placement.open {
        let broker = &placement.nodes[node].broker;
        for dir in placement.overfull_directories(node) {
            match broker.directories.len() {
                1 => brokers.push(broker.id),
                _ => directories.push((broker.id, broker.directories[dir].path.clone())),
            }
        }
    }
    (brokers, directories)
}

fn shortfalls(placement: &Placement<'_>, after: &Cluster) -> Vec<Shortfall> {
    let partitions = &after.partitions;
    let unrepaired = (0..partitions.len())
        .filter(|at| partitions[*at].mobility != Mobility::Pinned && placement.needs_repair(*at))
        .filter(|at| after.scope >= Scope::Repairs && obstacle(placement, *at).is_none());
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
    let has_violations = !violations.is_empty();
    violations.retain(|at| {
        after.scope == Scope::All && placement.is_free(*at) && obstacle(placement, *at).is_none()
    });
    let imbalanced =
        brokers(&|node| after.scope == Scope::All && placement.is_outlier(node, Load::Bytes));
    let (full_brokers, full_directories) = overfull(placement);
    let has_unmet_goal =
        has_violations || imbalanced.len() + full_brokers.len() + full_directories.len() > 0;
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
        any(Shortfall::Overfull, full_brokers),
        any(Shortfall::OverfullDirectories, full_directories),
        any(Shortfall::Imbalanced, imbalanced),
    ];
    all.into_iter().flatten().chain(obstructed(placement, has_unmet_goal)).collect()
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
