//! A producer and a consumer of known batches. Every response is verified, so that an error cannot
//! look cheap.

use crate::{Client, FETCH_LIMITS, frame};
use model::{ErrorCode, RecordBatch, TopicId, TopicRef};
use std::ops::Range;
use testkit::eventually;
use wire::fetch::{self, FetchLimits, FetchPosition, Fetched};
use wire::header::read_response_header;
use wire::list_offsets::LATEST;
use wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use wire::{ApiKey, produce};

/// All loads share one topic, because the cost of a lookup among several depends on their random IDs.
pub const TOPIC: &str = "t";
/// The bytes at the start of a batch that the broker overwrites with its offset and leader epoch.
const ASSIGNED_BYTES: usize = 16;

/// Partitions that all hold the same batch, the same number of times.
pub struct Partitions {
    indexes: Range<i32>,
    batch: Vec<u8>,
    records_per_batch: i64,
    end_offset: i64,
    fetch_offset: i64,
}

impl Partitions {
    /// Empty partitions, to which `produce` appends `batch`.
    #[must_use]
    pub fn new(indexes: Range<i32>, batch: Vec<u8>) -> Self {
        let records = RecordBatch::split_first(&batch).expect("a batch").0.record_count();
        Self { indexes, batch, records_per_batch: records.into(), end_offset: 0, fetch_offset: 0 }
    }

    /// Waits until the broker leads the partitions. A fetch would not show that, because a follower
    /// serves consumers too.
    pub fn wait_for_leader(&self, client: &mut Client) {
        let partitions = self.indexes.clone().map(|partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: LATEST,
            ..Default::default()
        });
        let topic = ListOffsetsTopic { name: TOPIC.to_owned(), partitions: partitions.collect() };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        eventually("the broker leads the partitions", || {
            let response: ListOffsetsResponse = client.ask(&request, 7);
            response.topics[0].partitions.iter().all(|partition| partition.error_code == 0)
        });
    }

    /// Lets `consume` start at the first batch again.
    pub fn rewind(&mut self) {
        self.fetch_offset = 0;
    }

    /// The bytes that `consume` has read.
    #[must_use]
    pub fn consumed_bytes(&self) -> u64 {
        (self.fetch_offset / self.records_per_batch) as u64
            * (self.batch.len() * self.indexes.len()) as u64
    }

    /// Appends the batch to every partition.
    pub fn produce(&mut self, client: &mut Client, acks: i16) {
        let request = frame(ApiKey::Produce, 9, |out| {
            let batches = self.indexes.clone().map(|partition| (partition, &self.batch[..]));
            produce::put_request(out, 9, acks, 60_000, TopicRef::Name(TOPIC), batches);
        });
        let base_offset = self.end_offset;
        self.end_offset += self.records_per_batch;
        if acks == 0 {
            return client.send(&request);
        }
        let response = client.exchange(&request);
        let (_, body) = read_response_header(response, ApiKey::Produce, 9).expect("a header");
        let mut expected = self.indexes.start;
        let read = produce::read_response(body, 9, |_, partition, error, offset| {
            assert_eq!((partition, error, offset), (expected, ErrorCode::None, base_offset));
            expected += 1;
        });
        assert_eq!((read.ok(), expected), (Some(0), self.indexes.end));
    }

    /// Reads the next `batches` of every partition. A broker that returns less than the limit pays
    /// for further requests.
    pub fn consume(&mut self, client: &mut Client, batches: i64) {
        let end = self.fetch_offset + batches * self.records_per_batch;
        while self.fetch_offset < end {
            let missing = (end - self.fetch_offset) / self.records_per_batch;
            self.fetch_offset = self.fetch(client, self.fetch_offset, missing as usize);
        }
    }

    /// Fetches up to `batches` from every partition, and returns the next offset.
    fn fetch(&self, client: &mut Client, offset: i64, batches: usize) -> i64 {
        let partition_max_bytes = (batches * self.batch.len()) as i32;
        let limits = FetchLimits { partition_max_bytes, max_wait_ms: 20_000, ..FETCH_LIMITS };
        let mut ends = Vec::new();
        self.request(client, offset, limits, |fetched| {
            assert_eq!(fetched.error, ErrorCode::None);
            assert!(fetched.records.len() >= self.batch.len(), "the response has a batch");
            let mut next = offset;
            for batch in fetched.records.chunks_exact(self.batch.len()) {
                let is_intact = batch[ASSIGNED_BYTES..] == self.batch[ASSIGNED_BYTES..];
                assert!(is_intact && batch[..8] == next.to_be_bytes(), "wrong batch at {next}");
                next += self.records_per_batch;
            }
            ends.push(next);
        });
        assert_eq!(ends.len(), self.indexes.len());
        ends[0]
    }

    /// Fetches from every partition at `offset`, and passes each result to `visit`.
    pub fn request(
        &self,
        client: &mut Client,
        offset: i64,
        limits: FetchLimits,
        visit: impl FnMut(Fetched<'_>),
    ) {
        let positions: Vec<_> =
            self.indexes.clone().map(|partition| FetchPosition { partition, offset }).collect();
        let response = client.exchange(&frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, TOPIC, TopicId::ZERO, &positions);
        }));
        let (_, body) = read_response_header(response, ApiKey::Fetch, 12).expect("a header");
        assert_eq!(fetch::read_response(body, 12, visit).ok(), Some(ErrorCode::None));
    }
}
