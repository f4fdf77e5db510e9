//! Replication of the offsets that an Apache Kafka leader has only in its remote storage.
//!
//! Such a leader answers a replica with OFFSET_MOVED_TO_TIERED_STORAGE, and expects it to read
//! Kafka's own remote metadata. It serves the same offsets to consumers. So a second fetcher, with
//! its own connection, takes the partition over and fetches as a consumer up to the leader's local
//! log start offset. The leader's other partitions never wait for its remote storage.

use crate::replication::session::FetchTarget;
use client::ClientError;
use client::Connection;
use model::{Offset, TopicPartition};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use wire::fetch::FetchLimits;
use wire::list_offsets::EARLIEST_LOCAL;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

/// The fetch limits for records in a Kafka leader's remote storage, which the follower fetches as a
/// consumer. Each such read has a high latency, so one partition may fill the response.
pub(crate) const CONSUMER_LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 8 * 1024 * 1024,
    partition_max_bytes: 8 * 1024 * 1024,
    read_committed: false,
};

/// The state that the two fetchers of one leader share: the normal replica fetcher, and the one
/// that reads the leader's remote storage as a consumer.
#[derive(Default)]
struct Ranges {
    /// The partitions that are fetched as a consumer from the leader's remote storage, each with
    /// the leader's local log start offset once that is known.
    ends: RefCell<BTreeMap<TopicPartition, Option<Offset>>>,
    /// The partitions that are no longer fetched as a consumer, and that the normal replica fetcher
    /// must add to its fetch session again.
    returned: RefCell<Vec<TopicPartition>>,
    has_consumer: Cell<bool>,
}

/// Says which of a leader's two fetchers this is: the normal replica fetcher, or the one that reads
/// the leader's remote storage as a consumer. Each partition belongs to exactly one of them, by
/// default to the replica fetcher.
#[derive(Clone, Default)]
pub(crate) struct Lane {
    ranges: Rc<Ranges>,
    is_consumer: bool,
}

impl Lane {
    /// Whether this fetcher presents itself to the leader as a consumer.
    pub(crate) fn is_consumer(&self) -> bool {
        self.is_consumer
    }

    /// Whether the partition belongs to the other of the leader's two fetchers, which are the
    /// normal replica fetcher and the one that reads the leader's remote storage as a consumer.
    pub(crate) fn excludes(&self, id: TopicPartition) -> bool {
        self.ranges.ends.borrow().contains_key(&id) != self.is_consumer
    }

    /// Assigns a partition to the fetcher that reads the leader's remote storage as a consumer. If
    /// that fetcher is not running yet, returns the `Lane` with which to start it.
    pub(crate) fn on_moved(&self, id: TopicPartition) -> Option<Self> {
        self.ranges.ends.borrow_mut().insert(id, None);
        let is_running = self.ranges.has_consumer.replace(true);
        (!is_running).then(|| Self { ranges: Rc::clone(&self.ranges), is_consumer: true })
    }

    /// Takes the partitions that have returned to the normal replica fetcher since the last call,
    /// after being fetched as a consumer. The consumer-mode fetcher always gets an empty list.
    pub(crate) fn take_returned(&self) -> Vec<TopicPartition> {
        if self.is_consumer { Vec::new() } else { self.ranges.returned.take() }
    }

    /// Returns a partition from the consumer-mode fetcher to the normal replica fetcher, once its
    /// log end offset `end` has reached the leader's local log start offset or the high watermark.
    pub(crate) fn on_copied(&self, id: TopicPartition, end: Offset, high_watermark: Offset) {
        self.retain(|other, local_start| {
            other != id || end < local_start.unwrap_or(high_watermark).min(high_watermark)
        });
    }

    /// Whether this is the fetcher that reads the leader's remote storage as a consumer, and has no
    /// partitions left. It first drops the partitions that the source broker no longer leads.
    pub(crate) fn is_finished(&self, is_led: impl Fn(TopicPartition) -> bool) -> bool {
        self.retain(|id, _| is_led(id));
        self.is_consumer && self.ranges.ends.borrow().is_empty()
    }

    /// Records that this fetcher has ended. If it read the leader's remote storage as a consumer,
    /// its partitions return to the normal replica fetcher.
    pub(crate) fn on_end(&self) {
        self.retain(|_, _| false);
        if self.is_consumer {
            self.ranges.has_consumer.set(false);
        }
    }

    fn retain(&self, stays: impl Fn(TopicPartition, Option<Offset>) -> bool) {
        if !self.is_consumer {
            return;
        }
        let (mut ends, mut returned) =
            (self.ranges.ends.borrow_mut(), self.ranges.returned.borrow_mut());
        returned.extend(ends.extract_if(.., |id, end| !stays(*id, *end)).map(|(id, _)| id));
    }

    /// Requests the leader's local log start offset for each partition that is fetched as a
    /// consumer and does not have it yet. If the leader returns none, the partition is fetched as a
    /// consumer up to the high watermark.
    ///
    /// # Errors
    /// The connection failed.
    pub(crate) async fn find_ends(
        &self,
        connection: &mut Connection,
        wanted: &[FetchTarget],
    ) -> Result<(), ClientError> {
        for one in wanted {
            if self.ranges.ends.borrow().get(&one.id) != Some(&None) {
                continue;
            }
            let partitions = vec![ListOffsetsPartition {
                partition_index: one.id.partition.0,
                current_leader_epoch: one.leader_epoch,
                timestamp: EARLIEST_LOCAL,
            }];
            let topics = vec![ListOffsetsTopic { name: one.topic.to_string(), partitions }];
            let request = ListOffsetsRequest { topics, ..Default::default() };
            let response: ListOffsetsResponse = connection.request(&request).await?;
            let mut found = response.topics.iter().flat_map(|topic| &topic.partitions);
            let found = found.find(|found| found.error_code == 0 && found.offset >= 0);
            let end = Offset(found.map_or(i64::MAX, |found| found.offset));
            self.ranges.ends.borrow_mut().entry(one.id).and_modify(|known| *known = Some(end));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{PartitionIndex, TopicId};

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
    }

    #[test]
    fn partition_fetched_as_consumer_returns_to_replica_fetcher_at_leaders_local_log_start() {
        let (replica, [moved, other]) = (Lane::default(), [0, 1].map(partition));
        let consumer = replica.on_moved(moved).unwrap();
        assert!(replica.excludes(moved) && !consumer.excludes(moved));
        assert!(!replica.excludes(other) && consumer.excludes(other));
        consumer.ranges.ends.borrow_mut().insert(moved, Some(Offset(50)));
        consumer.on_copied(moved, Offset(49), Offset(90));
        replica.on_copied(moved, Offset(90), Offset(90));
        assert!(replica.excludes(moved) && !consumer.is_finished(|_| true));
        consumer.on_copied(moved, Offset(50), Offset(90));
        assert_eq!((consumer.take_returned(), replica.take_returned()), (vec![], vec![moved]));
        assert!(!replica.excludes(moved) && consumer.is_finished(|_| true));
    }

    #[test]
    fn one_consumer_fetcher_takes_all_remote_partitions_and_returns_each_to_replica_fetcher() {
        let (replica, all) = (Lane::default(), [0, 1, 2].map(partition));
        let consumer = replica.on_moved(all[0]).unwrap();
        assert!(replica.on_moved(all[1]).is_none() && replica.on_moved(all[2]).is_none());
        consumer.on_copied(all[0], Offset(90), Offset(90));
        assert!(!consumer.is_finished(|id| id != all[1]) && !replica.is_finished(|_| false));
        assert_eq!(replica.take_returned(), all[..2]);
        consumer.on_end();
        assert_eq!(replica.take_returned(), all[2..]);
        assert!(replica.on_moved(all[0]).is_some());
    }
}
