//! Appends a record to a log, fsyncs it, opens the log again and reads the record.
//! `cargo run --example append_and_read` prints the record, and `cargo test` checks it.

use model::{
    BatchBuilder, Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch,
    TopicId, TopicPartition,
};
use runtime::fs::TemporaryDir;
use runtime::{Io, Runtime};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use storage::{Log, LogDir, StorageError, TailCache};

const PARTITION: TopicPartition =
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
const TIMESTAMP_MS: i64 = 1_700_000_000_000;

/// A log directory with direct I/O. It has no journal, so each log fsyncs its own segment.
fn log_dir(path: &Path) -> Rc<LogDir> {
    LogDir::new(path, true, &TailCache::new(1 << 20), None, Arc::default())
}

/// Creates the log and makes one record durable. The log is not closed, as in a crash.
async fn append(path: &Path, value: &[u8]) -> Result<(), StorageError> {
    let home = log_dir(path);
    let log = Log::create(&home, PARTITION, LogSettings::default())?;
    home.sync_names().await?;

    let mut builder = BatchBuilder::default();
    builder.begin(TIMESTAMP_MS);
    builder.push(TIMESTAMP_MS, None, Some(value), &[]);
    let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 20);
    log.append(batch.expect("the batch is valid"), log.log_end(), LeaderEpoch(1))?;
    // `append` only copies the batch to the tail cache. A durable flush writes and fsyncs it.
    while log.is_dirty(true) {
        log.flush(true).await?;
    }
    assert_eq!(log.flushed().durable, Offset(1));
    Ok(())
}

/// Recovers the log, and returns the value of its first record.
async fn reopen_and_read(path: &Path) -> Result<Vec<u8>, StorageError> {
    let (home, notes) = (log_dir(path), storage::replay(path).await?.notes_of(PARTITION));
    let (log, _recovered) = Log::open(&home, PARTITION, LogSettings::default(), &notes).await?;
    home.sync_recovered().await?;

    let mut pieces = Vec::new();
    log.read_disk(Offset(0), 1 << 20, log.log_end(), &mut pieces).await?;
    let bytes: Vec<u8> = pieces.iter().flat_map(|piece| piece.to_vec()).collect();
    let (batch, _) = RecordBatch::split_first(&bytes).expect("the log returns whole batches");
    let mut decompressed = Vec::new();
    let first = batch.records(&mut decompressed).ok().and_then(|mut all| all.next()?.ok());
    Ok(first.and_then(|record| record.value).expect("the batch has a record").to_vec())
}

fn round_trip(value: &[u8]) -> Result<Vec<u8>, StorageError> {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-example").expect("a directory");
    // Each runtime stands for one start of the broker. It uses io_uring, or else epoll.
    let start = || Runtime::new(Io::Host).expect("a runtime");
    start().block_on(append(dir.path(), value)).expect("the runtime runs")?;
    start().block_on(reopen_and_read(dir.path())).expect("the runtime runs")
}

fn main() -> Result<(), StorageError> {
    println!("{}", String::from_utf8_lossy(&round_trip(b"hello")?));
    Ok(())
}

#[test]
fn fsynced_record_is_read_after_the_log_is_opened_again() {
    assert_eq!(round_trip(b"hello").unwrap(), b"hello");
}
