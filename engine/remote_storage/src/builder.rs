//! Assembles a data object from batches.

use crate::{Chunk, Entry, Footer, ObjectName, Writer};
use model::{BatchBuilder, LeaderEpoch, Offset, RecordBatch, crc32c};
use partition::{Aborted, GAP_MAX, Producers};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::random;
use runtime::spare_chunks::SpareChunks;
use std::sync::Arc;

/// A chunk exceeds this size only if its one batch does. It is the default size of a partition's
/// fetch.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;

/// The size limit of the chunks in objects of this size.
#[must_use]
pub fn chunk_bytes_max(object_bytes: usize) -> usize {
    (object_bytes / 4).min(CHUNK_BYTES_MAX)
}

/// Returns the CRC of a batch's header. It identifies the batch, because the header includes the
/// offset, the leader epoch and the records' CRC.
#[must_use]
pub fn header_crc(batch: RecordBatch<'_>) -> u32 {
    crc32c::checksum(&batch.bytes()[..model::limits::BATCH_HEADER_BYTES])
}

/// The last chunk, which may still grow.
struct OpenChunk {
    bytes: usize,
    crc: crc32c::Digest,
    max_timestamp: i64,
}

/// An object under construction.
pub struct ObjectBuilder {
    base: Offset,
    end: Offset,
    chunk_bytes_max: usize,
    open: Option<OpenChunk>,
    buffers: Arc<SpareChunks>,
    /// The buffer that is being filled, which will be appended to `body`. Buffers are filled
    /// completely, regardless of the bounds of chunks.
    buffer: Option<ChunkWriter>,
    /// The bytes at the start of `buffer` that are in `body` already.
    listed_bytes: usize,
    body: Vec<SharedBytes>,
    chunks: Vec<Chunk>,
    bytes: usize,
}

/// An object that is ready for its PUT.
pub struct NewObject {
    /// The description of this object that is added to the head object (the partition's manifest in
    /// the bucket) once this object is stored.
    pub entry: Entry,
    /// The bytes of the object, in order.
    pub body: Vec<SharedBytes>,
}

impl ObjectBuilder {
    /// Starts an object at an offset. `object_bytes` is the size at which the caller will finish
    /// it.
    pub fn new(base: Offset, object_bytes: usize, buffers: Arc<SpareChunks>) -> Self {
        let chunk_bytes_max = chunk_bytes_max(object_bytes);
        let (body, chunks) = (Vec::new(), Vec::new());
        Self {
            base,
            end: base,
            chunk_bytes_max,
            open: None,
            buffers,
            buffer: None,
            listed_bytes: 0,
            body,
            chunks,
            bytes: 0,
        }
    }

    /// The offset after the last batch that was added to the object.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The total size of the batches that were added to the object.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a copy of a batch to the object. The batch's last offset must be at or after the
    /// object's end offset.
    pub fn push(&mut self, batch: RecordBatch<'_>) {
        self.push_without_bytes(batch);
        let mut bytes = batch.bytes();
        while !bytes.is_empty() {
            let capacity = self.chunk_bytes_max.max(1);
            let buffer = self.buffer.get_or_insert_with(|| self.buffers.take(capacity));
            bytes = &bytes[buffer.append(bytes)..];
            if buffer.remaining() == 0 {
                self.list_buffer();
                (self.buffer, self.listed_bytes) = (None, 0);
            }
        }
    }

    /// Appends a batch as `push` does, but does not copy it. `share` must supply its bytes before
    /// the next `push`.
    pub fn push_without_bytes(&mut self, batch: RecordBatch<'_>) {
        let bytes = batch.bytes();
        if self.open.as_ref().is_some_and(|open| open.bytes + bytes.len() > self.chunk_bytes_max) {
            self.close_chunk();
        }
        let empty = || OpenChunk { bytes: 0, crc: crc32c::Digest::default(), max_timestamp: -1 };
        let open = self.open.get_or_insert_with(empty);
        open.bytes += bytes.len();
        open.crc.update(bytes);
        open.max_timestamp = batch.max_timestamp().max(open.max_timestamp);
        (self.end, self.bytes) = (batch.last_offset().plus(1), self.bytes + bytes.len());
    }

    /// Supplies the bytes of the batches that `push_without_bytes` has appended.
    pub fn share(&mut self, pieces: impl Iterator<Item = SharedBytes>) {
        self.list_buffer();
        self.body.extend(pieces);
    }

    /// Appends a copy of a batch that is in no log yet. The copy gets the object's end offset as
    /// its base offset, and this leader epoch.
    pub fn push_new(&mut self, batch: &[u8], epoch: LeaderEpoch) {
        let mut bytes = batch.to_vec();
        bytes[..8].copy_from_slice(&self.end.0.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.0.to_be_bytes());
        Chunk::batches(&bytes).for_each(|batch| self.push(batch));
    }

    /// Covers the offsets up to `end` with empty batches.
    pub fn fill_to(&mut self, end: Offset, epoch: LeaderEpoch) {
        let mut builder = BatchBuilder::default();
        while self.end < end {
            self.push_new(builder.gap(end.since(self.end).min(GAP_MAX) as i32), epoch);
        }
    }

    fn close_chunk(&mut self) {
        let Some(open) = self.open.take() else { return };
        self.chunks.push(Chunk {
            base: self.chunks.last().map_or(self.base, |last| last.end),
            end: self.end,
            position: (self.bytes - open.bytes) as u64,
            bytes: open.bytes as u32,
            crc: open.crc.finish(),
            max_timestamp: open.max_timestamp,
        });
    }

    fn list_buffer(&mut self) {
        if let Some(buffer) = self.buffer.as_ref().filter(|it| it.filled() > self.listed_bytes) {
            self.body.push(buffer.share(self.listed_bytes..buffer.filled()));
            self.listed_bytes = buffer.filled();
        }
    }

    /// Adds the producer state as of `end` and the footer, under a new name. `aborted` must have
    /// every aborted transaction that overlaps the object.
    pub fn finish(
        self,
        Writer { generation, epoch, .. }: Writer,
        producers: &Producers,
        aborted: Vec<Aborted>,
        written_ms: i64,
    ) -> NewObject {
        let name = ObjectName { generation, epoch, base: self.base, random: random::seed() };
        self.finish_as(name, producers, aborted, written_ms)
    }

    pub(crate) fn finish_as(
        mut self,
        name: ObjectName,
        producers: &Producers,
        aborted: Vec<Aborted>,
        written_ms: i64,
    ) -> NewObject {
        self.close_chunk();
        self.list_buffer();
        let body_bytes: usize = self.body.iter().map(|piece| piece.len()).sum();
        assert_eq!(body_bytes, self.bytes, "the body has the bytes of every batch");
        let max_timestamp = self.chunks.iter().map(|chunk| chunk.max_timestamp).max().unwrap_or(-1);
        let snapshot = producers.encode(self.end);
        let footer = Footer { chunks: self.chunks, aborted }.encode(name);
        let entry = Entry {
            name,
            end: self.end,
            data_bytes: self.bytes as u64,
            snapshot_bytes: snapshot.len() as u32,
            footer_bytes: footer.len() as u32,
            max_timestamp,
            written_ms,
        };
        self.body.push(SharedBytes::copy_of(&[snapshot, footer].concat()));
        NewObject { entry, body: self.body }
    }
}
