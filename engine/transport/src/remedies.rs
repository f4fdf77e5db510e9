//! Describes the errors of a client's stream, with the setting that corrects them.

use crate::trust::rejected_peer::RejectedPeer;
use rustls::CertificateError;
use std::io;

/// The text of a stream's error, followed by its remedy if there is one.
#[must_use]
pub fn describe_error(error: &io::Error) -> String {
    let prefix = if tls_error_of(error).is_some() { "TLS: " } else { "" };
    let name = RejectedPeer::of(error).map(|RejectedPeer { name, .. }| {
        format!(" (subject {:?}, issuer {:?}, serial {})", name.subject, name.issuer, name.serial)
    });
    format!("{prefix}{error}{}{}", name.unwrap_or_default(), advice(error))
}

/// The advice that is appended to the error message about an untrusted certificate.
pub const TRUSTSTORE_REMEDY: &str =
    "; set ssl.truststore.location to a truststore with the issuing CA";

/// The TLS error that caused a stream's error, if there is one.
#[must_use]
pub fn tls_error_of(error: &io::Error) -> Option<&rustls::Error> {
    RejectedPeer::of(error).map_or(error, |rejected| &rejected.cause).get_ref()?.downcast_ref()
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
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure)) => {
            "; check ssl.cipher.suites, and whether the server needs ssl.keystore.location"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            ": the broker rejected the client certificate; check ssl.keystore.location"
        }
        _ => "",
    }
}
