//! The envelope of every structure in the bucket: a magic, a version, big-endian fields and a CRC.

use model::{LeaderEpoch, Offset, ProducerId, crc32c};
use partition::Aborted;

const VERSION: u32 = 1;

/// Writes the fields of one structure.
pub struct Encoder(Vec<u8>);

/// Reads the fields of one structure. Every method returns `None` at a premature end.
pub struct Decoder<'a>(&'a [u8]);

impl Encoder {
    /// Starts a structure.
    #[must_use]
    pub fn new(magic: &[u8; 8]) -> Self {
        Self([&magic[..], &VERSION.to_be_bytes()].concat())
    }

    /// Appends four bytes.
    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Appends eight bytes.
    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// Appends the length of a list.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.u32(count as u32)
    }

    /// Appends bytes after their length.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).0.extend_from_slice(bytes);
        self
    }

    /// Appends leader epochs with their start offsets.
    pub fn epochs(&mut self, epochs: &[(LeaderEpoch, Offset)]) -> &mut Self {
        self.count(epochs.len());
        epochs.iter().fold(self, |out, (epoch, start)| out.u32(epoch.0 as u32).i64(start.0))
    }

    pub(crate) fn aborted(&mut self, aborted: &[Aborted]) -> &mut Self {
        self.count(aborted.len());
        aborted
            .iter()
            .fold(self, |out, one| out.i64(one.producer.0).i64(one.first.0).i64(one.last.0))
    }

    /// Appends the CRC, and returns the structure.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.u32(crc32c::checksum(&self.0));
        self.0
    }
}

impl<'a> Decoder<'a> {
    /// Returns `None` unless the magic, the version and the CRC match.
    #[must_use]
    pub fn new(magic: &[u8; 8], bytes: &'a [u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        let mut fields = Self(body.strip_prefix(magic)?);
        let is_intact = u32::from_be_bytes(*crc) == crc32c::checksum(body);
        (is_intact && fields.u32()? == VERSION).then_some(fields)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*taken)
    }

    /// Reads four bytes.
    pub fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_be_bytes)
    }

    /// Reads eight bytes.
    pub fn i64(&mut self) -> Option<i64> {
        self.take().map(i64::from_be_bytes)
    }

    /// Reads an offset, which must not be negative.
    pub fn offset(&mut self) -> Option<Offset> {
        self.i64().filter(|offset| *offset >= 0).map(Offset)
    }

    /// Reads a length, and then this many items.
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.u32()?).map(|_| item(self)).collect()
    }

    /// Reads what `Encoder::bytes` wrote.
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()? as usize;
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads leader epochs, which must ascend with their start offsets.
    pub fn epochs(&mut self) -> Option<Vec<(LeaderEpoch, Offset)>> {
        let epochs = self.list(|from| Some((LeaderEpoch(from.u32()? as i32), from.offset()?)))?;
        epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1).then_some(epochs)
    }

    pub(crate) fn aborted(&mut self) -> Option<Vec<Aborted>> {
        self.list(|from| {
            let producer = ProducerId(from.i64()?);
            Some(Aborted { producer, first: from.offset()?, last: from.offset()? })
        })
    }

    /// Returns the value if all fields have been read.
    pub fn finish<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}
