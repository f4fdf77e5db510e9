//! CRC-32C (Castagnoli), the checksum of Kafka's record batches and of every file Weir writes.

use crc_fast::CrcAlgorithm;

/// The CRC-32C of `bytes`.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The polynomial 1. In a CRC, bit 31 is the coefficient of x^0, and bit 0 that of x^31.
const ONE: u32 = 1 << 31;
/// The Castagnoli polynomial without its term x^32.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Element `[k][n]` is x to the power of the number of bits in `n * 256^k` bytes.
static POWERS: [[u32; 256]; 4] = {
    let (mut powers, mut step, mut at) = ([[ONE; 256]; 4], ONE >> 8, 1);
    while at < 1024 {
        let next = product(powers[(at - 1) / 256][(at - 1) % 256], step);
        match at % 256 {
            0 => step = next,
            n => powers[at / 256][n] = next,
        }
        at += 1;
    }
    powers
};

/// Multiplies a CRC by x, which appends a zero bit.
#[must_use]
pub const fn times_x(value: u32) -> u32 {
    (value >> 1) ^ ((value & 1) * POLYNOMIAL)
}

const fn product(mut left: u32, mut right: u32) -> u32 {
    let mut sum = 0;
    while left != 0 {
        sum ^= (left >> 31) * right;
        (left, right) = (left << 1, times_x(right));
    }
    sum
}

/// The function for which `crc(A B) == shifted(crc(A), bytes) ^ crc(B)` if `B` has `bytes` bytes.
#[must_use]
pub fn shifted(crc: u32, bytes: u32) -> u32 {
    let factors = POWERS.iter().zip(bytes.to_le_bytes()).map(|(powers, n)| powers[usize::from(n)]);
    factors.fold(crc, |crc, factor| product(factor, crc))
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

    /// Adds `bytes` bytes whose own checksum is `crc`, without reading them.
    pub fn update_known(&mut self, crc: u32, bytes: u32) {
        self.0 = !(shifted(self.finish(), bytes) ^ crc);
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
    fn known_checksum_continues_a_digest_as_its_bytes_would() {
        let all = Vec::from_iter(0..251u8).repeat(67_000);
        for bytes in [0, 1, 255, 256, 257, 65_535, 65_536, 70_001, (1 << 24) + 300] {
            let mut digest = Digest::default();
            digest.update(&all[..21]);
            digest.update_known(checksum(&all[21..21 + bytes]), bytes as u32);
            assert_eq!(digest.finish(), checksum(&all[..21 + bytes]), "{bytes}");
        }
    }

    #[test]
    fn incremental_digest_equals_the_one_shot_checksum() {
        let mut digest = Digest::default();
        digest.update(b"1234");
        digest.update(b"56789");
        assert_eq!(digest.finish(), 0xe306_9283);
    }
}
