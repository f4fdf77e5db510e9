//! Reads what the balancer needs to know of a cluster, and turns it into the planner's input.

use super::history::History;
use crate::cluster::known::{all_partitions, out_of_sync_replicas, registered};
use crate::cluster::reassignments::{ongoing, shadows_of, without};
use crate::failures::join_failures;
use crate::offsets::Partition;
use crate::sizes::{self, Disks};
use balancer::{Mobility, Role};
use client::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{DescribeClusterBroker, MetadataPartition};

/// The state of a cluster at one moment.
#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) brokers: Vec<DescribeClusterBroker>,
    pub(crate) partitions: BTreeMap<Partition, MetadataPartition>,
    /// The replicas, adding replicas and removing replicas of each reassignment in progress.
    pub(crate) moving: BTreeMap<Partition, [Vec<i32>; 3]>,
    /// Has every unfenced broker, or none if the ACLs hide the log directories.
    pub(crate) disks: BTreeMap<i32, Disks>,
}

impl Observation {
    /// Observes these topics, or all if the list is empty.
    pub(super) async fn take(cluster: &mut Cluster, topics: &[String]) -> Result<Self, String> {
        let partitions = all_partitions(cluster, topics.to_vec()).await?;
        let (moving, (_, brokers)) = (ongoing(cluster).await?, registered(cluster).await?);
        let (disks, mut failures) = sizes::disks(cluster).await;
        if failures.is_empty() && !disks.is_empty() {
            let ids = brokers.iter().filter(|one| !one.is_fenced).map(|one| one.broker_id);
            let silent = ids.filter(|id| !disks.contains_key(id));
            failures.extend(
                silent.map(|id| format!("broker {id} has not reported its log directories")),
            );
        }
        join_failures(failures)?;
        Ok(Self { brokers, partitions, moving, disks })
    }

    /// The size of each partition's largest replica.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (&Partition, i64)> {
        self.partitions.iter().map(|(id, one)| {
            let sizes = one.replica_nodes.iter().filter_map(|broker| self.size_on(*broker, id));
            (id, sizes.max().unwrap_or(0))
        })
    }

    fn size_on(&self, broker: i32, id: &Partition) -> Option<i64> {
        self.disks.get(&broker)?.sizes.get(id).copied()
    }

    /// Whether the topic of the group coordinators exists.
    pub(super) fn has_groups(&self) -> bool {
        self.partitions.contains_key(&("__consumer_offsets".to_owned(), 0))
    }

    pub(super) fn is_unfenced(&self, id: i32) -> bool {
        self.brokers.iter().any(|one| one.broker_id == id && !one.is_fenced)
    }

    pub(super) fn is_cordoned(&self, id: i32) -> bool {
        self.disks.get(&id).is_some_and(|disks| disks.is_cordoned)
    }

    /// The brokers that have too little free space to complete the replicas that are being added.
    pub(super) fn overbooked_brokers(&self) -> BTreeSet<i32> {
        let mut needed: BTreeMap<i32, i64> = BTreeMap::new();
        for (id, [replicas, adding, _]) in &self.moving {
            let size = replicas.iter().filter_map(|broker| self.size_on(*broker, id)).max();
            for &broker in adding {
                *needed.entry(broker).or_default() +=
                    size.unwrap_or(0) - self.size_on(broker, id).unwrap_or(0);
            }
        }
        needed.retain(|id, bytes| {
            self.disks
                .get(id)
                .and_then(|disks| disks.space)
                .is_some_and(|space| space.free <= *bytes)
        });
        needed.into_keys().collect()
    }

    /// The fenced brokers that a partition's reassignment only adds. Such a move never completes.
    pub(super) fn shadows(&self, id: &Partition) -> Vec<i32> {
        self.moving.get(id).map_or(Vec::new(), |one| shadows_of(one, &self.brokers))
    }

    /// The reassignments in progress that can complete.
    pub(super) fn active_moves(&self) -> impl Iterator<Item = (&Partition, &[Vec<i32>; 3])> {
        self.moving.iter().filter(|(id, _)| self.shadows(id).is_empty())
    }

    /// The replicas that a partition has once its reassignment is complete, without shadows.
    pub(super) fn target(&self, id: &Partition, one: &MetadataPartition) -> Vec<i32> {
        match self.moving.get(id) {
            Some([replicas, _, removing]) => {
                without(&without(replicas, removing), &self.shadows(id))
            }
            None => one.replica_nodes.clone(),
        }
    }

    /// The fenced or unregistered brokers that have a replica, other than shadows.
    pub(super) fn missing_brokers(&self) -> BTreeSet<i32> {
        let mut ids: BTreeSet<i32> =
            self.partitions.iter().flat_map(|(id, one)| self.target(id, one)).collect();
        ids.retain(|id| !self.is_unfenced(*id));
        ids
    }

    /// The planner's input. Its partitions are in the order of `self.partitions`.
    pub(crate) fn model(&self, history: &History, role: impl Fn(i32) -> Role) -> balancer::Cluster {
        let partition = |((id, bytes), one): ((&Partition, i64), &MetadataPartition)| {
            let (replicas, out_of_sync) = (self.target(id, one), out_of_sync_replicas(one));
            let mobility = if one.leader_id < 0 || !self.shadows(id).is_empty() {
                Mobility::Pinned
            } else if self.moving.contains_key(id) || !out_of_sync.is_empty() {
                Mobility::RepairOnly
            } else {
                Mobility::Free
            };
            let (bytes, rate) = history.load(id).unwrap_or((bytes, 0));
            let (topic, index, replication_factor) = (id.0.clone(), id.1, replicas.len());
            balancer::Partition {
                topic,
                index,
                replicas,
                out_of_sync,
                replication_factor,
                bytes,
                rate,
                mobility,
            }
        };
        let partitions: Vec<_> =
            self.sizes().zip(self.partitions.values()).map(partition).collect();
        // A replica that is smaller than its partition will grow, so that space is not free.
        let mut promised: BTreeMap<i32, i64> = BTreeMap::new();
        for (id, one) in self.partitions.keys().zip(&partitions) {
            for &broker in &one.replicas {
                *promised.entry(broker).or_default() +=
                    one.bytes - self.size_on(broker, id).unwrap_or(0);
            }
        }
        let mut racks: BTreeMap<i32, Option<String>> =
            promised.keys().map(|id| (*id, None)).collect();
        racks.extend(self.brokers.iter().map(|one| (one.broker_id, one.rack.clone())));
        let broker = |(id, rack): (i32, Option<String>)| {
            let promised = promised.get(&id).copied().unwrap_or(0);
            let less = |space: balancer::Space| balancer::Space {
                free: (space.free - promised).max(0),
                intake_max: space.intake_max - promised,
            };
            let space = self.disks.get(&id).and_then(|disks| disks.space).map(less);
            balancer::Broker {
                id,
                rack: rack.filter(|rack| !rack.is_empty()),
                role: role(id),
                space,
            }
        };
        balancer::Cluster { brokers: racks.into_iter().map(broker).collect(), partitions }
    }

    /// The role of a broker that the user has not named.
    pub(crate) fn default_role(&self, id: i32) -> Role {
        match (self.is_unfenced(id), self.is_cordoned(id)) {
            (false, _) => Role::Closed,
            (true, true) => Role::Draining,
            (true, false) => Role::Open,
        }
    }

    /// The role of a broker that must lose its replicas.
    pub(super) fn leaving_role(&self, id: i32) -> Role {
        if self.is_unfenced(id) { Role::Draining } else { Role::Gone }
    }
}
