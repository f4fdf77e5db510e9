//! Robust statistics for noisy measurements: medians, bootstrap intervals, rank tests and slopes.

use runtime::random::Random;

/// The number of resamples in a bootstrap.
const RESAMPLES: usize = 2_000;
/// The maximum number of points whose pairwise slopes are computed.
const SLOPE_POINTS_MAX: usize = 400;

/// The median, or NaN if there are no values.
pub(crate) fn median(values: &[f64]) -> f64 {
    quantile(values, 0.5)
}

/// The quantile at `share` (from 0 to 1), with linear interpolation between adjacent values.
pub(crate) fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else { return f64::NAN };
    let at = share * last as f64;
    let (low, high) = (sorted[at.floor() as usize], sorted[at.ceil() as usize]);
    low + (high - low) * at.fract()
}

/// The 95 % confidence interval of a statistic, by percentile bootstrap.
pub(crate) fn bootstrap(
    values: &[f64],
    seed: u64,
    statistic: impl Fn(&[f64]) -> f64,
) -> (f64, f64) {
    let mut random = Random::new(seed);
    let mut drawn = vec![0.0; values.len()];
    let found: Vec<f64> = (0..RESAMPLES)
        .map(|_| {
            for value in &mut drawn {
                *value = values[random.below(values.len() as u64) as usize];
            }
            statistic(&drawn)
        })
        .collect();
    (quantile(&found, 0.025), quantile(&found, 0.975))
}

/// The slope of y over x and its 95 % confidence interval (Theil 1950, Sen 1968), or `None` with
/// fewer than 8 points.
pub(crate) fn theil_sen(points: &[(f64, f64)]) -> Option<(f64, f64, f64)> {
    if points.len() < 8 {
        return None;
    }
    // Downsample a long series at even intervals.
    let step = points.len().div_ceil(SLOPE_POINTS_MAX);
    let points: Vec<(f64, f64)> = points.iter().step_by(step).copied().collect();
    let n = points.len() as f64;
    let mut slopes = Vec::new();
    for (at, first) in points.iter().enumerate() {
        for second in &points[at + 1..] {
            if second.0 > first.0 {
                slopes.push((second.1 - first.1) / (second.0 - first.0));
            }
        }
    }
    slopes.sort_by(f64::total_cmp);
    let pairs = slopes.len() as f64;
    let half = 1.96 * (n * (n - 1.0) * (2.0 * n + 5.0) / 18.0).sqrt() / 2.0;
    let at = |index: f64| slopes[(index.max(0.0) as usize).min(slopes.len() - 1)];
    Some((median(&slopes), at(pairs / 2.0 - half), at(pairs / 2.0 + half)))
}

/// The two-sided p-value of the Mann-Whitney rank test. It is exact for small samples without ties,
/// and otherwise uses the normal approximation with a correction for ties.
pub(crate) fn mann_whitney(a: &[f64], b: &[f64]) -> f64 {
    let (m, n) = (a.len(), b.len());
    if m == 0 || n == 0 {
        return 1.0;
    }
    let mut u2 = 0usize;
    for x in a {
        for y in b {
            // Count twice U, so that a tie adds a whole number.
            u2 += match x.total_cmp(y) {
                std::cmp::Ordering::Greater => 2,
                std::cmp::Ordering::Equal => 1,
                std::cmp::Ordering::Less => 0,
            };
        }
    }
    let mut all: Vec<f64> = a.iter().chain(b).copied().collect();
    all.sort_by(f64::total_cmp);
    let tied = all.windows(2).any(|pair| pair[0] == pair[1]);
    if !tied && m + n <= 40 {
        // ways[i][j][u] is the number of orderings of i and j values with the statistic U = u.
        let mut ways = vec![vec![vec![0f64; m * n + 1]; n + 1]; m + 1];
        for i in 0..=m {
            for j in 0..=n {
                for u in 0..=i * j {
                    ways[i][j][u] = if i == 0 || j == 0 {
                        f64::from(u8::from(u == 0))
                    } else {
                        let last_is_a = if u >= j { ways[i - 1][j][u - j] } else { 0.0 };
                        last_is_a + ways[i][j - 1][u]
                    };
                }
            }
        }
        let counts = &ways[m][n];
        let total: f64 = counts.iter().sum();
        let u = (u2 / 2).min(m * n - u2 / 2);
        let tail: f64 = counts[..=u].iter().sum();
        return (2.0 * tail / total).min(1.0);
    }
    let (mf, nf) = (m as f64, n as f64);
    let mut ties = 0.0;
    let mut at = 0;
    while at < all.len() {
        let same = all[at..].iter().take_while(|value| **value == all[at]).count();
        let t = same as f64;
        ties += t * t * t - t;
        at += same;
    }
    let count = mf + nf;
    let variance = mf * nf / 12.0 * (count + 1.0 - ties / (count * (count - 1.0)));
    if variance <= 0.0 {
        return 1.0;
    }
    let z = ((u2 as f64 / 2.0 - mf * nf / 2.0).abs() - 0.5).max(0.0) / variance.sqrt();
    2.0 * normal_tail(z)
}

/// The upper tail probability of the standard normal distribution at `z` (Abramowitz, Stegun
/// 26.2.17).
fn normal_tail(z: f64) -> f64 {
    let t = 1.0 / (1.0 + 0.231_641_9 * z);
    let density = (-z * z / 2.0).exp() / (std::f64::consts::TAU).sqrt();
    let series = t
        * (0.319_381_530
            + t * (-0.356_563_782
                + t * (1.781_477_937 + t * (-1.821_255_978 + t * 1.330_274_429))));
    density * series
}

/// Applies Holm's correction (1979) for multiple comparisons to p-values.
pub(crate) fn holm(values: &[f64]) -> Vec<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|a, b| values[*a].total_cmp(&values[*b]));
    let (mut corrected, mut largest) = (vec![0.0; values.len()], 0.0f64);
    for (rank, at) in order.into_iter().enumerate() {
        largest = largest.max(values[at] * (values.len() - rank) as f64).min(1.0);
        corrected[at] = largest;
    }
    corrected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mann_whitney_and_holm_match_reference_values() {
        // Two fully separated samples of size n have p = 2 / C(2n, n).
        for (n, p) in [(3, 0.1), (4, 2.0 / 70.0), (5, 2.0 / 252.0)] {
            let a: Vec<f64> = (0..n).map(f64::from).collect();
            let b: Vec<f64> = (n..2 * n).map(f64::from).collect();
            assert!((mann_whitney(&a, &b) - p).abs() < 1e-12);
            assert!((mann_whitney(&b, &a) - p).abs() < 1e-12);
        }
        // scipy.stats.mannwhitneyu([1,4,2,8,5],[3,9,10,7,12], method='exact'): 0.0952...
        let p = mann_whitney(&[1.0, 4.0, 2.0, 8.0, 5.0], &[3.0, 9.0, 10.0, 7.0, 12.0]);
        assert!((p - 0.095_238).abs() < 1e-5, "{p}");
        assert!(mann_whitney(&[1.0; 5], &[1.0; 5]) > 0.9);
        let corrected = holm(&[0.01, 0.04, 0.03]);
        for (found, expected) in corrected.iter().zip([0.03, 0.06, 0.06]) {
            assert!((found - expected).abs() < 1e-12);
        }
    }

    #[test]
    fn theil_sen_resists_outliers_and_its_interval_contains_the_true_slope() {
        let mut random = Random::new(2);
        let mut held = 0;
        for _ in 0..200 {
            let points: Vec<(f64, f64)> = (0..40)
                .map(|x| {
                    let noise = random.below(2000) as f64 / 100.0 - 10.0;
                    let wild = if random.one_in(20) { 500.0 } else { 0.0 };
                    (f64::from(x), 3.0 * f64::from(x) + noise + wild)
                })
                .collect();
            let (slope, low, high) = theil_sen(&points).unwrap();
            assert!((slope - 3.0).abs() < 0.8, "{slope}");
            held += u32::from(low <= 3.0 && 3.0 <= high);
        }
        assert!(held > 180, "{held} of 200 intervals hold the slope");
        assert_eq!(theil_sen(&[(0.0, 1.0); 3]), None);
    }

    #[test]
    fn bootstrap_interval_contains_the_true_median() {
        let mut random = Random::new(4);
        let mut held = 0;
        for seed in 0..100 {
            let values: Vec<f64> = (0..15).map(|_| random.below(1000) as f64).collect();
            let (low, high) = bootstrap(&values, seed, median);
            held += u32::from(low <= 500.0 && 500.0 <= high);
        }
        assert!(held >= 85, "{held} of 100");
    }
}
