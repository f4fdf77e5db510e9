//! Parses ISO 8601 durations in the format of Java's `Duration`.

use model::calendar::parse_iso8601_duration;

/// Parses a duration of days, hours, minutes and seconds, such as `P1DT2H30M1.5S`, into
/// milliseconds. Returns `None` for any other text.
#[must_use]
pub(crate) fn duration_ms(text: &str) -> Option<i64> {
    // Unlike ISO 8601, Java has no weeks, and fractions only of seconds.
    let is_java =
        !text.contains(['W', 'w']) && (!text.contains(['.', ',']) || text.ends_with(['S', 's']));
    // Java also allows a plus sign before each number, and a decimal point without digits.
    let text = text.replace('+', "").replace(".S", "S");
    parse_iso8601_duration(&text).filter(|_| is_java)?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_8601_durations_parse_and_invalid_ones_are_rejected() {
        for (text, ms) in [
            ("P1D", Some(86_400_000)),
            ("PT1H", Some(3_600_000)),
            ("P2DT3H4M5.5S", Some(183_845_500)),
            ("PT0S", Some(0)),
            ("PT5M", Some(300_000)),
            ("PT+5M1.S", Some(301_000)),
            ("P", None),
            ("PT", None),
            ("1D", None),
            ("P1M", None),
            ("P1W", None),
            ("PT1.5H", None),
            ("-PT1H", None),
            ("PT-1H", None),
            ("P1D2H", None),
            ("PTS", None),
            ("P99999999999D", None),
        ] {
            assert_eq!(duration_ms(text), ms, "{text}");
        }
    }
}
