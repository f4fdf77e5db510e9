//! Validates a produced batch against its header and its topic's settings, and rewrites it if
//! necessary.

use config::logging::warning_of;
use metadata::image::TopicImage;
use model::batch_rewrite::BatchChanges;
use model::record::Records;
use model::{
    BatchError, BatchRewriter, Compression, ErrorCode, Record, RecordBatch, walk_records_yielding,
};
use partition::Acks;
use runtime::clock;
use wire::produce::{ProducePartition, ProduceResult};

const ZSTD_SINCE_VERSION: i16 = 7;
/// The maximum number of record errors that are reported for a rejected batch.
const BAD_RECORDS_MAX: usize = 500;
/// The number of records between two chances to yield.
const RECORDS_PER_YIELD: usize = 1024;

/// Validates a partition's batch, and returns it in the form in which it is stored.
pub(crate) async fn checked<'a>(
    topic: &TopicImage,
    requested: ProducePartition<'a>,
    acks: Option<Acks>,
    version: i16,
    rewriter: &'a mut BatchRewriter,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<RecordBatch<'a>, ProduceResult> {
    let batch = match validate(topic, requested, version) {
        // As in Kafka, only the two errors in `early` take precedence over an invalid `acks`.
        found if acks.is_none() => {
            let early = [ErrorCode::InvalidRecord, ErrorCode::UnsupportedCompressionType];
            let refused = ProduceResult::refused(ErrorCode::InvalidRequiredAcks, None);
            return Err(found.err().filter(|e| early.contains(&e.error)).unwrap_or(refused));
        }
        found => found?,
    };
    let changes = check_records(topic, requested.partition, batch, rewriter, yield_now).await?;
    let batch = if changes.are_none() {
        batch
    } else {
        rewriter.rewrite(batch, changes, yield_now).await.map_err(refused)?
    };
    let bytes = batch.bytes().len();
    if bytes > topic.rules.batch_bytes_max {
        return Err(refused(BatchError::TooLarge));
    }
    if bytes > topic.log.segment_bytes as usize {
        let why = Some("The batch is larger than segment.bytes.");
        return Err(ProduceResult::refused(ErrorCode::RecordListTooLarge, why));
    }
    Ok(batch)
}

fn refused(error: BatchError) -> ProduceResult {
    ProduceResult::refused(error.error_code(), Some(error.meaning()))
}

fn validate<'a>(
    topic: &TopicImage,
    partition: ProducePartition<'a>,
    version: i16,
) -> Result<RecordBatch<'a>, ProduceResult> {
    let rules = &topic.rules;
    let bytes = partition.records.unwrap_or_default();
    let batch = RecordBatch::validate_produced(bytes, rules.batch_bytes_max).map_err(|error| {
        let peer_is_wrong = error != BatchError::TooLarge;
        if peer_is_wrong {
            log_rejection(topic, partition.partition, error);
        }
        ProduceResult::refused(error.error_code(), Some(error.meaning()))
    })?;
    if batch.compression() == Some(Compression::Zstd) && version < ZSTD_SINCE_VERSION {
        let why = Some("Compression with zstd requires Produce version 7 or later.");
        return Err(ProduceResult::refused(ErrorCode::UnsupportedCompressionType, why));
    }
    Ok(batch)
}

/// Validates the records and timestamps, and returns the changes that the batch needs. With
/// `weir.record.validation=uncompressed`, the header of a compressed batch is trusted unless the
/// batch must be decompressed anyway.
async fn check_records(
    topic: &TopicImage,
    index: i32,
    batch: RecordBatch<'_>,
    rewriter: &mut BatchRewriter,
    yield_now: &mut impl AsyncFnMut(),
) -> Result<BatchChanges, ProduceResult> {
    let rules = &topic.rules;
    let codec = rules.codec.filter(|codec| batch.compression() != Some(*codec));
    let append_time = rules.uses_log_append_time.then(clock::unix_ms);
    let mut changes = BatchChanges { codec, append_time, ..BatchChanges::default() };
    let is_compressed = batch.compression() != Some(Compression::None);
    let (first, last, body) = if is_compressed && !rules.decompresses && codec.is_none() {
        (batch.base_timestamp(), batch.max_timestamp(), None)
    } else {
        changes.is_decompressed = is_compressed;
        let body = match is_compressed {
            true => rewriter.decompress(batch, yield_now).await.map_err(refused)?,
            false => batch.body(),
        };
        let (count, base) = (batch.record_count(), batch.base_timestamp());
        let found = walk_records_yielding(body, count, base, yield_now).await;
        let found = found.map_err(|error| {
            log_rejection(topic, index, error);
            refused(error)
        })?;
        let says_other = found.max_timestamp != batch.max_timestamp();
        changes.max_timestamp =
            (says_other && !rules.uses_log_append_time).then_some(found.max_timestamp);
        if rules.needs_keys && found.without_key > 0 {
            let why = Some("A compacted topic accepts only records with a key.");
            let bad = records_that(body, batch, |record| record.key.is_none(), yield_now).await;
            let refused = ProduceResult::refused(ErrorCode::InvalidRecord, why);
            return Err(ProduceResult { bad_records: Some(bad.into()), ..refused });
        }
        (found.min_timestamp, found.max_timestamp, Some(body))
    };
    if rules.uses_log_append_time {
        return Ok(changes);
    }
    let now = clock::unix_ms();
    let (latest, earliest) =
        (now.saturating_add(rules.ahead_ms_max), now.saturating_sub(rules.behind_ms_max));
    // A timestamp of -1 means that there is none.
    let is_far = |time: i64| time > latest || time < earliest && time != -1;
    if !is_far(first) && !is_far(last) {
        return Ok(changes);
    }
    let why =
        Some("The record's timestamp is further from the broker's clock than the topic allows.");
    let mut refusal = ProduceResult::refused(ErrorCode::InvalidTimestamp, why);
    if let Some(body) = body {
        let base = batch.base_timestamp();
        let far = |record: Record<'_>| is_far(base.saturating_add(record.timestamp_delta));
        refusal.bad_records = Some(records_that(body, batch, far, yield_now).await.into());
    }
    Err(refusal)
}

/// The offset deltas of the first records that match `is_bad`.
async fn records_that(
    body: &[u8],
    batch: RecordBatch<'_>,
    is_bad: impl Fn(Record<'_>) -> bool,
    yield_now: &mut impl AsyncFnMut(),
) -> Vec<i32> {
    let mut bad = Vec::new();
    let count = usize::try_from(batch.record_count()).unwrap_or(0);
    for (number, record) in Records::new(body, count).map_while(Result::ok).enumerate() {
        if number % RECORDS_PER_YIELD == RECORDS_PER_YIELD - 1 {
            yield_now().await;
        }
        if is_bad(record) {
            bad.push(record.offset_delta);
            if bad.len() == BAD_RECORDS_MAX {
                break;
            }
        }
    }
    bad
}

fn log_rejection(topic: &TopicImage, index: i32, error: BatchError) {
    warning_of!(
        None,
        "Rejected an invalid record batch.",
        partition = format!("{}-{index}", topic.name),
        error = error.meaning()
    );
}
