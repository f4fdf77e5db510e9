//! The error of a request to a broker or a controller.

use model::ErrorCode;
use std::fmt;

/// The cause of a [`ClientError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The name lookup or the connection failed, or an open connection broke.
    Network,
    /// The broker closed the connection.
    Closed,
    /// No response arrived in time.
    TimedOut,
    /// One side rejected the TLS handshake, or only one side uses TLS.
    Tls,
    /// The client has no usable credential, or the SASL exchange is invalid.
    Credentials,
    /// The two sides have no version of the API in common.
    UnsupportedVersion,
    /// The response or its records cannot be decoded.
    Malformed,
    /// No broker is ready for the request at the moment, as during a leader election.
    Unavailable,
    /// The broker limits the rate of new connections, and has rejected this one.
    ConnectionRate,
    /// The address belongs to another cluster, or to a node with another role.
    WrongNode,
    /// The caller named an invalid address or partition, or passed unacceptable records.
    InvalidInput,
    /// The response has this error code.
    Broker(ErrorCode),
}

impl ErrorKind {
    /// An error of this kind with a message for the user.
    pub fn with(self, message: impl Into<String>) -> ClientError {
        ClientError { kind: self, message: message.into() }
    }
}

/// A failed request. Code decides by its kind, and only users read its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError {
    kind: ErrorKind,
    message: String,
}

impl ClientError {
    /// The cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The error code, if the broker responded with one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self.kind {
            ErrorKind::Broker(code) => Some(code),
            _ => None,
        }
    }

    /// Whether the same request may succeed later without a change by the operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        use ErrorKind::{Broker, Closed, ConnectionRate, Network, TimedOut, Unavailable};
        match self.kind {
            Broker(code) => code.is_retriable(),
            kind => matches!(kind, Network | Closed | TimedOut | Unavailable | ConnectionRate),
        }
    }

    /// Puts `context` and a colon before the message.
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Self {
        self.kind.with(format!("{context}: {self}"))
    }

    /// Appends text to the message.
    #[must_use]
    pub fn followed_by(self, text: &str) -> Self {
        self.kind.with(self.message + text)
    }
}

impl From<ErrorCode> for ClientError {
    fn from(code: ErrorCode) -> Self {
        ErrorKind::Broker(code).with(code.name())
    }
}

impl From<std::io::Error> for ClientError {
    /// Classifies the error of a stream, and adds the setting that corrects a TLS error.
    fn from(error: std::io::Error) -> Self {
        let is_tls = error.kind() == std::io::ErrorKind::InvalidData;
        let kind = if is_tls { ErrorKind::Tls } else { ErrorKind::Network };
        kind.with(transport::describe_error(&error))
    }
}

impl From<ClientError> for String {
    fn from(error: ClientError) -> Self {
        error.message
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl std::error::Error for ClientError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_changes_the_message_but_not_whether_the_error_is_retriable() {
        let moved = ClientError::from(ErrorCode::NotCoordinator).context("broker 1");
        assert!(moved.is_retriable() && moved.to_string() == "broker 1: NOT_COORDINATOR");
        let denied = ClientError::from(ErrorCode::GroupAuthorizationFailed).followed_by("; retry");
        assert!(!denied.is_retriable());
    }
}
