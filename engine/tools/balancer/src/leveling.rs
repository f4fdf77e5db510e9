//! Levels one load over the open brokers, by leader moves, replica moves and swaps.

use crate::goals::Goal;
use crate::placement::{ByWeight, Load, Node, Placement, Step, Transfer};

/// The candidates that one search over all pairs of brokers may examine. A small cluster is searched
/// completely, and a large one has enough similar replicas for a sample to do.
const SEARCH_BUDGET: usize = 1_000_000;
const CANDIDATES_MIN: usize = 64;
/// The smaller partners, and the larger ones, that a swap tries for each candidate.
const SWAP_PARTNERS: usize = 4;
/// Of this number of replicas with similar traffic, the smallest moves.
const SIMILAR_REPLICAS: usize = 4;

/// The kinds of steps, cheapest first.
#[derive(Clone, Copy)]
enum Kind {
    Leadership,
    Replica,
    Swap,
}

/// The steps that a search accepts, best first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    /// As `Frugal`, and the target lacks its share of the replica's topic.
    Spreading,
    /// It undoes no recent move.
    Frugal,
    Any,
}

#[derive(Clone, Copy)]
struct Search {
    kind: Kind,
    choice: Choice,
}

fn kinds(load: Load) -> &'static [Kind] {
    match load {
        Load::Bytes => &[Kind::Replica, Kind::Swap],
        Load::Traffic => &[Kind::Leadership, Kind::Replica, Kind::Swap],
        Load::Leaders => &[Kind::Leadership],
        Load::Replicas => &[Kind::Replica],
    }
}

/// The entries with a weight above 0 and below `limit`: downwards from `ideal`, and then upwards.
fn nearest(set: &ByWeight, ideal: i64, limit: i64, most: usize) -> impl Iterator<Item = usize> {
    let split = (ideal.max(0), usize::MAX);
    let below = set.range(..split).rev().take_while(|(weight, _)| *weight > 0).take(most);
    let above = set.range(split..).take_while(move |(weight, _)| *weight < limit).take(most);
    below.chain(above).map(|(_, at)| *at)
}

impl Placement<'_> {
    /// How far a broker's load is above the mean.
    pub(crate) fn deviation(&self, node: Node, load: Load) -> i64 {
        self.nodes[node].load(load) - self.bands[load as usize].mean
    }

    pub(crate) fn is_outlier(&self, node: Node, load: Load) -> bool {
        self.deviation(node, load).abs() > self.bands[load as usize].tolerance
    }

    /// Brings the outliers toward the mean, the worst first, until no step helps any of them.
    pub(crate) fn level(&mut self, load: Load) {
        let reason = [Goal::Bytes, Goal::Traffic, Goal::Leaders, Goal::Replicas][load as usize];
        let aim = self.bands[load as usize].aim;
        let mut outliers = self.open.clone();
        outliers.retain(|node| self.is_outlier(*node, load));
        for search in self.searches(load) {
            // A pair that has no step is not searched again in this pass.
            let mut failed = vec![false; self.nodes.len().pow(2)];
            let mut pending = outliers.clone();
            while !self.is_batch_full {
                let distance = |node: &Node| self.deviation(*node, load).abs();
                pending.retain(|node| distance(node) > aim);
                let Some(node) = pending.iter().copied().max_by_key(distance) else { break };
                match self.step_for(node, load, search, &mut failed) {
                    Some(step) => self.take(step, reason),
                    None => pending.retain(|one| *one != node),
                }
            }
        }
    }

    /// The searches for a load, in order. Only bytes justify undoing a recent move, as a last resort.
    fn searches(&self, load: Load) -> Vec<Search> {
        let is_premature = load == Load::Traffic && self.cluster.has_rough_rates;
        let kinds =
            kinds(load).iter().filter(|kind| !is_premature || matches!(kind, Kind::Leadership));
        let may_waste =
            load == Load::Bytes && self.cluster.partitions.iter().any(|one| one.origin.is_some());
        let spreading = matches!(load, Load::Bytes | Load::Replicas)
            .then_some(Search { kind: Kind::Replica, choice: Choice::Spreading });
        let all = |choice| kinds.clone().map(move |&kind| Search { kind, choice });
        spreading
            .into_iter()
            .chain(all(Choice::Frugal))
            .chain(all(Choice::Any).filter(|_| may_waste))
            .collect()
    }

    fn accepts(&self, choice: Choice, step: Step) -> bool {
        let (Transfer::Replica(at) | Transfer::Leadership(at)) = step.transfer;
        let spreads = || self.topic_shares.lacks(at, step.to, self.cluster.partitions[at].weight());
        match choice {
            Choice::Spreading => spreads() && !self.is_wasteful(step),
            Choice::Frugal => !self.is_wasteful(step),
            Choice::Any => true,
        }
    }

    /// Whether any step would bring this broker closer to the mean.
    pub(crate) fn can_level(&self, node: Node, load: Load) -> bool {
        self.searches(load).into_iter().any(|search| {
            self.step_for(node, load, search, &mut vec![false; self.nodes.len().pow(2)]).is_some()
        })
    }

    /// Finds a step between `node` and another broker, trying the most different broker first.
    fn step_for(
        &self,
        node: Node,
        load: Load,
        search: Search,
        failed: &mut [bool],
    ) -> Option<Step> {
        let is_source = self.deviation(node, load) > 0;
        let pair = |other: Node| if is_source { (node, other) } else { (other, node) };
        let gap =
            |(from, to): (Node, Node)| self.nodes[from].load(load) - self.nodes[to].load(load);
        let index = |(from, to): (Node, Node)| from * self.nodes.len() + to;
        // A swap or a second move copies much to gain little, so it stops at the tolerance.
        if (search.choice == Choice::Any || matches!(search.kind, Kind::Swap))
            && !self.is_outlier(node, load)
        {
            return None;
        }
        loop {
            let pairs = self.open.iter().map(|other| pair(*other));
            let (from, to) =
                pairs.filter(|one| !failed[index(*one)]).max_by_key(|one| gap(*one))?;
            // Racks can keep similar brokers far from the mean. Such brokers are left alone.
            if gap((from, to)) <= self.bands[load as usize].aim {
                return None;
            }
            match self.step_between(from, to, load, search) {
                Some(step) => return Some(step),
                None => failed[index((from, to))] = true,
            }
        }
    }

    fn step_between(&self, from: Node, to: Node, load: Load, search: Search) -> Option<Step> {
        let (source, target, aim) =
            (&self.nodes[from], &self.nodes[to], self.bands[load as usize].aim);
        let gap = source.load(load) - target.load(load);
        let needed = self.deviation(from, load).max(-self.deviation(to, load)) - aim / 2;
        let ideal = needed.min(gap / 2);
        let most = (SEARCH_BUDGET / self.open.len().pow(2)).max(CANDIDATES_MIN);
        let step = |transfer: Transfer| Step::new(from, to, transfer);
        let improves =
            |step: &Step| self.accepts(search.choice, *step) && self.improves(*step, load);
        let own = if load == Load::Traffic { &source.by_traffic } else { &source.by_bytes };
        match (search.kind, load) {
            (Kind::Leadership, Load::Traffic) => {
                // A leader with nearly the whole gap would only reverse it.
                let all = nearest(&source.led, ideal, gap - gap / 8, most);
                all.map(|at| step(Transfer::Leadership(at))).find(improves)
            }
            (Kind::Leadership, _) => {
                let coldest = source.led.iter().take(2 * most);
                coldest.map(|(_, at)| step(Transfer::Leadership(*at))).find(improves)
            }
            (Kind::Replica, Load::Replicas) => {
                own.iter().take(most).map(|(_, at)| step(Transfer::Replica(*at))).find(improves)
            }
            (Kind::Replica, _) => {
                let all = nearest(own, ideal, gap, most).map(|at| step(Transfer::Replica(at)));
                let bytes = |step: &Step| self.bytes_of(step.transfer);
                let similar = if load == Load::Traffic { SIMILAR_REPLICAS } else { 1 };
                all.filter(improves).take(similar).min_by_key(bytes)
            }
            (Kind::Swap, _) => {
                // The lightest replicas that outweigh their partner by enough copy the least.
                let heavy = own.range((ideal / 2, 0)..).map(|(_, at)| *at).take(most);
                let swaps = heavy.filter(|at| self.may_move(*at, from, to)).flat_map(|at| {
                    // A swap for traffic exchanges replicas of similar size.
                    let difference = if load == Load::Bytes { ideal } else { 0 };
                    let split = (self.cluster.partitions[at].weight() - difference, usize::MAX);
                    let below = target.by_bytes.range(..split).rev().take(SWAP_PARTNERS);
                    let partners = below.chain(target.by_bytes.range(split..).take(SWAP_PARTNERS));
                    let step = step(Transfer::Replica(at));
                    partners.map(move |(_, back)| Step { back: Some(*back), ..step })
                });
                let gain = |step: &Step| self.effect(*step).map(|effect| effect[load as usize]);
                let worthwhile = -i128::from(aim / 4).pow(2);
                let swaps = swaps.take(most).filter(improves).take(CANDIDATES_MIN);
                swaps.min_by_key(gain).filter(|step| gain(step) < Some(worthwhile))
            }
        }
    }

    fn bytes_of(&self, transfer: Transfer) -> i64 {
        match transfer {
            Transfer::Replica(at) => self.cluster.partitions[at].copy_bytes(),
            Transfer::Leadership(_) => 0,
        }
    }
}
