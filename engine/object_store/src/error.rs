//! The error of an operation on the object store.

use crate::config::CA_FILE;
use http::ConnectError;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use std::fmt;

/// What a caller can conclude from a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The bucket exists and the object does not.
    NotFound,
    /// The condition of a swap did not hold, or another write raced with it.
    Conflict,
    /// The store rejects the request until the operator corrects credentials, settings or clocks.
    Denied,
    /// The store is unreachable, overloaded, or responded incorrectly.
    Unavailable,
    /// The store has no atomic conditional writes.
    Unsupported,
}

/// A failed operation. It displays as one clause that names the key and holds no secret.
#[derive(Clone, Debug)]
pub struct StoreError {
    /// What the caller can conclude.
    pub kind: ErrorKind,
    /// The bucket or the directory does not exist.
    pub is_location_missing: bool,
    /// The object that `Bucket::set_anchor` has named does not exist.
    pub is_anchor_missing: bool,
    /// What the operator should do about an error of the store or of a credential service.
    pub remedy: Option<String>,
    message: String,
}

impl StoreError {
    pub(crate) fn without_anchor(key: &str) -> Self {
        let message = format!("{key} is missing, so the store was emptied or is not mounted");
        Self {
            kind: ErrorKind::Denied,
            is_location_missing: false,
            is_anchor_missing: true,
            remedy: None,
            message,
        }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for StoreError {}

/// The cause of a failed attempt, without the key.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) kind: ErrorKind,
    pub(crate) reason: String,
    /// Whether an immediate second attempt may succeed.
    pub(crate) is_transient: bool,
    /// The HTTP status with which the store rejected the request.
    pub(crate) status: Option<u16>,
    /// Whether the store has responded that it is overloaded or has a fault of its own.
    pub(crate) is_passing: bool,
    pub(crate) is_location_missing: bool,
    pub(crate) remedy: Option<String>,
}

impl Failure {
    pub(crate) fn lasting(kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self {
            kind,
            reason: reason.into(),
            is_transient: false,
            status: None,
            is_passing: false,
            is_location_missing: false,
            remedy: None,
        }
    }

    pub(crate) fn transient(reason: impl Into<String>) -> Self {
        Self { is_transient: true, ..Self::lasting(ErrorKind::Unavailable, reason) }
    }

    pub(crate) fn not_found() -> Self {
        Self::lasting(ErrorKind::NotFound, "the object does not exist")
    }

    pub(crate) fn conflict() -> Self {
        Self::lasting(ErrorKind::Conflict, "another write has changed the object")
    }

    pub(crate) fn too_short() -> Self {
        Self::lasting(ErrorKind::Unavailable, "the object ends before the requested range does")
    }

    pub(crate) fn during(self, verb: &str, key: &str) -> StoreError {
        let Self { kind, is_location_missing, remedy, .. } = self;
        StoreError {
            kind,
            is_location_missing,
            is_anchor_missing: false,
            remedy,
            message: format!("cannot {verb} {key:?}: {}", self.reason),
        }
    }
}

impl From<http::Error> for Failure {
    fn from(error: http::Error) -> Self {
        if let http::Error::Connect(server, cause) = &error
            && let Some(explanation) = explain_handshake(cause)
        {
            return Self::transient(format!("cannot connect to {server}: {explanation}"));
        }
        Self::transient(error.to_string())
    }
}

fn explain_handshake(failure: &ConnectError) -> Option<String> {
    let ConnectError::Handshake(error) = failure else { return None };
    let cause = transport::tls_error_of(error);
    if let Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) = cause {
        return Some(format!(
            "the server's certificate is not trusted; set {CA_FILE} to the certificate of its CA"
        ));
    }
    failure.suggests_plaintext().then(|| {
        "the TLS handshake failed; check whether the endpoint needs http:// instead".to_owned()
    })
}
