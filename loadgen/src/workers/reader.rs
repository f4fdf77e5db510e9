//! Fetches without a consumer group: a single request, or an offset range of a partition.

use client::Connection;
use model::{ErrorCode, RecordBatch, TopicRef};
use runtime::buffer::SharedBytes;
use wire::ApiKey;
use wire::fetch::{self, FetchAsk, FetchLimits};
use wire::header::{finish_frame, read_response_header};

/// Up to here loadgen fetches by topic name.
const FETCH_VERSION_MAX: i16 = 12;
/// For who reads what is there, as fast as that goes.
pub(super) const WHOLE: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 50 * 1024 * 1024,
    partition_max_bytes: 8 * 1024 * 1024,
    read_committed: false,
};
/// Answers in a row without a record, after which there are none: what was there has been deleted.
const EMPTY_MAX: u32 = 4;

/// Asks once; the version of the answer, and its frame. `out` holds the request, and is used again.
pub(crate) async fn ask<'t>(
    connection: &mut Connection,
    out: &mut Vec<u8>,
    limits: FetchLimits,
    asked: impl Iterator<Item = (TopicRef<'t>, FetchAsk)> + Clone,
) -> Result<(i16, SharedBytes), String> {
    let version = send(connection, out, (limits, ""), asked).await?;
    Ok((version, connection.receive().await?))
}

/// Sends a fetch request of a consumer in this rack, and returns its version.
pub(super) async fn send<'t>(
    connection: &mut Connection,
    out: &mut Vec<u8>,
    (limits, rack): (FetchLimits, &str),
    asked: impl Iterator<Item = (TopicRef<'t>, FetchAsk)> + Clone,
) -> Result<i16, String> {
    let version = connection.version(ApiKey::Fetch, FETCH_VERSION_MAX)?;
    out.clear();
    connection.begin(out, ApiKey::Fetch, version);
    fetch::put_rack_request(out, version, limits, rack, asked);
    finish_frame(out, 0, 0);
    let sent = connection.socket.send(&mut vec![SharedBytes::copy_of(out)]).await;
    sent.map(|()| version).map_err(|error| error.to_string())
}

/// Visits the batches of a partition that hold the offsets from `from` to the one before `to`.
pub(crate) async fn read(
    connection: &mut Connection,
    topic: &str,
    partition: i32,
    (from, to): (i64, i64),
    mut visit: impl FnMut(RecordBatch<'_>),
) -> Result<(), String> {
    let (mut offset, mut out, mut empty) = (from, Vec::new(), 0);
    while offset < to && empty < EMPTY_MAX {
        let asked = std::iter::once((TopicRef::Name(topic), FetchAsk { partition, offset }));
        let (version, frame) = ask(connection, &mut out, WHOLE, asked).await?;
        let malformed = |error| format!("malformed fetch response: {error}");
        let (_, body) = read_response_header(&frame, ApiKey::Fetch, version).map_err(malformed)?;
        let (before, mut refused) = (offset, ErrorCode::None);
        let top = fetch::read_response(body, version, |part| {
            refused = part.error;
            let mut rest = part.records;
            while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
                rest = tail;
                if batch.last_offset().0 >= offset {
                    offset = batch.last_offset().0 + 1;
                    visit(batch);
                }
            }
        });
        for error in [top.map_err(malformed)?, refused] {
            if error != ErrorCode::None {
                return Err(connection.refusal("Read", &format!("topic {topic}"), error).into());
            }
        }
        empty = if offset == before { empty + 1 } else { 0 };
    }
    Ok(())
}
