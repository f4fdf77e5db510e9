//! Derives a CRC-32C from known ones instead of reading the bytes. The CRC's linearity allows that.
//!
//! A CRC is the remainder of a polynomial division. Bit 31 of a `u32` is the coefficient of x^0,
//! and bit 0 that of x^31.

use model::crc32c::{self, times_x};
use model::record_batch::CRC_COVERS_FROM;
use std::cell::RefCell;

/// A shorter payload is cheaper to read than to derive its CRC.
pub(crate) const DERIVED_BYTES_MIN: usize = 256;
/// The maximum number of bytes between two payloads of a batch whose CRC is derived.
const GAP_BYTES_MAX: usize = 256;
const ONE: u32 = 1 << 31;

thread_local! {
    /// The latest payload size, and `LinearMap::appending` for it.
    static APPENDING: RefCell<(usize, LinearMap)> = RefCell::default();
}

/// A function for which `f(a ^ b) == f(a) ^ f(b)`, stored as its results for each hex digit.
#[derive(Debug, Default)]
pub(super) struct LinearMap([[u32; 16]; 8]);

impl LinearMap {
    /// Samples `function` at each single bit.
    pub(super) fn of(mut function: impl FnMut(u32) -> u32) -> Self {
        let mut map = Self::default();
        for bit in 0..32 {
            let (results, digit) = (&mut map.0[bit / 4], 1 << (bit % 4));
            let result = function(1 << bit);
            (0..digit).for_each(|lower| results[digit + lower] = results[lower] ^ result);
        }
        map
    }

    /// The function for which `crc(A B) == f(crc(A)) ^ crc(B)` if `B` has this number of bytes. It
    /// multiplies by x to the power of the number of bits in `B`.
    fn appending(bytes: usize) -> Self {
        let mut products = [crc32c::shifted(ONE, bytes as u32); 32];
        (1..32).for_each(|degree| products[degree] = times_x(products[degree - 1]));
        Self::of(|bit| products[bit.leading_zeros() as usize])
    }

    pub(super) fn apply(&self, value: u32) -> u32 {
        (0..8).fold(0, |sum, digit| sum ^ self.0[digit][value as usize >> (4 * digit) & 15])
    }
}

/// The CRC instruction is faster on aligned words.
#[repr(align(8))]
struct Gap([u8; GAP_BYTES_MAX]);

impl Gap {
    /// Continues `crc` over `bytes`, or returns `None` if they exceed `GAP_BYTES_MAX`.
    fn extend(&mut self, crc: u32, bytes: &[u8]) -> Option<u32> {
        let Some((first, rest)) = bytes.split_first_chunk() else {
            let step = |state, byte: &u8| (0..8).fold(state ^ u32::from(*byte), |s, _| times_x(s));
            return Some(!bytes.iter().fold(!crc, step));
        };
        // Adding the CRC to the first four bytes equals starting from it.
        let copy = self.0.get_mut(..bytes.len())?;
        copy[..4].copy_from_slice(&(u32::from_le_bytes(*first) ^ crc).to_le_bytes());
        copy[4..].copy_from_slice(rest);
        Some(crc32c::checksum(copy))
    }
}

/// The place of a payload in its batch, and its CRC.
#[derive(Clone, Copy)]
pub(crate) struct KnownPayload {
    pub(crate) position: usize,
    pub(crate) bytes: usize,
    pub(crate) crc: u32,
}

/// The CRC that a record batch has if its `payloads`, which are in order, have the given CRCs.
///
/// Returns `None` if a payload is `None`, or if it is cheaper to read the bytes, because the
/// payloads are short, differ in size or lie far apart.
pub(crate) fn derive_batch_crc(
    batch: &[u8],
    payloads: impl Iterator<Item = Option<KnownPayload>>,
) -> Option<u32> {
    APPENDING.with_borrow_mut(|(bytes, appending)| {
        let (mut crc, mut from, mut gap) = (0, CRC_COVERS_FROM, Gap([0; GAP_BYTES_MAX]));
        for (index, payload) in payloads.enumerate() {
            let payload = payload.filter(|payload| payload.bytes >= DERIVED_BYTES_MIN)?;
            if payload.bytes != *bytes {
                *appending = (index == 0).then(|| LinearMap::appending(payload.bytes))?;
                *bytes = payload.bytes;
            }
            crc = appending.apply(gap.extend(crc, &batch[from..payload.position])?) ^ payload.crc;
            from = payload.position + payload.bytes;
        }
        gap.extend(crc, &batch[from..])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    /// Derives and computes the CRC of random bytes with payloads of these sizes, each of which
    /// `gap` bytes surround.
    fn both(gap: usize, sizes: &[usize]) -> (Option<u32>, u32) {
        let mut position = CRC_COVERS_FROM + gap;
        let mut batch = vec![0; position + sizes.iter().map(|bytes| bytes + gap).sum::<usize>()];
        Random::new(gap as u64).fill(&mut batch);
        let payloads = sizes.iter().map(|&bytes| {
            let crc = crc32c::checksum(&batch[position..][..bytes]);
            let payload = KnownPayload { position, bytes, crc };
            position += bytes + gap;
            Some(payload)
        });
        (derive_batch_crc(&batch, payloads), crc32c::checksum(&batch[CRC_COVERS_FROM..]))
    }

    #[test]
    fn derived_crc_equals_the_computed_one() {
        for bytes in [256, 257, 984, 4095, 70_001] {
            for gap in [0, 1, 3, 4, 5, 49, GAP_BYTES_MAX] {
                let (derived, computed) = both(gap, &[bytes; 3]);
                assert_eq!(derived, Some(computed), "{bytes} {gap}");
            }
        }
    }

    #[test]
    fn short_unequal_or_distant_payloads_have_no_derived_crc() {
        for (gap, sizes) in [(9, [255, 255]), (9, [300, 301]), (GAP_BYTES_MAX + 1, [300, 300])] {
            assert_eq!(both(gap, &sizes).0, None, "{gap} {sizes:?}");
        }
    }
}
