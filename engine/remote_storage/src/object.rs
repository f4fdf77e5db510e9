//! The footer that indexes a data object in the bucket. A data object consists of chunks of
//! batches, a producer snapshot and this footer.

use crate::encoding::{Decoder, Encoder};
use crate::head::Entry;
use crate::layout::ObjectName;
use model::{Offset, RecordBatch, crc32c};
use partition::Aborted;

pub(crate) const MAGIC: &[u8; 8] = b"WEIRFOOT";

/// Whole batches, as consumers receive them: the unit of downloading, verifying and caching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The first offset that it covers. Its first batch may start before or, if compacted, after
    /// it.
    pub base: Offset,
    /// The offset after its last batch.
    pub end: Offset,
    /// Its position in the object.
    pub position: u64,
    /// Its size.
    pub bytes: u32,
    /// The CRC of all its bytes, which also covers the offsets and epochs that Kafka's CRC omits.
    pub crc: u32,
    /// The largest timestamp of its batches.
    pub max_timestamp: i64,
}

/// The last part of a data object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footer {
    /// The chunks, which cover the object's offsets without gaps.
    pub chunks: Vec<Chunk>,
    /// Every aborted transaction that overlaps the object, also if its marker follows the object.
    pub aborted: Vec<Aborted>,
}

impl Chunk {
    /// Whether these are the chunk's bytes.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.bytes as usize && crc32c::checksum(bytes) == self.crc
    }

    /// Whether the batches in these bytes ascend, and end where the chunk does.
    #[must_use]
    pub fn is_covered_by(&self, bytes: &[u8]) -> bool {
        let follow = |next: Offset, batch: RecordBatch<'_>| {
            let last = batch.last_offset();
            (next..self.end).contains(&last).then(|| last.plus(1))
        };
        Self::batches(bytes).try_fold(self.base, follow) == Some(self.end)
    }

    /// The batches in a chunk's bytes.
    pub fn batches(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
        std::iter::from_fn(move || {
            let (batch, rest) = RecordBatch::split_first(bytes).ok()?;
            bytes = rest;
            Some(batch)
        })
    }
}

impl Footer {
    /// The bytes of the footer. They include the name, so that no other object can pass for this
    /// one.
    #[must_use]
    pub fn encode(&self, name: ObjectName) -> Vec<u8> {
        let mut out = Encoder::new(MAGIC);
        name.encode(&mut out);
        out.count(self.chunks.len());
        for chunk in &self.chunks {
            out.i64(chunk.end.0).u32(chunk.bytes).u32(chunk.crc).i64(chunk.max_timestamp);
        }
        out.aborted(&self.aborted);
        out.finish()
    }

    /// Decodes the footer of the data object that `entry` describes. Returns `None` if the bytes
    /// are corrupt or do not match `entry`.
    #[must_use]
    pub fn decode(bytes: &[u8], entry: &Entry) -> Option<Self> {
        let footer = Self::decode_of(bytes, entry.name)?;
        (footer.extent() == Some((entry.end, entry.data_bytes))).then_some(footer)
    }

    /// The end offset of the object, and the total size of its chunks.
    pub(crate) fn extent(&self) -> Option<(Offset, u64)> {
        self.chunks.last().map(|last| (last.end, last.position + u64::from(last.bytes)))
    }

    /// Returns `None` unless the bytes are an intact footer of the object with this name.
    pub(crate) fn decode_of(bytes: &[u8], expected: ObjectName) -> Option<Self> {
        let mut from = Decoder::new(MAGIC, bytes)?;
        let name = ObjectName::decode(&mut from).filter(|name| *name == expected)?;
        let (mut base, mut position) = (name.base, 0);
        let chunks = from.list(|from| {
            let end = from.offset().filter(|end| *end > base)?;
            let (bytes, crc, max_timestamp) = (from.u32()?, from.u32()?, from.i64()?);
            let chunk = Chunk { base, end, position, bytes, crc, max_timestamp };
            (base, position) = (end, position + u64::from(bytes));
            Some(chunk)
        })?;
        let aborted = from.aborted()?;
        from.finish(Self { chunks, aborted })
    }

    /// The index of the first chunk that ends after this offset.
    #[must_use]
    pub fn chunk_index(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|chunk| chunk.end <= offset)
    }
}
