//! Iterates over a log's batches in order, to rebuild state that derives from the log.

use model::{Offset, RecordBatch};
use storage::{Log, Read, StorageError};

const READ_BYTES: usize = 1024 * 1024;

/// Visits the batches from the one that contains `from` up to `end`, and returns their total size.
pub(crate) async fn walk(
    log: &Log,
    from: Offset,
    end: Offset,
    visit: impl FnMut(RecordBatch<'_>) -> Result<(), StorageError>,
) -> Result<u64, StorageError> {
    walk_while(log, from, end, || true, visit).await
}

/// Like `walk`, but stops once `should_continue` returns false. It is checked before each read.
pub(crate) async fn walk_while(
    log: &Log,
    from: Offset,
    end: Offset,
    should_continue: impl Fn() -> bool,
    mut visit: impl FnMut(RecordBatch<'_>) -> Result<(), StorageError>,
) -> Result<u64, StorageError> {
    let (mut pieces, mut bytes) = (Vec::new(), Vec::new());
    let (mut offset, mut total) = (from, 0);
    while offset < end && should_continue() {
        pieces.clear();
        if log.read_cached(offset, READ_BYTES, end, &mut pieces) == Read::Miss {
            log.read_disk(offset, READ_BYTES, end, &mut pieces).await?;
        }
        bytes.clear();
        pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
        let (mut rest, before) = (&bytes[..], offset);
        while let Ok((batch, tail)) = RecordBatch::split_first(rest) {
            rest = tail;
            if batch.last_offset() >= offset {
                visit(batch)?;
                total += batch.bytes().len() as u64;
                offset = batch.last_offset().plus(1);
            }
        }
        if offset == before {
            let why = format!("the log has no batch at offset {offset}");
            return Err(StorageError::Unusable(why));
        }
        runtime::timer::next_turn().await;
    }
    Ok(total)
}
