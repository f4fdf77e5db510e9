//! Finds the highest rate that each of two brokers sustains. This file does no I/O.

use crate::bench::comparison::fairness::{Metric, Outcome, Phase, Window, order};

/// The numbers of producers from which each broker gets its best.
const PRODUCERS: [u64; 4] = [1, 3, 8, 24];
/// The factor between the rates of the short windows, once a doubled rate has been missed.
const COARSE_STEP: f64 = 1.25;
/// The factor between the rates of the rounds, and so the resolution of the result.
const FINE_STEP: f64 = 1.1;
const RATE_MIN: u64 = 100;

/// What one broker is offered in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    pub(crate) rate: u64,
    pub(crate) producers: u64,
}

impl Offer {
    /// The rate keeps two significant digits.
    fn times(self, factor: f64) -> Self {
        let rate = self.rate as f64 * factor;
        let unit = 10_f64.powi(rate.log10() as i32 - 1);
        Self { rate: ((rate / unit).round() * unit) as u64, ..self }
    }
}

/// Raises the rate in short windows, until no number of producers sustains the next step.
fn approach(
    mut best: Offer,
    mut sustains: impl FnMut(Offer) -> Result<bool, String>,
) -> Result<Offer, String> {
    while sustains(best.times(2.0))? {
        best = best.times(2.0);
    }
    'steps: loop {
        let others = PRODUCERS.into_iter().filter(move |count| *count != best.producers);
        for producers in std::iter::once(best.producers).chain(others) {
            let next = Offer { producers, ..best.times(COARSE_STEP) };
            if sustains(next)? {
                best = next;
                continue 'steps;
            }
        }
        return Ok(best);
    }
}

/// Measures the highest sustained rate in each round, and also returns each side's number of
/// producers. A round starts one step above the previous result, and lowers the rate until the broker
/// sustains it for the whole round.
pub(crate) fn measure(
    start: Offer,
    rounds: usize,
    mut run: impl FnMut(usize, Offer, Phase) -> Result<Window, String>,
) -> Result<(Outcome, [u64; 2]), String> {
    let mut outcome = Outcome { is_level: [true; 2], ..Outcome::default() };
    let mut offers = [start; 2];
    for (side, offer) in offers.iter_mut().enumerate() {
        *offer = approach(start, |offer| Ok(run(side, offer, Phase::WarmUp)?.is_sustained))?;
    }
    for side in (0..rounds).flat_map(order) {
        let mut offer = offers[side].times(FINE_STEP);
        let window = loop {
            let window = run(side, offer, Phase::Round)?;
            if window.is_sustained {
                break window;
            }
            offer = offer.times(FINE_STEP.recip());
            if offer.rate < RATE_MIN {
                return Err(format!("a broker does not sustain {RATE_MIN} records/s"));
            }
        };
        offers[side] = offer;
        let values = vec![(Metric::HIGHEST_RATE, offer.rate as f64)];
        outcome.windows[side].push(Window { values, ..window });
    }
    Ok((outcome, offers.map(|offer| offer.producers)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `limit` gives the highest rate of a side, for a number of producers and a phase.
    fn found(limit: impl Fn(usize, u64, Phase) -> u64) -> Result<(Outcome, [u64; 2]), String> {
        measure(Offer { rate: 10_000, producers: 8 }, 5, |side, offer, phase| {
            let is_sustained = offer.rate <= limit(side, offer.producers, phase);
            Ok(Window { is_sustained, busy: 1.0, values: Vec::new() })
        })
    }

    #[test]
    fn each_broker_gets_its_best_number_of_producers_and_a_rate_that_lasts_a_round() {
        for lasting in (3_000..900_000).step_by(7_919) {
            let best = [1, 24];
            let (outcome, producers) = found(|side, producers, phase| {
                let burst = if phase == Phase::WarmUp { 5 } else { 1 };
                lasting * burst / if producers == best[side] { 1 } else { 2 }
            })
            .unwrap();
            assert_eq!(producers, best);
            let rates = outcome.windows.iter().flatten().map(|window| window.values[0].1);
            let shares: Vec<f64> = rates.map(|rate| rate / lasting as f64).collect();
            assert_eq!(shares.len(), 10);
            assert!(shares.iter().all(|share| (0.86..=1.0).contains(share)), "{shares:?}");
        }
    }

    #[test]
    fn broker_that_sustains_no_rate_is_an_error() {
        assert!(found(|side, _, _| 50_000 * side as u64).unwrap_err().contains("does not sustain"));
    }
}
