//! Decides which moves can catch up together under the brokers' throttles.

use crate::cluster::{Cluster, Partition};
use std::collections::BTreeMap;

/// New writes may take this share of a throttle. The rest copies the existing records.
const WRITES_PERCENT: i64 = 90;

pub(crate) fn leaves_headroom(writes: i64, throttle: Option<i64>) -> bool {
    throttle.is_none_or(|rate| writes * 100 <= rate.saturating_mul(WRITES_PERCENT))
}

/// The new writes that the partitions of concurrent moves charge to each broker's throttles.
#[derive(Clone, Debug, Default)]
pub struct Budget {
    sent: BTreeMap<i32, i64>,
    received: BTreeMap<i32, i64>,
}

impl Budget {
    /// Adds the move of a partition to the `added` brokers. Returns false, and changes nothing, if
    /// some new replica could then never catch up.
    pub fn admit(&mut self, cluster: &Cluster, one: &Partition, added: &[i32]) -> bool {
        let leader = one.leader.or(one.replicas.first().copied());
        let Some(leader) = leader.filter(|_| one.recent_rate > 0 && !added.is_empty()) else {
            return true;
        };
        let throttle =
            |id: i32| cluster.brokers.iter().find(|one| one.id == id).map(|one| one.throttle);
        // In-sync followers are never delayed, but they count against the leader's throttle.
        let in_sync =
            one.replicas.iter().filter(|id| **id != leader && !one.out_of_sync.contains(id));
        let followers = (in_sync.count() + added.len()) as i64;
        let sent = self.sent.get(&leader).unwrap_or(&0) + one.recent_rate * followers;
        let can_receive = |id: &i32| {
            let received = self.received.get(id).unwrap_or(&0) + one.recent_rate;
            leaves_headroom(received, throttle(*id).and_then(|one| one.follower))
        };
        let fits = leaves_headroom(sent, throttle(leader).and_then(|one| one.leader))
            && added.iter().all(can_receive);
        if fits {
            self.sent.insert(leader, sent);
            added.iter().for_each(|id| *self.received.entry(*id).or_default() += one.recent_rate);
        }
        fits
    }
}
