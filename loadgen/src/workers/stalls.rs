//! Tracks periods in which a partition had outstanding batches and acknowledged none.

use serde::{Deserialize, Serialize};

/// The minimum length of a stall. A shorter one is indistinguishable from the normal time between
/// responses.
pub(crate) const OUTAGE_MIN_S: f64 = 0.05;

/// A period without acknowledgements, in seconds since the start of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stall {
    pub(crate) from_s: f64,
    pub(crate) to_s: f64,
    /// Whether the stall ended without an acknowledgement, because its batches failed.
    pub(crate) is_open: bool,
}

/// Tracks the outstanding acknowledgements of one partition.
#[derive(Clone, Copy, Default)]
pub(super) struct StallTracker {
    acknowledged_s: Option<f64>,
    /// The open stall, if batches have failed since the last acknowledgement.
    failing: Option<Stall>,
}

impl StallTracker {
    /// Records the failure of a batch that was due at `due_s`.
    pub(super) fn on_failed(&mut self, due_s: f64, now_s: f64) {
        self.failing = Some(Stall { from_s: self.since(due_s), to_s: now_s, is_open: true });
    }

    /// Records the acknowledgement of a batch that was due at `due_s`, and returns the stall that
    /// it ends, if any.
    pub(super) fn on_acknowledged(&mut self, due_s: f64, now_s: f64) -> Option<Stall> {
        let from_s = self.since(due_s);
        *self = Self { acknowledged_s: Some(now_s), failing: None };
        (now_s - from_s >= OUTAGE_MIN_S).then_some(Stall { from_s, to_s: now_s, is_open: false })
    }

    /// The stall that is still open when the producer exits.
    pub(super) fn open_stall(self) -> Option<Stall> {
        self.failing
    }

    fn since(&self, due_s: f64) -> f64 {
        let own = self.acknowledged_s.map_or(due_s, |at| at.max(due_s));
        self.failing.map_or(own, |failing| failing.from_s.min(own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_requires_outstanding_batches_and_spans_failed_ones() {
        let mut pending = StallTracker::default();
        assert_eq!(pending.on_acknowledged(0.0, 0.01), None);
        assert_eq!(pending.on_acknowledged(5.0, 5.01), None, "an idle period is not a stall");
        assert_eq!(
            pending.on_acknowledged(4.0, 5.02),
            None,
            "steady late acknowledgements are not a stall"
        );
        [6.0, 7.0].into_iter().for_each(|at| pending.on_failed(at, at));
        assert_eq!(pending.open_stall(), Some(Stall { from_s: 6.0, to_s: 7.0, is_open: true }));
        let ended = pending.on_acknowledged(8.0, 8.0);
        assert_eq!(ended, Some(Stall { from_s: 6.0, to_s: 8.0, is_open: false }));
        assert_eq!(pending.open_stall(), None);
    }
}
