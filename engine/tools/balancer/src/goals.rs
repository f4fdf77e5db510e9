//! The goals of a plan, and the limits within which it pursues them.

/// A broker is imbalanced if its load is further than this from the mean.
pub const TOLERANCE_PERCENT: i64 = 15;

/// No move fills a broker beyond this share of its capacity, and a fuller broker sheds replicas.
pub const FULL_PERCENT: i64 = 85;

/// The move of a replica between two log directories of its broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryMove {
    /// An index into `Cluster::partitions`.
    pub partition: usize,
    /// The id of the broker.
    pub broker: i32,
    /// The path of the source.
    pub from: String,
    /// The path of the target.
    pub to: String,
    /// The size of the replica.
    pub bytes: i64,
    /// [`Goal::FreeSpace`] or [`Goal::Bytes`].
    pub reason: Goal,
}

/// The reason for a change, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// A replica leaves a draining or gone broker.
    Drain,
    /// The partition gets another number of replicas.
    ReplicationFactor,
    /// Its replicas use more racks.
    Racks,
    /// A replica leaves an overfull broker or log directory.
    FreeSpace,
    /// The brokers hold similar numbers of bytes.
    Bytes,
    /// The brokers receive and send similar numbers of bytes per second.
    Traffic,
    /// The brokers lead similar numbers of partitions.
    Leaders,
    /// The brokers hold similar numbers of replicas.
    Replicas,
}

/// A plan ends with the step that reaches one of these sizes.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The number of moves.
    pub moves: usize,
    /// The bytes that one broker receives.
    pub bytes_per_broker: i64,
}
