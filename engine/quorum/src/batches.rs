//! Encodes the record batches of the metadata log.

use model::record_batch::stored_prefix;
use model::{BatchBuilder, Compression, LeaderEpoch, Offset, RecordBatch};
use raft::LogEnd;
use runtime::clock;
use wire::control_records::ControlRecord;
use wire::metadata_records::MetadataRecord;

/// Finishes the batch, with `end` as its base offset and `epoch` as its leader epoch.
fn finish_at(builder: &mut BatchBuilder, end: i64, epoch: i32) -> Vec<u8> {
    let mut bytes = builder.finish(Compression::None).to_vec();
    let (batch, _) = RecordBatch::split_first(&bytes).expect("built just now");
    let prefix = stored_prefix(batch, Offset(end), LeaderEpoch(epoch));
    bytes[..prefix.len()].copy_from_slice(&prefix);
    bytes
}

/// Encodes metadata records as one batch at `end`, so that they commit atomically.
pub(crate) fn of_records(records: &[MetadataRecord], end: LogEnd) -> Vec<u8> {
    let (mut builder, now) = (BatchBuilder::default(), clock::unix_ms());
    builder.begin(now);
    for record in records {
        builder.push(now, None, Some(&record.encode_for_brokers()), &[]);
    }
    finish_at(&mut builder, end.offset, end.epoch)
}

/// Encodes control records as one batch at `end`.
pub(crate) fn of_control(records: &[ControlRecord], end: LogEnd) -> Vec<u8> {
    let (mut builder, now) = (BatchBuilder::default(), clock::unix_ms());
    builder.begin(now);
    builder.set_control();
    for record in records {
        let (key, value) = record.encode();
        builder.push(now, Some(&key), Some(&value), &[]);
    }
    finish_at(&mut builder, end.offset, end.epoch)
}
