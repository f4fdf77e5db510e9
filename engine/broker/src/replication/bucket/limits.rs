//! The times and sizes of replication through the bucket, derived from the broker's settings.

use crate::shard::node::Node;
use model::io_sizes::{TRANSIT_OBJECT_BYTES_MAX, TRANSIT_UPLOAD_MAX};
use std::time::Duration;

/// An upload of this size fills eight objects, so more frequent uploads add few requests.
const LARGE_UPLOAD_BYTES: usize = 8 * TRANSIT_OBJECT_BYTES_MAX;

/// The limits of one broker. Each time is capped at a part of `replica.lag.time.max.ms`, so that a
/// slow store does not push a follower out of the ISR.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The time between two uploads, unless the leader has much to send.
    pub(super) interval: Duration,
    /// The time limit of an upload. A store is also too slow if an upload and its download together
    /// take longer, because a record may wait for two of each.
    pub(super) upload: Duration,
    /// The time limit of an upload and its download together.
    pub(super) round_trip: Duration,
    /// The bytes for all followers in one interval from which an upload pays for itself.
    pub(super) bytes_min: usize,
}

impl Limits {
    pub(crate) fn of(node: &Node) -> Self {
        let (config, lag) = (&node.config.remote, Duration::from_millis(node.lag_ms_max()));
        Self {
            interval: config.replication_interval.min(lag / 8).max(Duration::from_millis(1)),
            upload: TRANSIT_UPLOAD_MAX.min(lag / 5),
            round_trip: Duration::from_millis(1000).min(lag / 4),
            bytes_min: config.replication_bytes_min,
        }
    }

    /// The unit of time in which the traffic is judged. It does not follow the interval, because
    /// responses may be a whole round trip apart however short the interval is.
    pub(super) fn period(self) -> Duration {
        (self.round_trip / 4).max(Duration::from_millis(1))
    }

    /// The longest that a healthy follower may lack a record: it waits for the response before
    /// that record, and then for its own.
    pub(crate) fn delay_max(self) -> Duration {
        self.upload + self.round_trip + self.interval
    }

    /// The time for which an upload waits for the responses of other shards and followers.
    pub(super) fn gathering(self) -> Duration {
        (self.interval / 4).min(Duration::from_millis(20))
    }

    /// The first pause after a failure of the store.
    pub(super) fn pause(self) -> Duration {
        2 * self.interval.min(Duration::from_millis(250))
    }

    /// The bytes for one follower in one interval from which a download pays for itself.
    pub(super) fn download_bytes_min(self) -> usize {
        self.bytes_min / 40
    }
}

/// The size of an upload after which the next ones do not wait for the interval. Produce requests hold
/// their memory during that wait, so a small budget for them lowers the size.
pub(super) fn large_upload_bytes(node: &Node) -> usize {
    LARGE_UPLOAD_BYTES.min(node.config.queued_request_bytes_max / 4)
}
