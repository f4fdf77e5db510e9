//! What this program can read and do, by Kafka's names of features (KIP-584).

/// A feature, and the lowest and highest level that is known here. A cluster that has another one keeps the broker out.
pub const FEATURES: &[(&str, i16, i16)] = &[
    (METADATA_VERSION, 15, 33),
    (KRAFT_VERSION, 0, 1),
    (CONSUMER_GROUPS, 0, 1),
    ("transaction.version", 0, 2),
    (ELIGIBLE_LEADERS, 0, 1),
    (SHARE_GROUPS, 0, 2),
    (STREAMS_GROUPS, 0, 1),
    (crate::cluster::DURABLE_OFFSETS, 0, 1),
];

/// Which records there are.
pub const METADATA_VERSION: &str = "metadata.version";
/// The log of the controllers says who votes (KIP-853).
pub const KRAFT_VERSION: &str = "kraft.version";
/// Replicas that left while too few were in sync may lead (KIP-966).
pub const ELIGIBLE_LEADERS: &str = "eligible.leader.replicas.version";
/// Groups of the consumer protocol are served (KIP-848).
pub const CONSUMER_GROUPS: &str = "group.version";
/// Share groups are (KIP-932).
pub const SHARE_GROUPS: &str = "share.version";
/// Streams groups are (KIP-1071).
pub const STREAMS_GROUPS: &str = "streams.version";

/// The fixed feature levels of a standalone broker.
pub const STANDALONE_LEVELS: [(&str, i16); 4] =
    [(CONSUMER_GROUPS, 1), (SHARE_GROUPS, 2), (STREAMS_GROUPS, 1), ("transaction.version", 2)];
