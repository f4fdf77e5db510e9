//! The persistent state of a share-partition, from which a restarted or new leader continues.

use model::Offset;

/// The persistent delivery state of a record. An acquired record is stored as available, because
/// locks do not survive the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryState {
    /// The record can be delivered.
    Available,
    /// A member has processed the record.
    Acknowledged,
    /// The record is not delivered again, and is waiting to be written to the dead letter queue
    /// (KIP-1191).
    Archiving,
    /// The record is not delivered again.
    Archived,
}

impl DeliveryState {
    /// The state's code in records and requests.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acknowledged => 2,
            Self::Archiving => 3,
            Self::Archived => 4,
        }
    }

    /// Parses a state code. An unknown code is treated as available.
    #[must_use]
    pub fn from_code(code: i8) -> Self {
        match code {
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            _ => Self::Available,
        }
    }
}

/// A contiguous range of offsets with the same state and delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The delivery state.
    pub state: DeliveryState,
    /// The delivery count.
    pub deliveries: i16,
}

/// The persistent state of one share-partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersistentState {
    /// The share-partition start offset. All records below it are complete.
    pub start: Offset,
    /// The state of the offsets from `start` on, in ascending order.
    pub batches: Vec<StateBatch>,
}

impl PersistentState {
    /// The number of offsets at or after the start offset that are acknowledged or archived.
    #[must_use]
    pub fn completed(&self) -> i64 {
        let is_done =
            |state| matches!(state, DeliveryState::Acknowledged | DeliveryState::Archived);
        let done = self.batches.iter().filter(|batch| is_done(batch.state));
        done.map(|batch| batch.last.since(batch.first) + 1).sum()
    }
}
