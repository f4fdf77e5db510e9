//! The reasons why an HTTP exchange fails.

use std::time::Duration;
use std::{fmt, io};

/// A failed exchange. The connection cannot be used again.
#[derive(Debug)]
pub enum Error {
    /// No connection to the server with this scheme and authority could be established.
    Connect(String, ConnectError),
    /// An established connection failed.
    Io(io::Error),
    /// The peer closed the connection in the middle of a message.
    Closed,
    /// The peer's bytes are not HTTP/1.
    Malformed,
    /// The head of a message has too many bytes or headers.
    HeadTooLarge,
    /// The body exceeds this number of bytes.
    BodyTooLarge(usize),
    /// The server neither sent nor received anything for this time.
    Stalled(Duration),
}

/// The step at which the last attempt to connect failed.
#[derive(Debug)]
pub enum ConnectError {
    /// The lookup or the TCP connection failed.
    Unreachable(io::Error),
    /// The server did not complete the connection within this time.
    TimedOut(Duration),
    /// The TLS configuration or the host name is unusable.
    TlsSettings(String),
    /// The TLS handshake failed.
    Handshake(io::Error),
    /// The proxy with this authority is unreachable, or opens no tunnel for this reason.
    Proxy(String, String),
}

/// The failure of a whole request, after its retries and redirects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestFailure {
    /// The cause and its remedy.
    pub message: String,
    /// The truststore lacks the server's CA.
    pub is_untrusted: bool,
    /// The status of a final response, such as 404. A status that the request retries is not final.
    pub status: Option<u16>,
}

impl From<String> for RequestFailure {
    fn from(message: String) -> Self {
        Self { message, is_untrusted: false, status: None }
    }
}

impl From<RequestFailure> for String {
    fn from(failure: RequestFailure) -> Self {
        failure.message
    }
}

impl Error {
    /// Whether the server's certificate is not trusted.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        matches!(self, Self::Connect(_, ConnectError::Handshake(error)) if transport::is_untrusted(error))
    }
}

impl ConnectError {
    /// Whether the handshake failed as it does on a port without TLS.
    #[must_use]
    pub fn suggests_plaintext(&self) -> bool {
        let Self::Handshake(error) = self else { return false };
        let cause = transport::tls_error_of(error);
        error.kind() == io::ErrorKind::UnexpectedEof
            || matches!(cause, Some(rustls::Error::InvalidMessage(_)))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(server, cause) => write!(out, "cannot connect to {server}: {cause}"),
            Self::Io(error) => write!(out, "the connection failed: {error}"),
            Self::Closed => out.write_str("the connection closed before the response was complete"),
            Self::HeadTooLarge => out.write_str("the response has too many or too large headers"),
            Self::Malformed => out.write_str(
                "the response is not valid HTTP; check the scheme and the port of the endpoint",
            ),
            Self::BodyTooLarge(bytes) => write!(out, "the response exceeds {bytes} bytes"),
            Self::Stalled(time) => {
                write!(out, "the server made no progress for {} s", time.as_secs())
            }
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(error) => error.fmt(out),
            Self::TimedOut(time) => Error::Stalled(*time).fmt(out),
            Self::Proxy(proxy, why) => write!(out, "the HTTP proxy {proxy} failed: {why}"),
            Self::TlsSettings(why) => out.write_str(why),
            Self::Handshake(error) => write!(out, "the TLS handshake failed: {error}"),
        }
    }
}

impl std::error::Error for Error {}
