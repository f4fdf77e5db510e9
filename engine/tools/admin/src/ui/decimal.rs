//! Compares decimal numbers of any length exactly. A double holds only about 16 digits.

use std::cmp::Ordering;

/// The number `sign` × 0.`digits` × 10^`exponent`. Equal numbers have equal fields.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Decimal {
    /// -1, 0 or 1.
    sign: i8,
    exponent: i128,
    /// Neither the first digit nor the last one is zero.
    digits: String,
}

impl Decimal {
    /// Reads a number such as `-12.50` or `1e-7`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let text = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = i128::from(exponent.parse::<i64>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let Some(zeros) = digits.find(|digit| digit != '0') else { return Some(Self::default()) };
        digits.truncate(digits.trim_end_matches('0').len());
        digits.drain(..zeros);
        Some(Self { sign, exponent: exponent + whole.len() as i128 - zeros as i128, digits })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_by_value_in_every_notation() {
        let ascending =
            "-1e400 -10=-1E+1 -9.5 -.01 0=-0.0=0e9 1e-400 0.05=5e-2 1=+1.=001.00 1.01 1.1 1e400";
        let groups = ascending.split(' ').enumerate();
        let ranked = groups.flat_map(|(rank, all)| all.split('=').map(move |text| (rank, text)));
        let number = |text| Decimal::parse(text).unwrap();
        for (rank, text) in ranked.clone() {
            for (other_rank, other) in ranked.clone() {
                assert_eq!(
                    number(text).compare(&number(other)),
                    rank.cmp(&other_rank),
                    "{text} {other}"
                );
            }
        }
        for text in ["", ".", "-", "--1", "1e", "1.2.3", "true"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }
}
