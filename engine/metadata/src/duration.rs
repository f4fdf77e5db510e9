//! Parses ISO 8601 durations in the format of Java's `Duration`.

/// Parses a duration of days, hours, minutes and seconds, such as `P1DT2H30M1.5S`, into
/// milliseconds. Returns `None` for any other text.
#[must_use]
pub(crate) fn duration_ms(text: &str) -> Option<i64> {
    let (days, time) = match text.strip_prefix('P')?.split_once('T') {
        Some((_, "")) => return None,
        Some((days, time)) => (days, time),
        None => (text.strip_prefix('P')?, ""),
    };
    let (mut ms, mut any) = (0i64, false);
    for (mut rest, units) in
        [(days, &[('D', 86_400_000)][..]), (time, &[('H', 3_600_000), ('M', 60_000)])]
    {
        for (unit, unit_ms) in units {
            if let Some((number, tail)) = rest.split_once(*unit) {
                let number: i64 = number.parse::<u32>().ok()?.into();
                ms = ms.checked_add(number.checked_mul(*unit_ms)?)?;
                (rest, any) = (tail, true);
            }
        }
        if let Some(seconds) = rest.strip_suffix('S').filter(|_| units.len() > 1) {
            let is_plain = seconds.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            let seconds = seconds.parse::<f64>().ok().filter(|_| is_plain)?;
            ms = ms.checked_add((seconds * 1000.0) as i64)?;
            (rest, any) = ("", true);
        }
        if !rest.is_empty() {
            return None;
        }
    }
    any.then_some(ms)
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
            ("P", None),
            ("PT", None),
            ("1D", None),
            ("P1M", None),
            ("PT-1H", None),
            ("P1D2H", None),
            ("PTS", None),
            ("P99999999999D", None),
        ] {
            assert_eq!(duration_ms(text), ms, "{text}");
        }
    }
}
