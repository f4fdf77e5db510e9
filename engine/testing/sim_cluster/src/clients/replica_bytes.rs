//! Reads a partition from each of its replicas, and requires the same bytes.

use crate::clients::leaders::address_of;
use crate::clients::peer::{FETCH_VERSION, Peer};
use crate::shared::Shared;
use model::{ErrorCode, RecordBatch, TopicId};
use std::rc::Rc;
use wire::ApiKey;
use wire::fetch::{self, FetchLimits, FetchPosition};
use wire::header::read_response_header;

const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 0,
    min_bytes: 1,
    max_bytes: 1 << 20,
    partition_max_bytes: 1 << 20,
    read_committed: false,
};

/// The committed batches of a broker's replica, or `None` if it does not serve them now.
async fn committed_bytes(peer: &mut Peer, topic: &str, partition: i32) -> Option<Vec<u8>> {
    let (mut all, mut offset) = (Vec::new(), 0);
    loop {
        let from = [FetchPosition { partition, offset }];
        let request = |out: &mut Vec<u8>| {
            fetch::put_request(out, FETCH_VERSION, LIMITS, topic, TopicId([0; 16]), &from)
        };
        let frame = peer.exchange(ApiKey::Fetch, FETCH_VERSION, request).await?;
        let (_, body) = read_response_header(&frame, ApiKey::Fetch, FETCH_VERSION).ok()?;
        let mut found = None;
        fetch::read_response(body, FETCH_VERSION, |part| found = Some(part)).ok()?;
        let part = found.filter(|part| part.error == ErrorCode::None)?;
        let mut rest = part.records;
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            all.extend_from_slice(batch.bytes());
            (rest, offset) = (behind, batch.last_offset().0 + 1);
        }
        if offset >= part.high_watermark {
            return Some(all);
        }
    }
}

/// Returns once `copies` brokers serve the partition up to the same high watermark.
///
/// # Panics
/// Two replicas differ in a byte that both have.
pub(crate) async fn compare(shared: &Rc<Shared>, topic: &str, partition: i32, copies: usize) {
    loop {
        let mut logs = Vec::new();
        for broker in 1..=shared.brokers.get() {
            let mut peer = Peer::at(shared, (address_of(broker), 9092).into());
            logs.extend(committed_bytes(&mut peer, topic, partition).await);
        }
        logs.sort_by_key(Vec::len);
        assert!(
            logs.windows(2).all(|two| two[1].starts_with(&two[0])),
            "the replicas of {topic}-{partition} differ"
        );
        if logs.len() >= copies && logs.first() == logs.last() {
            return;
        }
        shared.sleep_up_to(100).await;
    }
}
