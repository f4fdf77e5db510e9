//! The partition assignments and brokers of the metadata image.

use model::{BrokerId, DirectoryId, LeaderEpoch};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The replicas and leadership of one partition in the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// The leader, or `NO_LEADER`.
    pub leader: BrokerId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with every change.
    pub partition_epoch: i32,
    /// Whether the leader was elected uncleanly and has not yet reported that it has recovered.
    pub is_recovering: bool,
    /// The assigned replicas.
    pub replicas: Arc<[BrokerId]>,
    /// The ISR.
    pub in_sync: Arc<[BrokerId]>,
    /// The eligible leader replicas, which are outside the ISR but can be elected safely (KIP-966).
    pub eligible: Arc<[BrokerId]>,
    /// The last known ELR: replicas that were eligible but may have lost records since.
    pub last_eligible: Arc<[BrokerId]>,
    /// The log directory of each replica, in the order of `replicas`, as reported by the brokers
    /// (KIP-858).
    pub directories: Arc<[DirectoryId]>,
}

impl PartitionImage {
    /// A partition of which the controller has not said anything. It has no replica and no leader.
    #[must_use]
    pub fn unassigned() -> Self {
        Self {
            leader: NO_LEADER,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: -1,
            is_recovering: false,
            replicas: Arc::default(),
            in_sync: Arc::default(),
            eligible: Arc::default(),
            last_eligible: Arc::default(),
            directories: Arc::default(),
        }
    }

    /// The log directory of a broker's replica, if the metadata records one.
    #[must_use]
    pub fn directory_on(&self, broker: BrokerId) -> Option<DirectoryId> {
        let at = self.replicas.iter().position(|id| *id == broker)?;
        self.directories.get(at).copied()
    }
}

/// The leader id of a partition that has no leader.
pub const NO_LEADER: BrokerId = BrokerId(-1);

/// A registered broker in the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// The broker epoch.
    pub epoch: i64,
    /// The host and port of each listener, by name.
    pub endpoints: BTreeMap<String, (String, u16)>,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker leads no partition and is not advertised to
    /// clients.
    pub is_fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub is_stopping: bool,
    /// Whether the broker's fetch offsets cover only durable records (`DURABLE_OFFSETS`).
    pub reports_durable_offsets: bool,
}
