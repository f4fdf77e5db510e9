//! A shard's state as part of a broker in a KRaft cluster.

use crate::partitions::isr_proposal::IsrProposal;
use client::Connection;
use metadata::image::MetadataImage;
use model::{BrokerId, Offset, TopicPartition};
use runtime::notify::Notify;
use runtime::turns::Turns;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use storage::directory::high_watermarks::HighWatermarks;

/// Lowest and highest versions, by the numbers of APIs.
pub(crate) type Spoken = BTreeMap<i16, (i16, i16)>;

/// The state that a shard's partitions share with its cluster and replication tasks, which wait on
/// `changed`.
#[derive(Default)]
pub(crate) struct Membership {
    /// HOST:PORT of the controller that was active last.
    pub(crate) controller: RefCell<Option<String>>,
    /// What it speaks.
    pub(crate) controller_speaks: RefCell<Arc<Spoken>>,
    /// HOST:PORT of all controllers that one of them named last: by now they may be others than the settings name.
    pub(crate) controllers: RefCell<Arc<Vec<String>>>,
    /// Connections to other brokers that nobody uses just now, each with the address that it went to.
    pub(crate) peers: RefCell<BTreeMap<BrokerId, Vec<(String, Connection)>>>,
    /// The last image whose roles all partitions have taken.
    pub(crate) applied: RefCell<Arc<MetadataImage>>,
    /// The elected replicas that cannot lead yet. Each image tries them again.
    pub(crate) not_leading: RefCell<BTreeSet<TopicPartition>>,
    /// Changes that wait for the controller.
    pub(crate) proposed: RefCell<Vec<IsrProposal>>,
    /// Partitions where a follower may be slow: idle ones are not looked at.
    pub(crate) watched: RefCell<BTreeSet<TopicPartition>>,
    /// Replicas that were given up, and are yet to be begun anew.
    pub(crate) given_up: RefCell<BTreeSet<TopicPartition>>,
    /// A replica has gone offline, gives way, is given up or back, since that was looked for.
    pub(crate) has_failed: Cell<bool>,
    /// Share groups whose members wait until others know where the group begins.
    pub(crate) beginning: Rc<Turns<String>>,
    /// Something is proposed, or the metadata says something new.
    pub(crate) changed: Notify,
    /// How far partitions of this shard were committed when that was last asked, and in which directory each is.
    pub(crate) committed: RefCell<BTreeMap<TopicPartition, (usize, Offset)>>,
    /// On shard 0: what each directory has noted of that, and who writes it.
    pub(crate) noted: RefCell<Vec<HighWatermarks>>,
    pub(crate) noting: Rc<Turns<()>>,
}

impl Membership {
    /// Takes over what each directory has noted at the start.
    pub(crate) fn begin_with(&self, noted: &[HighWatermarks]) {
        let mut committed = self.committed.borrow_mut();
        for (number, noted) in noted.iter().enumerate() {
            for (id, offset) in noted {
                // Of one that has moved two may speak, and it may have been cut since.
                let known = committed.entry(*id).or_insert((number, *offset));
                known.1 = known.1.min(*offset);
            }
        }
        *self.noted.borrow_mut() = noted.to_vec();
    }
}
