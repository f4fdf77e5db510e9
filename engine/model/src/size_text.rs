//! Parses the counts, sizes and rates that users type, for both programs.
//!
//! An amount is a number, an optional unit and an optional period: `100,000`, `1.5M`, `64KiB`,
//! `400Mbit/s` or `4TB/day`. A text has the same value everywhere. Callers decide only which units
//! and ranges they accept.

use crate::time_text::{duration_us, whole_product};

/// The prefixes that may stand without a unit. `m` is missing, because it could mean minutes.
const BARE_PREFIXES: [&str; 9] = ["Ki", "Mi", "Gi", "Ti", "k", "K", "M", "G", "T"];
/// The endings of the units of size, and their bits.
const ENDINGS: [(&str, u64); 7] =
    [("Bps", 8), ("bps", 1), ("bit", 1), ("bits", 1), ("bytes", 8), ("B", 8), ("b", 8)];
/// An `f64` holds every integer below this one exactly.
const EXACT_MAX: f64 = (1u64 << 53) as f64;

/// What the unit of an amount says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// The number has no unit, or only a binary prefix such as `Ki`.
    Plain,
    /// The number has only a prefix such as `M`. It is a power of 1000 here, but other tools read
    /// it as a power of 1024 in a size.
    DecimalPrefix,
    /// The unit names bytes or bits, and the value is in bytes.
    Bytes,
    /// A unit such as `Mb` could name bytes or bits. The value assumes bytes.
    BytesOrBits,
}

/// A count, a size or a rate. It is finite and not negative.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Amount {
    /// The value, which is per second if there is a period.
    pub value: f64,
    /// The exact value, if it is a whole number. A rate with another period than a second is rounded.
    pub whole: Option<u64>,
    /// The kind of its unit.
    pub unit: Unit,
    /// The seconds of the period that follows a slash.
    pub period_s: Option<f64>,
}

impl Amount {
    /// Parses any amount.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let Some((amount, period)) = text.split_once('/') else { return sum(text) };
        let (amount, period) = (sum(amount)?, period.trim());
        let one = if period.starts_with(is_numeral) { "" } else { "1" };
        let period_s = period_s(&format!("{one}{period}"))?;
        let value = amount.value / period_s;
        let is_second = (period_s - 1.0).abs() < f64::EPSILON;
        let whole = if is_second { amount.whole } else { as_whole(value.round()) };
        value.is_finite().then_some(Self { value, whole, period_s: Some(period_s), ..amount })
    }

    /// As `parse`, but refuses a unit that could mean bytes or bits.
    ///
    /// # Errors
    /// The message gives the unambiguous spellings, or else it is `expected`.
    pub fn unambiguous(text: &str, expected: &str) -> Result<Self, String> {
        let amount = Self::parse(text).ok_or(expected)?;
        if amount.unit == Unit::BytesOrBits {
            return Err(format!("the unit is ambiguous; {BYTES_OR_BITS}"));
        }
        Ok(amount)
    }

    /// Whether the amount has no unit of size.
    #[must_use]
    pub fn is_count(&self) -> bool {
        matches!(self.unit, Unit::Plain | Unit::DecimalPrefix)
    }

    /// The amount as the value of a broker or topic setting in bytes. Only a rate may have a period
    /// that divides it, so that `retention.bytes=1GB/day` cannot shrink a log to 11 kB.
    #[must_use]
    pub fn of_setting(&self, name: &str) -> Option<i64> {
        let is_rate = name.ends_with(".throttled.rate") || name.ends_with(".per.second");
        let fits = self.unit != Unit::DecimalPrefix
            && (is_rate || [None, Some(1.0)].contains(&self.period_s));
        i64::try_from(self.whole.filter(|_| fits)?).ok()
    }
}

/// The remedy for `Unit::BytesOrBits`.
pub const BYTES_OR_BITS: &str = "write B for bytes and bit for bits, as in 50MB or 50Mbit";

/// A number with an optional prefix, such as `0.5`, `1e6`, `100,000`, `100k` or `64Ki`.
#[must_use]
pub fn number(text: &str) -> Option<f64> {
    term(text).filter(Amount::is_count).map(|amount| amount.value)
}

/// A number per second, such as `100k`, `100k/s` or `6M/min`.
#[must_use]
pub fn count_per_s(text: &str) -> Option<f64> {
    Amount::parse(text).filter(Amount::is_count).map(|amount| amount.value)
}

/// A size in bytes, without a period.
///
/// # Errors
/// The text is no size, or its unit is ambiguous.
pub fn size(text: &str) -> Result<Amount, String> {
    const EXPECTED: &str = "expected a size in bytes, such as 4096, 64KiB or 1.5MB";
    let amount = Amount::unambiguous(text, EXPECTED)?;
    if amount.period_s.is_some() { Err(EXPECTED.to_owned()) } else { Ok(amount) }
}

/// The plain number for a broker or topic setting in bytes whose value is an unambiguous amount.
/// Every other value is returned unchanged, for the broker to validate.
#[must_use]
pub fn plain_setting(name: &str, value: &str) -> String {
    let parts = [".bytes", ".buffer.size", ".receive.size", ".throttled.rate"];
    let amount = Amount::parse(value).filter(|amount| {
        amount.unit != Unit::BytesOrBits && parts.iter().any(|part| name.contains(part))
    });
    let bytes = amount.and_then(|amount| amount.of_setting(name));
    bytes.map_or_else(|| value.to_owned(), |bytes| bytes.to_string())
}

/// The seconds of a period above 0, which may be in average months or years.
#[must_use]
pub fn period_s(text: &str) -> Option<f64> {
    let units = [
        ("y year years", 365.0 * 86_400.0),
        ("mo month months", 730.0 * 3600.0),
        ("d D Day Days", 86_400.0),
        ("h H", 3600.0),
        ("s", 1.0),
    ];
    let in_unit = |(names, factor): (&str, f64)| {
        names.split(' ').find_map(|name| Some(number(text.strip_suffix(name)?)? * factor))
    };
    let found = units.into_iter().find_map(in_unit);
    let found = found.or_else(|| Some(duration_us(text)? as f64 / 1e6));
    found.or_else(|| text.parse().ok()).filter(|seconds| *seconds > 0.0 && *seconds <= 1e10)
}

fn is_numeral(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

fn as_whole(value: f64) -> Option<u64> {
    (value.fract() == 0.0 && value < EXACT_MAX).then_some(value as u64)
}

/// One term, or a sum of sizes such as `1GB 500MB`.
fn sum(text: &str) -> Option<Amount> {
    if let Some(amount) = term(text) {
        return Some(amount);
    }
    let mut terms = text.trim().split_inclusive(['b', 'B']).map(|text| {
        term(text).filter(|term| !term.is_count() && text.trim_start().starts_with(is_numeral))
    });
    let first = terms.next()??;
    terms.try_fold(first, |sum, term| {
        let term = term?;
        let whole = sum.whole.zip(term.whole).and_then(|(sum, term)| sum.checked_add(term));
        let unit = if sum.unit == Unit::Bytes { term.unit } else { sum.unit };
        let value = sum.value + term.value;
        value.is_finite().then_some(Amount { value, whole, unit, period_s: None })
    })
}

fn term(text: &str) -> Option<Amount> {
    let (rest, letters) = split_letters(text);
    let (digits, prefix, bits, unit) = match size_unit(letters) {
        Some((bits, unit)) => {
            // The number before a unit may have a prefix of its own, as in `2k GB`.
            let (digits, prefix) = split_letters(rest);
            (digits, prefix, bits, unit)
        }
        None if letters.len() == 1 => (rest, letters, 8, Unit::DecimalPrefix),
        None => (rest, letters, 8, Unit::Plain),
    };
    let factor =
        factor_of(prefix).filter(|_| prefix.is_empty() || BARE_PREFIXES.contains(&prefix))?;
    let digits = without_separators(digits.trim())?;
    let value = digits.parse::<f64>().ok()? * factor as f64 * (bits as f64 / 8.0);
    let whole = if digits.contains(['e', 'E']) {
        as_whole(value)
    } else if letters.is_empty() {
        // `1.000` is not accepted as 1, because it is a thousand in many languages.
        digits.parse().ok()
    } else {
        let bits = factor.checked_mul(bits).and_then(|bits| whole_product(&digits, bits));
        bits.filter(|bits| bits.is_multiple_of(8)).and_then(|bits| u64::try_from(bits / 8).ok())
    };
    (value.is_finite() && value >= 0.0).then_some(Amount { value, whole, unit, period_s: None })
}

/// Splits the final letters from the text.
fn split_letters(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_at(text.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len())
}

/// The bits in a unit of size.
fn size_unit(letters: &str) -> Option<(u64, Unit)> {
    let (prefix, bits) =
        ENDINGS.iter().find_map(|(ending, bits)| Some((letters.strip_suffix(ending)?, bits)))?;
    let is_ambiguous = letters.ends_with('b') && prefix.contains(char::is_uppercase);
    Some((factor_of(prefix)? * bits, if is_ambiguous { Unit::BytesOrBits } else { Unit::Bytes }))
}

fn factor_of(prefix: &str) -> Option<u64> {
    let prefix = prefix.to_ascii_lowercase();
    let (letter, base) = prefix.strip_suffix('i').map_or((&*prefix, 1000_u64), |one| (one, 1024));
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == letter)?;
    Some(base.pow(power as u32))
}

/// Removes the separators between groups of three digits. A decimal comma, as in `1,5`, is refused.
fn without_separators(digits: &str) -> Option<String> {
    let mut groups = digits.split([',', '_']);
    let first = groups.next()?;
    let is_group = |group: &str| {
        !first.starts_with('0')
            && !first.contains('.')
            && group.bytes().take_while(u8::is_ascii_digit).count() == 3
    };
    groups.all(is_group).then(|| digits.replace([',', '_'], ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_unit_has_one_value_with_every_number_and_period() {
        let units = [
            (Unit::Plain, "", 1),
            (Unit::Plain, "Ki", 1 << 10),
            (Unit::Plain, "Gi", 1 << 30),
            (Unit::DecimalPrefix, "k K", 1_000),
            (Unit::DecimalPrefix, "M", 1_000_000),
            (Unit::Bytes, "B b Bps bytes", 1),
            (Unit::Bytes, "kB KB kb", 1_000),
            (Unit::Bytes, "MB mb mB MBps Mbytes", 1_000_000),
            (Unit::Bytes, "TB tb", 1_000_000_000_000),
            (Unit::Bytes, "MiB mib MIB", 1 << 20),
            (Unit::Bytes, "TiB", 1 << 40),
            (Unit::Bytes, "Mbit mbit Mbits Mbps mbps", 125_000),
            (Unit::BytesOrBits, "Mb", 1_000_000),
            (Unit::BytesOrBits, "Gib", 1 << 30),
        ];
        let periods = [("", 1), ("/s", 1), (" / sec", 1), ("/5s", 5), ("/min", 60), ("/h", 3600)];
        for (unit, spellings, factor) in units {
            for letters in spellings.split(' ') {
                for digits in ["7200", " 7200 ", "7,200", "7_200", "7.2e3", "07200"] {
                    for (period, seconds) in periods {
                        let text = format!("{digits}{letters}{period}");
                        let found =
                            Amount::parse(&text).map(|one| (one.value, one.whole, one.unit));
                        let expected: u64 = 7200 * factor / seconds;
                        assert_eq!(found, Some((expected as f64, Some(expected), unit)), "{text}");
                    }
                }
            }
        }
    }

    #[test]
    fn whole_values_are_exact() {
        for (text, whole) in [
            ("1.1GB", Some(1_100_000_000)),
            ("1GB 500mb1B", Some(1_500_000_001)),
            ("2k GB", Some(2_000_000_000_000)),
            ("18446744073709551615B", Some(u64::MAX)),
            ("18446744073709551616", None),
            ("1MB/day", Some(12)),
            ("1.1KiB", None),
            ("1.000", None),
            ("4bit", None),
        ] {
            assert_eq!(Amount::parse(text).unwrap().whole, whole, "{text}");
        }
    }

    #[test]
    fn malformed_amounts_are_refused() {
        for text in
            "|MB|-1|1,5MB|0,125|1e400|inf|NaN|5m|1MB/x|1/0s|1MB5|1MB,500MB|1é|1k k".split('|')
        {
            assert_eq!(Amount::parse(text), None, "{text}");
        }
        assert!(size("50Mb").unwrap_err().contains("ambiguous") && size("1MB/s").is_err());
        assert_eq!((number("1kB"), number("1/s"), count_per_s("1kB/s")), (None, None, None));
    }

    #[test]
    fn only_unambiguous_sizes_of_byte_settings_are_converted() {
        assert_eq!(plain_setting("retention.bytes", "1GiB"), "1073741824");
        assert_eq!(plain_setting("weir.scrub.max.bytes.per.second", "36GB/h"), "10000000");
        assert_eq!(plain_setting("group.max.size", "1kB"), "1kB");
        for value in ["-1", "1G", "1Gb", "1GB/day", "1.000", "9000PiB"] {
            assert_eq!(plain_setting("retention.bytes", value), value);
        }
    }
}
