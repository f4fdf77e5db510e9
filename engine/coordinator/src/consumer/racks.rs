//! Rack-aware assignment: members swap partitions one for one, so that more partitions are consumed
//! in a rack that has a replica (KIP-881).

use std::collections::{BTreeMap, BTreeSet};

/// A partition and the member that it is assigned to.
pub(super) struct Placement<'a> {
    pub(super) member: usize,
    /// The member's rack.
    pub(super) rack: Option<&'a str>,
    /// The racks of the partition's replicas.
    pub(super) replicas: Vec<&'a str>,
    /// Whether the member had this partition in the previous assignment. Other partitions are
    /// swapped first.
    pub(super) stays: bool,
}

/// The rack of a partition's current member, and a rack to which the partition can move without
/// losing locality. The second is `None`, meaning any rack, if the partition is not rack-local now.
type Offer<'a> = (Option<&'a str>, Option<&'a str>);

impl<'a> Placement<'a> {
    fn is_rack_local(&self) -> bool {
        self.rack.is_some_and(|rack| self.replicas.contains(&rack))
    }

    fn offers(&self) -> Vec<Offer<'a>> {
        match self.is_rack_local() {
            true => self.replicas.iter().map(|to| (self.rack, Some(*to))).collect(),
            false => vec![(self.rack, None)],
        }
    }
}

/// Swaps partitions until no pairwise swap increases the number of rack-local partitions. Every
/// member must subscribe to all the partitions in `all`.
pub(super) fn trade(all: &mut [Placement<'_>]) {
    let mut market: BTreeMap<Offer<'_>, BTreeSet<(bool, usize)>> = BTreeMap::new();
    for (at, one) in all.iter().enumerate() {
        for offer in one.offers() {
            market.entry(offer).or_default().insert((one.stays, at));
        }
    }
    let mut has_traded = true;
    while std::mem::take(&mut has_traded) {
        for at in 0..all.len() {
            let far = &all[at];
            let better = far.replicas.iter().filter(|_| !far.is_rack_local());
            let wanted = better.flat_map(|rack| [(Some(*rack), None), (Some(*rack), far.rack)]);
            let found = wanted.filter_map(|offer| market.get(&offer)?.first()).min();
            let Some(&(_, other)) = found else { continue };
            let takers = [other, at].map(|from| (all[from].member, all[from].rack));
            for (at, (member, rack)) in [at, other].into_iter().zip(takers) {
                let one = &mut all[at];
                for offer in one.offers() {
                    market.entry(offer).or_default().remove(&(one.stays, at));
                }
                (one.member, one.rack, one.stays) = (member, rack, false);
                for offer in one.offers() {
                    market.entry(offer).or_default().insert((false, at));
                }
            }
            has_traded = true;
        }
    }
}
