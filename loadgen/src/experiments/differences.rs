//! Tests the runs of two configurations for a difference in each metric.
//!
//! A figure is known only between two bounds if loadgen's own delay or CPU limited it, or if records
//! are missing from it. A difference is proven if it holds for the bounds that favour it least. If
//! the other bounds could be a regression, the metric's verdict is unknown.

use crate::report::experiment::measures::{Bound, Measure, Reading};
use crate::statistics::{bootstrap, holm, mann_whitney, median};
use crate::verdict::result::RunResult;

/// The minimum number of rounds for a verdict. With fewer rounds, the rank test cannot reach 5 %
/// after the correction for eight metrics.
pub(super) const ROUNDS_MIN: u32 = 6;
pub(super) const SIGNIFICANT: f64 = 0.05;
pub(super) const UNKNOWN: &str = "unknown";
pub(super) const BETTER: &str = "B better";
pub(super) const WORSE: &str = "B worse";
pub(super) const SAME: &str = "~";
/// The measured values differ significantly, but not all values within their bounds do.
pub(super) const UNPROVED: &str = "within the bounds";
const TOO_FEW: &str = "too few rounds";

/// A metric on which the two sides are compared, with its name.
type Metric = (&'static str, Measure);

const METRICS: [Metric; 9] = [
    ("acknowledged records/s", Measure::Acknowledged),
    ("produce p50 ms", Measure::Produce("p50")),
    ("produce p99 ms", Measure::Produce("p99")),
    ("end-to-end p50 ms", Measure::EndToEnd("p50")),
    ("end-to-end p99 ms", Measure::EndToEnd("p99")),
    ("end-to-end p99.9 ms", Measure::EndToEnd("p99.9")),
    ("broker CPU s/million", Measure::BrokerCpu),
    ("loadgen CPU s/million", Measure::LoadgenCpu),
    ("consumed records/s per group", Measure::Consumed),
];

/// The metrics that replace a p99 for which the runs have too few records, the highest first.
const LOWER_TAILS: [Metric; 4] = [
    ("produce p95 ms", Measure::Produce("p95")),
    ("produce p90 ms", Measure::Produce("p90")),
    ("end-to-end p95 ms", Measure::EndToEnd("p95")),
    ("end-to-end p90 ms", Measure::EndToEnd("p90")),
];

/// The metric, followed by those that can replace it.
fn candidates(metric: Metric) -> impl Iterator<Item = Metric> {
    let replaces = move |(_, lower): &Metric| {
        matches!(
            (metric.1, lower),
            (Measure::Produce("p99"), Measure::Produce(_))
                | (Measure::EndToEnd("p99"), Measure::EndToEnd(_))
        )
    };
    std::iter::once(metric).chain(LOWER_TAILS.into_iter().filter(replaces))
}

/// Whether the runs were timed, but had so few records that only their median latency is known.
pub(super) fn lacks_tail(compared: &[Compared]) -> bool {
    let has = |measure| compared.iter().any(|row| row.measure == measure);
    [Measure::Produce, Measure::EndToEnd].into_iter().any(|latency| {
        has(latency("p50")) && !candidates(("", latency("p99"))).any(|(_, tail)| has(tail))
    })
}

/// Whether a metric is only reported. loadgen's own cost says nothing about the cluster, and it even
/// rises if a faster cluster responds to more requests.
fn is_informational(measure: Measure) -> bool {
    measure == Measure::LoadgenCpu
}

/// The comparison of one metric.
#[derive(Clone, Debug, serde::Serialize)]
pub(super) struct Compared {
    pub(super) metric: String,
    pub(super) a: f64,
    pub(super) b: f64,
    /// The ratio B / A of the medians. `low` and `high` bound its 95 % confidence interval.
    pub(super) ratio: f64,
    pub(super) low: f64,
    pub(super) high: f64,
    /// The ratio of A's odd runs to its even runs, which shows the effect of noise alone.
    pub(super) noise: f64,
    pub(super) p: f64,
    /// "B better", "B worse", "~" (no significant difference), "within the bounds", "too few rounds"
    /// or "unknown".
    pub(super) verdict: String,
    pub(super) regression: bool,
    /// Whether the interval, with the bounds that favour B least, reaches beyond the tolerance.
    pub(super) may_regress: bool,
    /// Whether `a` and `b` are upper bounds, because loadgen's own delay dominated a run.
    pub(super) upper_bounds: [bool; 2],
    /// Whether `a` and `b` are lower bounds, because records were missing or loadgen was the limit.
    pub(super) lower_bounds: [bool; 2],
    /// Whether the metric has no part in the conclusion and the exit code.
    pub(super) informational: bool,
    #[serde(skip)]
    pub(super) bounds: [Bound; 2],
    #[serde(skip)]
    pub(super) measure: Measure,
}

impl Compared {
    /// Whether this metric neither proves nor rules out a regression. Runs of fewer than 10,000
    /// records have no p99.9, so that percentile may be missing from some rounds.
    pub(super) fn is_inconclusive(&self) -> bool {
        match self.verdict.as_str() {
            _ if self.informational || self.regression => false,
            TOO_FEW => self.measure != Measure::EndToEnd("p99.9"),
            _ => self.may_regress,
        }
    }
}

/// Compares one metric, given its value in each round and the corrected p-value.
fn compare(&(name, measure): &Metric, a: &[f64], b: &[f64], tolerance: f64, p: f64) -> Compared {
    let rounds: Vec<f64> = (0..a.len()).map(|round| round as f64).collect();
    let of = |values: &[f64], drawn: &[f64]| {
        median(&drawn.iter().map(|round| values[*round as usize]).collect::<Vec<_>>())
    };
    let (low, high) = bootstrap(&rounds, 1, |drawn| of(b, drawn) / of(a, drawn));
    let ratio = median(b) / median(a);
    let [odd, even] =
        [0, 1].map(|from| a.iter().copied().skip(from).step_by(2).collect::<Vec<_>>());
    let differs = p < SIGNIFICANT && (low > 1.0 || high < 1.0);
    let worse = if measure.more_is_better() { ratio < 1.0 } else { ratio > 1.0 };
    let verdict = match (a.len() < ROUNDS_MIN as usize, differs) {
        (true, _) => TOO_FEW,
        (false, false) => SAME,
        (false, true) if worse => WORSE,
        (false, true) => BETTER,
    };
    let is_beyond = |ratio: f64| match measure.more_is_better() {
        true => ratio < 1.0 - tolerance,
        false => ratio > 1.0 + tolerance,
    };
    Compared {
        metric: name.to_owned(),
        a: median(a),
        b: median(b),
        ratio,
        low,
        high,
        noise: if even.is_empty() { 1.0 } else { median(&odd) / median(&even) },
        p,
        verdict: verdict.to_owned(),
        regression: !is_informational(measure)
            && differs
            && is_beyond(low)
            && is_beyond(high)
            && a.len() >= ROUNDS_MIN as usize,
        may_regress: !is_informational(measure) && (is_beyond(low) || is_beyond(high)),
        upper_bounds: [false; 2],
        lower_bounds: [false; 2],
        informational: is_informational(measure),
        bounds: [Bound::Exact; 2],
        measure,
    }
}

/// The readings of A and of B in the rounds in which both measured a metric.
type Rounds = (Metric, [Vec<Reading>; 2]);

/// The values of A and B: as measured, or else at the bounds that favour one side.
fn values(((_, measure), sides): &Rounds, favoured: Option<usize>) -> [Vec<f64>; 2] {
    let own_ms =
        |side: usize| median(&sides[side].iter().map(|one| one.own_ms).collect::<Vec<_>>());
    [0, 1].map(|side| {
        // The delay that loadgen adds to one side only is no difference between the clusters.
        let excess_ms = own_ms(side) - own_ms(1 - side);
        let value = |reading: &Reading| match favoured {
            None => reading.value,
            Some(favoured) if (favoured == side) == measure.more_is_better() => reading.highest,
            Some(_) => reading.lowest_without(excess_ms),
        };
        sides[side].iter().map(value).collect()
    })
}

fn compare_with(rounds: &[Rounds], tolerance: f64, favoured: Option<usize>) -> Vec<Compared> {
    let tested = |rounds: &Rounds| {
        let [a, b] = values(rounds, favoured);
        (rounds.0, mann_whitney(&a, &b), a, b)
    };
    let mut all: Vec<_> = rounds.iter().map(tested).collect();
    let deciding = all.iter_mut().filter(|((_, measure), ..)| !is_informational(*measure));
    let deciding: Vec<&mut f64> = deciding.map(|(_, p, ..)| p).collect();
    let corrected = holm(&deciding.iter().map(|p| **p).collect::<Vec<_>>());
    deciding.into_iter().zip(corrected).for_each(|(p, corrected)| *p = corrected);
    all.iter().map(|(metric, p, a, b)| compare(metric, a, b, tolerance, *p)).collect()
}

/// Compares every metric, given the runs of A and B in each valid round.
pub(super) fn compare_all(pairs: &[[&RunResult; 2]], tolerance: f64) -> Vec<Compared> {
    // A round counts for a metric if both of its runs measured that metric. A rate of 0 is a result.
    let rounds = |metric @ (_, measure): Metric| {
        let (a, b): (Vec<_>, Vec<_>) = (pairs.iter())
            .filter_map(|[a, b]| measure.of(a).zip(measure.of(b)))
            .filter(|(a, b)| a.value > 0.0 && (b.value > 0.0 || measure.more_is_better()))
            .unzip();
        (!a.is_empty()).then_some((metric, [a, b]))
    };
    // The first candidate with enough rounds decides, or else the one with the most.
    let missing = |(_, [a, _]): &Rounds| (ROUNDS_MIN as usize).saturating_sub(a.len());
    let best = |metric| candidates(metric).filter_map(rounds).min_by_key(missing);
    let rounds: Vec<Rounds> = METRICS.into_iter().filter_map(best).collect();
    let [mut shown, b_at_worst, b_at_best] =
        [None, Some(0), Some(1)].map(|favoured| compare_with(&rounds, tolerance, favoured));
    for (at, row) in shown.iter_mut().enumerate() {
        let (sides, best, worst) = (rounds[at].1.each_ref(), &b_at_best[at], &b_at_worst[at]);
        row.bounds = sides.map(|side| Bound::of_median(side));
        row.upper_bounds = sides.map(|side| side.iter().any(|one| one.lowest < one.value));
        row.lower_bounds = sides.map(|side| side.iter().any(|one| one.highest > one.value));
        if values(&rounds[at], Some(0)) == values(&rounds[at], Some(1)) {
            continue;
        }
        let is_hidden =
            worst.regression && !best.regression || worst.may_regress && !row.may_regress;
        (row.regression, row.may_regress) = (best.regression, worst.may_regress);
        row.verdict = match (best.verdict.as_str(), worst.verdict.as_str()) {
            (TOO_FEW, _) => TOO_FEW,
            _ if is_hidden => UNKNOWN,
            (proven @ WORSE, _) | (_, proven @ BETTER) => proven,
            _ if row.verdict != SAME => UNPROVED,
            _ => SAME,
        }
        .to_owned();
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::result::OwnLimit;
    use runtime::random::Random;

    /// The verdict on a metric and whether any metric regressed, if B is A with this change.
    fn verdict(measure: Measure, change: impl Fn(&mut RunResult)) -> (String, bool) {
        let mut a = RunResult::example();
        (a.throughput.acknowledged_per_s, a.latency.produce.p50_ms) = (1000.0, Some(10.0));
        a.resources.loadgen.cpu_s_per_million_records = Some(1.0);
        let mut b = a.clone();
        change(&mut b);
        let all = compare_all(&[[&a, &b]; 6], 0.1);
        let row = all.iter().find(|row| row.measure == measure).unwrap();
        (row.verdict.clone(), all.iter().any(|row| row.regression))
    }

    #[test]
    fn loadgens_own_cpu_time_saturation_and_delay_are_never_a_regression() {
        let costly = |b: &mut RunResult| b.resources.loadgen.cpu_s_per_million_records = Some(9.0);
        assert!(!verdict(Measure::LoadgenCpu, costly).1);
        for (is_own, expected) in [(true, (UNKNOWN.into(), false)), (false, (WORSE.into(), true))] {
            let slow = |b: &mut RunResult| {
                b.throughput.acknowledged_per_s = 500.0;
                b.own_limit = is_own.then_some(OwnLimit::ProducerCpu);
            };
            assert_eq!(verdict(Measure::Acknowledged, slow), expected);
            let late = |b: &mut RunResult| {
                b.latency.produce.p50_ms = Some(14.0);
                b.latency.generator_lateness.p50_ms = is_own.then_some(4.0);
            };
            assert_eq!(verdict(Measure::Produce("p50"), late), expected);
        }
    }

    #[test]
    fn lower_bound_of_a_latency_can_prove_a_regression_but_no_gain() {
        for (ms, expected) in [(5.0, UNKNOWN), (20.0, WORSE)] {
            let open = |b: &mut RunResult| {
                (b.latency.produce.p50_ms, b.latency.produce.at_least_from_ms) =
                    (Some(ms), Some(0.0));
            };
            assert_eq!(verdict(Measure::Produce("p50"), open).0, expected);
        }
    }

    #[test]
    fn runs_without_a_p99_are_judged_by_their_highest_percentile() {
        let mut a = RunResult::example();
        a.latency.produce.p50_ms = Some(10.0);
        assert!(lacks_tail(&compare_all(&[[&a, &a]; 6], 0.1)));
        (a.latency.produce.p90_ms, a.latency.produce.p95_ms) = (Some(11.0), Some(12.0));
        let mut b = a.clone();
        b.latency.produce.p95_ms = Some(500.0);
        let all = compare_all(&[[&a, &b]; 6], 0.1);
        let worse: Vec<_> =
            all.iter().filter(|row| row.regression).map(|row| row.measure).collect();
        assert_eq!((worse, lacks_tail(&all)), (vec![Measure::Produce("p95")], false));
    }

    #[test]
    fn metric_passes_only_if_its_interval_rules_out_a_regression() {
        let a = [10.0, 10.1, 10.2, 10.3, 10.4, 10.5];
        let is_inconclusive = |metric, b: &[f64]| {
            let row = compare(metric, &a, b, 0.1, mann_whitney(&a, b));
            assert!(!row.regression, "{row:?}");
            row.is_inconclusive()
        };
        let (rate, latency) = (&METRICS[0], &METRICS[1]);
        assert!(is_inconclusive(latency, &[10.6, 10.8, 13.0, 15.0, 19.0, 21.0]));
        assert!(is_inconclusive(rate, &[5.0, 6.0, 10.0, 10.1, 10.6, 10.7]));
        assert!(!is_inconclusive(latency, &[10.6, 10.6, 10.7, 10.7, 10.8, 10.8]));
        assert!(!is_inconclusive(latency, &[5.0, 6.0, 10.0, 10.1, 10.6, 10.7]));
    }

    fn noisy(random: &mut Random, level: f64) -> f64 {
        level * (0.95 + random.below(1000) as f64 / 10_000.0)
    }

    #[test]
    #[ignore = "slow: cargo xtask check"]
    fn compare_detects_real_differences_and_ignores_noise() {
        let mut random = Random::new(3);
        let (mut false_claims, mut missed) = (0, 0);
        for _ in 0..200 {
            let draw = |random: &mut Random, level: f64| -> Vec<f64> {
                (0..8).map(|_| noisy(random, level)).collect()
            };
            let (a, same, slower) =
                (draw(&mut random, 10.0), draw(&mut random, 10.0), draw(&mut random, 12.0));
            let metric = &METRICS[2];
            let verdict = |b: &[f64]| compare(metric, &a, b, 0.1, mann_whitney(&a, b));
            false_claims += u32::from(verdict(&same).verdict != "~");
            let found = verdict(&slower);
            missed += u32::from(found.verdict != "B worse");
            assert!(found.low <= found.ratio && found.ratio <= found.high);
        }
        assert!(false_claims <= 14, "{false_claims} of 200 comparisons were false positives");
        assert!(missed <= 2, "{missed} of 200 differences of 20 % were missed");
    }

    #[test]
    fn few_rounds_give_no_verdict_and_lower_throughput_is_a_regression() {
        let few = compare(&METRICS[2], &[1.0; 5], &[9.0; 5], 0.1, 0.01);
        assert_eq!(few.verdict, "too few rounds");
        let (a, b) = ([10.0, 10.1, 10.2, 10.3, 10.4, 10.5], [8.0, 8.1, 8.2, 8.3, 8.4, 8.5]);
        let slower = compare(&METRICS[0], &a, &b, 0.1, mann_whitney(&a, &b));
        assert_eq!((slower.verdict.as_str(), slower.regression), ("B worse", true));
    }
}
