//! The features that Weir supports, by Kafka's names (KIP-584).

/// Each feature with its lowest and highest supported level. A broker cannot register in a cluster
/// whose level is outside this range.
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

/// Determines which metadata records and versions are valid.
pub const METADATA_VERSION: &str = "metadata.version";
/// At level 1, the metadata log defines the voter set (KIP-853).
pub const KRAFT_VERSION: &str = "kraft.version";
/// Allows replicas that left an ISR below its minimum size to be elected (KIP-966).
pub const ELIGIBLE_LEADERS: &str = "eligible.leader.replicas.version";
/// Enables the consumer group protocol (KIP-848).
pub const CONSUMER_GROUPS: &str = "group.version";
/// Enables share groups (KIP-932).
pub const SHARE_GROUPS: &str = "share.version";
/// Enables streams groups (KIP-1071).
pub const STREAMS_GROUPS: &str = "streams.version";

/// The fixed feature levels of a standalone broker.
pub const STANDALONE_LEVELS: [(&str, i16); 4] =
    [(CONSUMER_GROUPS, 1), (SHARE_GROUPS, 2), (STREAMS_GROUPS, 1), ("transaction.version", 2)];
