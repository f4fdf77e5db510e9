//! What the bare server does for one reader on its one thread: it sends on each batch as it came, and forgets it.

use model::{ErrorCode, RecordBatch, TopicId};
use runtime::buffer::SharedBytes;
use runtime::clock::Nanos;
use runtime::notify::Notify;
use runtime::{clock, timer};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use wire::fetch::{self, FetchHead, FetchRequest, FetchResult};
use wire::header::finish_frame;
use wire::leaders::ToldLeaders;
use wire::messages::{
    ConsumerGroupAssignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, TopicIdPartitions,
};

pub(crate) const TOPIC_ID: TopicId = TopicId([7; 16]);
const BASE_OFFSET_BYTES: usize = 8;
/// Between two answers, as `weir.fetch.linger.ms` has it: else the bare server would do more than a broker.
const LINGER: Duration = Duration::from_millis(1);

/// Batches that the reader has not got yet, each with its base offset.
pub(crate) struct Unread {
    ends: RefCell<Vec<i64>>,
    batches: RefCell<Vec<Vec<(i64, SharedBytes)>>>,
    is_read: Cell<bool>,
    came: Notify,
    answered: Cell<Nanos>,
}

impl Unread {
    pub(crate) fn new(partitions: usize) -> Self {
        let (ends, batches) = (vec![0; partitions].into(), vec![Vec::new(); partitions].into());
        Self {
            ends,
            batches,
            is_read: Cell::new(false),
            came: Notify::default(),
            answered: Cell::default(),
        }
    }

    /// Gives a batch of a frame its offsets; returns the first.
    pub(crate) fn push(&self, partition: usize, frame: &SharedBytes, batch: &[u8]) -> i64 {
        if !self.is_read.get() {
            return 0;
        }
        let records = RecordBatch::split_first(batch).expect("loadgen's").0.record_count();
        let base = self.ends.borrow()[partition];
        self.ends.borrow_mut()[partition] += i64::from(records);
        let at = batch.as_ptr().addr() - frame.as_ptr().addr();
        let rest = frame.slice(at + BASE_OFFSET_BYTES..at + batch.len());
        self.batches.borrow_mut()[partition].push((base, rest));
        base
    }

    /// What was pushed is as safe as its producer asked.
    pub(crate) fn show(&self) {
        self.came.notify();
    }

    /// Ends the response that `out` begins. `beside` gets the batches, each with the place in `out` where it belongs.
    pub(crate) async fn fetch(
        &self,
        request: &FetchRequest<'_>,
        version: i16,
        out: &mut Vec<u8>,
        beside: &mut Vec<(usize, SharedBytes)>,
    ) {
        let until = clock::now() + Duration::from_millis(request.max_wait_ms as u64);
        let has_some = || self.batches.borrow().iter().any(|one| !one.is_empty()).then_some(());
        timer::sleep_until(self.answered.get() + LINGER).await;
        timer::before(Some(until), self.came.until(has_some)).await;
        self.answered.set(clock::now());
        let (mut batches, ends) = (self.batches.borrow_mut(), self.ends.borrow());
        let asked = || request.partitions().map(|asked| asked.partition as usize);
        let results = asked().map(|at| FetchResult {
            high_watermark: ends[at],
            last_stable_offset: ends[at],
            log_start_offset: 0,
            records_bytes: batches[at].iter().map(|(_, rest)| BASE_OFFSET_BYTES + rest.len()).sum(),
            ..FetchResult::refused(ErrorCode::None)
        });
        let (head, mut cuts) =
            (FetchHead { error: ErrorCode::None, session_id: 0, told: None }, Vec::new());
        let cut = |at| cuts.push(at);
        fetch::put_response(
            out,
            version,
            request,
            head,
            results,
            |_| &[],
            ToldLeaders::none(),
            cut,
        );
        for (partition, cut) in asked().zip(cuts) {
            for (base, rest) in batches[partition].drain(..) {
                let at = cut + beside.len() * BASE_OFFSET_BYTES;
                out.splice(at..at, base.to_be_bytes());
                beside.push((at + BASE_OFFSET_BYTES, rest));
            }
        }
        finish_frame(out, 0, beside.iter().map(|(_, rest)| rest.len()).sum());
    }

    /// Whoever joins has all partitions.
    pub(crate) fn heartbeat(
        &self,
        asked: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.is_read.set(true);
        let partitions = (0..self.ends.borrow().len() as i32).collect();
        let topic_partitions = vec![TopicIdPartitions { topic_id: TOPIC_ID, partitions }];
        ConsumerGroupHeartbeatResponse {
            member_id: Some(asked.member_id),
            member_epoch: 1,
            heartbeat_interval_ms: 5_000,
            assignment: (asked.member_epoch == 0)
                .then_some(ConsumerGroupAssignment { topic_partitions }),
            ..Default::default()
        }
    }

    pub(crate) fn ends(&self, asked: ListOffsetsRequest) -> ListOffsetsResponse {
        let end = |partition_index: i32| ListOffsetsPartitionResponse {
            partition_index,
            offset: self.ends.borrow()[partition_index as usize],
            ..Default::default()
        };
        let topics = asked.topics.into_iter().map(|topic| ListOffsetsTopicResponse {
            partitions: topic.partitions.iter().map(|one| end(one.partition_index)).collect(),
            name: topic.name,
        });
        ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
    }
}
