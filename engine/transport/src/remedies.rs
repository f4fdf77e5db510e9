//! Describes the errors of a client's stream, with the setting that corrects them.

use rustls::CertificateError;
use std::io;

/// The text of a stream's error, followed by its remedy if there is one.
#[must_use]
pub fn describe_error(error: &io::Error) -> String {
    let is_tls = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
    format!("{}{error}{}", if is_tls { "TLS: " } else { "" }, advice(error))
}

/// The end of the description of an untrusted certificate.
pub const TRUSTSTORE_REMEDY: &str =
    "; set ssl.truststore.location to a truststore with the issuing CA";

fn advice(error: &io::Error) -> &'static str {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => TRUSTSTORE_REMEDY,
        Some(rustls::Error::InvalidMessage(_)) => {
            "; check that the port uses TLS (security.protocol)"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            ": the broker rejected the client certificate; check ssl.keystore.location"
        }
        _ => "",
    }
}
