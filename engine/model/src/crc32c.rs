//! CRC-32C (Castagnoli), the checksum of Kafka's record batches and of every file Weir writes.

use crc_fast::CrcAlgorithm;

/// The CRC-32C of `bytes`.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// An incremental CRC-32C. It stores only the 32-bit state, because every segment has one.
#[derive(Clone)]
pub struct Digest(u32);

impl Default for Digest {
    fn default() -> Self {
        Self(u32::MAX)
    }
}

impl Digest {
    /// Adds the next bytes to the checksum.
    pub fn update(&mut self, bytes: &[u8]) {
        let mut digest =
            crc_fast::Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, self.0.into());
        digest.update(bytes);
        self.0 = digest.get_state() as u32;
    }

    /// The checksum of all pieces so far.
    #[must_use]
    pub fn finish(&self) -> u32 {
        !self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_matches_the_standard_check_value() {
        assert_eq!(checksum(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn incremental_digest_equals_the_one_shot_checksum() {
        let mut digest = Digest::default();
        digest.update(b"1234");
        digest.update(b"56789");
        assert_eq!(digest.finish(), 0xe306_9283);
    }
}
