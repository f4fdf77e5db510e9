//! Members trade partitions, one for one, so that more are read in a rack that has a replica of them (KIP-881).

use std::collections::{BTreeMap, BTreeSet};

/// A partition, and who is to have it.
pub(super) struct Given<'a> {
    pub(super) member: usize,
    /// Where that member stands.
    pub(super) rack: Option<&'a str>,
    /// Where the partition's replicas are.
    pub(super) replicas: Vec<&'a str>,
    /// The member has had it so far: others are traded first.
    pub(super) stays: bool,
}

/// The rack of who has a partition, and a rack to which it may go without loss; `None`: to any, for it is far now.
type Offer<'a> = (Option<&'a str>, Option<&'a str>);

impl<'a> Given<'a> {
    fn is_near(&self) -> bool {
        self.rack.is_some_and(|rack| self.replicas.contains(&rack))
    }

    fn offers(&self) -> Vec<Offer<'a>> {
        match self.is_near() {
            true => self.replicas.iter().map(|to| (self.rack, Some(*to))).collect(),
            false => vec![(self.rack, None)],
        }
    }
}

/// Trades until no trade of two brings one more near. Each member must be willing to take any of them.
pub(super) fn trade(all: &mut [Given<'_>]) {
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
            let better = far.replicas.iter().filter(|_| !far.is_near());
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
