//! Describes the errors of a client's stream, with the setting that corrects them.

use rustls::CertificateError;
use std::io;

/// The text of a stream's error, followed by its remedy if there is one.
#[must_use]
pub fn describe_error(error: &io::Error) -> String {
    let is_tls = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
    format!("{}{error}{}", if is_tls { "TLS: " } else { "" }, advice(error))
}

/// The advice that is appended to the error message about an untrusted certificate.
pub const TRUSTSTORE_REMEDY: &str =
    "; set ssl.truststore.location to a truststore with the issuing CA";

fn tls_error_of(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether a handshake failed because the truststore lacks the peer's CA.
#[must_use]
pub fn is_untrusted(error: &io::Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        tls_error_of(error),
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature))
    )
}

fn advice(error: &io::Error) -> &'static str {
    match tls_error_of(error) {
        _ if is_untrusted(error) => TRUSTSTORE_REMEDY,
        Some(rustls::Error::InvalidMessage(_)) => {
            "; check that the port uses TLS (security.protocol)"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            ": the broker rejected the client certificate; check ssl.keystore.location"
        }
        _ => "",
    }
}
