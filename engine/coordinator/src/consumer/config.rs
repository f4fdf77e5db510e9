//! The broker settings that apply to all consumer groups.

use super::assignors::Assignor;

/// The directions in which a non-empty group may migrate between the protocols
/// (`group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    /// A classic group becomes a consumer group when the first consumer-protocol member joins.
    pub upgrade: bool,
    /// A consumer group becomes a classic group when the last consumer-protocol member leaves.
    pub downgrade: bool,
}

impl MigrationPolicy {
    /// All policies, with their names.
    pub const ALL: [(&'static str, Self); 4] = [
        ("bidirectional", Self { upgrade: true, downgrade: true }),
        ("upgrade", Self { upgrade: true, downgrade: false }),
        ("downgrade", Self { upgrade: false, downgrade: true }),
        ("disabled", Self { upgrade: false, downgrade: false }),
    ];
}

/// The settings of consumer groups (`group.consumer.*`).
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct ConsumerGroupConfig {
    pub session_timeout_ms: u64,
    /// The heartbeat interval that the coordinator returns to members.
    pub heartbeat_interval_ms: i32,
    pub size_max: usize,
    /// The assignors that members may select. The first is the default. Never empty.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
}

/// Kafka's defaults.
impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            size_max: i32::MAX as usize,
            assignors: Assignor::ALL.to_vec(),
            migration: MigrationPolicy { upgrade: true, downgrade: true },
        }
    }
}
