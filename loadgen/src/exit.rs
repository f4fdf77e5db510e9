//! Exit statuses, and the error type that carries one.

use model::text::printable;

/// The outcome of a command. Its discriminant is the process exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitStatus {
    Fine = 0,
    BadUsage = 1,
    ObjectiveMissed = 2,
    RecordsLostOrRepeated = 3,
    Invalid = 4,
    Unreachable = 5,
    Regression = 6,
    Inconclusive = 7,
    /// This side failed: a load machine is gone, a disk is full, too few files may be open.
    OwnFailure = 8,
    Interrupted = 130,
}

impl ExitStatus {
    pub(crate) const ALL: [Self; 10] = [
        Self::Fine,
        Self::BadUsage,
        Self::ObjectiveMissed,
        Self::RecordsLostOrRepeated,
        Self::Invalid,
        Self::Unreachable,
        Self::Regression,
        Self::Inconclusive,
        Self::OwnFailure,
        Self::Interrupted,
    ];

    /// The ending with this exit code.
    pub(crate) fn of(code: i32) -> Self {
        Self::ALL.into_iter().find(|ending| *ending as i32 == code).unwrap_or(Self::Invalid)
    }

    /// The last line of a report.
    pub(crate) fn verdict(self) -> &'static str {
        match self {
            Self::Fine => "fine",
            Self::BadUsage => "BAD USAGE",
            Self::ObjectiveMissed => "OBJECTIVE MISSED",
            Self::RecordsLostOrRepeated => "RECORDS LOST, REPEATED, REORDERED OR DAMAGED",
            Self::Invalid => "INVALID RUN",
            Self::Unreachable => "THE CLUSTER DOES NOT ANSWER",
            Self::Regression => "REGRESSION",
            Self::Inconclusive => "AN OBJECTIVE CANNOT BE JUDGED",
            Self::OwnFailure => "LOADGEN'S OWN SIDE FAILED",
            Self::Interrupted => "interrupted; the figures cover what ran",
        }
    }
}

/// A fatal error, with its message and exit status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) ending: ExitStatus,
    pub(crate) why: String,
}

impl Failure {
    /// Escapes the message to one line, because it may quote a response from the cluster.
    fn new(ending: ExitStatus, why: &str) -> Self {
        Self { ending, why: printable(why.trim_end()).into_owned() }
    }

    pub(crate) fn unreachable(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::Unreachable, &why.into())
    }

    /// Something on this side, which is no word on the cluster.
    pub(crate) fn own(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::OwnFailure, &why.into())
    }

    /// Of a command line that is not understood.
    pub(crate) fn of_clap(error: &clap::Error) -> Self {
        let text = error.render().to_string();
        let why = text.strip_prefix("error: ").unwrap_or(&text).to_owned();
        Self { ending: ExitStatus::BadUsage, why }
    }

    pub(crate) fn usage(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::BadUsage, &why.into())
    }
}
