//! Carries the name of a rejected certificate from the verifier to the handshake's error.
//!
//! rustls discards a certificate that fails verification, and an error with data of our own would
//! lose its specific TLS alert. The verifier runs inside the call that returns the error, so a
//! thread-local value connects the two.

use super::certificate::Certificate;
use super::rejection::to_io_error;
use std::cell::Cell;
use std::{fmt, io};

/// The identity that a certificate claims. Nothing about it has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateName {
    /// The subject in the form of RFC 2253.
    pub subject: String,
    /// The issuer in the same form.
    pub issuer: String,
    /// The serial number in hexadecimal, as OpenSSL prints it.
    pub serial: String,
}

impl CertificateName {
    pub(crate) fn of(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::parse(der)?;
        let unsigned = certificate.serial.strip_prefix(&[0]).filter(|rest| !rest.is_empty());
        let serial = unsigned.unwrap_or(&certificate.serial).iter();
        Some(Self {
            subject: certificate.subject.formatted().unwrap_or_default(),
            issuer: certificate.issuer.formatted().unwrap_or_default(),
            serial: serial.map(|byte| format!("{byte:02X}")).collect(),
        })
    }
}

/// The error of a handshake in which this side rejected the peer's certificate.
#[derive(Debug)]
pub(crate) struct RejectedPeer {
    pub(crate) cause: io::Error,
    pub(crate) name: CertificateName,
}

impl RejectedPeer {
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl fmt::Display for RejectedPeer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(out)
    }
}

impl std::error::Error for RejectedPeer {}

thread_local! {
    static REJECTED: Cell<Option<CertificateName>> = const { Cell::new(None) };
}

/// Remembers the certificate that the current handshake is about to reject.
pub(super) fn remember(der: &[u8]) {
    REJECTED.set(CertificateName::of(der));
}

/// Converts the error that rustls has just returned, and adds the rejected certificate.
pub(crate) fn named(error: rustls::Error) -> io::Error {
    let cause = to_io_error(error);
    match REJECTED.take() {
        Some(name) => io::Error::new(cause.kind(), RejectedPeer { cause, name }),
        None => cause,
    }
}
