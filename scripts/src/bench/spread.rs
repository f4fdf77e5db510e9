//! Summarizes the rounds of a measurement by their median and range, and formats figures.

#[path = "../../../loadgen/src/report/site/standing.rs"]
mod standing;

pub(crate) use standing::{MEDIAN_MIN, Spread, Standing};
use std::fmt;

impl fmt::Display for Spread {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ({} to {})", figure(self.median), figure(self.min), figure(self.max))
    }
}

/// Formats a value with about three significant digits.
pub(crate) fn figure(value: f64) -> String {
    match value {
        100.0.. => thousands(value.round() as u64),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

pub(crate) fn thousands(value: u64) -> String {
    match value {
        ..1000 => value.to_string(),
        _ => format!("{},{:03}", thousands(value / 1000), value % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_has_the_median_and_the_range() {
        assert_eq!(Spread::of(&[12.34, 1005.0, 2.0]).to_string(), "12.3 (2.00 to 1,005)");
        assert_eq!(Spread::of(&[4.0, 1.0, 2.0, 9.0]), Spread { median: 3.0, min: 1.0, max: 9.0 });
        assert!(Spread::of(&[1.0, 3.0]).overlaps(Spread::of(&[2.0, 9.0])));
        assert!(!Spread::of(&[4.0, 5.0]).overlaps(Spread::of(&[1.0, 3.0])));
    }
}
