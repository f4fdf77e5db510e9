//! Divides the partitions that a shard follows from one leader between two fetchers: the direct one,
//! and one whose responses may travel through the bucket. Each has its own connection, so other
//! topics never wait for the store.
//!
//! A partition belongs to exactly one of them, and only its owner hands it over, between two
//! responses. It starts with the direct fetcher.

use super::limits::Limits;
use model::TopicPartition;
use runtime::clock::Nanos;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// All topics with the setting share one download, so their records earn credit together: the time in
/// which the least worthwhile rate sends as many bytes. Time uses the credit up. These are the
/// intervals of credit with which partitions enter and leave the bucket fetcher, and the most that is
/// kept.
const CREDIT_TO_ENTER: u32 = 16;
const CREDIT_TO_STAY: u32 = 4;
const CREDIT_MAX: u32 = 80;
/// The intervals for which no bucket fetcher starts after one has failed.
const CLOSED_FOR: u32 = 20;

#[derive(Default)]
struct Shared {
    /// The partitions of the bucket fetcher.
    partitions: RefCell<BTreeSet<TopicPartition>>,
    /// The partitions that the direct fetcher and the bucket fetcher must add to their sessions.
    arrivals: [RefCell<Vec<TopicPartition>>; 2],
    /// When the credit is used up.
    credit_until: Cell<Nanos>,
    has_fetcher: Cell<bool>,
    /// After the bucket fetcher has ended, no other starts before this time.
    closed_until: Cell<Nanos>,
    next_review: Cell<Nanos>,
}

/// One fetcher's view of the division.
#[derive(Clone, Default)]
pub(crate) struct BucketLane {
    shared: Rc<Shared>,
    is_bucket: bool,
}

impl BucketLane {
    pub(crate) fn is_bucket(&self) -> bool {
        self.is_bucket
    }

    /// Whether the partition belongs to the other fetcher.
    pub(crate) fn excludes(&self, id: TopicPartition) -> bool {
        self.shared.partitions.borrow().contains(&id) != self.is_bucket
    }

    pub(crate) fn take_arrivals(&self) -> Vec<TopicPartition> {
        self.shared.arrivals[usize::from(self.is_bucket)].take()
    }

    pub(crate) fn has_arrivals(&self) -> bool {
        !self.shared.arrivals[usize::from(self.is_bucket)].borrow().is_empty()
    }

    /// Counts fetched records, and returns whether their partition should use the bucket.
    pub(crate) fn on_records(&self, bytes: usize, now: Nanos, limits: Limits) -> bool {
        let (until, most) = (self.shared.credit_until.get(), CREDIT_MAX * limits.interval);
        let earned =
            (bytes as f64 / limits.download_bytes_min().max(1) as f64).min(CREDIT_MAX.into());
        let until = (now.max(until) + limits.interval.mul_f64(earned)).min(now + most);
        self.shared.credit_until.set(until);
        until >= now + CREDIT_TO_ENTER * limits.interval && now >= self.shared.closed_until.get()
    }

    /// Gives a partition to the other fetcher. Returns the bucket fetcher's view if it must be
    /// started.
    pub(crate) fn hand_over(&self, id: TopicPartition) -> Option<Self> {
        let mut partitions = self.shared.partitions.borrow_mut();
        let has_moved = if self.is_bucket { partitions.remove(&id) } else { partitions.insert(id) };
        self.shared.arrivals[usize::from(!self.is_bucket)]
            .borrow_mut()
            .extend(has_moved.then_some(id));
        let must_start = !self.is_bucket && !self.shared.has_fetcher.replace(true);
        must_start.then(|| Self { shared: Rc::clone(&self.shared), is_bucket: true })
    }

    /// The partitions that the bucket fetcher should give back, because the traffic is low or
    /// `may_stay` says no. It does not look on every call.
    pub(crate) fn review(
        &self,
        now: Nanos,
        limits: Limits,
        may_stay: impl Fn(TopicPartition) -> bool,
    ) -> Vec<TopicPartition> {
        if !self.is_bucket || now < self.shared.next_review.get() {
            return Vec::new();
        }
        self.shared.next_review.set(now + CREDIT_TO_STAY / 2 * limits.interval);
        let is_busy = self.shared.credit_until.get() > now + CREDIT_TO_STAY * limits.interval;
        self.shared
            .partitions
            .borrow()
            .iter()
            .copied()
            .filter(|id| !is_busy || !may_stay(*id))
            .collect()
    }

    /// Whether this is a bucket fetcher without partitions.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_bucket && self.shared.partitions.borrow().is_empty()
    }

    /// Gives all partitions to the direct fetcher, because one of the two has ended. If that is the
    /// direct one, its successor has a new division, and the bucket fetcher must not go on beside it.
    pub(crate) fn on_end(&self, now: Nanos, limits: Limits) {
        let partitions = self.shared.partitions.take();
        if !partitions.is_empty() {
            self.shared.closed_until.set(now + CLOSED_FOR * limits.interval);
        }
        self.shared.arrivals[0].borrow_mut().extend(partitions);
        self.shared.has_fetcher.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};
    use std::time::Duration;

    #[test]
    fn only_enough_traffic_uses_the_bucket_and_each_partition_has_one_owner() {
        let time = Duration::from_nanos(10);
        let limits = Limits { interval: time, upload: time, round_trip: time, bytes_min: 4_000 };
        let (direct, topic_id) = (BucketLane::default(), TopicId([1; 16]));
        let id = TopicPartition { topic_id, partition: PartitionIndex(0) };
        let is_busy = |at, bytes| direct.on_records(bytes, Nanos(at), limits);
        assert!((0..50).all(|turn| !is_busy(turn * 160, 1_500)), "just below the least rate");
        assert_eq!([is_busy(8_000, 1_500), is_busy(8_001, 200)], [false, true]);
        let bucket = direct.hand_over(id).unwrap();
        assert!(direct.excludes(id) && !bucket.excludes(id) && bucket.take_arrivals() == [id]);
        assert_eq!(bucket.review(Nanos(8_100), limits, |_| true), []);
        assert_eq!(bucket.review(Nanos(8_130), limits, |_| true), [id]);
        assert!(bucket.hand_over(id).is_none() && bucket.is_finished());
        assert!(!direct.excludes(id) && direct.take_arrivals() == [id]);
    }
}
