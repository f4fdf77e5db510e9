//! The goals of a plan, and the limits within which it pursues them.

/// A broker is imbalanced if its load is further than this from the mean.
pub const TOLERANCE_PERCENT: i64 = 15;

/// No move fills a broker beyond this share of its capacity, and a fuller broker sheds replicas.
pub const FULL_PERCENT: i64 = 85;

/// The reason for a change, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// A replica leaves a draining or gone broker.
    Drain,
    /// The partition gets another number of replicas.
    ReplicationFactor,
    /// Its replicas use more racks.
    Racks,
    /// A replica leaves an overfull broker.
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
