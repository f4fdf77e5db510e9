//! The acknowledgements that share group members send for acquired records.

use model::Offset;

/// A member's acknowledgement of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record to deliver: it was compacted or is a control record.
    Gap,
    /// The record was processed successfully.
    Accept,
    /// The record is made available for another delivery attempt.
    Release,
    /// The record cannot be processed and is not delivered again.
    Reject,
    /// The record is still being processed, and its acquisition lock restarts (KIP-1222).
    Renew,
}

impl AcknowledgeType {
    /// Parses the protocol's acknowledge type code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Some(match code {
            0 => Self::Gap,
            1 => Self::Accept,
            2 => Self::Release,
            3 => Self::Reject,
            4 => Self::Renew,
            _ => return None,
        })
    }
}

/// The acknowledgements for a contiguous range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgedRecords {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Either one type for the whole range, or one for each offset.
    pub types: Vec<AcknowledgeType>,
}

impl AcknowledgedRecords {
    /// Whether the range is valid and has either one type or one for each offset.
    pub(crate) fn is_well_formed(&self) -> bool {
        let fits = |count: i64| self.types.len() == 1 || self.types.len() as i64 == count;
        let count = self.last.0.checked_sub(self.first.0).and_then(|more| more.checked_add(1));
        let is_offset = self.first >= Offset::ZERO && self.last.0 < i64::MAX;
        is_offset && count.is_some_and(|count| count > 0 && fits(count))
    }

    /// Splits the range into runs with a single type. Yields the first offset, the last offset and
    /// the type.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = (Offset, Offset, AcknowledgeType)> {
        let (mut rest, mut next) = (&self.types[..], self.first);
        std::iter::from_fn(move || {
            let ack_type = *rest.first()?;
            let alike = rest.iter().take_while(|other| **other == ack_type).count();
            rest = &rest[alike..];
            let first = next;
            next = if self.types.len() == 1 { self.last.plus(1) } else { first.plus(alike as i64) };
            Some((first, next.plus(-1), ack_type))
        })
    }
}
