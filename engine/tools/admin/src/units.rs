//! Parses durations, sizes and points in time as an operator types them.

use model::calendar::format_rfc3339;
use model::size_text::{Amount, BYTES_OR_BITS, Unit, plain_setting};
use model::time_text::{duration_ms, point_in_time};
use runtime::clock;
use std::time::Duration;

const DURATION_EXPECTED: &str = "expected a duration such as 500ms, 30s, 5m, 1h30m or 7d";
const SIZE_EXPECTED: &str = "expected a size such as 4096, 512KiB, 100MB or 1GiB";

/// Milliseconds, as a plain number or with units.
pub(super) fn milliseconds(text: &str) -> Result<i64, String> {
    let ms = text.parse().ok().or_else(|| duration_ms(text));
    ms.ok_or_else(|| DURATION_EXPECTED.to_owned())
}

/// A timeout. A plain number means seconds.
pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    let ms =
        duration_ms(text).or_else(|| duration_ms(&format!("{text}s"))).ok_or(DURATION_EXPECTED)?;
    if !(1..=365 * 86_400_000).contains(&ms) {
        return Err("expected a duration from 1ms to 365d".to_owned());
    }
    Ok(Duration::from_millis(ms.unsigned_abs()))
}

/// Parses an amount of bytes. `K`, `M` and `G` alone are refused, because tools disagree on whether
/// they are powers of two. So is a unit such as `Mb`, which may mean bits.
fn bytes(text: &str) -> Result<Option<Amount>, String> {
    match Amount::parse(text) {
        Some(amount) if amount.unit == Unit::BytesOrBits => {
            Err(format!("the unit is ambiguous; {BYTES_OR_BITS}"))
        }
        amount => Ok(amount.filter(|amount| amount.unit != Unit::DecimalPrefix)),
    }
}

/// A positive whole number of bytes per second.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    bytes(text)?.and_then(|amount| amount.whole).filter(|bytes| *bytes > 0).ok_or_else(|| {
        "expected a size per second in whole bytes, such as 4096, 512KiB, 100MB or 400Mbit/s".into()
    })
}

/// Converts a value with a unit into the plain number that a broker expects. The setting's name
/// selects the unit. All other values pass through unchanged, and the broker validates them.
pub(super) fn setting_value(name: &str, value: &str) -> Result<String, String> {
    let has_unit = value.starts_with(|c: char| c.is_ascii_digit() || matches!(c, 'P' | 'p'))
        && value.ends_with(|c: char| c.is_ascii_alphabetic());
    let invalid = |why: &str| format!("{name}={value}: {why}");
    let unit_ms = match name.rsplit('.').next() {
        _ if !has_unit => return Ok(plain_setting(name, value)),
        Some("ms") => 1,
        Some("seconds") => 1_000,
        Some("minutes") => 60_000,
        Some("hours") => 3_600_000,
        _ if name.ends_with(".size")
            || name.ends_with(".throttled.rate")
            || name.contains(".bytes") =>
        {
            let amount = bytes(value).map_err(|why| invalid(&why))?;
            let bytes = amount.and_then(|amount| amount.of_setting(name));
            return Ok(bytes.ok_or_else(|| invalid(SIZE_EXPECTED))?.to_string());
        }
        _ => return Ok(value.to_owned()),
    };
    let ms = duration_ms(value).ok_or_else(|| invalid(DURATION_EXPECTED))?;
    if ms % unit_ms != 0 {
        return Err(invalid("the duration is not a whole number of the setting's unit"));
    }
    Ok((ms / unit_ms).to_string())
}

/// A size for people, in decimal units.
pub fn display_bytes(bytes: i64) -> String {
    let units = [(1e12, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    match units.into_iter().find(|(factor, _)| bytes as f64 >= *factor) {
        Some((factor, unit)) => format!("{:.1} {unit}", bytes as f64 / factor),
        None => format!("{bytes} B"),
    }
}

/// A duration for people, in its two largest units.
pub fn display_seconds(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// A point in time, as milliseconds since the Unix epoch. A plain number that looks like seconds or
/// a date is refused.
pub(super) fn time(text: &str) -> Result<i64, String> {
    point_in_time(text, clock::unix_ms())
}

/// Prints the time that a flag was understood as, on standard error.
pub(super) fn report_time(flag: &str, unix_ms: i64) {
    crate::view::remark(&format!("{flag} is {}", format_rfc3339(unix_ms)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_setting_selects_its_unit() {
        for (name, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "1h30m", "5400000"),
            ("retention.ms", "PT15M", "900000"),
            ("compression.type", "producer", "producer"),
            ("retention.ms", "-1", "-1"),
            ("log.retention.hours", "2d", "48"),
            ("retention.bytes", "1.5GiB", "1610612736"),
            ("max.message.bytes", "2 MB", "2000000"),
            ("leader.replication.throttled.rate", "10MB/s", "10000000"),
            ("leader.replication.throttled.rate", "80Mbit/s", "10000000"),
            ("retention.bytes", "100,000", "100000"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(setting_value(name, value).as_deref(), Ok(expected), "{name}={value}");
        }
        for (name, value) in [
            ("retention.ms", "1GiB"),
            ("retention.ms", "1M"),
            ("retention.ms", "0.5ms"),
            ("retention.ms", "99999999999999w"),
            ("retention.ms", "1h-5m"),
            ("retention.bytes", "1G"),
            ("retention.bytes", "50Mb"),
            ("retention.bytes", "1GB/day"),
            ("log.retention.hours", "90m"),
        ] {
            assert!(setting_value(name, value).is_err(), "{name}={value}");
        }
    }

    #[test]
    fn a_timeout_without_a_unit_is_in_seconds() {
        assert_eq!(timeout("2.5"), Ok(Duration::from_millis(2500)));
        assert_eq!(timeout("2m"), Ok(Duration::from_secs(120)));
        assert!(["0", "", "-1", "soon", "1000w"].iter().all(|text| timeout(text).is_err()));
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        assert_eq!(time("1700000000000"), Ok(1_700_000_000_000));
        assert_eq!(time("2023-11-14T22:13:20Z"), Ok(1_700_000_000_000));
        assert_eq!(time("2023-11-14T23:43:20+01:30"), Ok(1_700_000_000_000));
        assert_eq!(time("2023-11-14T22:13:20.5"), Ok(1_700_000_000_500));
        for plain in [1_700_000_000_i64, 20_260_131, 2026, 1_700_000_000_000_000] {
            assert!(time(&plain.to_string()).unwrap_err().contains("ambiguous"));
        }
        assert_eq!(time("1970-01-02"), Ok(86_400_000));
        assert!(time("1h").unwrap() <= clock::unix_ms() - 3_600_000);
        for wrong in
            ["yesterday", "2023-13-01", "2023-11-14T25:00:00Z", "2023-11", "2023-11-14T22:13:20.ää"]
        {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }
}
