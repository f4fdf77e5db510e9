//! Decides whether one system is better or worse than another, from the rounds of a measurement.
//!
//! `cargo xtask` includes this file too, so that the tables of the manual agree with the charts of
//! `loadgen site`. It must therefore import nothing.

/// Medians that differ by at most this factor count as equal.
const DIFFERENCE_MIN: f64 = 1.05;
/// A median below this value counts as zero, so a difference between two of them is noise.
pub(crate) const MEDIAN_MIN: f64 = 0.005;

/// The median and the range of one system's values over the measured rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// `values` must not be empty.
    pub(crate) fn of(values: &[f64]) -> Self {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let last = sorted.len() - 1;
        let (low, high) = (sorted[last / 2], sorted[last.div_ceil(2)]);
        Self { median: low + (high - low) / 2.0, min: sorted[0], max: sorted[last] }
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.min <= other.max && other.min <= self.max
    }
}

/// How the first of two compared systems does against the second in one metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Standing {
    Better,
    Worse,
    /// The ranges of the rounds overlap, or the medians are close.
    Unclear,
    NotComparable,
}

impl Standing {
    /// A system without a round has no spread.
    pub(crate) fn of(spreads: [Option<Spread>; 2], lower_is_better: bool) -> Self {
        let [Some(first), Some(second)] = spreads else { return Self::NotComparable };
        let (low, high) = (first.median.min(second.median), first.median.max(second.median));
        if high <= low * DIFFERENCE_MIN || high < MEDIAN_MIN || first.overlaps(second) {
            Self::Unclear
        } else if (first.median < second.median) == lower_is_better {
            Self::Better
        } else {
            Self::Worse
        }
    }
}
