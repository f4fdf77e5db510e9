//! The value parsers of the flags that take a size or a rate. `model::size_text` has the grammar.

use model::size_text::{Amount, count_per_s, plain_setting, size};
use std::fmt::Display;
use std::ops::RangeInclusive;

pub(super) fn bytes(text: &str) -> Result<f64, String> {
    Ok(size(text)?.value)
}

/// Parses a size into an integer. A signed type also takes a negative plain number.
pub(super) fn whole_bytes<T: TryFrom<i128>>(text: &str) -> Result<T, String> {
    let bytes = match text.parse::<i128>() {
        Ok(plain) => plain,
        Err(_) => {
            size(text)?.whole.ok_or("expected a whole number of bytes, such as 64KiB")?.into()
        }
    };
    T::try_from(bytes).map_err(|_| format!("{bytes} bytes is out of range for this option"))
}

pub(super) fn bytes_in<T: TryFrom<i128> + PartialOrd + Display + Clone>(
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let bytes = T::try_from(whole_bytes(text)?).ok().filter(|bytes| range.contains(bytes));
        bytes.ok_or_else(|| format!("expected from {} to {} bytes", range.start(), range.end()))
    }
}

/// Parses a broker or topic setting, and converts a size into the plain number that Kafka expects.
pub(super) fn setting(text: &str) -> Result<String, String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.ok_or("expected KEY=VALUE")?;
    Ok(format!("{key}={}", plain_setting(key, value)))
}

pub(super) fn records(text: &str) -> Result<u64, String> {
    let count = Amount::parse(text).filter(|amount| amount.is_count() && amount.period_s.is_none());
    let records = count.and_then(|amount| amount.whole).filter(|records| *records > 0);
    records.ok_or_else(|| "expected a whole number above 0, such as 5000 or 5k".to_owned())
}

pub(super) fn records_per_s(text: &str) -> Result<f64, String> {
    let rate = count_per_s(text).filter(|rate| *rate > 0.0);
    rate.ok_or_else(|| "expected records per second above 0, such as 5000 or 5k".to_owned())
}
