//! Converts between dates as text and milliseconds since the Unix epoch, for both the broker
//! program and the load generator.

use jiff::fmt::temporal::{Pieces, SpanParser};
use jiff::tz::Offset;
use jiff::{SpanRelativeTo, Timestamp};
use std::time::Duration;

/// Formats a time in UTC with a `strftime` pattern. A time beyond the year 9999 stays a number.
#[must_use]
pub fn format_utc(unix_ms: i64, pattern: &str) -> String {
    let time = Timestamp::from_millisecond(unix_ms);
    time.map_or_else(|_| unix_ms.to_string(), |time| time.strftime(pattern).to_string())
}

/// Formats a time as `2026-01-31T12:00:00.000Z`.
#[must_use]
pub fn format_rfc3339(unix_ms: i64) -> String {
    format_utc(unix_ms, "%Y-%m-%dT%H:%M:%S%.3fZ")
}

/// Parses an ISO 8601 date with an optional time and offset. The defaults are midnight and UTC.
#[must_use]
pub fn parse_iso8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = pieces.to_numeric_offset();
    offset.is_none_or(|offset| offset.seconds().abs() <= 18 * 3600).then_some(())?;
    // A zone name alone would need the time zone database.
    (offset.is_some() || pieces.time_zone_annotation().is_none()).then_some(())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    Some(offset.unwrap_or(Offset::UTC).to_timestamp(local).ok()?.as_millisecond())
}

/// Parses an ISO 8601 duration such as `P1DT2H`. It is `None` for a negative one, and for months and
/// years, which have no fixed length.
#[must_use]
pub fn parse_iso8601_duration(text: &str) -> Option<Duration> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_time_parses_to_the_same_millisecond() {
        assert_eq!(format_rfc3339(1_709_164_800_050), "2024-02-29T00:00:00.050Z");
        for unix_ms in (0..4_000_000_000_000).step_by(7_777_777_777) {
            assert_eq!(parse_iso8601(&format_rfc3339(unix_ms)), Some(unix_ms));
        }
        assert_eq!(parse_iso8601("2023-11-14T23:43:20+01:30"), Some(1_700_000_000_000));
        assert_eq!(format_rfc3339(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn impossible_date_or_bare_zone_name_is_rejected() {
        for text in ["2023-02-29", "2023-13-01", "2023-01-01T00:00[Europe/Paris]"] {
            assert_eq!(parse_iso8601(text), None, "{text}");
        }
    }
}
