//! Uncertain inputs: a forecast with its lowest, most likely and highest value.

use model::size_text::{Amount, Unit, number};
use std::fmt;
use std::str::FromStr;

/// An uncertain input, modeled as a triangular distribution.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(super) struct Estimate {
    pub(super) low: f64,
    pub(super) mid: f64,
    pub(super) high: f64,
}

impl Estimate {
    pub(super) fn exact(value: f64) -> Self {
        Self { low: value, mid: value, high: value }
    }

    pub(super) fn is_range(&self) -> bool {
        self.low < self.high
    }

    pub(super) fn scaled(&self, factor: f64) -> Self {
        Self { low: self.low * factor, mid: self.mid * factor, high: self.high * factor }
    }

    /// The value that the input stays below with this probability.
    pub(super) fn quantile(&self, probability: f64) -> f64 {
        let (width, left) = (self.high - self.low, self.mid - self.low);
        if probability * width < left {
            self.low + (probability * width * left).sqrt()
        } else {
            self.high - ((1.0 - probability) * width * (self.high - self.mid)).sqrt()
        }
    }

    fn parse(text: &str, value: impl Fn(&str) -> Option<f64>) -> Option<Self> {
        match text.split("..").map(value).collect::<Option<Vec<f64>>>()?[..] {
            [one] if one > 0.0 => Some(Self::exact(one)),
            [low, mid, high] if 0.0 < mid && low <= mid && mid <= high => {
                Some(Self { low, mid, high })
            }
            _ => None,
        }
    }
}

impl FromStr for Estimate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, |part| number(part.trim_end_matches('x'))).ok_or_else(|| {
            "expected a number above 0, such as 2, or LOW..MIDDLE..HIGH, such as 1.5..2..3".into()
        })
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}..{}", self.low, self.mid, self.high)
    }
}

/// The forecast mean rate, per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TargetRate {
    Records(Estimate),
    /// Bytes of keys and values, before compression.
    Bytes(Estimate),
}

impl TargetRate {
    pub(super) fn records_per_s(&self, record_bytes: f64) -> Estimate {
        match self {
            Self::Records(rate) => *rate,
            Self::Bytes(rate) => rate.scaled(1.0 / record_bytes),
        }
    }
}

impl FromStr for TargetRate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = "expected records per second (50k), bytes (50MB/s, 400Mbit/s, 4TB/day), or \
                        LOW..MIDDLE..HIGH with the unit on each value (40MB..50MB..80MB)";
        let last = Amount::unambiguous(text.split("..").last().unwrap_or(text), expected)?;
        let rates = Estimate::parse(text, |part| {
            let rate = Amount::parse(part).filter(|rate| rate.unit != Unit::BytesOrBits)?;
            // A period after the last value of a range applies to the values without one.
            let period_s = last.period_s.filter(|_| rate.period_s.is_none()).unwrap_or(1.0);
            (rate.is_count() == last.is_count()).then_some(rate.value / period_s)
        });
        Ok(rates.map(if last.is_count() { Self::Records } else { Self::Bytes }).ok_or(expected)?)
    }
}

impl fmt::Display for TargetRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records(rate) => rate.fmt(f),
            Self::Bytes(rate) => write!(f, "{}B..{}B..{}B", rate.low, rate.mid, rate.high),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_follow_the_triangular_distribution() {
        let rate: Estimate = "40k..50k..80k".parse().unwrap();
        let quantiles = [0.0, 0.25, 0.9, 1.0].map(|at| rate.quantile(at).round());
        assert_eq!(quantiles, [40_000.0, 50_000.0, 69_046.0, 80_000.0]);
        assert_eq!(Estimate::exact(2.0).quantile(0.9), 2.0);
    }

    #[test]
    fn a_rate_is_given_in_records_or_in_bytes() {
        let rate: TargetRate = "4MB..5MB/s..8MB".parse().unwrap();
        assert_eq!(rate.records_per_s(1000.0).mid, 5000.0);
        assert_eq!(rate.to_string().parse(), Ok(rate));
        for bad in ["", "0", "5..4..6", "1..2", "x", "4..5..8MB", "B"] {
            assert!(bad.parse::<TargetRate>().is_err(), "{bad}");
        }
    }
}
