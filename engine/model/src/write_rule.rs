//! The one rule that decides whether a flush goes through the journal or directly to its segment.

use crate::io_sizes::JOURNAL_FRAME_BYTES_MAX;
use crate::limits::DISK_BLOCK_BYTES;

/// A durable write to a segment also writes about two blocks of padding and metadata, so the journal
/// takes fewer bytes for a flush of up to this size.
pub const SMALL_FLUSH_BYTES: u32 = 2 * DISK_BLOCK_BYTES as u32;
/// Up to this size, the copy into the journal costs less CPU than a durable write to a segment.
pub const MEDIUM_FLUSH_BYTES: u32 = 64 * 1024;
/// A larger flush does not fit into a journal frame.
pub const JOURNALED_BYTES_MAX: u32 = (JOURNAL_FRAME_BYTES_MAX - DISK_BLOCK_BYTES) as u32;
/// A gradual threshold reaches this factor below and above its middle. Flushes grow while they wait
/// for a direct write, so with a narrow one, a small move would shift nearly all of them.
const SPREAD: f64 = 3.0;

/// What a flush needs if it goes directly to its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// An fsync, which would also cover this many bytes that the segment already has.
    Fsync {
        /// The journal would have to copy these bytes too.
        unsynced_bytes: u32,
    },
    /// Only a write, but the writes of all active logs together would exhaust the operations.
    OneOfManyWrites,
    /// Only a write, which would wait behind those of other logs.
    QueuedWrite,
}

/// The appends of one log that reach the disk together.
#[derive(Clone, Copy, Debug)]
pub struct Flush {
    /// The bytes that are neither in the journal nor in the segment yet.
    pub bytes: u32,
    /// The alternative to the journal.
    pub need: Need,
}

/// The flush sizes between which the journal's share falls from all to none.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Threshold {
    all_up_to: f64,
    none_above: f64,
}

impl Threshold {
    /// The threshold of a disk that keeps up with its load, which takes the least CPU.
    pub const DEFAULT: Self = Self::exactly(MEDIUM_FLUSH_BYTES);

    /// The sizes around which the journal takes only the small flushes, and all that fit.
    pub const AROUND_BYTES: (f64, f64) =
        (SMALL_FLUSH_BYTES as f64 / SPREAD, JOURNALED_BYTES_MAX as f64 * SPREAD);

    /// The journal takes the flushes of up to `bytes`, and no other.
    #[must_use]
    pub const fn exactly(bytes: u32) -> Self {
        Self { all_up_to: bytes as f64, none_above: bytes as f64 }
    }

    /// The journal takes half of the flushes of `bytes`. Its share falls gradually with the size, so
    /// that flushes of equal size can use the bandwidth and the operations at once.
    #[must_use]
    pub fn around(bytes: f64) -> Self {
        Self {
            all_up_to: bytes / SPREAD,
            none_above: (bytes * SPREAD).max(SMALL_FLUSH_BYTES.into()),
        }
    }

    /// The size in the middle of the threshold.
    #[must_use]
    pub fn bytes(self) -> f64 {
        (self.all_up_to * self.none_above).sqrt()
    }
}

impl Default for Threshold {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The part of such flushes that goes through the journal, from 0 to 1.
#[must_use]
pub fn journaled_share(flush: Flush, threshold: Threshold) -> f64 {
    let bytes_max = match flush.need {
        Need::Fsync { unsynced_bytes } if unsynced_bytes > MEDIUM_FLUSH_BYTES => return 0.0,
        Need::Fsync { .. } => JOURNALED_BYTES_MAX,
        // A write without an fsync is cheaper, so the journal saves less.
        Need::OneOfManyWrites => MEDIUM_FLUSH_BYTES,
        Need::QueuedWrite => SMALL_FLUSH_BYTES,
    };
    let (bytes, Threshold { all_up_to, none_above }) = (f64::from(flush.bytes.max(1)), threshold);
    if flush.bytes > bytes_max || bytes > none_above {
        0.0
    } else if bytes <= all_up_to.max(SMALL_FLUSH_BYTES.into()) {
        1.0
    } else {
        (none_above / bytes).ln() / (none_above / all_up_to).ln()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(bytes: u32, threshold: Threshold) -> f64 {
        journaled_share(Flush { bytes, need: Need::Fsync { unsynced_bytes: 0 } }, threshold)
    }

    #[test]
    fn exact_threshold_divides_the_flushes_at_its_size() {
        for size in [100, SMALL_FLUSH_BYTES, MEDIUM_FLUSH_BYTES, JOURNALED_BYTES_MAX] {
            let threshold = Threshold::exactly(size);
            assert_eq!([size, size + 1].map(|bytes| share(bytes, threshold)), [1.0, 0.0]);
        }
        assert_eq!(share(0, Threshold::exactly(0)), 0.0);
    }

    #[test]
    fn gradual_threshold_gives_the_journal_less_of_larger_flushes_and_all_small_ones() {
        let (least, most) = Threshold::AROUND_BYTES;
        let sizes = [SMALL_FLUSH_BYTES, 16_000, 40_000, 100_000, JOURNALED_BYTES_MAX];
        let shares =
            |bytes| sizes.map(|size| (100.0 * share(size, Threshold::around(bytes))).round());
        assert_eq!(shares(least), [100.0, 0.0, 0.0, 0.0, 0.0]);
        assert_eq!(shares(40_000.0), [100.0, 92.0, 50.0, 8.0, 0.0]);
        assert_eq!(shares(most), [100.0; 5]);
    }
}
