//! The status entries of a StreamsGroupHeartbeat response, which report why the group cannot make
//! progress.

use wire::messages::StreamsGroupStatus;

/// Kafka's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

impl Status {
    /// Builds the response entry for this status.
    pub(crate) fn with_detail(self, status_detail: impl Into<String>) -> StreamsGroupStatus {
        StreamsGroupStatus { status_code: self as i8, status_detail: status_detail.into() }
    }
}
