//! Decides which measurement windows to run so that a comparison of two brokers is fair. This file
//! does no I/O.
//!
//! A window is a few seconds of one load on one side, which is one of the two brokers. Each side
//! warms up until its CPU per record is level (stable), the rate is halved until both sides sustain
//! it, and the measured rounds alternate between the sides.

/// The CPU per record counts as level (stable) if it differs by at most this fraction between two
/// consecutive measurement windows.
const LEVEL_TOLERANCE: f64 = 0.05;
/// A broker sustains a rate if at least this fraction of the scheduled records is acknowledged and
/// consumed within a measurement window.
const SUSTAINED_SHARE: f64 = 0.97;
pub(crate) const ROUNDS_MIN: usize = 3;
const WARM_UP_WINDOWS_MAX: usize = 8;
/// A broker counts as overloaded once it misses the target rate in this number of warm-up windows.
/// A single miss may be a disk stall.
const MISSES_MAX: usize = 2;
const HALVINGS_MAX: u32 = 3;
const REPEATED_ROUNDS_MAX: usize = 2;

/// A measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    /// Whether the value follows the clock, and so includes waits for a core.
    pub(crate) is_timed: bool,
}

impl Metric {
    pub(crate) const CPU: Self = Self::counted("Broker CPU", "s per million records");
    pub(crate) const DISK_WRITES: Self = Self::counted("Disk writes", "bytes per byte received");
    pub(crate) const DISK_READS: Self = Self::counted("Disk reads", "bytes per byte consumed");
    pub(crate) const MEMORY: Self = Self::counted("Resident memory", "MB");
    /// The machine is saturated at this rate by definition, so that withholds no ratio.
    pub(crate) const HIGHEST_RATE: Self = Self::counted("Highest sustained rate", "records/s");
    /// The producers saturate the machine while they fill the page cache, which withholds no ratio either.
    pub(crate) const DISK_SHARE: Self = Self::counted("Share of the disk", "% of its bandwidth");
    pub(crate) const P50: Self = Self::timed("End-to-end latency p50", "ms");
    pub(crate) const P99: Self = Self::timed("End-to-end latency p99", "ms");
    pub(crate) const WAIT_P50: Self = Self::timed("Producer's wait p50", "ms");
    pub(crate) const WAIT_P99: Self = Self::timed("Producer's wait p99", "ms");
    pub(crate) const THROUGHPUT: Self = Self::timed("Throughput", "records/s");
    pub(crate) const STARTUP: Self = Self::timed("Startup time", "s");

    const fn counted(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, is_timed: false }
    }

    const fn timed(name: &'static str, unit: &'static str) -> Self {
        Self { name, unit, is_timed: true }
    }
}

/// The results of one measurement window: a few seconds of one load on one of the compared brokers.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) is_sustained: bool,
    /// The records per second that were both acknowledged and consumed, if the load has both.
    pub(crate) records_per_s: f64,
    /// The share of the time in which the machine's CPUs were not idle.
    pub(crate) busy: f64,
    pub(crate) values: Vec<(Metric, f64)>,
}

impl Window {
    /// The window of a load without a schedule.
    pub(crate) fn sustained(busy: f64, values: Vec<(Metric, f64)>) -> Self {
        Self { is_sustained: true, records_per_s: 0.0, busy, values }
    }

    pub(crate) fn value(&self, metric: Metric) -> Option<f64> {
        self.values.iter().find(|(own, value)| *own == metric && value.is_finite()).map(|one| one.1)
    }
}

/// The purpose of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    WarmUp,
    Round,
}

/// The measured rounds of one load. Each array has one element for each of the two compared
/// brokers.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) rate: u64,
    pub(crate) windows: [Vec<Window>; 2],
    pub(crate) is_level: [bool; 2],
    /// For each compared broker, the number of rounds that were repeated because it missed the
    /// target rate.
    pub(crate) repeated: [usize; 2],
}

impl Outcome {
    pub(crate) fn is_sustained(&self, side: usize) -> bool {
        let windows = &self.windows[side];
        !windows.is_empty() && windows.iter().all(|window| window.is_sustained)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WarmUp {
    Level,
    NotLevel,
    Overloaded,
}

pub(crate) fn is_level(previous: f64, current: f64) -> bool {
    (previous - current).abs() <= LEVEL_TOLERANCE * previous.min(current)
}

pub(crate) fn is_sustained(scheduled: f64, acknowledged: f64, consumed: f64) -> bool {
    acknowledged.min(consumed) >= SUSTAINED_SHARE * scheduled
}

/// The order in which the two compared brokers (0 and 1) run in a round. It alternates, so that a
/// drift in the machine's speed affects both.
pub(super) fn order(round: usize) -> [usize; 2] {
    [round % 2, 1 - round % 2]
}

fn warm_up(mut run: impl FnMut() -> Result<Window, String>) -> Result<WarmUp, String> {
    let (mut previous, mut misses) = (None, 0);
    for _ in 0..WARM_UP_WINDOWS_MAX {
        let window = run()?;
        // An overloaded broker receives larger batches, so its cost says nothing about the load.
        let cost = window.value(Metric::CPU).filter(|_| window.is_sustained);
        misses += usize::from(cost.is_none());
        if misses == MISSES_MAX {
            return Ok(WarmUp::Overloaded);
        }
        if previous.zip(cost).is_some_and(|(previous, cost)| is_level(previous, cost)) {
            return Ok(WarmUp::Level);
        }
        previous = cost;
    }
    Ok(WarmUp::NotLevel)
}

/// Measures one load on both compared brokers, starting at `rate` and halving it until both sustain
/// it. `run` runs one measurement window, given the broker's index and the rate.
pub(crate) fn measure(
    rate: u64,
    rounds: usize,
    mut run: impl FnMut(usize, u64, Phase) -> Result<Window, String>,
) -> Result<Outcome, String> {
    let mut outcome = Outcome::default();
    'rates: for halvings in 0..=HALVINGS_MAX {
        outcome = Outcome { rate: rate >> halvings, ..Outcome::default() };
        for side in [1, 0] {
            let state = warm_up(|| run(side, outcome.rate, Phase::WarmUp))?;
            outcome.is_level[side] = state == WarmUp::Level;
            if state == WarmUp::Overloaded && halvings < HALVINGS_MAX {
                continue 'rates;
            }
        }
        run_rounds(&mut outcome, rounds, &mut run)?;
        if outcome.is_sustained(0) && outcome.is_sustained(1) {
            break;
        }
    }
    Ok(outcome)
}

fn run_rounds(
    outcome: &mut Outcome,
    rounds: usize,
    mut run: impl FnMut(usize, u64, Phase) -> Result<Window, String>,
) -> Result<(), String> {
    let mut repeats = 0;
    while outcome.windows[0].len() < rounds {
        let [first, second] = order(outcome.windows[0].len());
        let mut round =
            [run(first, outcome.rate, Phase::Round)?, run(second, outcome.rate, Phase::Round)?];
        round.swap(0, first);
        let is_missed = round.iter().any(|window| !window.is_sustained);
        let is_repeated = is_missed && repeats < REPEATED_ROUNDS_MAX;
        repeats += usize::from(is_repeated);
        for (side, window) in round.into_iter().enumerate() {
            if is_repeated {
                outcome.repeated[side] += usize::from(!window.is_sustained);
            } else {
                outcome.windows[side].push(window);
            }
        }
    }
    Ok(())
}

/// Measures one step of a rising rate, given each side's index. No round is repeated. A side that is
/// overloaded leaves `climbing`, and runs neither further rounds nor higher rates.
pub(crate) fn climb(
    (rate, rounds): (u64, usize),
    climbing: &mut [bool; 2],
    mut run: impl FnMut(usize) -> Result<Window, String>,
) -> Result<Outcome, String> {
    let mut outcome = Outcome { rate, is_level: [true; 2], ..Outcome::default() };
    for side in (0..rounds).flat_map(order) {
        if climbing[side] {
            let windows = &mut outcome.windows[side];
            windows.push(run(side)?);
            climbing[side] = windows.iter().filter(|one| !one.is_sustained).count() < MISSES_MAX;
        }
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(cpu_s_per_million: f64, is_sustained: bool) -> Result<Window, String> {
        Ok(Window {
            is_sustained,
            ..Window::sustained(0.0, vec![(Metric::CPU, cpu_s_per_million)])
        })
    }

    /// Runs a warm-up whose windows have these CPU costs, and returns its result and the number of
    /// windows used. A cost of 0 stands for a window that missed the target rate.
    fn warmed(costs: &[f64]) -> (WarmUp, usize) {
        let mut used = 0;
        let state = warm_up(|| {
            used += 1;
            window(costs[used - 1], costs[used - 1] > 0.0)
        });
        (state.unwrap(), used)
    }

    #[test]
    fn warm_up_ends_when_cpu_cost_of_two_consecutive_windows_is_within_five_percent() {
        assert_eq!(warmed(&[10.0, 10.4]), (WarmUp::Level, 2));
        assert_eq!(warmed(&[37.0, 21.0, 13.5, 13.0]), (WarmUp::Level, 4));
        assert_eq!(warmed(&[10.6, 10.0].repeat(5)), (WarmUp::NotLevel, 8));
        assert_eq!(warmed(&[10.0, 0.0, 10.0, 10.0]), (WarmUp::Level, 4));
        assert_eq!(warmed(&[0.0, 10.0, 0.0]), (WarmUp::Overloaded, 3));
    }

    #[test]
    fn a_rate_is_sustained_only_if_the_producer_and_the_consumer_keep_up() {
        assert!(is_sustained(1000.0, 990.0, 980.0));
        assert!(!is_sustained(1000.0, 960.0, 1000.0));
        assert!(!is_sustained(1000.0, 1000.0, 960.0));
    }

    #[test]
    fn rate_is_halved_until_both_brokers_sustain_it_and_their_order_alternates() {
        for slow_side in [0, 1] {
            let mut runs = Vec::new();
            let outcome = measure(100, 3, |side, rate, _| {
                runs.push((side, rate));
                window(1.0 + side as f64, side != slow_side || rate <= 30)
            });
            let outcome = outcome.unwrap();
            assert_eq!((outcome.rate, outcome.is_level), (25, [true; 2]));
            assert_eq!(runs[runs.len() - 6..], [0, 1, 1, 0, 0, 1].map(|side| (side, 25)));
            for (side, windows) in outcome.windows.iter().enumerate() {
                let costs: Vec<f64> = windows.iter().map(|one| one.values[0].1).collect();
                assert_eq!(costs, [1.0 + side as f64; 3]);
            }
        }
    }

    #[test]
    fn rate_that_only_the_short_warm_up_sustains_is_halved() {
        let run = |_, rate, phase| window(1.0, phase == Phase::WarmUp || rate <= 50);
        let outcome = measure(100, 3, run).unwrap();
        assert_eq!((outcome.rate, outcome.repeated, outcome.is_sustained(1)), (50, [0; 2], true));
    }

    #[test]
    fn overloaded_broker_stops_climbing_and_the_other_continues() {
        let mut climbing = [true; 2];
        let steps = [10, 20, 30].map(|rate| {
            let run = |side| window(1.0, side == 0 || rate == 10);
            let outcome = climb((rate, 3), &mut climbing, run).unwrap();
            (outcome.windows.each_ref().map(Vec::len), outcome.is_sustained(1))
        });
        assert_eq!(steps, [([3, 3], true), ([3, 2], false), ([3, 0], false)]);
    }

    #[test]
    fn broker_that_misses_even_the_lowest_rate_is_reported_as_not_sustaining_it() {
        let outcome = measure(80, 3, |side, _, _| window(1.0, side == 0)).unwrap();
        assert_eq!((outcome.rate, outcome.is_level), (10, [true, false]));
        assert!(outcome.is_sustained(0) && !outcome.is_sustained(1));
    }

    #[test]
    fn round_in_which_one_broker_misses_the_rate_is_repeated_for_both_and_counted() {
        let mut count = 0;
        let outcome = measure(100, 3, |_, _, _| {
            count += 1;
            window(1.0, count != 5)
        });
        let outcome = outcome.unwrap();
        assert_eq!((count, outcome.repeated), (12, [1, 0]));
        assert!(outcome.is_sustained(0) && outcome.is_sustained(1));
    }
}
