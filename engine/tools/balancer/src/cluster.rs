//! The planner's input: one observation of a cluster.

use crate::goals::FULL_PERCENT;

/// The brokers and the partitions to plan for.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Each broker appears once. A broker that only a replica list names counts as [`Role::Gone`].
    pub brokers: Vec<Broker>,
    /// The partitions of a topic are adjacent.
    pub partitions: Vec<Partition>,
    /// The goals that a plan may pursue.
    pub scope: Scope,
    /// Whether the rates come from too few observations to justify copying a replica.
    pub has_rough_rates: bool,
}

/// The goals that a plan may pursue. Each scope includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Free space on overfull brokers and log directories.
    FreeSpace,
    /// Drains and replication factors.
    Repairs,
    /// The balance between the log directories of each broker.
    Directories,
    /// Every goal.
    #[default]
    All,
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
    /// Its online log directories, if it reports their space.
    pub directories: Vec<Directory>,
    /// The limits under which it copies replicas.
    pub throttle: Throttle,
}

impl Broker {
    /// Whether its replica of a partition has space. One without can neither lead nor catch up.
    #[must_use]
    pub fn can_append(&self, partition: usize) -> bool {
        let mut full = self.directories.iter().filter(|dir| dir.free <= 0);
        self.space.is_none_or(|space| space.free > 0)
            && full.all(|dir| dir.replicas.iter().all(|(at, _)| *at != partition))
    }
}

/// The bytes per second that a broker may copy. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttle {
    /// As the leader of moving partitions.
    pub leader: Option<i64>,
    /// As a new follower.
    pub follower: Option<i64>,
    /// Between its log directories.
    pub directories: Option<i64>,
}

/// An online log directory. Its capacity is the sum of `used`, `free` and `releasing`.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Its entry in `log.dirs`.
    pub path: String,
    /// The size of its file system.
    pub total: i64,
    /// The size of its replicas, once they have caught up.
    pub used: i64,
    /// The usable bytes beyond `used`. It is negative if the directory lacks space.
    pub free: i64,
    /// The size of the replicas that have left or are leaving, and whose files still exist.
    pub releasing: i64,
    /// Whether it gets no new replicas.
    pub is_cordoned: bool,
    /// Whether a replica is moving into it from another directory.
    pub is_receiving: bool,
    /// Its replicas, each as an index into `Cluster::partitions` and its share of `used`.
    pub replicas: Vec<(usize, i64)>,
    /// Those of its replicas that cannot be copied to another directory.
    pub immovable: Vec<usize>,
}

impl Directory {
    /// This share of its capacity, in bytes.
    pub(crate) fn limit(&self, percent: i64) -> i64 {
        let capacity = self.free.saturating_add(self.used + self.releasing);
        (i128::from(capacity) * i128::from(percent) / 100) as i64
    }

    /// Whether it must shed replicas.
    #[must_use]
    pub fn is_overfull(&self) -> bool {
        self.used > self.limit(FULL_PERCENT)
    }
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
    /// The usable bytes in all its log directories. It is negative if the broker lacks space.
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
    /// It changes only to leave a broker, to free space or to get another replication factor.
    RepairOnly,
    /// It does not change, but counts as load.
    Pinned,
}

/// Why a partition cannot get a new replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The operator has excluded its topic.
    Excluded,
    /// No replica in its ISR can be read completely.
    Corrupt,
    /// Its writes would use up the replication throttle.
    Throttle,
}

/// The settings by which a topic's segments leave the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// `retention.bytes` or `local.retention.bytes`, if it is limited.
    pub bytes: Option<i64>,
    /// `retention.ms` or `local.retention.ms`, if it is limited.
    pub ms: Option<i64>,
    /// `segment.bytes`.
    pub segment_bytes: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
}

/// The state of a tiered partition whose new replicas start where the object store ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiered {
    /// The bytes in the object store.
    pub remote_bytes: i64,
    /// The bytes that are not in the object store yet.
    pub pending_bytes: i64,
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
    /// Its current leader.
    pub leader: Option<i32>,
    /// Its `min.insync.replicas`, or 0 if that is unknown.
    pub min_isr: usize,
    /// The current size of its largest in-sync replica on local disk.
    pub bytes: i64,
    /// The size that a replica regularly reaches, if that is more than `bytes`.
    pub peak_bytes: i64,
    /// An earlier peak that leveling uses instead, so that noise moves nothing.
    pub baseline_bytes: Option<i64>,
    /// The bytes that producers append per second, over several minutes.
    pub rate: i64,
    /// The same over the last few observations, which is what a new replica must outrun.
    pub recent_rate: i64,
    /// `None` if the settings are unknown.
    pub retention: Option<Retention>,
    /// Whether its topic is tiered. A leader that was just elected does not report `tiered` yet.
    pub is_tiered: bool,
    /// `None` if a new replica copies the whole local log.
    pub tiered: Option<Tiered>,
    /// Which moves it allows.
    pub mobility: Mobility,
    /// Whether it is being reassigned to `replicas`.
    pub is_moving: bool,
    /// What keeps it from getting a new replica. The planner finds [`Obstacle::Throttle`] itself.
    pub obstacle: Option<Obstacle>,
    /// Its replicas before the balancer's recent moves, if there were any.
    pub origin: Option<Vec<i32>>,
}

impl Partition {
    /// The bytes that a new replica copies from the leader.
    #[must_use]
    pub fn copy_bytes(&self) -> i64 {
        self.tiered.map_or(self.bytes, |tiered| tiered.pending_bytes.min(self.bytes))
    }

    /// The space that a new replica needs. Writes make a tiered one as large as the others, and
    /// a short observation cannot show that none will come.
    pub(crate) fn needed_bytes(&self) -> i64 {
        if self.is_tiered { self.peak() } else { self.bytes }
    }

    /// The size by which brokers are leveled, which does not follow the deletion of segments.
    pub(crate) fn weight(&self) -> i64 {
        self.baseline_bytes.unwrap_or(self.peak())
    }

    pub(crate) fn peak(&self) -> i64 {
        self.bytes.max(self.peak_bytes)
    }

    /// The bytes per second that a replica receives and sends. The leader also sends to each
    /// follower, and to one presumed consumer, because the protocol does not report reads.
    #[must_use]
    pub fn traffic(&self, is_leader: bool) -> i64 {
        self.rate * if is_leader { self.leader_traffic_factor() } else { 1 }
    }

    pub(crate) fn leader_traffic_factor(&self) -> i64 {
        self.replication_factor as i64 + 1
    }
}
