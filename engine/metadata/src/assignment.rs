//! The partition assignments and brokers of the metadata image.

use model::{BrokerId, LeaderEpoch, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The replicas and leadership of one partition in the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// Who leads it.
    pub leader: BrokerId,
    /// Since which epoch.
    pub leader_epoch: LeaderEpoch,
    /// Grows with each change of what is here.
    pub partition_epoch: i32,
    /// Its leader was not in sync when it was elected, and is yet to say that it has begun anew.
    pub is_recovering: bool,
    /// Who is to have it.
    pub replicas: Arc<[BrokerId]>,
    /// Of the replicas: those that have all that is committed.
    pub in_sync: Arc<[BrokerId]>,
    /// Not in sync, and may be elected all the same (KIP-966).
    pub eligible: Arc<[BrokerId]>,
    /// Were eligible, and may have lost something since.
    pub last_eligible: Arc<[BrokerId]>,
    /// The data directory of each replica, in their order, as far as brokers have told (KIP-858).
    pub directories: Arc<[TopicId]>,
}

impl PartitionImage {
    /// A partition of which the controller has not said anything. It has no replica and no leader.
    #[must_use]
    pub fn unassigned() -> Self {
        Self {
            leader: NOBODY,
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

    /// In which data directory a broker has its replica, as far as the controllers know.
    #[must_use]
    pub fn directory_on(&self, broker: BrokerId) -> Option<TopicId> {
        let at = self.replicas.iter().position(|id| *id == broker)?;
        self.directories.get(at).copied()
    }
}

/// Who leads a partition that has no leader.
pub const NOBODY: BrokerId = BrokerId(-1);

/// A registered broker in the metadata image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// In which it is registered.
    pub epoch: i64,
    /// Where its listeners are, by their names.
    pub endpoints: BTreeMap<String, (String, u16)>,
    /// Where it stands.
    pub rack: Option<String>,
    /// It leads nothing, and clients are not told of it.
    pub is_fenced: bool,
    /// It is about to stop.
    pub is_stopping: bool,
    /// What it says that it has is durable there.
    pub speaks_of_durable: bool,
}
