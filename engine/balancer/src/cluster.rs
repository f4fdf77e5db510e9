//! The planner's input: one observation of a cluster.

/// The brokers and the partitions to plan for.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Each broker appears once. A broker that only a replica list names counts as [`Role::Gone`].
    pub brokers: Vec<Broker>,
    /// The partitions of a topic are adjacent.
    pub partitions: Vec<Partition>,
}

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Its `node.id`.
    pub id: i32,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// What a plan may do with it.
    pub role: Role,
    /// `None` if the broker does not report its free space, which then counts as unlimited.
    pub space: Option<Space>,
}

/// What a plan may do with a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It takes its share of the load.
    #[default]
    Open,
    /// It keeps its replicas and gets no more, such as a broker that may only be restarting.
    Closed,
    /// Its replicas move to other brokers.
    Draining,
    /// As `Draining`, but its replicas are lost, so a replacement in any rack is better than none.
    Gone,
}

/// The disk space of a broker. Its capacity is its replicas plus `free`, so that other files on
/// the same file system do not count as its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The usable bytes in all its log directories.
    pub free: i64,
    /// One plan adds fewer bytes than this. The broker chooses the log directory of a new replica,
    /// so this is the room of the fullest directory that it may choose.
    pub intake_max: i64,
}

/// Which moves a partition allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mobility {
    /// Any goal may move it.
    #[default]
    Free,
    /// It changes only to leave a broker or to get another replication factor.
    RepairOnly,
    /// It does not change, but counts as load.
    Pinned,
}

/// A partition and its load.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The name of its topic.
    pub topic: String,
    /// Its index in the topic.
    pub index: i32,
    /// Distinct broker ids. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// The replicas outside the ISR.
    pub out_of_sync: Vec<i32>,
    /// The number of replicas that it should have, at least 1.
    pub replication_factor: usize,
    /// The size of one replica on local disk. A move does not copy tiered data.
    pub bytes: i64,
    /// The bytes that producers append per second.
    pub rate: i64,
    /// Which moves it allows.
    pub mobility: Mobility,
}

impl Partition {
    /// The bytes per second that a replica receives and sends. The leader also sends to each
    /// follower, and to one presumed consumer, because the protocol does not report reads.
    pub(crate) fn traffic(&self, is_leader: bool) -> i64 {
        self.rate * if is_leader { self.replication_factor as i64 + 1 } else { 1 }
    }
}
