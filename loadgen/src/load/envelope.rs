//! The envelope of a generated record: its origin, sequence number and scheduled send time. It is
//! stored at the start of the value, or in a record header.

use model::crc32c;
use model::record::Record;
use runtime::clock::Nanos;

/// The size of an encoded envelope.
pub(crate) const ENVELOPE_BYTES: usize = 40;
/// The name of the record header that carries the envelope if the value is structured or null.
pub(crate) const HEADER: &str = "loadgen";
const MAGIC: &[u8; 4] = b"WLG1";
/// The encoded length of a null value.
const NO_VALUE: u32 = u32::MAX;

/// The identity of one record. Sequence numbers count the records of a producer in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) run: u64,
    pub(crate) producer: u32,
    pub(crate) sequence: u64,
    /// The scheduled send time on the machine's monotonic clock.
    pub(crate) planned: Nanos,
}

impl Envelope {
    /// Overwrites the first `ENVELOPE_BYTES` of `value` with the envelope. `payload_crc` is the CRC
    /// of the remaining bytes.
    pub(crate) fn write(&self, value: &mut [u8], payload_crc: u32) {
        let length = value.len() as u32;
        self.put(&mut value[..ENVELOPE_BYTES], length, payload_crc);
    }

    /// Encodes the envelope for the header of a record with this value.
    pub(crate) fn header_for(&self, value: Option<&[u8]>) -> [u8; ENVELOPE_BYTES] {
        let mut head = [0; ENVELOPE_BYTES];
        self.put(&mut head, length_of(value), crc32c::checksum(value.unwrap_or_default()));
        head
    }

    fn put(&self, head: &mut [u8], length: u32, payload_crc: u32) {
        head[..4].copy_from_slice(MAGIC);
        head[4..12].copy_from_slice(&self.run.to_be_bytes());
        head[12..16].copy_from_slice(&self.producer.to_be_bytes());
        head[16..24].copy_from_slice(&self.sequence.to_be_bytes());
        head[24..32].copy_from_slice(&self.planned.0.to_be_bytes());
        head[32..36].copy_from_slice(&length.to_be_bytes());
        // The checksum covers the other fields and the payload.
        let checksum = crc32c::checksum(&head[..36]) ^ payload_crc.rotate_left(1);
        head[36..40].copy_from_slice(&checksum.to_be_bytes());
    }

    /// Decodes the envelope at the start of `bytes`. Returns `None` if there is no envelope, or if
    /// it records a value length other than `length`.
    fn read(bytes: &[u8], length: u32) -> Option<Self> {
        let u64_at = |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let u32_at = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
        if bytes.len() < ENVELOPE_BYTES || bytes[..4] != *MAGIC || u32_at(32) != length {
            return None;
        }
        Some(Self {
            run: u64_at(4),
            producer: u32_at(12),
            sequence: u64_at(16),
            planned: Nanos(u64_at(24)),
        })
    }
}

/// Makes the envelope (loadgen's verification fields at the front of a record value)
/// incompressible; a second call restores it. Most of its bytes are the same in every record, so
/// they are XORed with a pseudo-random sequence that its checksum seeds.
pub(crate) fn scramble(value: &mut [u8]) {
    let (fields, checksum) = value[..ENVELOPE_BYTES].split_at_mut(36);
    let mut state = u64::from(u32::from_be_bytes((&*checksum).try_into().expect("4 bytes")));
    for word in fields.as_chunks_mut::<4>().0 {
        state = (state + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1;
        let mask = ((state >> 31) as u32).to_be_bytes();
        word.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
    }
}

fn length_of(value: Option<&[u8]>) -> u32 {
    value.map_or(NO_VALUE, |value| value.len() as u32)
}

/// The CRC of the payload that follows from an envelope's checksum and its other fields.
fn payload_crc(head: &[u8]) -> u32 {
    let checksum = u32::from_be_bytes(head[36..ENVELOPE_BYTES].try_into().expect("4 bytes"));
    (checksum ^ crc32c::checksum(&head[..36])).rotate_right(1)
}

/// A received envelope, with the data that its checksum covers.
pub(crate) struct Enveloped<'r> {
    pub(crate) envelope: Envelope,
    head: &'r [u8],
    is_scrambled: bool,
    covered: &'r [u8],
}

impl<'r> Enveloped<'r> {
    /// Finds a record's envelope. Returns `None` if the record has none or its value was truncated.
    pub(crate) fn of(record: Record<'r>) -> Option<Self> {
        let length = length_of(record.value);
        let named = |header: &(&[u8], Option<&'r [u8]>)| header.0 == HEADER.as_bytes();
        // The header comes first, because a user's value may start with another run's envelope.
        if record.headers().next().and_then(Result::ok).is_none_or(|first| !named(&first))
            && let Some(value) = record.value
            && let Some((head, covered)) = value.split_at_checked(ENVELOPE_BYTES)
        {
            if let Some(envelope) = Envelope::read(head, length) {
                return Some(Self { envelope, head, is_scrambled: false, covered });
            }
            if let Some(envelope) = Envelope::read(&restored(head), length) {
                return Some(Self { envelope, head, is_scrambled: true, covered });
            }
        }
        let head = record.headers().map_while(Result::ok).find(named)?.1?;
        let envelope = Envelope::read(head, length)?;
        Some(Self {
            envelope,
            head,
            is_scrambled: false,
            covered: record.value.unwrap_or_default(),
        })
    }

    /// The record's payload, and the CRC that it has according to the envelope.
    pub(crate) fn stated_payload(&self) -> (&'r [u8], u32) {
        match self.is_scrambled {
            true => (self.covered, payload_crc(&restored(self.head))),
            false => (self.covered, payload_crc(self.head)),
        }
    }

    /// Whether the envelope's checksum matches the record.
    pub(crate) fn is_intact(&self) -> bool {
        let (payload, crc) = self.stated_payload();
        crc32c::checksum(payload) == crc
    }
}

/// Returns a copy of a record's envelope bytes with the XOR mask of `scramble` removed.
fn restored(head: &[u8]) -> [u8; ENVELOPE_BYTES] {
    let mut head: [u8; ENVELOPE_BYTES] = head.try_into().expect("the length of an envelope");
    scramble(&mut head);
    head
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::record_batch::BatchBuilder;
    use model::{Compression, RecordBatch};

    /// Encodes a record with this value and header, and returns its decoded envelope and whether
    /// the record is intact.
    fn read(value: Option<&[u8]>, header: Option<&[u8]>) -> Option<(Envelope, bool)> {
        let mut batch = BatchBuilder::default();
        batch.begin(0);
        let headers = [("other", Some(&b"x"[..])), (HEADER, header)];
        batch.push(0, None, value, if header.is_some() { &headers } else { &[] });
        let bytes = batch.finish(Compression::None).to_vec();
        let (batch, _) = RecordBatch::split_first(&bytes).unwrap();
        let mut scratch = Vec::new();
        let record = batch.records(&mut scratch).unwrap().next().unwrap().unwrap();
        Enveloped::of(record).map(|found| (found.envelope, found.is_intact()))
    }

    #[test]
    fn envelope_round_trips_and_detects_corruption() {
        let envelope = Envelope { run: 7, producer: 3, sequence: 1 << 40, planned: Nanos(99) };
        let mut value = vec![0xee; 100];
        envelope.write(&mut value, crc32c::checksum(&[0xee; 100 - ENVELOPE_BYTES]));
        assert_eq!(read(Some(&value), None), Some((envelope, true)));
        assert_eq!(read(Some(&value[..99]), None), None);
        assert_eq!(read(Some(b"short"), None), None);
        for at in [4, 20, 30, 37, 99] {
            let mut corrupt = value.clone();
            corrupt[at] ^= 1;
            assert!(read(Some(&corrupt), None).is_some_and(|(_, intact)| !intact), "byte {at}");
        }
    }

    #[test]
    fn small_scrambled_values_are_verified_and_do_not_compress() {
        let (mut values, mut compressed) = (Vec::new(), Vec::new());
        for sequence in 0..400 {
            let envelope = Envelope { run: 7, producer: 3, sequence, planned: Nanos(sequence) };
            let mut value = [0; ENVELOPE_BYTES];
            envelope.write(&mut value, crc32c::checksum(&[]));
            scramble(&mut value);
            assert_eq!(read(Some(&value), None), Some((envelope, true)));
            values.extend(value);
            value[20] ^= 1;
            assert!(read(Some(&value), None).is_some_and(|(_, intact)| !intact));
        }
        Compression::Zstd.compress(&values, &mut compressed);
        assert!(compressed.len() >= values.len(), "{} of {}", compressed.len(), values.len());
    }

    #[test]
    fn envelope_in_a_header_detects_a_corrupt_value() {
        let envelope = Envelope { run: 7, producer: 3, sequence: 5, planned: Nanos(99) };
        for value in [None, Some(&b""[..]), Some(b"{\"a\":1}")] {
            let header = envelope.header_for(value);
            assert_eq!(read(value, Some(&header)), Some((envelope, true)), "{value:?}");
            assert_eq!(read(Some(b"another one"), Some(&header)), None, "{value:?}");
        }
        let header = envelope.header_for(Some(b"{\"a\":1}"));
        assert_eq!(read(Some(b"{\"a\":2}"), Some(&header)), Some((envelope, false)));
    }
}
