//! Offsets and leader epochs.

use std::fmt;

/// The position of a record in its partition, starting at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub i64);

impl Offset {
    /// The first offset of every partition.
    pub const ZERO: Self = Self(0);

    /// This offset advanced by `records`.
    #[must_use]
    pub fn plus(self, records: i64) -> Self {
        Self(self.0.checked_add(records).expect("offsets stay far below 2^63"))
    }

    /// The number of offsets from `earlier` to this one. It is negative if `earlier` is higher.
    #[must_use]
    pub fn since(self, earlier: Self) -> i64 {
        self.0 - earlier.0
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One term of leadership of a partition; monotonic for a topic id (KIP-101, KIP-320).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderEpoch(pub i32);

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
