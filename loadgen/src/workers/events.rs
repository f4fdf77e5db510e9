//! The steps of records, as producers and consumers report them to the run's accounting.

use crate::options::args::{Acks, Args};
use crate::workers::verifier::Span;
use runtime::clock::Nanos;
use serde::{Deserialize, Serialize};

/// Records that share one numbering: a partition's records by offset or, because `acks=0` returns
/// no offsets, one producer's records in a partition by sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stream(pub(crate) u32, pub(crate) Option<u32>);

impl Stream {
    /// The stream of a record, and the record's number in it.
    pub(super) fn of(
        args: &Args,
        (slot, offset): (usize, i64),
        (producer, sequence): (u32, u64),
    ) -> (Self, u64) {
        match args.acks {
            Acks::None => (Self(slot as u32, Some(producer)), sequence),
            _ => (Self(slot as u32, None), u64::try_from(offset).unwrap_or(0)),
        }
    }

    /// The index of the stream's partition among all partitions of the run.
    pub(crate) fn slot(self) -> usize {
        self.0 as usize
    }
}

/// A step that some records have completed. The fields have no names, because agents send tens of
/// thousands of events per second.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// The number of records that left in their first request.
    Sent(u64),
    Failed(u64),
    /// A batch, with the scheduled times of its first and last record.
    Acknowledged(Stream, Span, (u64, u64)),
    /// A group has passed these numbers, of which it processed the given count of the run's records
    /// just now.
    Processed(u32, Stream, Span, u64),
    /// The cluster has accepted a group's commit of these numbers.
    Committed(u32, Stream, Span),
}

/// The time of a step in nanoseconds, and the step.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Event(pub(crate) u64, pub(crate) Step);

impl Event {
    pub(crate) fn at(&self) -> Nanos {
        Nanos(self.0)
    }

    /// Converts the event's times to a clock that is `offset` nanoseconds ahead.
    pub(super) fn shifted(mut self, offset: i64) -> Self {
        let shift = |at: &mut u64| *at = at.wrapping_add_signed(offset);
        shift(&mut self.0);
        if let Step::Acknowledged(_, _, (first, last)) = &mut self.1 {
            shift(first);
            shift(last);
        }
        self
    }
}
