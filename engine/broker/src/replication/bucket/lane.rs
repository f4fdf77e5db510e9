//! Divides the partitions that a shard follows from one leader between two fetchers: the direct one,
//! and one whose responses may travel through the bucket. Each has its own connection, so other
//! topics never wait for the store.

use super::limits::Limits;
use crate::replication::division::Division;
use model::TopicPartition;
use runtime::clock::Nanos;
use std::cell::Cell;
use std::rc::Rc;

/// All topics with the setting share one download, so their records earn credit together: the time in
/// which the least worthwhile rate sends as many bytes. Time uses the credit up. These are the
/// periods of credit with which partitions enter and leave the bucket fetcher, and the most that is
/// kept.
const CREDIT_TO_ENTER: u32 = 16;
const CREDIT_TO_STAY: u32 = 4;
const CREDIT_MAX: u32 = 80;
/// The periods for which no bucket fetcher starts after one has failed.
const CLOSED_FOR: u32 = 20;

#[derive(Default)]
struct Shared {
    /// When the credit is used up.
    credit_until: Cell<Nanos>,
    /// After the bucket fetcher has ended, no other starts before this time.
    closed_until: Cell<Nanos>,
    next_review: Cell<Nanos>,
}

/// One fetcher's view of the division.
#[derive(Clone, Default)]
pub(crate) struct BucketLane {
    shared: Rc<Shared>,
    pub(crate) division: Division,
}

impl BucketLane {
    pub(crate) fn is_bucket(&self) -> bool {
        self.division.is_second()
    }

    /// Counts fetched records, and returns whether their partition should use the bucket.
    pub(crate) fn on_records(&self, bytes: usize, now: Nanos, limits: Limits) -> bool {
        let (until, most) = (self.shared.credit_until.get(), CREDIT_MAX * limits.period());
        let intervals = bytes as f64 / limits.download_bytes_min().max(1) as f64;
        let earned = limits.interval.mul_f64(intervals).min(most);
        let until = (now.max(until) + earned).min(now + most);
        self.shared.credit_until.set(until);
        until >= now + CREDIT_TO_ENTER * limits.period() && now >= self.shared.closed_until.get()
    }

    /// Gives a partition to the other fetcher. Returns the bucket fetcher's view if it must be
    /// started.
    pub(crate) fn hand_over(&self, id: TopicPartition) -> Option<Self> {
        let division = self.division.hand_over(id)?;
        Some(Self { shared: Rc::clone(&self.shared), division })
    }

    /// The partitions that the bucket fetcher should give back, because the traffic is low or
    /// `may_stay` says no. It does not look on every call.
    pub(crate) fn review(
        &self,
        now: Nanos,
        limits: Limits,
        may_stay: impl Fn(TopicPartition) -> bool,
    ) -> Vec<TopicPartition> {
        if !self.is_bucket() || now < self.shared.next_review.get() {
            return Vec::new();
        }
        self.shared.next_review.set(now + CREDIT_TO_STAY / 2 * limits.period());
        let is_busy = self.shared.credit_until.get() > now + CREDIT_TO_STAY * limits.period();
        self.division.leaving(|id| is_busy && may_stay(id))
    }

    /// Gives all partitions to the direct fetcher, because one of the two has ended.
    pub(crate) fn on_end(&self, now: Nanos, limits: Limits) {
        if self.division.on_end() {
            self.shared.closed_until.set(now + CLOSED_FOR * limits.period());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};
    use std::time::Duration;

    #[test]
    fn only_enough_traffic_uses_the_bucket_and_each_partition_has_one_owner() {
        let (interval, round_trip) = (Duration::from_millis(10), Duration::from_millis(40));
        let limits = Limits { interval, upload: round_trip, round_trip, bytes_min: 4_000 };
        let at_ms = |ms| Nanos(0) + Duration::from_millis(ms);
        let (direct, topic_id) = (BucketLane::default(), TopicId([1; 16]));
        let id = TopicPartition { topic_id, partition: PartitionIndex(0) };
        let is_busy = |at, bytes| direct.on_records(bytes, at_ms(at), limits);
        assert!((0..50).all(|turn| !is_busy(turn * 160, 1_500)), "just below the least rate");
        assert_eq!([is_busy(8_000, 1_500), is_busy(8_001, 200)], [false, true]);
        let bucket = direct.hand_over(id).unwrap();
        let (first, second) = (&direct.division, &bucket.division);
        assert!(first.excludes(id) && !second.excludes(id) && second.take_arrivals() == [id]);
        assert_eq!(bucket.review(at_ms(8_100), limits, |_| true), []);
        assert_eq!(bucket.review(at_ms(8_130), limits, |_| true), [id]);
        assert!(bucket.hand_over(id).is_none() && second.is_finished());
        assert!(!first.excludes(id) && first.take_arrivals() == [id]);
    }
}
