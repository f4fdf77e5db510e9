//! The racks of the brokers, and the count of the bytes that cross between racks.

use crate::verdict::result::RackTraffic;
use wire::messages::MetadataResponse;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Broker {
    id: i32,
    address: String,
    rack: Option<String>,
}

/// The racks of the brokers and of each partition's replicas at the start of a run. It is empty
/// without `--client-rack`.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Racks {
    brokers: Vec<Broker>,
    /// For each partition, the number of followers outside the leader's rack.
    remote_followers: Vec<u64>,
}

impl Racks {
    pub(crate) fn of(
        metadata: &MetadataResponse,
        slots: usize,
        slot_of: impl Fn(&str, i32) -> Option<usize>,
    ) -> Self {
        let brokers = metadata.brokers.iter().map(|one| Broker {
            id: one.node_id,
            address: format!("{}:{}", one.host, one.port),
            rack: one.rack.clone(),
        });
        let brokers: Vec<Broker> = brokers.collect();
        let rack = |id: i32| brokers.iter().find(|one| one.id == id)?.rack.as_deref();
        let mut remote_followers = vec![0; slots];
        for topic in &metadata.topics {
            for one in &topic.partitions {
                let name = topic.name.as_deref().unwrap_or_default();
                let Some(slot) = slot_of(name, one.partition_index) else { continue };
                let remote =
                    one.replica_nodes.iter().filter(|id| rack(**id) != rack(one.leader_id));
                remote_followers[slot] = remote.count() as u64;
            }
        }
        Self { brokers, remote_followers }
    }

    /// The racks of these partitions alone.
    pub(super) fn part(&self, slots: std::ops::Range<usize>) -> Self {
        let remote_followers = slots.map(|slot| self.remote_followers(slot)).collect();
        Self { brokers: self.brokers.clone(), remote_followers }
    }

    pub(crate) fn has_rack(&self, rack: &str) -> bool {
        self.brokers.iter().any(|one| one.rack.as_deref() == Some(rack))
    }

    pub(super) fn address_of(&self, id: i32) -> Option<&str> {
        Some(&self.brokers.iter().find(|one| one.id == id)?.address)
    }

    /// Whether the broker at this address is known to be in the client's rack.
    pub(super) fn is_local(&self, rack: Option<&str>, address: &str) -> bool {
        let is_it = |one: &Broker| one.address == address && one.rack.as_deref() == rack;
        rack.is_some() && self.brokers.iter().any(is_it)
    }

    pub(super) fn remote_followers(&self, slot: usize) -> u64 {
        self.remote_followers.get(slot).copied().unwrap_or(0)
    }
}

impl RackTraffic {
    pub(crate) fn add(&mut self, other: &Self) {
        self.produce_bytes += other.produce_bytes;
        self.produce_cross_rack_bytes += other.produce_cross_rack_bytes;
        self.fetch_bytes += other.fetch_bytes;
        self.fetch_cross_rack_bytes += other.fetch_cross_rack_bytes;
        self.replication_cross_rack_bytes += other.replication_cross_rack_bytes;
    }
}
