//! The broker settings of streams groups, and their per-group overrides.

use crate::step::Topics;

/// The settings of streams groups (`group.streams.*`). A group config can override all of them
/// except `size_max`.
#[derive(Clone, Debug)]
pub struct StreamsGroupConfig {
    /// The coordinator removes a member that sends no heartbeat within this time.
    pub session_timeout_ms: u64,
    /// The heartbeat interval that the coordinator returns to members.
    pub heartbeat_interval_ms: i32,
    /// The maximum number of members in a group.
    pub size_max: usize,
    /// The delay between the first member's join and the first assignment, which lets more members
    /// join.
    pub initial_rebalance_delay_ms: u64,
    /// The number of standby replicas of each stateful task.
    pub standby_replicas: usize,
    /// The maximum number of warm-up tasks in a group.
    pub warmup_replicas: usize,
    /// A standby or warm-up task that lags by at most this number of records may become active.
    pub acceptable_recovery_lag: i64,
    /// The interval at which members report their changelog offsets.
    pub task_offset_interval_ms: i32,
}

/// Kafka's defaults.
impl Default for StreamsGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            size_max: i32::MAX as usize,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            warmup_replicas: 2,
            acceptable_recovery_lag: 10_000,
            task_offset_interval_ms: 60_000,
        }
    }
}

impl StreamsGroupConfig {
    /// These settings with the overrides of one group applied.
    pub(super) fn of_group(&self, id: &str, topics: &dyn Topics) -> Self {
        let set = |name| topics.group_config(id, name);
        let count = |name, unless_set| set(name).map_or(unless_set, |count| count as usize);
        let ms = |name, unless_set| set(name).map_or(unless_set, |ms| ms as u64);
        let interval = |name, unless_set| set(name).map_or(unless_set, |ms| ms as i32);
        Self {
            session_timeout_ms: ms("streams.session.timeout.ms", self.session_timeout_ms),
            heartbeat_interval_ms: interval(
                "streams.heartbeat.interval.ms",
                self.heartbeat_interval_ms,
            ),
            size_max: self.size_max,
            initial_rebalance_delay_ms: ms(
                "streams.initial.rebalance.delay.ms",
                self.initial_rebalance_delay_ms,
            ),
            standby_replicas: count("streams.num.standby.replicas", self.standby_replicas),
            warmup_replicas: count("streams.num.warmup.replicas", self.warmup_replicas),
            acceptable_recovery_lag: set("streams.acceptable.recovery.lag")
                .unwrap_or(self.acceptable_recovery_lag),
            task_offset_interval_ms: interval(
                "streams.task.offset.interval.ms",
                self.task_offset_interval_ms,
            ),
        }
    }
}
