//! Counts the logs of a shard that had an append recently. The tail cache and the journals grow and
//! shrink with that number.

use std::cell::Cell;

/// The number of ticks in one period. At one tick a second, a log is active for 15 to 30 s after its
/// last append, which outlasts a producer's restart or a leader election.
const PERIOD_TICKS: u64 = 15;

/// The period in which a log was last counted. It starts before the first period.
#[derive(Default)]
pub(crate) struct CountedIn(Cell<Option<u64>>);

/// The numbers of logs with an append in the current period and in the one before.
#[derive(Default)]
pub(crate) struct ActiveLogs {
    ticks: Cell<u64>,
    current: Cell<usize>,
    previous: Cell<Option<usize>>,
}

impl ActiveLogs {
    #[inline]
    pub(crate) fn on_append(&self, CountedIn(counted_in): &CountedIn) {
        let period = Some(self.ticks.get() / PERIOD_TICKS);
        if counted_in.replace(period) != period {
            self.current.set(self.current.get() + 1);
        }
    }

    pub(crate) fn tick(&self) {
        self.ticks.set(self.ticks.get() + 1);
        if self.ticks.get().is_multiple_of(PERIOD_TICKS) {
            self.previous.set(Some(self.current.take()));
        }
    }

    /// An upper bound for the number of active logs. There is none during the first period, so that
    /// a restart shrinks nothing before the producers have returned.
    pub(crate) fn count_max(&self) -> usize {
        self.previous.get().map_or(usize::MAX, |previous| previous.max(self.current.get()))
    }
}
