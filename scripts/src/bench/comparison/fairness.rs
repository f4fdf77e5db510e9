//! Decides which windows to run so that a comparison is fair. This file does no I/O.
//!
//! A window is a few seconds of one load on one side. Each side warms up until its CPU per record
//! is level, the rate is halved until both sides sustain it, and the measured rounds alternate.

/// Two consecutive windows are level if their CPU per record differs by at most this fraction.
const LEVEL_TOLERANCE: f64 = 0.05;
/// The fraction of the scheduled records that must be acknowledged and consumed within a window.
const SUSTAINED_SHARE: f64 = 0.97;
pub(crate) const ROUNDS_MIN: usize = 3;
const WARM_UP_WINDOWS_MAX: usize = 8;
/// The number of missed warm-up windows that prove an overload. A single miss may be a disk stall.
const MISSES_MAX: usize = 2;
const HALVINGS_MAX: u32 = 3;
const REPEATED_ROUNDS_MAX: usize = 2;

/// A measured quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
}

impl Metric {
    pub(crate) fn is_lower_better(self) -> bool {
        self.unit != "records/s"
    }
}

/// The measurements of one window.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) cpu_s_per_million: f64,
    pub(crate) is_sustained: bool,
    /// The other metrics. Every window of a load has the same ones in the same order.
    pub(crate) others: Vec<(Metric, f64)>,
}

/// The measured rounds of one load, indexed by side.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) rate: u64,
    pub(crate) windows: [Vec<Window>; 2],
    pub(crate) is_level: [bool; 2],
    /// The number of rounds that were repeated because this side missed the rate.
    pub(crate) repeated: [usize; 2],
}

impl Outcome {
    pub(crate) fn is_sustained(&self, side: usize) -> bool {
        self.windows[side].iter().all(|window| window.is_sustained)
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

/// The order of the sides in a round. It alternates, so that a drift of the machine affects both.
pub(crate) fn order(round: usize) -> [usize; 2] {
    [round % 2, 1 - round % 2]
}

fn warm_up(mut run: impl FnMut() -> Result<Window, String>) -> Result<WarmUp, String> {
    let (mut previous, mut misses) = (None, 0);
    for _ in 0..WARM_UP_WINDOWS_MAX {
        let window = run()?;
        // An overloaded broker receives larger batches, so its cost says nothing about the load.
        let cost = window.is_sustained.then_some(window.cpu_s_per_million);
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

/// Measures one load, starting at `rate`. `run` runs a window on a side at a rate.
pub(crate) fn measure(
    rate: u64,
    rounds: usize,
    mut run: impl FnMut(usize, u64) -> Result<Window, String>,
) -> Result<Outcome, String> {
    let mut outcome = Outcome::default();
    'rates: for halvings in 0..=HALVINGS_MAX {
        outcome.rate = rate >> halvings;
        for side in [1, 0] {
            let state = warm_up(|| run(side, outcome.rate))?;
            outcome.is_level[side] = state == WarmUp::Level;
            if state == WarmUp::Overloaded && halvings < HALVINGS_MAX {
                continue 'rates;
            }
        }
        break;
    }
    let mut repeats = 0;
    while outcome.windows[0].len() < rounds {
        let [first, second] = order(outcome.windows[0].len());
        let mut round = [run(first, outcome.rate)?, run(second, outcome.rate)?];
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
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(cpu_s_per_million: f64, is_sustained: bool) -> Result<Window, String> {
        Ok(Window { cpu_s_per_million, is_sustained, others: Vec::new() })
    }

    /// Returns the state after these costs and the number of windows used. A cost of 0 is a miss.
    fn warmed(costs: &[f64]) -> (WarmUp, usize) {
        let mut used = 0;
        let state = warm_up(|| {
            used += 1;
            window(costs[used - 1], costs[used - 1] > 0.0)
        });
        (state.unwrap(), used)
    }

    #[test]
    fn a_warm_up_ends_at_two_consecutive_windows_within_five_percent() {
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
    fn the_rate_is_halved_until_both_sides_sustain_it_and_rounds_alternate() {
        for slow_side in [0, 1] {
            let mut runs = Vec::new();
            let outcome = measure(100, 3, |side, rate| {
                runs.push((side, rate));
                window(1.0 + side as f64, side != slow_side || rate <= 30)
            });
            let outcome = outcome.unwrap();
            assert_eq!((outcome.rate, outcome.is_level), (25, [true; 2]));
            assert_eq!(runs[runs.len() - 6..], [0, 1, 1, 0, 0, 1].map(|side| (side, 25)));
            for (side, windows) in outcome.windows.iter().enumerate() {
                let costs: Vec<f64> = windows.iter().map(|one| one.cpu_s_per_million).collect();
                assert_eq!(costs, [1.0 + side as f64; 3]);
            }
        }
    }

    #[test]
    fn a_side_that_sustains_no_rate_is_marked() {
        let outcome = measure(80, 3, |side, _| window(1.0, side == 0)).unwrap();
        assert_eq!((outcome.rate, outcome.is_level), (10, [true, false]));
        assert!(outcome.is_sustained(0) && !outcome.is_sustained(1));
    }

    #[test]
    fn a_round_with_a_stall_is_repeated_on_both_sides_and_counted() {
        let mut count = 0;
        let outcome = measure(100, 3, |_, _| {
            count += 1;
            window(1.0, count != 5)
        });
        let outcome = outcome.unwrap();
        assert_eq!((count, outcome.repeated), (12, [1, 0]));
        assert!(outcome.is_sustained(0) && outcome.is_sustained(1));
    }
}
