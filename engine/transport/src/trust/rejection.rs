//! Handshake errors that say what is wrong with a certificate and how to fix it.

use super::time::{date, now};
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error, OtherError};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

/// The command that signs an existing certificate again. Append `copy` or `none` for its
/// extensions.
pub(super) const REISSUE: &str = "openssl x509 -x509toreq -in OLD.crt -key OLD.key -copy_extensions copy | \
    openssl x509 -req -CA CA.crt -CAkey CA.key -days 365 -out NEW.crt -copy_extensions";
const EXAMINE: &str = "examine it: openssl verify -CAfile CA.crt -untrusted CHAIN.crt CHAIN.crt";
/// The error message for a handshake signature that does not verify. It also mentions short RSA
/// keys, because the cryptographic library reports a short key as a wrong signature.
pub(super) const WRONG_KEY: &str = "the peer's key does not match its certificate, or is an RSA key \
    of fewer than 2048 bits; create a new key and have it signed: \
    openssl req -new -newkey rsa:2048 -keyout NEW.key -out NEW.csr";

/// Why a chain is not accepted. Times are in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Malformed,
    UnknownIssuer,
    BadSignature,
    UnsupportedSignature,
    Expired(u64),
    NotValidYet(u64),
    IssuerIsNoCa,
    PathLength,
    KeyUsage,
    CriticalExtension,
    NameConstraints,
    Policy,
    TooComplex,
    Revoked,
    /// There is no current CRL from a certificate's issuer. The value is the time at which the
    /// issuer's newest CRL expired, if that is the cause.
    NoCurrentCrl(Option<u64>),
}

impl fmt::Display for Rejection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match *self {
            Self::Malformed => "a certificate is malformed",
            Self::UnknownIssuer => "no CA of the truststore has issued the chain",
            Self::BadSignature => "a certificate has an invalid signature",
            Self::Expired(_) => "a certificate has expired",
            Self::NotValidYet(_) => "a certificate is not valid yet",
            Self::PathLength => "the chain exceeds the path length constraint of a CA",
            Self::NameConstraints => "a name is outside the name constraints of a CA",
            Self::Policy => "the chain violates the certificate policy constraints of a CA",
            Self::TooComplex => "the chain has too many certificates or names",
            Self::Revoked => return out.write_str("a CRL revokes a certificate of the chain"),
            Self::UnsupportedSignature => {
                let cause = "a certificate is signed with an unsupported algorithm";
                return write!(out, "{cause}, such as SHA-1 or MD5; reissue it: {REISSUE} copy");
            }
            Self::IssuerIsNoCa => {
                return write!(
                    out,
                    "an issuer in the chain is not a version 3 CA certificate that may sign; if it \
                     should be, reissue it: {REISSUE} none -extfile <(echo \
                     basicConstraints=critical,CA:TRUE)"
                );
            }
            Self::KeyUsage => {
                return write!(
                    out,
                    "the key usage of the certificate does not permit this side of a TLS \
                     connection; reissue it: {REISSUE} copy -extfile <(echo \
                     keyUsage=digitalSignature; echo extendedKeyUsage=serverAuth,clientAuth)"
                );
            }
            Self::CriticalExtension => {
                return write!(
                    out,
                    "a certificate has an unsupported critical extension; reissue it: {REISSUE} \
                     none -extfile <(echo subjectAltName=DNS:HOST)"
                );
            }
            Self::NoCurrentCrl(expiry) => {
                let expiry = expiry.map(|at| format!(", because it expired at {}", date(at)));
                return write!(
                    out,
                    "ssl.crl.location has no current CRL of the certificate's issuer{}; create \
                     one: openssl ca -gencrl -out NEW.crl",
                    expiry.unwrap_or_default()
                );
            }
        };
        write!(out, "{cause}; {EXAMINE}")
    }
}

impl From<Rejection> for Error {
    /// Converts the reason for rejecting a certificate chain to a rustls error. A reason that has
    /// its own TLS alert becomes the matching `CertificateError`, and any other becomes a text.
    fn from(rejection: Rejection) -> Self {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        Self::from(match rejection {
            Rejection::UnknownIssuer => CertificateError::UnknownIssuer,
            Rejection::BadSignature => CertificateError::BadSignature,
            Rejection::Revoked => CertificateError::Revoked,
            Rejection::Expired(end) => {
                CertificateError::ExpiredContext { time: at(now()), not_after: at(end) }
            }
            Rejection::NotValidYet(start) => {
                CertificateError::NotValidYetContext { time: at(now()), not_before: at(start) }
            }
            other => return rejected(other.to_string()),
        })
    }
}

pub(super) fn rejected(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(reason)))).into()
}

/// Converts a TLS error. rustls would print the reason of a rejection in debug notation.
pub(crate) fn to_io_error(error: Error) -> io::Error {
    match error {
        Error::InvalidCertificate(CertificateError::Other(reason)) => io::Error::new(
            io::ErrorKind::InvalidData,
            format!("invalid peer certificate: {reason}"),
        ),
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
