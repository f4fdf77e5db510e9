//! Finds the highest rate that each of two brokers sustains with its best producer settings. This
//! file does no I/O.

use crate::bench::comparison::fairness::{Metric, Outcome, Phase, Window, order};
use crate::bench::comparison::tuning::Tuning;
use std::cmp::Ordering;

/// The factor between the rates of the short windows.
const COARSE_STEP: f64 = 1.5;
/// The factor between the rates of the rounds, and so the resolution of the result.
const FINE_STEP: f64 = 1.1;
/// This number of the best settings gets a second short window, because a stall of the machine can
/// spoil one. The best of those then run in a whole round.
const SEMIFINALISTS: usize = 9;
const FINALISTS: usize = 3;
const RATE_MIN: u64 = 100;

/// What one broker is offered in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    pub(crate) rate: u64,
    pub(crate) tuning: Tuning,
}

/// The rate keeps two significant digits.
fn rounded(rate: f64) -> u64 {
    let unit = 10_f64.powi(rate.log10() as i32 - 1);
    ((rate / unit).round() * unit) as u64
}

fn by_throughput((_, a): &(Tuning, Window), (_, b): &(Tuning, Window)) -> Ordering {
    b.records_per_s.total_cmp(&a.records_per_s)
}

/// Returns the settings with which a broker has the highest throughput when it is overloaded, and
/// that throughput.
fn best_offer(
    mut rate: u64,
    mut run: impl FnMut(Offer, Phase) -> Result<Window, String>,
) -> Result<Offer, String> {
    while run(Offer { rate, tuning: Tuning::FOR_RATE }, Phase::WarmUp)?.is_sustained {
        rate = rounded(rate as f64 * COARSE_STEP);
    }
    let mut ranked = |tunings: Vec<Tuning>, rate, phase| {
        let one = |tuning| Ok((tuning, run(Offer { rate, tuning }, phase)?));
        let mut all = tunings.into_iter().map(one).collect::<Result<Vec<_>, String>>()?;
        all.sort_by(by_throughput);
        Ok::<_, String>(all)
    };
    let mut field = ranked(Tuning::all(), rate, Phase::WarmUp)?;
    // Only an overload separates the settings that sustain the rate.
    while field[0].1.is_sustained {
        let sustained = field.iter().filter(|(_, window)| window.is_sustained).count();
        let best = field.iter().take(sustained.max(SEMIFINALISTS)).map(|one| one.0).collect();
        rate = rounded(rate as f64 * COARSE_STEP);
        field = ranked(best, rate, Phase::WarmUp)?;
    }
    field.truncate(SEMIFINALISTS);
    field.extend(ranked(field.iter().map(|one| one.0).collect(), rate, Phase::WarmUp)?);
    field.sort_by(by_throughput);
    let mut finalists = Vec::new();
    for (tuning, _) in field {
        if finalists.len() < FINALISTS && !finalists.contains(&tuning) {
            finalists.push(tuning);
        }
    }
    let (tuning, window) = ranked(finalists, rate, Phase::Round)?.swap_remove(0);
    Ok(Offer { rate: rounded(window.records_per_s.max(RATE_MIN as f64)), tuning })
}

/// Raises the rate while the broker sustains it for a whole round, or lowers it until it does.
fn round(
    mut rate: u64,
    mut run: impl FnMut(u64) -> Result<Window, String>,
) -> Result<(u64, Window), String> {
    let (mut sustained, mut has_missed) = (None, false);
    loop {
        let window = run(rate)?;
        let step = if window.is_sustained { FINE_STEP } else { FINE_STEP.recip() };
        has_missed |= !window.is_sustained;
        sustained = window.is_sustained.then_some((rate, window)).or(sustained);
        if let Some(found) = sustained.take_if(|_| has_missed) {
            return Ok(found);
        }
        rate = rounded(rate as f64 * step);
        if rate < RATE_MIN {
            return Err(format!("a broker does not sustain {RATE_MIN} records/s"));
        }
    }
}

/// Measures the highest sustained rate in each round, and also returns each side's settings. A round
/// starts one step above the previous result.
pub(crate) fn measure(
    start_rate: u64,
    rounds: usize,
    mut run: impl FnMut(usize, Offer, Phase) -> Result<Window, String>,
) -> Result<(Outcome, [Tuning; 2]), String> {
    let mut outcome = Outcome { is_level: [true; 2], ..Outcome::default() };
    let mut best_of = |side| best_offer(start_rate, |offer, phase| run(side, offer, phase));
    let mut offers = [best_of(0)?, best_of(1)?];
    for side in (0..rounds).flat_map(order) {
        let Offer { rate, tuning } = offers[side];
        let at = |rate| run(side, Offer { rate, tuning }, Phase::Round);
        let (rate, window) = round(rounded(rate as f64 * FINE_STEP), at)?;
        offers[side].rate = rate;
        let values = vec![(Metric::HIGHEST_RATE, rate as f64)];
        outcome.windows[side].push(Window { values, ..window });
    }
    Ok((outcome, offers.map(|offer| offer.tuning)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `limit` gives the highest rate of a side, for its settings and a phase. An overload leaves
    /// `overloaded` times that throughput.
    fn found(
        overloaded: f64,
        limit: impl Fn(usize, Tuning, Phase) -> u64,
    ) -> Result<(Outcome, [Tuning; 2]), String> {
        measure(10_000, 5, |side, Offer { rate, tuning }, phase| {
            let limit = limit(side, tuning, phase);
            let is_sustained = rate <= limit;
            let records_per_s = if is_sustained { rate as f64 } else { overloaded * limit as f64 };
            Ok(Window { is_sustained, records_per_s, busy: 1.0, values: Vec::new() })
        })
    }

    #[test]
    fn each_broker_gets_its_best_settings_and_a_rate_that_lasts_a_round() {
        let all = Tuning::all();
        for (case, lasting) in (3_000..900_000).step_by(7_919).enumerate() {
            let best = [all[case % all.len()], all[case * 7 % all.len()]];
            // No neighbour of the best settings hints at them.
            let (others, overloaded) = ([0.1, 0.5, 0.9][case % 3], [0.95, 0.5][case % 2]);
            let (outcome, tunings) = found(overloaded, |side, tuning, phase| {
                let burst = if phase == Phase::WarmUp { 5.0 } else { 1.0 };
                (lasting as f64 * burst * if tuning == best[side] { 1.0 } else { others }) as u64
            })
            .unwrap();
            assert_eq!(tunings, best);
            let rates = outcome.windows.iter().flatten().map(|window| window.values[0].1);
            let shares: Vec<f64> = rates.map(|rate| rate / lasting as f64).collect();
            assert_eq!(shares.len(), 10);
            assert!(shares.iter().all(|share| (0.86..=1.0).contains(share)), "{shares:?}");
        }
    }

    #[test]
    fn settings_that_lead_only_in_a_short_window_are_not_chosen() {
        let [burst, lasting] = [3, 20].map(|at| Tuning::all()[at]);
        let (_, tunings) = found(1.0, |_, tuning, phase| match (tuning, phase) {
            (_, Phase::WarmUp) if tuning == burst => 900_000,
            _ if tuning == lasting => 200_000,
            _ => 50_000,
        })
        .unwrap();
        assert_eq!(tunings, [lasting; 2]);
    }

    #[test]
    fn one_stalled_window_does_not_exclude_the_best_settings() {
        let (all, has_stalled) = (Tuning::all(), std::cell::Cell::new(false));
        let (_, tunings) =
            found(1.0, |_, tuning, _| match all.iter().position(|one| *one == tuning) {
                Some(0) if has_stalled.replace(true) => 108_000,
                Some(0) => 80_000,
                Some(1..6) => 90_000,
                _ => 78_000,
            })
            .unwrap();
        assert_eq!(tunings, [all[0]; 2]);
    }

    #[test]
    fn broker_that_sustains_no_rate_is_an_error() {
        let error = found(1.0, |side, _, _| 50_000 * side as u64).unwrap_err();
        assert!(error.contains("does not sustain"));
    }
}
