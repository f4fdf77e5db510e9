//! Parses the durations and points in time that users type, for both programs.

use crate::calendar::{parse_iso8601, parse_iso8601_duration};

const SECOND: u64 = 1_000_000;
/// The spellings of each unit, and its microseconds.
const DURATION_UNITS: [(&str, u64); 7] = [
    ("us", 1),
    ("ms", 1_000),
    ("s sec secs second seconds", SECOND),
    ("m min mins minute minutes", 60 * SECOND),
    ("h hr hrs hour hours", 3_600 * SECOND),
    ("d day days", 86_400 * SECOND),
    ("w week weeks", 604_800 * SECOND),
];

/// The exact product of a decimal number such as `1.5` and a factor, if it is a whole number.
pub(crate) fn whole_product(number: &str, factor: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}");
    digits.bytes().all(|byte| byte.is_ascii_digit()).then_some(())?;
    let scaled = digits.parse::<u128>().ok()?.checked_mul(u128::from(factor))?;
    let divisor = 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    scaled.is_multiple_of(divisor).then_some(scaled / divisor)
}

/// The microseconds in a sum of terms such as `1h` and `1.5m`, if they are a whole number.
fn sum_of_terms(text: &str) -> Option<u128> {
    let (mut rest, mut sum) = (text.trim(), None::<u128>);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| c.is_ascii_alphabetic())?);
        let unit_end = after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len());
        let is_unit = |names: &str| names.split(' ').any(|name| name == &after[..unit_end]);
        let (_, factor) = DURATION_UNITS.iter().find(|(names, _)| is_unit(names))?;
        sum = Some(sum.unwrap_or(0).checked_add(whole_product(number.trim(), *factor)?)?);
        rest = &after[unit_end..];
    }
    sum
}

/// The microseconds of a duration such as `1h30m`, `7 days` or `PT15M`.
#[must_use]
pub fn duration_us(text: &str) -> Option<u128> {
    let Some(iso) = parse_iso8601_duration(text.trim()) else { return sum_of_terms(text) };
    iso.subsec_nanos().is_multiple_of(1_000).then_some(iso.as_micros())
}

/// As `duration_us`, if the duration is a whole number of milliseconds that fits Kafka's `long`.
#[must_use]
pub fn duration_ms(text: &str) -> Option<i64> {
    i64::try_from(duration_us(text).filter(|us| us.is_multiple_of(1_000))? / 1_000).ok()
}

/// Milliseconds since the Unix epoch. The text is such a number, `@` and seconds, a date with an
/// optional time and offset (UTC without one), `now`, or a duration that counts back from `now_ms`.
///
/// # Errors
/// The text is none of these, or it has two readings. The message gives the unambiguous spelling.
pub fn point_in_time(text: &str, now_ms: i64) -> Result<i64, String> {
    let text = text.trim();
    if let Ok(number) = text.parse() {
        return milliseconds(text, number);
    }
    let found = match text.strip_prefix('@') {
        Some(seconds) => duration_ms(&format!("{seconds}s")).filter(|ms| *ms < 100_000_000_000_000),
        None if text == "now" => Some(now_ms),
        None => {
            let ago = duration_ms(text.strip_suffix("ago").unwrap_or(text));
            ago.map(|ms| now_ms.saturating_sub(ms).max(0)).or_else(|| date_and_time(text))
        }
    };
    let year_is_last = text.find(['/', '.', '-']).is_some_and(|at| (1..=2).contains(&at))
        && text.split(['/', '.', '-']).count() >= 3;
    match found {
        Some(ms @ 0..) => Ok(ms),
        Some(_) => Err("the time is before 1970".to_owned()),
        None if year_is_last => Err("the order of day and month is ambiguous; write the date as 2026-01-31".to_owned()),
        None => Err("expected 2026-01-31T12:00:00Z, 2026-01-31 12:00 +01:00, 2026-01-31, milliseconds since 1970, \
            @SECONDS, or a duration before now such as 15m; a time zone must be Z, UTC or an offset".to_owned()),
    }
}

/// A plain number means milliseconds, unless it is more likely to be another form.
fn milliseconds(text: &str, number: i64) -> Result<i64, String> {
    let (date, time) = text.split_at(text.len().min(8));
    let is_date = ["19", "20"].iter().any(|century| text.starts_with(century))
        && [8, 12, 14].contains(&text.len());
    let as_date = is_date.then(|| parse_iso8601(&format!("{date}T{time:0<6}"))).flatten();
    let (reading, meant) = match (as_date, text.len()) {
        (Some(ms), _) => ("a date", ms),
        (None, 4) if (2010..2100).contains(&number) => {
            ("a year", parse_iso8601(&format!("{text}-01-01")).unwrap_or(0))
        }
        (None, 10) if number > 0 => ("seconds", number * 1_000),
        (None, 16) if number > 0 => ("microseconds", number / 1_000),
        (None, 19) if (0..4_000_000_000_000_000_000).contains(&number) => {
            ("nanoseconds", number / 1_000_000)
        }
        _ => return Ok(number),
    };
    let [meant, literal] = [meant, number].map(crate::calendar::format_rfc3339);
    Err(format!(
        "the number is ambiguous: as {reading} it is {meant}, and as milliseconds {literal}; write the time in that form"
    ))
}

fn date_and_time(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase().replace('/', "-");
    let text =
        text.replace(" UTC", "Z").replace(" GMT", "Z").replace(" Z", "Z").replace("UTC", "Z");
    // `date` prints the offset after a space, and some programs add it to the name of UTC.
    let text = text.replace(" +", "+").replace(" -", "-").replace("Z+", "+").replace("Z-", "-");
    parse_iso8601(&text).or_else(|| parse_iso8601(text.strip_suffix('Z')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: i64 = 1_730_721_600_000;

    #[test]
    fn usual_spellings_of_a_time_give_the_same_millisecond() {
        for text in [
            "1730721600000",
            "@1730721600",
            "2024-11-04T12:00:00Z",
            "2024-11-04T12:00:00.000",
            "2024-11-04T13:00:00.000+0100",
            "2024-11-04 12:00",
            "2024-11-04 12:00:00 UTC",
            "2024-11-04 07:00:00 -0500",
            "2024/11/04 12:00:00",
            "2024-11-04 12:00:00,000",
            " 2024-11-04t12:00:00z",
            "20241104T120000Z",
            "90m",
            "1h 30min ago",
            "PT1H30M",
        ] {
            assert_eq!(point_in_time(text, NOON + 5_400_000), Ok(NOON), "{text}");
        }
        assert_eq!(point_in_time("0", NOON), Ok(0));
    }

    #[test]
    fn ambiguous_time_is_an_error_that_names_both_readings() {
        for text in [
            "1730721600",
            "20241104120000",
            "202411041200",
            "1730721600000000",
            "1730721600000000000",
        ] {
            assert!(
                point_in_time(text, 0).unwrap_err().contains("2024-11-04T12:00:00.000Z"),
                "{text}"
            );
        }
        for text in ["2026", "20241104", "04/11/2024", "4.11.2024 12:00"] {
            assert!(point_in_time(text, 0).unwrap_err().contains("ambiguous"), "{text}");
        }
        for text in [
            "2024-11-04 12:00 CET",
            "1969-12-31",
            "P1M",
            "1M",
            "",
            "@",
            "é",
            "@1730721600000",
            "2024-11-04T12:00+2500",
        ] {
            assert!(point_in_time(text, 0).is_err(), "{text}");
        }
    }
}
