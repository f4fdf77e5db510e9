//! Tests the runs of two configurations for a difference in each metric.
//!
//! A latency that consists mostly of loadgen's own delay is known only between two bounds. A
//! difference is proven if it holds for the bounds that favour it least. If the other bounds would
//! be a regression, the metric's verdict is unknown.

use crate::statistics::{bootstrap, holm, mann_whitney, median};
use crate::verdict::result::{LatencyFound, RunResult};

/// The minimum number of rounds for a verdict. With fewer rounds, the rank test cannot reach 5 %
/// after the correction for nine metrics.
pub(super) const ROUNDS_MIN: u32 = 6;
pub(super) const SIGNIFICANT: f64 = 0.05;
pub(super) const UNKNOWN: &str = "unknown";

/// The measured value of a metric in one run, and the lowest value that the cluster can have had.
#[derive(Clone, Copy)]
struct Measured {
    value: f64,
    lowest: f64,
}

/// A metric on which the two sides are compared.
struct Metric {
    name: &'static str,
    of: fn(&RunResult) -> Option<Measured>,
    more_is_better: bool,
    /// Whether a comparison is inconclusive without a verdict on this metric.
    is_required: bool,
}

fn exact(value: Option<f64>) -> Option<Measured> {
    value.map(|value| Measured { value, lowest: value })
}

/// The latency percentile with this name, such as `p99`, which includes loadgen's own `delays`.
fn percentile(latency: &LatencyFound, name: &str, delays: &[&LatencyFound]) -> Option<Measured> {
    /// A bound of 0 would have no ratio.
    const LOWEST_MS: f64 = 0.001;
    let of = |found: &LatencyFound| found.named().find(|(other, _)| *other == name)?.1;
    let own_ms: f64 = delays.iter().map(|delay| of(delay).unwrap_or(delay.max_ms)).sum();
    let value = of(latency)?;
    let lowest = if latency.is_spoiled(name) { (value - own_ms).max(LOWEST_MS) } else { value };
    Some(Measured { value, lowest })
}

fn produce(run: &RunResult, name: &str) -> Option<Measured> {
    percentile(&run.latency.produce, name, &[&run.latency.generator_lateness])
}

fn end_to_end(run: &RunResult, name: &str) -> Option<Measured> {
    let latency = &run.latency;
    percentile(
        &latency.end_to_end,
        name,
        &[&latency.generator_lateness, &latency.consumer_lateness],
    )
}

const fn cost(name: &'static str, of: fn(&RunResult) -> Option<Measured>) -> Metric {
    Metric { name, of, more_is_better: false, is_required: true }
}

static METRICS: [Metric; 9] = [
    Metric {
        more_is_better: true,
        ..cost("acknowledged records/s", |run| exact(Some(run.throughput.acknowledged_per_s)))
    },
    cost("produce p50 ms", |run| produce(run, "p50")),
    cost("produce p99 ms", |run| produce(run, "p99")),
    cost("end-to-end p50 ms", |run| end_to_end(run, "p50")),
    cost("end-to-end p99 ms", |run| end_to_end(run, "p99")),
    // Runs of fewer than 10,000 records lack this percentile, so it can only add a regression.
    Metric { is_required: false, ..cost("end-to-end p99.9 ms", |run| end_to_end(run, "p99.9")) },
    cost("broker CPU s/million", |run| {
        exact(run.resources.broker.as_ref()?.cpu_s_per_million_records)
    }),
    cost("loadgen CPU s/million", |run| exact(run.resources.loadgen.cpu_s_per_million_records)),
    Metric {
        more_is_better: true,
        ..cost("consumed records/s per group", |run| exact(run.consumed_per_group_s()))
    },
];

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
    /// "B better", "B worse", "~" (no significant difference), "too few rounds" or "unknown".
    pub(super) verdict: String,
    pub(super) regression: bool,
    /// Whether `a` and `b` are upper bounds, because loadgen's own delay dominated a run.
    pub(super) upper_bounds: [bool; 2],
    /// Whether the comparison as a whole is inconclusive without a verdict on this metric.
    #[serde(skip)]
    pub(super) is_required: bool,
}

/// Compares one metric, given its value in each round and the corrected p-value.
fn compare(metric: &Metric, a: &[f64], b: &[f64], tolerance: f64, p: f64) -> Compared {
    let rounds: Vec<f64> = (0..a.len()).map(|round| round as f64).collect();
    let of = |values: &[f64], drawn: &[f64]| {
        median(&drawn.iter().map(|round| values[*round as usize]).collect::<Vec<_>>())
    };
    let (low, high) = bootstrap(&rounds, 1, |drawn| of(b, drawn) / of(a, drawn));
    let ratio = median(b) / median(a);
    let [odd, even] =
        [0, 1].map(|from| a.iter().copied().skip(from).step_by(2).collect::<Vec<_>>());
    let differs = p < SIGNIFICANT && (low > 1.0 || high < 1.0);
    let worse = if metric.more_is_better { ratio < 1.0 } else { ratio > 1.0 };
    let verdict = match (a.len() < ROUNDS_MIN as usize, differs) {
        (true, _) => "too few rounds",
        (false, false) => "~",
        (false, true) if worse => "B worse",
        (false, true) => "B better",
    };
    let beyond = if metric.more_is_better { high < 1.0 - tolerance } else { low > 1.0 + tolerance };
    Compared {
        metric: metric.name.to_owned(),
        a: median(a),
        b: median(b),
        ratio,
        low,
        high,
        noise: if even.is_empty() { 1.0 } else { median(&odd) / median(&even) },
        p,
        verdict: verdict.to_owned(),
        regression: differs && beyond && a.len() >= ROUNDS_MIN as usize,
        upper_bounds: [false; 2],
        is_required: metric.is_required,
    }
}

/// Compares every metric that a round has measured, with these values of A's and B's runs.
fn compare_with(
    rounds: &[(&Metric, Vec<(Measured, Measured)>)],
    tolerance: f64,
    values: fn(&(Measured, Measured)) -> (f64, f64),
) -> Vec<Compared> {
    let values: Vec<(Vec<f64>, Vec<f64>)> =
        rounds.iter().map(|(_, pairs)| pairs.iter().map(values).unzip()).collect();
    let corrected = holm(&values.iter().map(|(a, b)| mann_whitney(a, b)).collect::<Vec<_>>());
    let all = rounds.iter().zip(&values).zip(corrected);
    all.map(|(((metric, _), (a, b)), p)| compare(metric, a, b, tolerance, p)).collect()
}

pub(super) fn compare_all(a: &[RunResult], b: &[RunResult], tolerance: f64) -> Vec<Compared> {
    // A round counts for a metric if both of its runs measured that metric. A rate of 0 is a result.
    let pairs = |metric: &'static Metric| {
        let pairs = a.iter().zip(b).filter_map(|(a, b)| (metric.of)(a).zip((metric.of)(b)));
        let pairs: Vec<_> = pairs
            .filter(|(a, b)| a.value > 0.0 && (b.value > 0.0 || metric.more_is_better))
            .collect();
        (!pairs.is_empty()).then_some((metric, pairs))
    };
    let rounds: Vec<_> = METRICS.iter().filter_map(pairs).collect();
    let mut shown = compare_with(&rounds, tolerance, |(a, b)| (a.value, b.value));
    let b_at_best = compare_with(&rounds, tolerance, |(a, b)| (a.value, b.lowest));
    let b_at_worst = compare_with(&rounds, tolerance, |(a, b)| (a.lowest, b.value));
    for (at, row) in shown.iter_mut().enumerate() {
        let (pairs, best, worst) = (&rounds[at].1, &b_at_best[at], &b_at_worst[at]);
        let is_bound = |run: &Measured| run.lowest < run.value;
        row.upper_bounds =
            [pairs.iter().any(|(a, _)| is_bound(a)), pairs.iter().any(|(_, b)| is_bound(b))];
        if row.upper_bounds == [false; 2] {
            continue;
        }
        row.regression = best.regression;
        row.verdict = match (best.verdict.as_str(), worst.verdict.as_str()) {
            _ if worst.regression && !best.regression => UNKNOWN,
            (proven @ ("B worse" | "too few rounds"), _) | (_, proven @ "B better") => proven,
            _ => "~",
        }
        .to_owned();
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::random::Random;

    fn noisy(random: &mut Random, level: f64) -> f64 {
        level * (0.95 + random.below(1000) as f64 / 10_000.0)
    }

    #[test]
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
