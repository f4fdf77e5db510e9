//! The reasons for which a listener does not admit a connection.

use crate::trust::rejected_peer::CertificateName;
use std::fmt;

/// A failed TLS handshake, or a violation of the SASL protocol. It ends the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionError {
    /// The peer closed the connection during the TLS handshake, as a TCP health check or a port
    /// scanner does.
    Closed,
    /// The handshake did not complete within this number of seconds.
    TimedOut(u64),
    /// The handshake failed for this reason.
    Handshake(String),
    /// The peer's certificate is rejected, or yields no principal, for this reason.
    Certificate(String, Option<CertificateName>),
    /// A SASL request cannot be decoded.
    Malformed(wire::WireError),
    /// The client sent an ordinary request before it authenticated.
    NotAuthenticated,
    /// The client repeated ApiVersions before it authenticated.
    RepeatedApiVersions,
    /// The client sent another request after its token was rejected.
    TokenRejected,
    /// The SASL session ended without a re-authentication.
    SessionExpired,
}

impl AdmissionError {
    /// Whether a new connection may succeed with the same settings and credentials.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Closed | Self::TimedOut(_) | Self::SessionExpired)
    }
}

impl fmt::Display for AdmissionError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::TimedOut(seconds) => {
                return write!(out, "the TLS handshake timed out after {seconds} s");
            }
            Self::Handshake(why) => return write!(out, "the TLS handshake failed: {why}"),
            Self::Malformed(error) => return error.fmt(out),
            Self::Certificate(why, _) => why,
            Self::Closed => "the peer closed the connection during the handshake",
            Self::NotAuthenticated => "the client sent a request before it authenticated",
            Self::RepeatedApiVersions => "the client repeated ApiVersions before it authenticated",
            Self::TokenRejected => "the client sent a request after its token was rejected",
            Self::SessionExpired => {
                "the SASL session expired, and the client did not re-authenticate"
            }
        })
    }
}

impl std::error::Error for AdmissionError {}
