//! Replication throttles (KIP-73), which keep a reassignment from starving clients of bandwidth.

use metadata::image::MetadataImage;
use model::BrokerId;
use runtime::clock::Nanos;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A node's replication throttles, shared by all shards. They apply only to replicas that lag
/// behind the high watermark, because producers may be waiting for the others.
#[derive(Default)]
pub(crate) struct Throttles {
    /// Limits the bytes that leaders send to followers.
    pub(crate) leader: Throttle,
    /// Limits the bytes that followers fetch from leaders.
    pub(crate) follower: Throttle,
    /// Limits the bytes that move between log directories.
    pub(crate) log_dir: Throttle,
}

/// The burst allowance, as time at the configured rate. It is needed because a throttled follower
/// fetches only intermittently.
const BURST: Duration = Duration::from_secs(1);

/// A limit on the average number of bytes per second.
#[derive(Default)]
pub(crate) struct Throttle {
    /// The rate, or 0 for no limit.
    bytes_per_s: AtomicU64,
    /// The time at which all bytes so far would have been transferred at this rate.
    free_at: AtomicU64,
}

impl Throttles {
    /// Applies the broker's dynamic throttle rates.
    pub(crate) fn apply_settings(&self, image: &MetadataImage) {
        let rate = |name: &str| image.dynamic.get(name).and_then(|set| set.value.parse().ok());
        self.leader.set(rate("leader.replication.throttled.rate"));
        self.follower.set(rate("follower.replication.throttled.rate"));
    }
}

impl Throttle {
    pub(crate) fn set(&self, bytes_per_s: Option<u64>) {
        let before = self.bytes_per_s.swap(bytes_per_s.unwrap_or(0), Ordering::Relaxed);
        if before != bytes_per_s.unwrap_or(0) {
            self.free_at.store(0, Ordering::Relaxed);
        }
    }

    /// Whether a rate is set.
    pub(crate) fn is_on(&self) -> bool {
        self.bytes_per_s.load(Ordering::Relaxed) > 0
    }

    /// Whether the quota is exhausted, so that transfers must wait.
    pub(crate) fn is_spent(&self, now: Nanos) -> bool {
        self.is_on() && Nanos(self.free_at.load(Ordering::Relaxed)) > now + BURST
    }

    /// Charges transferred bytes to the quota.
    pub(crate) fn charge(&self, bytes: usize, now: Nanos) {
        let rate = self.bytes_per_s.load(Ordering::Relaxed);
        if rate == 0 {
            return;
        }
        let takes = Duration::from_secs_f64(bytes as f64 / rate as f64).as_nanos() as u64;
        let _ = self.free_at.try_update(Ordering::Relaxed, Ordering::Relaxed, |free_at| {
            Some(free_at.max(now.0).saturating_add(takes))
        });
    }
}

/// Whether the topic's list of throttled replicas for this side includes the replica.
pub(crate) fn is_listed(
    image: &MetadataImage,
    id: model::TopicPartition,
    replica: BrokerId,
    at: ThrottleSide,
) -> bool {
    let (index, topic) = (id.partition.0, image.by_id.get(&id.topic_id));
    topic.is_some_and(|topic| match at {
        ThrottleSide::Leader => topic.throttled_leaders.has(index, replica),
        ThrottleSide::Follower => topic.throttled_followers.has(index, replica),
    })
}

/// The side of replication to which a throttle applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleSide {
    Leader,
    Follower,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_keeps_the_average_rate_within_the_limit() {
        let throttle = Throttle::default();
        throttle.charge(1 << 30, Nanos(5));
        assert!(!throttle.is_spent(Nanos(5)), "no rate is set");
        throttle.set(Some(1_000));
        let began = Nanos(7_000_000_000);
        let (mut now, mut copied) = (began, 0);
        for bytes in [100, 5_000, 1, 700].into_iter().cycle().take(400) {
            while throttle.is_spent(now) {
                // The interval at which a follower fetches.
                now = now + Duration::from_millis(500);
            }
            throttle.charge(bytes, now);
            copied += bytes;
        }
        let seconds = (now.0 - began.0) as f64 / 1e9;
        let ahead = copied as f64 - 1_000.0 * seconds;
        assert!((0.0..7_000.0).contains(&ahead), "{copied} in {seconds} s");
        throttle.charge(1 << 30, now);
        assert!(throttle.is_spent(now));
        throttle.set(Some(2_000));
        assert!(!throttle.is_spent(now), "a new rate resets the quota");
    }
}
