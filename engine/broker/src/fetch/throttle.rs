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
    /// Of what it sends to followers.
    pub(crate) sent: Throttle,
    /// Of what it copies from leaders.
    pub(crate) taken: Throttle,
    /// Of what it copies between its directories.
    pub(crate) moved: Throttle,
}

/// It may run ahead of its rate by as much as that takes: who copies asks again only now and then.
const AHEAD: Duration = Duration::from_secs(1);

/// A limit on the average number of bytes per second.
#[derive(Default)]
pub(crate) struct Throttle {
    /// 0: as fast as it goes.
    bytes_per_s: AtomicU64,
    /// When what was copied until now would have been, at this rate.
    free_at: AtomicU64,
}

impl Throttles {
    /// Takes over what is set on this broker.
    pub(crate) fn see(&self, image: &MetadataImage) {
        let rate = |name: &str| image.dynamic.get(name).and_then(|set| set.value.parse().ok());
        self.sent.set(rate("leader.replication.throttled.rate"));
        self.taken.set(rate("follower.replication.throttled.rate"));
    }
}

impl Throttle {
    pub(crate) fn set(&self, bytes_per_s: Option<u64>) {
        let before = self.bytes_per_s.swap(bytes_per_s.unwrap_or(0), Ordering::Relaxed);
        if before != bytes_per_s.unwrap_or(0) {
            self.free_at.store(0, Ordering::Relaxed);
        }
    }

    /// Whether anything is held back at all.
    pub(crate) fn is_on(&self) -> bool {
        self.bytes_per_s.load(Ordering::Relaxed) > 0
    }

    /// Whether nothing more is to be copied for now.
    pub(crate) fn is_spent(&self, now: Nanos) -> bool {
        self.is_on() && Nanos(self.free_at.load(Ordering::Relaxed)) > now + AHEAD
    }

    /// So many bytes were copied.
    pub(crate) fn on_copied(&self, bytes: usize, now: Nanos) {
        let rate = self.bytes_per_s.load(Ordering::Relaxed);
        if rate == 0 {
            return;
        }
        let takes = Duration::from_secs_f64(bytes as f64 / rate as f64).as_nanos() as u64;
        let _ = self.free_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free_at| {
            Some(free_at.max(now.0).saturating_add(takes))
        });
    }
}

/// Whether operators want the replica on a broker to be held back while it makes up for much.
pub(crate) fn is_listed(
    image: &MetadataImage,
    id: model::TopicPartition,
    replica: BrokerId,
    at: At,
) -> bool {
    let (index, topic) = (id.partition.0, image.by_id.get(&id.topic_id));
    topic.is_some_and(|topic| match at {
        At::Leader => topic.throttled_leaders.has(index, replica),
        At::Follower => topic.throttled_followers.has(index, replica),
    })
}

/// The side of replication to which a throttle applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    Leader,
    Follower,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_average_no_more_is_copied_than_may_be() {
        let throttle = Throttle::default();
        throttle.on_copied(1 << 30, Nanos(5));
        assert!(!throttle.is_spent(Nanos(5)), "nothing is set");
        throttle.set(Some(1_000));
        let began = Nanos(7_000_000_000);
        let (mut now, mut copied) = (began, 0);
        for bytes in [100, 5_000, 1, 700].into_iter().cycle().take(400) {
            while throttle.is_spent(now) {
                // As often as a follower asks.
                now = now + Duration::from_millis(500);
            }
            throttle.on_copied(bytes, now);
            copied += bytes;
        }
        let seconds = (now.0 - began.0) as f64 / 1e9;
        let ahead = copied as f64 - 1_000.0 * seconds;
        assert!((0.0..7_000.0).contains(&ahead), "{copied} in {seconds} s");
        throttle.on_copied(1 << 30, now);
        assert!(throttle.is_spent(now));
        throttle.set(Some(2_000));
        assert!(!throttle.is_spent(now), "a new rate begins anew");
    }
}
