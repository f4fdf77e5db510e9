//! A shard's state as part of a broker in a KRaft cluster.

use crate::partitions::isr_proposal::IsrProposal;
use client::Connection;
use metadata::image::MetadataImage;
use model::{BrokerId, Offset, TopicPartition};
use runtime::clock::Nanos;
use runtime::notify::Notify;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::high_watermarks::HighWatermarks;
use storage::directory::replacement::StagedLog;
use wire::messages::NodeConnection;

/// The lowest and highest supported version, by API key.
pub(crate) type VersionRanges = BTreeMap<i16, (i16, i16)>;

/// The start and the outcomes of a test of new connections, if all of them succeeded.
pub(crate) type TestedConnections = RefCell<Option<(Nanos, Vec<NodeConnection>)>>;

/// The state that a shard's partitions share with its cluster and replication tasks, which wait on
/// `changed`.
#[derive(Default)]
pub(crate) struct Membership {
    /// The `HOST:PORT` of the last known active controller. It is cleared after an error.
    pub(crate) controller: RefCell<Option<String>>,
    /// The API versions that the last known active controller supports.
    pub(crate) controller_versions: RefCell<Arc<VersionRanges>>,
    /// The `HOST:PORT` of all controllers at the last discovery, which may differ from the
    /// configured ones.
    pub(crate) controllers: RefCell<Arc<Vec<String>>>,
    /// Idle connections to other brokers, each with the address that it was opened to.
    pub(crate) peers: RefCell<BTreeMap<BrokerId, Vec<(String, Connection)>>>,
    /// The last tests of new connections to the other brokers, and to the controllers.
    pub(crate) tested_connections: [TestedConnections; 2],
    /// The last metadata image according to which all partitions of this shard have become leaders
    /// or followers.
    pub(crate) applied: RefCell<Arc<MetadataImage>>,
    /// The replicas that the controller has elected as leader but that cannot lead yet. They are
    /// tried again with each new metadata image.
    pub(crate) not_leading: RefCell<BTreeSet<TopicPartition>>,
    /// The leaders that have started to doubt their open transactions, and when they ask the
    /// coordinators.
    pub(crate) doubting: RefCell<BTreeMap<TopicPartition, Nanos>>,
    /// The ISR proposals that wait to be sent to the controller.
    pub(crate) proposed: RefCell<Vec<IsrProposal>>,
    /// The partitions for the next check for slow replicas. Idle partitions are not added.
    pub(crate) watched: RefCell<BTreeSet<TopicPartition>>,
    /// The replicas that were deleted for a resync, and whose recreation must be retried.
    pub(crate) pending_recreation: RefCell<BTreeSet<TopicPartition>>,
    /// The new copies that wait for the lock on the catalog, to replace their replicas.
    pub(crate) staged: RefCell<BTreeMap<TopicPartition, StagedLog>>,
    /// The replicas that the repair task must visit, even if their logs are no longer corrupt.
    pub(crate) awaiting_repair: RefCell<BTreeSet<TopicPartition>>,
    /// For a corrupt replica, the leader and the offset at which the check of its log last failed.
    pub(crate) unreadable_on_leader: RefCell<BTreeMap<TopicPartition, (BrokerId, Offset)>>,
    /// Set when a replica goes offline, steps down or changes `needs_resync`, or when a disk fills
    /// up. The directory reporter clears it and scans all replicas.
    pub(crate) needs_directory_scan: Cell<bool>,
    /// Serializes the heartbeats of each share group, so that no member proceeds before the share
    /// state is initialized.
    pub(crate) share_init_turns: Rc<Turns<String>>,
    /// Notified after an ISR proposal, new metadata, or a change of a replica's health or
    /// directory.
    pub(crate) changed: Notify,
    /// The directory number and last known high watermark of each partition of this shard. It is
    /// loaded at startup, and updated by each checkpoint.
    pub(crate) committed: RefCell<BTreeMap<TopicPartition, (usize, Offset)>>,
    /// On shard 0: the contents of each directory's checkpoint file, and the lock that serializes
    /// its writes.
    pub(crate) checkpointed: RefCell<Vec<HighWatermarks>>,
    pub(crate) checkpoint_turns: Rc<Turns<()>>,
    /// On shard 0: the lock that serializes the writes of the file `losses`.
    pub(crate) losses_turns: Rc<Turns<()>>,
}

impl Membership {
    /// Loads the high watermark checkpoints that startup has read from the log directories.
    pub(crate) fn load_checkpoints(&self, noted: &[HighWatermarks]) {
        let mut committed = self.committed.borrow_mut();
        for (number, noted) in noted.iter().enumerate() {
            for (id, offset) in noted {
                // A moved replica may appear in two checkpoints. The lower value applies, because
                // the log may have been truncated in between.
                let known = committed.entry(*id).or_insert((number, *offset));
                known.1 = known.1.min(*offset);
            }
        }
        *self.checkpointed.borrow_mut() = noted.to_vec();
    }
}
