//! Handshake errors that say what is wrong with a certificate and how to fix it.

use rustls::{CertificateError, Error, OtherError};
use std::io;
use std::sync::Arc;

/// The command that signs an existing certificate again. Append `copy` or `none` for its extensions.
pub(super) const REISSUE: &str = "openssl x509 -x509toreq -in OLD.crt -key OLD.key -copy_extensions copy | \
    openssl x509 -req -CA CA.crt -CAkey CA.key -days 365 -out NEW.crt -copy_extensions";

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

/// Converts an error of webpki. Errors that have a TLS alert of their own keep their type.
pub(super) fn explain(error: webpki::Error) -> Error {
    use webpki::Error as Pki;
    match error {
        Pki::UnknownIssuer => CertificateError::UnknownIssuer.into(),
        Pki::InvalidSignatureForPublicKey => CertificateError::BadSignature.into(),
        Pki::CertRevoked => CertificateError::Revoked.into(),
        Pki::InvalidCertValidity => CertificateError::Expired.into(),
        Pki::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }.into()
        }
        Pki::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }.into()
        }
        other => rejected(reason(&other)),
    }
}

pub(super) fn unsupported_signature() -> String {
    format!(
        "a certificate is signed with an unsupported algorithm, such as SHA-1 or MD5; reissue it: {REISSUE} copy"
    )
}

pub(super) fn issuer_is_no_ca() -> String {
    format!(
        "an issuer in the chain is not a version 3 CA certificate that may sign; if it should be, reissue it: \
         {REISSUE} none -extfile <(echo basicConstraints=critical,CA:TRUE)"
    )
}

pub(super) fn wrong_key_usage() -> String {
    format!(
        "the key usage of the certificate does not permit this side of a TLS connection; reissue it: {REISSUE} copy \
         -extfile <(echo keyUsage=digitalSignature; echo extendedKeyUsage=serverAuth,clientAuth)"
    )
}

pub(super) fn reason(error: &webpki::Error) -> String {
    use webpki::Error as Pki;
    match error {
        Pki::UnsupportedSignatureAlgorithmContext(_)
        | Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => unsupported_signature(),
        Pki::UnsupportedCertVersion | Pki::EndEntityUsedAsCa => issuer_is_no_ca(),
        Pki::RequiredEkuNotFoundContext(_) | Pki::CaUsedAsEndEntity => wrong_key_usage(),
        Pki::UnknownRevocationStatus | Pki::CrlExpired { .. } => {
            "ssl.crl.location has no current CRL of the certificate's issuer; create one: \
             openssl ca -gencrl -out NEW.crl"
                .to_owned()
        }
        Pki::UnsupportedCriticalExtension => format!(
            "a certificate has an unsupported critical extension; reissue it: {REISSUE} none \
             -extfile <(echo subjectAltName=DNS:HOST)"
        ),
        other => format!(
            "the certificate chain is invalid ({other}); examine it: openssl verify -CAfile CA.crt -untrusted CHAIN.crt CHAIN.crt"
        ),
    }
}

/// Explains a failed handshake signature. The cryptographic library reports a short key that way.
pub(super) fn explain_handshake_signature(error: Error) -> Error {
    match error {
        Error::InvalidCertificate(CertificateError::BadSignature) => rejected(
            "the peer's key does not match its certificate, or is an RSA key of fewer than 2048 bits; create a \
             new key and have it signed: openssl req -new -newkey rsa:2048 -keyout NEW.key -out NEW.csr".to_owned(),
        ),
        other => other,
    }
}
