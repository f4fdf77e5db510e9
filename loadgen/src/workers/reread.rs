//! The fetches of the reread after a run, which has no consumer group.

use crate::workers::consumer::{Consumer, ConsumerOutcome};
use crate::workers::reader;
use client::Connection;
use wire::fetch::FetchLimits;

/// The time for which one fetch waits for the high watermark.
pub(crate) const WAIT_MS: i32 = 400;

impl Consumer {
    /// Fetches and verifies the next records of one partition, and advances `position`.
    pub(crate) async fn reread(
        &self,
        connection: &mut Connection,
        position: &mut (usize, i64),
        partition_max_bytes: i32,
        outcome: &mut ConsumerOutcome,
    ) -> Result<(), String> {
        let requested = std::iter::once(self.ask_for(*position));
        let limits = FetchLimits {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            partition_max_bytes,
            ..self.limits()
        };
        let (version, frame) =
            reader::fetch_once(connection, &mut Vec::new(), limits, requested).await?;
        self.take_response(&frame, version, position, outcome)
    }
}
