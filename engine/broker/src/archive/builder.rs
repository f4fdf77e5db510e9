//! Assembles a data object from batches.

use model::{Offset, RecordBatch, crc32c};
use partition::{Aborted, Producers};
use runtime::buffer::{ChunkWriter, SharedBytes};
use runtime::random;
use tiering::{Chunk, Entry, Footer, ObjectName, Writer};

/// A chunk exceeds this size only if its one batch does. It is the default size of a partition's fetch.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;

/// An object under construction.
pub(crate) struct ObjectBuilder {
    base: Offset,
    end: Offset,
    chunk_bytes_max: usize,
    open: Option<(ChunkWriter, i64)>,
    body: Vec<SharedBytes>,
    chunks: Vec<Chunk>,
    bytes: usize,
}

/// An object that is ready for its PUT.
pub(crate) struct NewObject {
    pub(crate) entry: Entry,
    pub(crate) body: Vec<SharedBytes>,
}

impl ObjectBuilder {
    /// Starts an object at an offset. `object_bytes` is the size at which the caller will finish it.
    pub(crate) fn new(base: Offset, object_bytes: usize) -> Self {
        let chunk_bytes_max = (object_bytes / 4).min(CHUNK_BYTES_MAX);
        let (body, chunks) = (Vec::new(), Vec::new());
        Self { base, end: base, chunk_bytes_max, open: None, body, chunks, bytes: 0 }
    }

    /// The offset after its last batch.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// The size of its batches.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Copies a batch, whose last offset must be at or after `end`.
    pub(crate) fn push(&mut self, batch: RecordBatch<'_>) {
        let bytes = batch.bytes();
        if self
            .open
            .as_ref()
            .is_some_and(|(open, _)| open.filled() + bytes.len() > self.chunk_bytes_max)
        {
            self.close_chunk();
        }
        let capacity = self.chunk_bytes_max.max(bytes.len());
        let (open, max_timestamp) =
            self.open.get_or_insert_with(|| (ChunkWriter::with_capacity(capacity), -1));
        open.append(bytes);
        *max_timestamp = batch.max_timestamp().max(*max_timestamp);
        (self.end, self.bytes) = (batch.last_offset().plus(1), self.bytes + bytes.len());
    }

    fn close_chunk(&mut self) {
        let Some((open, max_timestamp)) = self.open.take() else { return };
        self.chunks.push(Chunk {
            base: self.chunks.last().map_or(self.base, |last| last.end),
            end: self.end,
            position: (self.bytes - open.filled()) as u64,
            bytes: open.filled() as u32,
            crc: crc32c::checksum(open.bytes()),
            max_timestamp,
        });
        self.body.push(open.share(0..open.filled()));
    }

    /// Adds the producer state as of `end` and the footer, under a new name. `aborted` must have every
    /// aborted transaction that overlaps the object.
    pub(crate) fn finish(
        mut self,
        writer: Writer,
        producers: &Producers,
        aborted: Vec<Aborted>,
        written_ms: i64,
    ) -> NewObject {
        self.close_chunk();
        let Writer { generation, epoch, .. } = writer;
        let name = ObjectName { generation, epoch, base: self.base, random: random::seed() };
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
