//! The reasons why a run is invalid. Decisions use a reason's `Cause`, never its message.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The words by which reports find the note about idle consumers.
pub(crate) const IDLE_CONSUMERS: &str = "consumers got no partition";

/// What makes a run invalid. Its `Display` is the start of the reason's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    RateNotReached,
    NoSteadyState,
    /// The lag of a group grew during the measurement.
    ConsumersBehind,
    NotDrained,
    NothingSent,
    RecordsFailed,
    /// loadgen itself limited the run.
    OwnLimit,
    /// Any other error of the measurement, such as a failed fault or a lost agent. Its details are
    /// the whole message, and must start with loadgen's own words.
    Other,
}

/// One reason why a run is invalid. `result.json` stores its message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct Reason {
    pub(crate) cause: Cause,
    /// The rest of the message, which may quote the user, a broker or an agent.
    pub(crate) details: String,
}

impl Cause {
    pub(crate) fn with(self, details: impl Into<String>) -> Reason {
        Reason { cause: self, details: details.into() }
    }

    /// Whether a cluster that cannot keep up explains this cause.
    pub(crate) fn follows_from_overload(self) -> bool {
        !matches!(self, Self::OwnLimit | Self::Other)
    }
}

/// These words are part of the format of `result.json`, because reading restores the cause from
/// them.
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RateNotReached => "the rate was not reached",
            Self::NoSteadyState => "no steady state",
            Self::ConsumersBehind => "consumers fell behind",
            Self::NotDrained => "consumers did not catch up",
            Self::NothingSent => "no record was sent",
            Self::RecordsFailed => "records failed",
            Self::OwnLimit => "the generator was the bottleneck",
            Self::Other => "",
        })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.cause, self.details)
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.to_string()
    }
}

/// Decodes a message of a stored `result.json`. A run creates its own reasons with `Cause::with`.
impl From<String> for Reason {
    fn from(message: String) -> Self {
        use Cause::{
            ConsumersBehind, NoSteadyState, NotDrained, NothingSent, OwnLimit, RateNotReached,
            RecordsFailed,
        };
        let decode = |cause: Cause| Some(cause.with(message.strip_prefix(&cause.to_string())?));
        let named = [
            RateNotReached,
            NoSteadyState,
            ConsumersBehind,
            NotDrained,
            NothingSent,
            RecordsFailed,
            OwnLimit,
        ];
        named.into_iter().find_map(decode).unwrap_or_else(|| Cause::Other.with(message))
    }
}
