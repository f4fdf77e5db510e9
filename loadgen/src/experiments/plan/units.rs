//! Parses the amounts that describe a workload and its hardware, as people write them.

use crate::load::{lacks_unit, number, seconds, warn_without_unit};
use model::size_text::{Amount, count_per_s, period_s};

/// Parses bytes, or bytes per second.
pub(super) fn bytes(text: &str) -> Result<f64, String> {
    let expected = "expected an amount above 0, such as 1.5TB, 64MiB, 300MB/s or 10Gbit/s";
    let bytes = Amount::unambiguous(text, expected)?.value;
    if bytes > 0.0 { Ok(bytes) } else { Err(expected.to_owned()) }
}

pub(super) fn records_per_s(text: &str) -> Result<f64, String> {
    count_per_s(text).filter(|rate| *rate >= 1.0).map_or_else(|| at_least_one(text), Ok)
}

/// Parses a number that satisfies `is_allowed`, or explains what was `expected`.
fn bounded(text: &str, is_allowed: fn(f64) -> bool, expected: &str) -> Result<f64, String> {
    let percent = || Some(number(text.strip_suffix('%')?)? / 100.0);
    let hint = if text.contains(',') { ", with a point before the decimals" } else { "" };
    let found = number(text).or_else(percent).filter(|value| is_allowed(*value));
    found.ok_or_else(|| format!("expected {expected}{hint}"))
}

pub(super) fn above_zero(text: &str) -> Result<f64, String> {
    bounded(text, |value| value > 0.0, "a number above 0")
}

pub(super) fn at_least_one(text: &str) -> Result<f64, String> {
    bounded(text, |value| value >= 1.0, "a number of at least 1")
}

pub(super) fn not_negative(text: &str) -> Result<f64, String> {
    bounded(text, |_| true, "a number of at least 0, without a unit or currency sign")
}

pub(super) fn share(text: &str) -> Result<f64, String> {
    bounded(text, |value| (0.05..=1.0).contains(&value), "a fraction from 0.05 to 1, or 5% to 100%")
}

pub(super) fn fraction(text: &str) -> Result<f64, String> {
    bounded(text, |value| value <= 1.0, "a fraction from 0 to 1")
}

pub(super) fn months(text: &str) -> Result<f64, String> {
    bounded(text, |value| value <= 600.0, "a number of months from 0 to 600")
}

pub(super) fn growth(text: &str) -> Result<f64, String> {
    let percent = text.strip_suffix('%').unwrap_or(text).trim().parse().ok();
    let percent = percent.filter(|percent: &f64| percent.is_finite() && *percent > -100.0);
    percent.ok_or_else(|| "expected a percentage above -100".to_owned())
}

pub(super) fn objective(text: &str) -> Result<String, String> {
    let text = text.replace(' ', "");
    seconds(&text)?;
    warn_without_unit("--objective", &text, "ms");
    Ok(if lacks_unit(&text) { text + "s" } else { text })
}

/// Requires a unit, for the flags in which no release gave a plain number a meaning.
pub(super) fn duration_with_unit(text: &str) -> Result<f64, String> {
    if lacks_unit(text) {
        return Err(format!("{text} has no unit; write {text}ms or {text}s, or {text}h for hours"));
    }
    duration_s(text)
}

/// The parser of a flag whose time is more `likely` to be meant in another unit than seconds.
pub(super) fn duration_of(
    flag: &'static str,
    likely: &'static str,
) -> impl Fn(&str) -> Result<f64, String> + Clone {
    move |text| duration_s(text).inspect(|_| warn_without_unit(flag, text, likely))
}

/// Parses a duration into seconds. It can be longer than any run, because retention can be years.
pub(super) fn duration_s(text: &str) -> Result<f64, String> {
    period_s(text)
        .or_else(|| seconds(text).ok().filter(|seconds| *seconds > 0.0))
        .ok_or_else(|| "expected a duration above 0, such as 90m, 24h, 7d or 1y".to_owned())
}

#[test]
fn amounts_parse_in_common_spellings_and_ambiguous_ones_are_refused() {
    for text in ["125M", "125 MB/s", "125mb", "1Gbit/s", "1 Gbps", "125,000 kB", "450GB/h"] {
        assert_eq!(bytes(text), Ok(125e6), "{text}");
    }
    assert_eq!((bytes("1TiB"), share("60%")), (Ok(2_f64.powi(40)), Ok(0.6)));
    assert_eq!(duration_s("1 year"), duration_s("365 days"));
    for text in ["1Gb", "1,5TB", "0,125", "0", "MB", "1MB/x"] {
        assert!(bytes(text).is_err(), "{text}");
    }
}
