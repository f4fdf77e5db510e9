//! A minimal transactional producer and `read_committed` consumer for the process-level tests.

use super::{Client, body};
use model::{ErrorCode, Producer, ProducerId, RecordBatch, TopicRef};
use testkit::eventually;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::messages::*;
use wire::primitives::put_string;
use wire::{ApiKey, produce};

/// The operations of a transactional client on a partition of topic `t`.
pub(crate) trait Transactional {
    fn init(&mut self, id: Option<&str>) -> Result<Producer, ErrorCode> {
        self.init_with_timeout(id, 10_000)
    }
    fn init_with_timeout(&mut self, id: Option<&str>, ms: i32) -> Result<Producer, ErrorCode>;
    fn write(&mut self, version: i16, id: &str, partition: i32, batch: &[u8]) -> (ErrorCode, i64);
    fn end(&mut self, version: i16, id: &str, producer: Producer, commit: bool) -> EndTxnResponse;
    fn visible(&mut self, partition: i32) -> usize;
    fn end_offset(&mut self, partition: i32, read_committed: bool) -> i64;
}

impl Transactional for Client {
    fn init_with_timeout(&mut self, id: Option<&str>, ms: i32) -> Result<Producer, ErrorCode> {
        eventually("the coordinator is ready", || {
            let request = InitProducerIdRequest {
                transactional_id: id.map(str::to_owned),
                transaction_timeout_ms: ms,
                ..Default::default()
            };
            let response: InitProducerIdResponse = self.call(&request, 5);
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => {
                    let id = ProducerId(response.producer_id);
                    Some(Ok(Producer { id, epoch: response.producer_epoch }))
                }
                ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorLoadInProgress => None,
                error => Some(Err(error)),
            }
        })
    }

    fn write(&mut self, version: i16, id: &str, partition: i32, batch: &[u8]) -> (ErrorCode, i64) {
        let frame = self.frame(ApiKey::Produce, version, |out| {
            let mut body = Vec::new();
            let parts = [(partition, batch)].into_iter();
            produce::put_request(&mut body, version, -1, 1000, TopicRef::Name("t"), parts);
            // Replace the one-byte null transactional ID with the real ID.
            put_string(out, Some(id), true);
            out.extend_from_slice(&body[1..]);
        });
        self.send(&frame);
        let payload = self.receive().expect("the broker responds");
        let mut result = None;
        let read = |_: TopicRef<'_>, _, error, base| result = Some((error, base));
        produce::read_response(body(&payload, ApiKey::Produce, version), version, read).unwrap();
        result.expect("the request has one partition")
    }

    fn end(&mut self, version: i16, id: &str, producer: Producer, commit: bool) -> EndTxnResponse {
        let request = EndTxnRequest {
            transactional_id: id.to_owned(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch,
            committed: commit,
        };
        self.call(&request, version)
    }

    /// Returns the number of records that a read_committed consumer receives.
    fn visible(&mut self, partition: i32) -> usize {
        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 8 << 20,
            partition_max_bytes: 4 << 20,
            read_committed: true,
        };
        let request = [FetchPosition { partition, offset: 0 }];
        let frame = self.frame(ApiKey::Fetch, 12, |out| {
            fetch::put_request(out, 12, limits, "t", model::TopicId::ZERO, &request);
        });
        self.send(&frame);
        let payload = self.receive().expect("the broker responds");
        let mut seen = 0;
        fetch::read_response(body(&payload, ApiKey::Fetch, 12), 12, |part| {
            let mut aborted: Vec<_> = part.aborted.collect();
            aborted.sort_by_key(|aborted| aborted.first_offset);
            let mut hidden = Vec::new();
            let mut rest = part.records;
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                rest = tail;
                while aborted.first().is_some_and(|a| a.first_offset <= batch.last_offset().0) {
                    hidden.push(aborted.remove(0).producer_id);
                }
                if batch.is_control() {
                    hidden.retain(|id| *id != batch.producer_id());
                } else if !hidden.contains(&batch.producer_id()) {
                    seen += batch.record_count() as usize;
                }
            }
        })
        .unwrap();
        seen
    }

    fn end_offset(&mut self, partition: i32, read_committed: bool) -> i64 {
        let partition = ListOffsetsPartition {
            partition_index: partition,
            timestamp: -1,
            ..Default::default()
        };
        let topic = ListOffsetsTopic { name: "t".to_owned(), partitions: vec![partition] };
        let request = ListOffsetsRequest {
            topics: vec![topic],
            isolation_level: i8::from(read_committed),
            ..Default::default()
        };
        let response: ListOffsetsResponse = self.call(&request, 6);
        response.topics[0].partitions[0].offset
    }
}
