//! The kinds of quota, and their values as an operator types and reads them.

use crate::units;
use model::size_text::{Amount, Unit};
use serde_json::{Value, json};

/// A key of Kafka's client quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Produce,
    Fetch,
    Request,
    ControllerMutation,
    ConnectionRate,
}

impl Kind {
    pub(super) const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation, Self::ConnectionRate];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::ConnectionRate => "connection_creation_rate",
        }
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether the quota belongs to IP addresses. All others belong to users and client ids.
    pub(super) fn is_for_ip(self) -> bool {
        self == Self::ConnectionRate
    }

    /// Parses a key. The error suggests the nearest one.
    pub(super) fn parse(name: &str) -> Result<Self, String> {
        Self::named(name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name);
            match crate::nearest_name::nearest(name, names) {
                Some(known) => format!("the quota {name} is unknown; did you mean {known}?"),
                None => format!("the quota {name} is unknown; use one of {}", names.join(", ")),
            }
        })
    }

    /// Kafka stores every quota as a double, but accepts only whole byte and connection rates.
    fn value(self, text: &str) -> Result<f64, String> {
        let plain =
            |text| Amount::parse(text).filter(|one| one.unit == Unit::Plain && one.value > 0.0);
        let per_s = plain(text).map(|one| one.value);
        let is_whole = |number: &f64, max: f64| number.fract() == 0.0 && *number <= max;
        let (value, expected) = match self {
            Self::Produce | Self::Fetch => {
                let bytes = units::rate(text).ok().map(|bytes| bytes as f64);
                (
                    bytes.or(per_s).filter(|one| is_whole(one, i64::MAX as f64)),
                    "a positive whole number of bytes per second, such as 1048576, 500kB or 10MiB",
                )
            }
            Self::Request => {
                let percent = plain(text.strip_suffix('%').unwrap_or(text));
                (
                    percent.filter(|one| one.period_s.is_none()).map(|one| one.value),
                    "a positive percentage of one thread, such as 50",
                )
            }
            Self::ControllerMutation => {
                (per_s, "a positive number of partitions per second, such as 10 or 0.5")
            }
            Self::ConnectionRate => (
                per_s.filter(|one| is_whole(one, i32::MAX.into())),
                "a whole number of connections per second from 1 to 2147483647",
            ),
        };
        value.ok_or_else(|| format!("{} must be {expected}", self.name()))
    }
}

/// Parses KEY=VALUE.
pub(super) fn assignment(text: &str) -> Result<(Kind, f64), String> {
    let (name, value) =
        text.split_once('=').ok_or("expected KEY=VALUE, such as producer_byte_rate=10MiB")?;
    let kind = Kind::parse(name)?;
    Ok((kind, kind.value(value)?))
}

/// A value for programs. Whole numbers have no fraction.
pub(super) fn json_value(value: f64) -> Value {
    let is_exact = value.fract() == 0.0 && value.abs() <= 2f64.powi(53);
    if is_exact { json!(value as i64) } else { json!(value) }
}

/// A value with its unit, or `None` for a key of a newer broker.
pub(super) fn with_unit(key: &str, value: f64) -> Option<String> {
    Some(match Kind::named(key)? {
        Kind::Produce | Kind::Fetch => format!("{}/s", units::display_bytes(value as i64)),
        Kind::Request => format!("{value}% of one thread"),
        Kind::ControllerMutation => format!("{value} partitions/s"),
        Kind::ConnectionRate => format!("{value} connections/s"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_quota_accepts_its_own_units() {
        for (text, expected) in [
            ("producer_byte_rate=10MiB", 10_485_760.0),
            ("consumer_byte_rate=1.5MB/s", 1_500_000.0),
            ("consumer_byte_rate=1.048576E7", 10_485_760.0),
            ("request_percentage=12.5%", 12.5),
            ("controller_mutation_rate=0.5", 0.5),
            ("connection_creation_rate=100/s", 100.0),
        ] {
            assert_eq!(assignment(text).map(|(_, value)| value), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_value_is_rejected_with_the_name_of_its_quota() {
        let of_all = ["-1", "0", "-0", "", "fast", "NaN", "inf", "1e999", "10M"];
        let of_all = Kind::ALL.into_iter().flat_map(|kind| of_all.map(|value| (kind, value)));
        for (kind, value) in of_all.chain([
            (Kind::Produce, "0.5"),
            (Kind::Fetch, "1e19"),
            (Kind::Request, "1MiB"),
            (Kind::ConnectionRate, "1.5"),
            (Kind::ConnectionRate, "2147483648"),
        ]) {
            let error = kind.value(value).expect_err(value);
            assert!(error.starts_with(kind.name()), "{error}");
        }
    }
}
