//! The assignment that a plan is building, with each broker's load and the penalties of the goals.

use crate::cluster::{Broker, Cluster, Directory, Mobility, Partition, Role, Throttle};
use crate::goals::{Batch, DirectoryMove, Goal};
use crate::goals::{FULL_PERCENT, TOLERANCE_PERCENT};
use crate::throttle::Budget;
use crate::topic_shares::TopicShares;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// The index of a broker in `Placement::nodes`.
pub(crate) type Node = usize;
/// Partition indexes, ordered by a weight.
pub(crate) type ByWeight = BTreeSet<(i64, usize)>;

/// A goal levels brokers to within this distance of the mean. It is below the tolerance, so that a
/// little growth does not start another move.
pub(crate) const AIM_PERCENT: i64 = 10;
/// Only repairs and rack moves fill a broker beyond this share, for the same reason.
pub(crate) const FILL_PERCENT: i64 = 80;
/// Smaller differences are never an imbalance, however empty or idle the cluster is.
pub(crate) const BYTES_FLOOR: i64 = 256 * 1024;
pub(crate) const TRAFFIC_FLOOR: i64 = 100_000;
/// The smallest partitions weigh nothing if together they are below this share of a broker's mean.
const NEGLIGIBLE_PERCENT: i64 = 3;
/// The weight of one leader or replica, so that a mean count keeps its fraction.
const UNIT: i64 = 1000;

/// A load that a goal levels, in the order of the goals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Bytes,
    Traffic,
    Leaders,
    Replicas,
}

type Loads = [i64; 4];

/// The mean of a load over the open brokers. Leveling does not change it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Band {
    pub(crate) mean: i64,
    pub(crate) aim: i64,
    pub(crate) tolerance: i64,
}

impl Band {
    /// The penalty is convex, so a step that does not raise it makes no new outlier.
    fn penalty(self, load: i64) -> i128 {
        i128::from(((load - self.mean).abs() - self.aim).max(0)).pow(2)
    }
}

/// What counts against the room of a log directory.
#[derive(Clone, Copy)]
pub(crate) struct Fill {
    /// The size of the replicas that the plan moves into it from other directories.
    pub(crate) arrived: i64,
    /// The sum of the peaks of those and of its initial replicas.
    pub(crate) peak: i64,
}

/// A broker under the current assignment.
pub(crate) struct NodeState {
    pub(crate) broker: Broker,
    /// Brokers without a rack share one number.
    pub(crate) rack: usize,
    /// The size of its replicas before the plan, including the negligible ones.
    initial_bytes: i64,
    /// The space that the replicas which the plan adds need, and the bytes that they copy.
    pub(crate) intake: i64,
    copied: i64,
    /// The bytes by which its initial and added replicas grow until their peaks.
    growth: i64,
    /// The part of that growth by which its initial tiered replicas, which start small, fill up.
    refill: i64,
    /// One for each of its log directories.
    pub(crate) fills: Vec<Fill>,
    loads: Loads,
    /// The replicas that leveling may move, by bytes and by traffic, and those that it leads.
    pub(crate) by_bytes: ByWeight,
    pub(crate) by_traffic: ByWeight,
    pub(crate) led: ByWeight,
}

impl NodeState {
    pub(crate) fn load(&self, load: Load) -> i64 {
        self.loads[load as usize]
    }

    /// This share of the broker's capacity, in bytes.
    pub(crate) fn limit(&self, percent: i64) -> i64 {
        let capacity = |free: i64| i128::from(free) + i128::from(self.initial_bytes);
        let share = |free| i64::try_from(capacity(free) * i128::from(percent) / 100).ok();
        self.broker.space.and_then(|space| share(space.free)).unwrap_or(i64::MAX)
    }

    /// Departing replicas free no room, because they stay until their replacements are complete.
    pub(crate) fn has_room(&self, bytes: i64, percent: i64) -> bool {
        let intake = self.intake + bytes;
        self.broker.space.is_none_or(|space| intake < space.intake_max)
            && self.initial_bytes + self.refill + intake < self.limit(percent.min(FULL_PERCENT))
    }

    /// Whether a new replica also fits when all are at their peaks, so that it need not leave again.
    pub(crate) fn has_lasting_room(&self, one: &Partition) -> bool {
        let peak = self.initial_bytes + self.intake + self.growth + one.peak();
        self.has_room(one.needed_bytes(), FILL_PERCENT) && peak < self.limit(FILL_PERCENT)
    }
}

/// A partition's replica or leadership, which goes from one broker to another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transfer {
    Replica(usize),
    Leadership(usize),
}

/// One step between two brokers. `back` goes in the opposite direction, which makes it a swap.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) from: Node,
    pub(crate) to: Node,
    pub(crate) transfer: Transfer,
    pub(crate) back: Option<usize>,
}

impl Step {
    pub(crate) fn new(from: Node, to: Node, transfer: Transfer) -> Self {
        Self { from, to, transfer, back: None }
    }
}

/// The working state of a plan. `assign` keeps `nodes` consistent with `replicas`.
pub(crate) struct Placement<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) nodes: Vec<NodeState>,
    pub(crate) open: Vec<Node>,
    pub(crate) replicas: Vec<Vec<Node>>,
    /// The first goal in the order of goals that has changed each partition.
    pub(crate) reasons: Vec<Option<Goal>>,
    /// The bytes and the rate up to which a partition weighs nothing.
    negligible: (i64, i64),
    pub(crate) topic_shares: TopicShares,
    pub(crate) bands: [Band; 4],
    pub(crate) batch: Option<Batch>,
    /// What the moves of a batch take of the throttles, or `None` if no broker has one.
    budget: Option<Budget>,
    pub(crate) directory_moves: Vec<DirectoryMove>,
    /// The number of assignments so far, and whether they have filled the batch.
    pub(crate) steps: usize,
    pub(crate) is_batch_full: bool,
    /// The number of candidates examined, which stands for CPU time in tests.
    pub(crate) examined: Cell<u64>,
}

fn node_states(cluster: &Cluster) -> Vec<NodeState> {
    let mut brokers: BTreeMap<i32, Broker> =
        cluster.brokers.iter().map(|one| (one.id, one.clone())).collect();
    for &id in cluster.partitions.iter().flat_map(|one| &one.replicas) {
        brokers.entry(id).or_insert(Broker { id, role: Role::Gone, ..Broker::default() });
    }
    let racks: Vec<Option<String>> = brokers.values().map(|one| one.rack.clone()).collect();
    let state = |broker: Broker| NodeState {
        rack: racks.iter().position(|rack| *rack == broker.rack).expect("its own rack is listed"),
        broker,
        copied: 0,
        growth: 0,
        refill: 0,
        fills: Vec::new(),
        initial_bytes: 0,
        intake: 0,
        loads: Loads::default(),
        by_bytes: ByWeight::new(),
        by_traffic: ByWeight::new(),
        led: ByWeight::new(),
    };
    brokers.into_values().map(state).collect()
}

/// The largest value such that all partitions up to it are negligible together. Each pair has a
/// partition's value and its load on the whole cluster.
fn negligible_up_to(mut values: Vec<(i64, i64)>, brokers: usize, floor: i64) -> i64 {
    values.sort_unstable();
    let mean = values.iter().map(|(_, load)| load).sum::<i64>() / brokers.max(1) as i64;
    let (mut left, mut largest) = ((mean / 100 * NEGLIGIBLE_PERCENT).max(floor), 0);
    for equal in values.chunk_by(|a, b| a.0 == b.0) {
        left -= equal.iter().map(|(_, load)| load).sum::<i64>();
        if left < 0 {
            break;
        }
        largest = equal[0].0;
    }
    largest
}

impl<'c> Placement<'c> {
    pub(crate) fn new(cluster: &'c Cluster, batch: Option<Batch>) -> Self {
        let (nodes, all) = (node_states(cluster), &cluster.partitions);
        let open: Vec<Node> =
            (0..nodes.len()).filter(|at| nodes[*at].broker.role == Role::Open).collect();
        let node = |id: &i32| nodes.partition_point(|one| one.broker.id < *id);
        let sizes =
            all.iter().map(|one| (one.weight(), one.weight() * one.replication_factor as i64));
        let rates = all.iter().map(|one| (one.rate, one.rate * 2 * one.replication_factor as i64));
        let mut placement = Self {
            cluster,
            replicas: all.iter().map(|one| one.replicas.iter().map(node).collect()).collect(),
            reasons: vec![None; all.len()],
            negligible: (
                negligible_up_to(sizes.collect(), open.len(), BYTES_FLOOR),
                negligible_up_to(rates.collect(), open.len(), TRAFFIC_FLOOR),
            ),
            topic_shares: TopicShares::new(all, nodes.len(), open.len()),
            nodes,
            open,
            bands: Default::default(),
            batch,
            budget: cluster
                .brokers
                .iter()
                .any(|one| one.throttle != Throttle::default())
                .then(Budget::default),
            directory_moves: Vec::new(),
            steps: 0,
            is_batch_full: false,
            examined: Cell::new(0),
        };
        for at in 0..all.len() {
            for slot in 0..placement.replicas[at].len() {
                placement.account(at, placement.replicas[at][slot], slot == 0, 1);
            }
        }
        placement.measure_disks();
        placement
    }

    /// Sets each broker's initial size. One that lists no log directories gets a single one.
    fn measure_disks(&mut self) {
        let mut held = vec![Vec::new(); self.nodes.len()];
        for (at, one) in self.cluster.partitions.iter().enumerate() {
            self.replicas[at].iter().for_each(|node| held[*node].push((at, one.bytes)));
        }
        for (state, replicas) in self.nodes.iter_mut().zip(held) {
            let directories = &mut state.broker.directories;
            if let Some(space) = state.broker.space.filter(|_| directories.is_empty()) {
                let used = replicas.iter().map(|(_, bytes)| bytes).sum();
                directories.push(Directory {
                    used,
                    free: space.free,
                    replicas,
                    ..Directory::default()
                });
            }
            let growth =
                |(at, bytes): &(usize, i64)| (self.cluster.partitions[*at].peak() - bytes).max(0);
            state.initial_bytes = directories.iter().map(|dir| dir.used).sum();
            let is_tiered = |(at, _): &&(usize, i64)| self.cluster.partitions[*at].is_tiered;
            let all = directories.iter().flat_map(|dir| &dir.replicas);
            state.refill = all.filter(is_tiered).map(growth).sum();
            let peak = |dir: &Directory| dir.used + dir.replicas.iter().map(growth).sum::<i64>();
            state.fills =
                directories.iter().map(|dir| Fill { arrived: 0, peak: peak(dir) }).collect();
            state.growth =
                state.fills.iter().map(|one| one.peak).sum::<i64>() - state.initial_bytes;
        }
    }

    /// Computes the bands. The caller has finished the repairs, which change the means.
    pub(crate) fn set_bands(&mut self) {
        for (load, floor) in [BYTES_FLOOR, TRAFFIC_FLOOR, 0, 0].into_iter().enumerate() {
            let sum: i64 = self.open.iter().map(|at| self.nodes[*at].loads[load]).sum();
            let mean = sum / self.open.len().max(1) as i64;
            let tolerance = (mean * TOLERANCE_PERCENT / 100).max(floor);
            let aim = tolerance * AIM_PERCENT / TOLERANCE_PERCENT;
            self.bands[load] = Band { mean, aim, tolerance };
        }
    }

    pub(crate) fn is_negligible(&self, at: usize) -> bool {
        self.cluster.partitions[at].weight() <= self.negligible.0
    }

    pub(crate) fn is_free(&self, at: usize) -> bool {
        self.cluster.partitions[at].mobility == Mobility::Free
    }

    pub(crate) fn is_open(&self, node: Node) -> bool {
        self.nodes[node].broker.role == Role::Open
    }

    fn weights(&self, at: usize, is_leader: bool) -> Loads {
        let one = &self.cluster.partitions[at];
        let bytes = if self.is_negligible(at) { 0 } else { one.weight() };
        let traffic = if one.rate <= self.negligible.1 { 0 } else { one.traffic(is_leader) };
        [bytes, traffic, UNIT * i64::from(is_leader), UNIT]
    }

    /// Adds a replica to a broker's loads with `sign` 1, or removes it with -1.
    fn account(&mut self, at: usize, node: Node, is_leader: bool, sign: i64) {
        let (weights, one) = (self.weights(at, is_leader), &self.cluster.partitions[at]);
        self.topic_shares.add(at, node, sign * one.weight());
        let state = &mut self.nodes[node];
        if !one.replicas.contains(&state.broker.id) {
            state.intake += sign * one.needed_bytes();
            state.growth += sign * (one.peak() - one.needed_bytes());
            state.copied += sign * one.copy_bytes();
        }
        state.loads.iter_mut().zip(weights).for_each(|(load, weight)| *load += sign * weight);
        let [bytes, traffic, ..] = weights;
        let sets = [
            (&mut state.by_bytes, Some(bytes)),
            (&mut state.by_traffic, (traffic > 0).then_some(traffic)),
            (&mut state.led, is_leader.then(|| traffic - traffic.min(one.rate))),
        ];
        for (set, weight) in sets.into_iter().filter(|_| one.mobility == Mobility::Free) {
            match weight {
                Some(weight) if sign > 0 => _ = set.insert((weight, at)),
                Some(weight) => _ = set.remove(&(weight, at)),
                None => {}
            }
        }
    }

    /// Gives a partition these replicas.
    pub(crate) fn assign(&mut self, at: usize, replicas: Vec<Node>, reason: Goal) {
        let before = std::mem::take(&mut self.replicas[at]);
        for (list, other, sign) in [(&before, &replicas, -1), (&replicas, &before, 1)] {
            for (slot, &node) in list.iter().enumerate() {
                let there = other.iter().position(|one| *one == node);
                if there.is_none_or(|there| (there == 0) != (slot == 0)) {
                    self.account(at, node, slot == 0, sign);
                }
            }
        }
        self.steps += 1;
        self.is_batch_full |= self.batch.is_some_and(|batch| {
            self.steps >= batch.moves
                || replicas.iter().any(|node| self.nodes[*node].copied >= batch.bytes_per_broker)
        });
        self.replicas[at] = replicas;
        self.reasons[at] = Some(self.reasons[at].map_or(reason, |earlier| earlier.min(reason)));
    }

    /// The new replicas of each partition that a step changes.
    fn assignments(&self, Step { from, to, transfer, back }: Step) -> Vec<(usize, Vec<Node>)> {
        let (Transfer::Replica(at) | Transfer::Leadership(at)) = transfer;
        let other = |node: &Node| match *node {
            node if node == from => to,
            node if node == to => from,
            node => node,
        };
        let changed = std::iter::once(at).chain(back);
        changed.map(|at| (at, self.replicas[at].iter().map(other).collect())).collect()
    }

    pub(crate) fn take(&mut self, step: Step, reason: Goal) {
        self.assign_all(self.assignments(step), reason);
    }

    /// Makes these assignments, or ends the batch instead if its throttles are used up.
    pub(crate) fn assign_all(&mut self, all: Vec<(usize, Vec<Node>)>, reason: Goal) {
        if let Some(mut budget) = self.budget.clone().filter(|_| self.batch.is_some()) {
            if !self.admit(&mut budget, &all) {
                self.is_batch_full = true;
                return;
            }
            self.budget = Some(budget);
        }
        all.into_iter().for_each(|(at, replicas)| self.assign(at, replicas, reason));
    }

    fn admit(&self, budget: &mut Budget, assignments: &[(usize, Vec<Node>)]) -> bool {
        assignments.iter().all(|(at, replicas)| {
            let one = &self.cluster.partitions[*at];
            let ids = replicas.iter().map(|node| self.nodes[*node].broker.id);
            budget.admit(
                self.cluster,
                one,
                &Vec::from_iter(ids.filter(|id| !one.replicas.contains(id))),
            )
        })
    }

    /// Whether a new replica on `to` can catch up, beside any new ones among `others`.
    pub(crate) fn can_copy(&self, at: usize, others: impl Iterator<Item = Node>, to: Node) -> bool {
        let one = &self.cluster.partitions[at];
        let is_unthrottled = self.budget.is_none() || one.recent_rate == 0;
        one.obstacle.is_none()
            && (is_unthrottled
                || self.admit(&mut Budget::default(), &[(at, others.chain([to]).collect())]))
    }

    /// Whether a step discards a replica that the balancer has recently copied, or restores one that
    /// it has recently removed.
    pub(crate) fn is_wasteful(&self, Step { from, to, transfer, back }: Step) -> bool {
        let undoes = |at: usize, from: Node, to: Node| {
            let one = &self.cluster.partitions[at];
            let [from, to] = [from, to].map(|node| self.nodes[node].broker.id);
            let is_costly = one.rate > 0 || !self.is_negligible(at);
            one.origin.as_ref().filter(|_| is_costly).is_some_and(|origin| {
                one.replicas.contains(&from) && !origin.contains(&from)
                    || !one.replicas.contains(&to) && origin.contains(&to)
            })
        };
        matches!(transfer, Transfer::Replica(at) if undoes(at, from, to))
            || back.is_some_and(|at| undoes(at, to, from))
    }

    /// The number of a partition's replicas in the rack of `node`, not counting the one on `except`.
    pub(crate) fn rack_mates(&self, replicas: &[Node], node: Node, except: Node) -> usize {
        let rack = self.nodes[node].rack;
        replicas.iter().filter(|one| **one != except && self.nodes[**one].rack == rack).count()
    }

    /// Whether a replica can move without harm to its rack spread or to the target's free space.
    pub(crate) fn may_move(&self, at: usize, from: Node, to: Node) -> bool {
        self.may_replace(at, from, to)
            && self.nodes[to].has_lasting_room(&self.cluster.partitions[at])
    }

    /// As `may_move`, without regard to the target's free space.
    pub(crate) fn may_replace(&self, at: usize, from: Node, to: Node) -> bool {
        let replicas = &self.replicas[at];
        self.examined.set(self.examined.get() + 1);
        !replicas.contains(&to)
            && self.rack_mates(replicas, to, from) <= self.rack_mates(replicas, from, from)
            && self.can_copy(at, replicas.iter().copied().filter(|node| *node != from), to)
    }

    /// The change of each penalty, or `None` if the step is not allowed.
    pub(crate) fn effect(&self, step: Step) -> Option<[i128; 4]> {
        let Step { from, to, transfer, back } = step;
        let minus = |a: Loads, b: Loads| std::array::from_fn(|load| a[load] - b[load]);
        let replica = |at: usize, from: Node, to: Node| {
            self.may_move(at, from, to).then(|| self.weights(at, self.replicas[at][0] == from))
        };
        let mut moved: Loads = match transfer {
            Transfer::Replica(at) => replica(at, from, to)?,
            Transfer::Leadership(at) => {
                self.examined.set(self.examined.get() + 1);
                let is_follower = self.replicas[at][1..].contains(&to);
                (is_follower && self.nodes[to].broker.can_append(at))
                    .then(|| minus(self.weights(at, true), self.weights(at, false)))?
            }
        };
        if let Some(at) = back {
            moved = minus(moved, replica(at, to, from)?);
            if self.budget.is_some() && !self.admit(&mut Budget::default(), &self.assignments(step))
            {
                return None;
            }
        }
        Some(std::array::from_fn(|load| {
            let (band, moved) = (self.bands[load], moved[load]);
            let (source, target) = (self.nodes[from].loads[load], self.nodes[to].loads[load]);
            band.penalty(source - moved) + band.penalty(target + moved)
                - band.penalty(source)
                - band.penalty(target)
        }))
    }

    /// Whether a step lowers the penalty of this load, and raises that of no earlier one.
    pub(crate) fn improves(&self, step: Step, load: Load) -> bool {
        self.effect(step).is_some_and(|effect| {
            effect[load as usize] < 0 && effect[..load as usize].iter().all(|change| *change <= 0)
        })
    }
}
