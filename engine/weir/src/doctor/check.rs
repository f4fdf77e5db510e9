//! The result of one check, and the channel on which checks deliver their results.

use std::sync::mpsc::Sender;

pub(super) use admin::FREE_PERCENT_MIN;

/// The verdict of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Ok,
    /// The node works, but less safely or more slowly than it could.
    Warn,
    /// The node does not start, some requests fail, something is lost or down, or a check for that
    /// is incomplete.
    Fail,
}

impl Status {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// One line of the report. Every status other than `Ok` has a remedy.
#[derive(Clone, Debug)]
pub(super) struct Check {
    pub(super) status: Status,
    /// The kind of check, such as `disk.space`. Scripts select checks by it.
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) remedy: Option<String>,
}

impl Check {
    pub(super) fn ok(name: &'static str, value: impl Into<String>) -> Self {
        Self { status: Status::Ok, name, value: value.into(), remedy: None }
    }

    pub(super) fn warn(name: &'static str, value: impl Into<String>, remedy: &str) -> Self {
        Self { status: Status::Warn, remedy: Some(remedy.to_owned()), ..Self::ok(name, value) }
    }

    pub(super) fn fail(name: &'static str, value: impl Into<String>, remedy: &str) -> Self {
        Self { status: Status::Fail, ..Self::warn(name, value, remedy) }
    }

    /// Builds a check from one of the broker's messages, which have the form `CAUSE; REMEDY`.
    /// `fallback` is the remedy for a message without one.
    pub(super) fn of_message(
        status: Status,
        name: &'static str,
        message: &str,
        fallback: &str,
    ) -> Self {
        let message = message.trim_end_matches('.');
        let (cause, remedy) = message.split_once("; ").unwrap_or((message, fallback));
        Self { status, ..Self::warn(name, cause, remedy) }
    }
}

/// One result that a thread of `weir doctor` checks sends to the report: the outcome of a check, or
/// a file for the support bundle.
pub(super) enum Finding {
    Check(Check),
    /// The name and content of a file for the support bundle.
    File(String, String),
}

/// The channel on which checks send each result to the report as soon as it is known, so that a
/// later timeout does not discard it.
pub(super) struct Findings(pub(super) Sender<Finding>);

impl Findings {
    pub(super) fn add(&self, check: Check) {
        // A send error is ignored, because the receiver is dropped once the deadline has passed.
        let _ = self.0.send(Finding::Check(check));
    }

    pub(super) fn attach(&self, name: String, content: String) {
        let _ = self.0.send(Finding::File(name, content));
    }
}

/// A size in binary units.
pub(super) fn size(bytes: u64) -> String {
    let units = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB")];
    let (factor, unit) = units.into_iter().find(|unit| bytes >= unit.0).unwrap_or((1 << 10, "KiB"));
    format!("{:.1} {unit}", bytes as f64 / factor as f64)
}

/// A number with its noun, as in `1 shard` and `2 shards`.
pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
