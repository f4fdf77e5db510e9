//! The hot steps that do no I/O, each with its memory allocated in advance.

use crate::{FETCH_LIMITS, Step, batch, compressible_batch};
use model::record_batch::BatchBuilder;
use model::{
    Compression, ErrorCode, Offset, Producer, ProducerId, RecordBatch, TopicId, TopicRef, crc32c,
};
use partition::{Admission, Producers};
use std::hint::black_box;
use wire::fetch::{self, FetchHead, FetchPosition, FetchRequest, FetchResult};
use wire::leaders::LeaderHints;
use wire::primitives::Reader;
use wire::produce::{self, ProduceRequest, ProduceResult};

const HEAD: FetchHead<'_> = FetchHead { error: ErrorCode::None, session_id: 0, included: None };
const FETCHED: FetchResult = FetchResult {
    error: ErrorCode::None,
    last_stable_offset: 0,
    high_watermark: 9,
    log_start_offset: 0,
    diverging: None,
    preferred_read_replica: None,
    records_bytes: 1024,
};

pub(super) fn checksum() -> Step {
    let bytes = vec![0xa5; 64 << 10];
    Box::new(move || u64::from(crc32c::checksum(black_box(&bytes))))
}

pub(super) fn validate(records: u32, value_bytes: usize) -> Step {
    let bytes = batch(records, value_bytes);
    let found = RecordBatch::validate_produced(&bytes, 1 << 24).expect("a good batch");
    assert_eq!((found.record_count() as u32, found.bytes().len()), (records, bytes.len()));
    let mut corrupt = bytes.clone();
    *corrupt.last_mut().expect("not empty") ^= 1;
    assert!(RecordBatch::validate_produced(&corrupt, 1 << 24).is_err());
    Box::new(move || {
        let found = RecordBatch::validate_produced(black_box(&bytes), 1 << 24).expect("good");
        found.last_offset().0 as u64
    })
}

pub(super) fn walk() -> Step {
    let bytes = batch(100, 100);
    Box::new(move || {
        let (batch, _) = RecordBatch::split_first(black_box(&bytes)).expect("built");
        let found = model::walk_records(batch.body(), batch.record_count(), 0).expect("good");
        found.max_timestamp as u64
    })
}

pub(super) fn build() -> Step {
    let mut builder = BatchBuilder::default();
    let value = [7; 100];
    Box::new(move || {
        builder.begin(1_700_000_000_000);
        for record in 0..100 {
            builder.push(1_700_000_000_000 + record, Some(b"key"), Some(black_box(&value)), &[]);
        }
        builder.finish(Compression::None).len() as u64
    })
}

/// The records of a `compressible_batch`, and their compressed form.
fn plain_and_compressed(codec: Compression) -> (Vec<u8>, Vec<u8>) {
    let batch = compressible_batch(Compression::None);
    let plain = RecordBatch::split_first(&batch).expect("built").0.body().to_vec();
    let (mut compressed, mut restored) = (Vec::new(), Vec::new());
    codec.compress(&plain, &mut compressed);
    codec.decompress(&compressed, &mut restored).expect("good");
    assert!(restored == plain && compressed.len() < plain.len() / 2, "{codec:?} compresses");
    (plain, compressed)
}

pub(super) fn compress(codec: Compression) -> Step {
    let (plain, mut out) = plain_and_compressed(codec);
    Box::new(move || {
        out.clear();
        codec.compress(black_box(&plain), &mut out);
        out.len() as u64
    })
}

pub(super) fn decompress(codec: Compression) -> Step {
    let (mut out, compressed) = plain_and_compressed(codec);
    Box::new(move || {
        out.clear();
        codec.decompress(black_box(&compressed), &mut out).expect("good");
        out.len() as u64
    })
}

pub(super) fn read_records() -> Step {
    let bytes = batch(100, 100);
    let mut scratch = Vec::new();
    Box::new(move || {
        let (batch, _) = RecordBatch::split_first(black_box(&bytes)).expect("built");
        let records = batch.records(&mut scratch).expect("good");
        records.map(|record| record.expect("good").value.map_or(0, <[u8]>::len) as u64).sum()
    })
}

pub(super) fn producer_state() -> Step {
    let created = |id| {
        let mut builder = BatchBuilder::default();
        builder.begin(1_000);
        builder.set_producer(Producer { id: ProducerId(id), epoch: 0 }, 0, false);
        builder.push(1_000, None, Some(&[7; 100]), &[]);
        builder.finish(Compression::None).to_vec()
    };
    let all: Vec<Vec<u8>> = (0..100).map(created).collect();
    let (mut producers, mut next) = (Producers::default(), 0usize);
    Box::new(move || {
        let (batch, _) = RecordBatch::split_first(&all[next % all.len()]).expect("built");
        let base = Offset(next as i64);
        next += 1;
        // Sequence numbers do not advance, so each batch is new once and a duplicate afterwards.
        let admission = producers.admit(batch, None).expect("the batch is admitted");
        assert_eq!(matches!(admission, Admission::Duplicate(_)), next > all.len());
        producers.on_batch(batch, base, 1_000);
        producers.on_written(base);
        next as u64
    })
}

pub(super) fn produce_request(partitions: i32) -> Step {
    let records = [0; 1024];
    let mut bytes = Vec::new();
    let batches = (0..partitions).map(|partition| (partition, &records[..]));
    produce::put_request(&mut bytes, 9, -1, 1500, TopicRef::Name("topic"), batches);
    let respond = move |out: &mut Vec<u8>| {
        let request = ProduceRequest::read(Reader::new(black_box(&bytes)), 9).expect("good");
        out.clear();
        let done = request.partitions().map(|_| ProduceResult::appended(Offset(1), Offset(0), -1));
        produce::put_response(out, 9, &request, done, LeaderHints::none());
        out.len() as u64
    };
    let (mut out, mut decoded) = (Vec::new(), 0);
    respond(&mut out);
    let read = produce::read_response(Reader::new(&out), 9, |_, partition, error, base| {
        assert_eq!((partition, error, base), (decoded, ErrorCode::None, 1));
        decoded += 1;
    });
    assert_eq!((read.ok(), decoded), (Some(0), partitions));
    Box::new(move || respond(&mut out))
}

pub(super) fn fetch_request(partitions: i32) -> Step {
    let requests: Vec<_> =
        (0..partitions).map(|partition| FetchPosition { partition, offset: 7 }).collect();
    let mut bytes = Vec::new();
    fetch::put_request(&mut bytes, 12, FETCH_LIMITS, "topic", TopicId::ZERO, &requests);
    let request = FetchRequest::read(Reader::new(&bytes), 12).expect("good");
    assert!(request.partitions().map(|requested| requested.partition).eq(0..partitions));
    let mut out = Vec::new();
    Box::new(move || {
        let request = FetchRequest::read(Reader::new(black_box(&bytes)), 12).expect("good");
        out.clear();
        let found = request.partitions().map(|_| FETCHED);
        fetch::put_response(
            &mut out,
            12,
            &request,
            HEAD,
            found,
            |_| &[],
            LeaderHints::none(),
            |_| {},
        );
        out.len() as u64
    })
}
