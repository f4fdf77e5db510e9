//! Exit statuses, and the error type that carries one.

use model::text::printable;

/// The outcome of a command. Its discriminant is the process exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitStatus {
    Success = 0,
    BadUsage = 1,
    ObjectiveMissed = 2,
    RecordsLostOrRepeated = 3,
    Invalid = 4,
    Unreachable = 5,
    Regression = 6,
    Inconclusive = 7,
    /// loadgen itself failed, for example because it lost an agent, a disk is full or the open file
    /// limit is too low.
    OwnFailure = 8,
    Interrupted = 130,
}

impl ExitStatus {
    pub(crate) const ALL: [Self; 10] = [
        Self::Success,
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

    /// The status with this exit code, or `Invalid` for an unknown code.
    pub(crate) fn from_code(code: i32) -> Self {
        Self::ALL.into_iter().find(|ending| *ending as i32 == code).unwrap_or(Self::Invalid)
    }

    /// The verdict on the last line of a report.
    pub(crate) fn verdict(self) -> &'static str {
        match self {
            Self::Success => "fine",
            Self::BadUsage => "BAD USAGE",
            Self::ObjectiveMissed => "OBJECTIVE MISSED",
            Self::RecordsLostOrRepeated => "RECORDS LOST, REPEATED, REORDERED OR DAMAGED",
            Self::Invalid => "INVALID RUN",
            Self::Unreachable => "THE CLUSTER DOES NOT ANSWER",
            Self::Regression => "REGRESSION",
            Self::Inconclusive => "INCONCLUSIVE",
            Self::OwnFailure => "LOADGEN'S OWN SIDE FAILED",
            Self::Interrupted => "interrupted; the figures cover what ran",
        }
    }
}

/// A fatal error, with its message and exit status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: ExitStatus,
    pub(crate) message: String,
}

impl Failure {
    /// Creates a failure whose message is escaped to one printable line, because it may quote a
    /// response from the cluster.
    fn new(ending: ExitStatus, why: &str) -> Self {
        Self { status: ending, message: printable(why.trim_end()).into_owned() }
    }

    pub(crate) fn unreachable(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::Unreachable, &why.into())
    }

    /// A failure of loadgen or its machine, which says nothing about the cluster.
    pub(crate) fn own(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::OwnFailure, &why.into())
    }

    /// A usage error from the command-line parser.
    pub(crate) fn from_clap(error: &clap::Error) -> Self {
        let text = error.render().to_string();
        let why = text.strip_prefix("error: ").unwrap_or(&text).to_owned();
        Self { status: ExitStatus::BadUsage, message: why }
    }

    pub(crate) fn usage(why: impl Into<String>) -> Self {
        Self::new(ExitStatus::BadUsage, &why.into())
    }

    /// The same failure, or an interruption if a signal has ended the wait that failed.
    pub(crate) fn unless_interrupted(self, is_interrupted: bool) -> Self {
        Self { status: if is_interrupted { ExitStatus::Interrupted } else { self.status }, ..self }
    }

    /// The failure of a command with several runs. If another run failed its verification, the exit
    /// status reports that, because a script must not mistake a loss for an error that it can retry.
    pub(crate) fn after_runs(self, has_loss: bool) -> Self {
        if !has_loss || self.status == ExitStatus::Interrupted {
            return self;
        }
        let message = format!("{}; another run failed its verification", self.message);
        Self { status: ExitStatus::RecordsLostOrRepeated, message }
    }
}
