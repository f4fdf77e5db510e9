//! The errors of a controller.

use client::ClientError;
use model::ErrorCode;
use std::fmt;

/// Why an operation of the controller failed. The text of a variant is the message for the
/// operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumError {
    /// A request to another controller failed.
    Peer(ClientError),
    /// The leader has changed, no leader is known, or this controller is stopping.
    Interrupted(String),
    /// A file operation failed.
    Disk {
        /// The path, the operation and the system's error.
        message: String,
        /// The disk was full, or too many files were open.
        is_transient: bool,
    },
    /// The metadata log, a snapshot or the election state is invalid.
    Corrupt(String),
    /// The settings contradict the directory or the other controllers.
    Configuration(String),
}

impl QuorumError {
    /// Whether the operation may succeed later without a change by the operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_retriable(),
            Self::Interrupted(_) => true,
            Self::Disk { is_transient, .. } => *is_transient,
            Self::Corrupt(_) | Self::Configuration(_) => false,
        }
    }

    /// The same error at a point from which the operation cannot be repeated.
    pub(crate) fn into_fatal(self) -> Self {
        Self::Disk { message: self.to_string(), is_transient: false }
    }

    pub(crate) fn leader_changed() -> Self {
        Self::Interrupted("the quorum leader changed".to_owned())
    }
}

/// The failure of an operation on a file.
pub(crate) fn file_error(
    path: &std::path::Path,
    operation: &str,
    error: &std::io::Error,
) -> QuorumError {
    let message = format!("{}: {operation} failed: {error}", path.display());
    QuorumError::Disk { message, is_transient: runtime::fs::is_transient(error) }
}

impl From<ClientError> for QuorumError {
    fn from(error: ClientError) -> Self {
        Self::Peer(error)
    }
}

impl From<ErrorCode> for QuorumError {
    fn from(code: ErrorCode) -> Self {
        Self::Peer(code.into())
    }
}

impl From<QuorumError> for String {
    fn from(error: QuorumError) -> Self {
        error.to_string()
    }
}

impl fmt::Display for QuorumError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(error) => error.fmt(out),
            Self::Disk { message, .. }
            | Self::Interrupted(message)
            | Self::Corrupt(message)
            | Self::Configuration(message) => out.write_str(message),
        }
    }
}

impl std::error::Error for QuorumError {}
