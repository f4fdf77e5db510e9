//! The errors of a running broker's own operations, such as registration, replication and repair.
//!
//! A handler reports a client's mistake with an `ErrorCode`. A configuration error at startup is
//! only text, because the process prints it and exits.

use client::{ClientError, ErrorKind};
use model::ErrorCode;
use std::fmt;
use storage::StorageError;

/// Why an operation failed. The text of a variant is the message for the operator.
#[derive(Clone, Debug)]
pub enum BrokerError {
    /// A request failed, to another node or to a partition or coordinator of this one.
    Request(ClientError),
    /// A log directory failed.
    Storage(StorageError),
    /// A precondition does not hold at the moment.
    Unavailable(String),
    /// Data is corrupt or lost, and this operation cannot restore it.
    Corrupt(String),
    /// The settings contradict the directory or the cluster.
    Configuration(String),
    /// A description of the operation that failed, and the error that caused the failure.
    Context(String, Box<Self>),
}

impl BrokerError {
    /// Whether the operation may succeed later without a change by the operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Request(error) => error.is_retriable(),
            Self::Storage(error) => error.is_transient(),
            Self::Unavailable(_) => true,
            Self::Corrupt(_) | Self::Configuration(_) => false,
            Self::Context(_, cause) => cause.is_retriable(),
        }
    }

    /// Puts `context` and a colon before the message.
    pub(crate) fn context(self, context: impl Into<String>) -> Self {
        Self::Context(context.into(), Box::new(self))
    }
}

impl From<ClientError> for BrokerError {
    fn from(error: ClientError) -> Self {
        Self::Request(error)
    }
}

impl From<ErrorCode> for BrokerError {
    fn from(code: ErrorCode) -> Self {
        Self::Request(code.into())
    }
}

impl From<(ErrorCode, String)> for BrokerError {
    fn from((code, message): (ErrorCode, String)) -> Self {
        Self::Request(ErrorKind::Broker(code).with(message))
    }
}

impl From<StorageError> for BrokerError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<BrokerError> for String {
    fn from(error: BrokerError) -> Self {
        error.to_string()
    }
}

impl fmt::Display for BrokerError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => error.fmt(out),
            Self::Storage(error) => error.fmt(out),
            Self::Context(context, cause) => write!(out, "{context}: {cause}"),
            Self::Unavailable(message) | Self::Corrupt(message) | Self::Configuration(message) => {
                out.write_str(message)
            }
        }
    }
}

impl std::error::Error for BrokerError {}
