//! The consumer side of the baseline server, for one consumer and one thread. It forwards each
//! batch as received and then drops it.

use model::{ErrorCode, RecordBatch, TopicId};
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use wire::fetch::{self, FetchHead, FetchRequest, FetchResult};
use wire::header::finish_frame;
use wire::leaders::LeaderHints;
use wire::messages::{
    ConsumerGroupAssignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, TopicIdPartitions,
};

pub(crate) const TOPIC_ID: TopicId = TopicId([7; 16]);
const BASE_OFFSET_BYTES: usize = 8;
/// The minimum interval between fetch responses, as with `weir.fetch.linger.ms`. Without it, the
/// baseline would do more work than a broker.
const LINGER: Duration = Duration::from_millis(1);

/// The batches that the consumer has not fetched yet, each with its base offset.
pub(crate) struct Unread {
    ends: RefCell<Vec<i64>>,
    batches: RefCell<Vec<Vec<(i64, SharedBytes)>>>,
    is_read: Cell<bool>,
    arrived: Notify,
    responded_at: Cell<Nanos>,
}

impl Unread {
    pub(crate) fn new(partitions: usize) -> Self {
        let (ends, batches) = (vec![0; partitions].into(), vec![Vec::new(); partitions].into());
        Self {
            ends,
            batches,
            is_read: Cell::new(false),
            arrived: Notify::default(),
            responded_at: Cell::default(),
        }
    }

    /// Assigns offsets to a batch within `frame`, queues it and returns its base offset.
    pub(crate) fn push(&self, partition: usize, frame: &SharedBytes, batch: &[u8]) -> i64 {
        if !self.is_read.get() {
            return 0;
        }
        let records =
            RecordBatch::split_first(batch).expect("loadgen sends valid batches").0.record_count();
        let base = self.ends.borrow()[partition];
        self.ends.borrow_mut()[partition] += i64::from(records);
        let at = batch.as_ptr().addr() - frame.as_ptr().addr();
        let rest = frame.slice(at + BASE_OFFSET_BYTES..at + batch.len());
        self.batches.borrow_mut()[partition].push((base, rest));
        base
    }

    /// Wakes a waiting fetch, once the pushed batches are as durable as their producer requested.
    pub(crate) fn publish(&self) {
        self.arrived.notify();
    }

    /// Completes the fetch response whose header is in `out`. `payloads` receives each batch with
    /// the position in `out` where it belongs.
    pub(crate) async fn fetch(
        &self,
        request: &FetchRequest<'_>,
        version: i16,
        out: &mut Vec<u8>,
        payloads: &mut Vec<(usize, SharedBytes)>,
    ) {
        let until = clock::now() + Duration::from_millis(request.max_wait_ms as u64);
        let has_some = || self.batches.borrow().iter().any(|one| !one.is_empty()).then_some(());
        timer::sleep_until(self.responded_at.get() + LINGER).await;
        timer::before(Some(until), self.arrived.until(has_some)).await;
        self.responded_at.set(clock::now());
        let (mut batches, ends) = (self.batches.borrow_mut(), self.ends.borrow());
        let requested = || request.partitions().map(|requested| requested.partition as usize);
        let results = requested().map(|at| FetchResult {
            high_watermark: ends[at],
            last_stable_offset: ends[at],
            log_start_offset: 0,
            records_bytes: batches[at].iter().map(|(_, rest)| BASE_OFFSET_BYTES + rest.len()).sum(),
            ..FetchResult::refused(ErrorCode::None)
        });
        let (head, mut cuts) =
            (FetchHead { error: ErrorCode::None, session_id: 0, included: None }, Vec::new());
        let cut = |at| cuts.push(at);
        fetch::put_response(
            out,
            version,
            request,
            head,
            results,
            |_| &[],
            LeaderHints::none(),
            cut,
        );
        for (partition, cut) in requested().zip(cuts) {
            for (base, rest) in batches[partition].drain(..) {
                let at = cut + payloads.len() * BASE_OFFSET_BYTES;
                out.splice(at..at, base.to_be_bytes());
                payloads.push((at + BASE_OFFSET_BYTES, rest));
            }
        }
        finish_frame(out, 0, payloads.iter().map(|(_, rest)| rest.len()).sum());
    }

    /// Assigns all partitions to any member that joins.
    pub(crate) fn heartbeat(
        &self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.is_read.set(true);
        let partitions = (0..self.ends.borrow().len() as i32).collect();
        let topic_partitions = vec![TopicIdPartitions { topic_id: TOPIC_ID, partitions }];
        ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id),
            member_epoch: 1,
            heartbeat_interval_ms: 5_000,
            assignment: (request.member_epoch == 0)
                .then_some(ConsumerGroupAssignment { topic_partitions }),
            ..Default::default()
        }
    }

    pub(crate) fn ends(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let end = |partition_index: i32| ListOffsetsPartitionResponse {
            partition_index,
            offset: self.ends.borrow()[partition_index as usize],
            ..Default::default()
        };
        let topics = request.topics.into_iter().map(|topic| ListOffsetsTopicResponse {
            partitions: topic.partitions.iter().map(|one| end(one.partition_index)).collect(),
            name: topic.name,
        });
        ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
    }
}
