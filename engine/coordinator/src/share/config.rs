//! The broker settings that apply to all share groups.

/// The settings of share groups (`group.share.*`).
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct ShareGroupConfig {
    pub session_timeout_ms: u64,
    /// The heartbeat interval that the coordinator returns to members.
    pub heartbeat_interval_ms: i32,
    pub size_max: usize,
}

/// Kafka's defaults.
impl Default for ShareGroupConfig {
    fn default() -> Self {
        Self { session_timeout_ms: 45_000, heartbeat_interval_ms: 5_000, size_max: 200 }
    }
}
