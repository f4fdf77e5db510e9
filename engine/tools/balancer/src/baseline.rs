//! Keeps the loads that the planner levels constant until they have really changed.
//!
//! Plans for constant loads come to an end. With fresh estimates in each round, their noise would
//! forever open small moves for a goal that cannot be fully met.

use crate::cluster::{Cluster, Partition, Role};
use crate::goals::TOLERANCE_PERCENT;
use crate::placement::{BYTES_FLOOR, TRAFFIC_FLOOR};
use std::collections::BTreeMap;

/// How much a load may change before its baseline is outdated, while a broker is imbalanced.
struct Deadband {
    /// The change in that broker's distance from the mean, as a share of the tolerance.
    broker: f64,
    /// The sum of the changes in the partitions' shares of the whole load.
    partitions: f64,
    floor: i64,
    /// The factor by which the leader of a partition carries more than a follower.
    leader_factor: fn(&Partition) -> i64,
}

const BYTES: Deadband =
    Deadband { broker: 0.1, partitions: 0.1, floor: BYTES_FLOOR, leader_factor: |_| 1 };
const TRAFFIC: Deadband = Deadband {
    broker: 0.3,
    partitions: 0.3,
    floor: TRAFFIC_FLOOR,
    leader_factor: Partition::leader_traffic_factor,
};

impl Deadband {
    /// Each open broker's distance from the mean, in multiples of the tolerance.
    fn distances(&self, cluster: &Cluster, values: &[i64]) -> Vec<f64> {
        let mut loads: BTreeMap<i32, i64> = open_brokers(cluster).map(|id| (id, 0)).collect();
        for (one, value) in cluster.partitions.iter().zip(values) {
            for (slot, id) in one.replicas.iter().enumerate() {
                let factor = if slot == 0 { (self.leader_factor)(one) } else { 1 };
                loads.entry(*id).and_modify(|load| *load += value * factor);
            }
        }
        let mean = loads.values().sum::<i64>() / loads.len().max(1) as i64;
        let tolerance = (mean * TOLERANCE_PERCENT / 100).max(self.floor) as f64;
        loads.values().map(|load| (load - mean).abs() as f64 / tolerance).collect()
    }

    fn is_exceeded(&self, cluster: &Cluster, old: &[i64], new: &[i64]) -> bool {
        let [old_sum, new_sum] =
            [old, new].map(|all| all.iter().sum::<i64>().max(self.floor) as f64);
        let shifts = old
            .iter()
            .zip(new)
            .map(|(old, new)| (*old as f64 / old_sum - *new as f64 / new_sum).abs());
        let [before, now] = [old, new].map(|values| self.distances(cluster, values));
        let has_shifted = shifts.sum::<f64>() > self.partitions;
        let mut imbalanced = before.iter().zip(now).filter(|(before, now)| before.max(*now) > 1.0);
        imbalanced.any(|(before, now)| has_shifted || (now - before).abs() > self.broker)
    }
}

fn open_brokers(cluster: &Cluster) -> impl Iterator<Item = i32> {
    cluster.brokers.iter().filter(|one| one.role == Role::Open).map(|one| one.id)
}

/// The peaks and rates that the planner last got, in the order of the partitions.
#[derive(Default)]
pub(crate) struct Baseline {
    brokers: Vec<i32>,
    peaks: Vec<i64>,
    rates: Vec<i64>,
}

impl Baseline {
    /// Replaces a cluster's estimates with the baseline, after renewing that if it is outdated. The
    /// caller must set `must_renew` if the list of partitions has changed.
    pub(crate) fn apply(&mut self, cluster: &mut Cluster, must_renew: bool) {
        let fresh = Self {
            brokers: open_brokers(cluster).collect(),
            peaks: cluster.partitions.iter().map(Partition::peak).collect(),
            rates: cluster.partitions.iter().map(|one| one.rate).collect(),
        };
        if must_renew
            || fresh.brokers != self.brokers
            || BYTES.is_exceeded(cluster, &self.peaks, &fresh.peaks)
            || TRAFFIC.is_exceeded(cluster, &self.rates, &fresh.rates)
        {
            *self = fresh;
        }
        for (at, one) in cluster.partitions.iter_mut().enumerate() {
            (one.baseline_bytes, one.rate) = (Some(self.peaks[at]), self.rates[at]);
        }
    }
}
