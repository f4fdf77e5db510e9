//! The part of a `kafka-perf` load that the other options cannot express. It is a hidden option, so
//! that the run's scenario.toml repeats the load.

use super::{kept_as_text, named};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Emulation {
    /// Records have decimal keys, these values and no envelope, because loadgen does not read them.
    Producer(BareValues),
    /// Each record is sent when the previous one is acknowledged and consumed.
    EndToEnd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BareValues {
    /// This number of bytes of `--payload`.
    Sized(u32),
    /// Decimal numbers that count up from this one.
    Monotonic(u64),
    /// The values of `--payload-file`, drawn at random.
    File,
}

impl std::str::FromStr for Emulation {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let values = match named(text) {
            ("e2e", "") => return Ok(Self::EndToEnd),
            ("sized", bytes) => bytes.parse().ok().map(BareValues::Sized),
            ("monotonic", first) => first.parse().ok().map(BareValues::Monotonic),
            ("file", "") => Some(BareValues::File),
            _ => None,
        };
        values.map(Self::Producer).ok_or("expected e2e, sized:BYTES, monotonic:FIRST or file")
    }
}

impl std::fmt::Display for Emulation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::EndToEnd => f.write_str("e2e"),
            Self::Producer(BareValues::Sized(bytes)) => write!(f, "sized:{bytes}"),
            Self::Producer(BareValues::Monotonic(first)) => write!(f, "monotonic:{first}"),
            Self::Producer(BareValues::File) => f.write_str("file"),
        }
    }
}
kept_as_text!(Emulation);
