//! The names of TLS versions and cipher suites in Java and in OpenSSL.

use rustls::version::TLS13;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

pub(crate) fn version_name(version: &SupportedProtocolVersion) -> &'static str {
    if version == &TLS13 { "TLSv1.3" } else { "TLSv1.2" }
}

pub(crate) fn iana_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// Returns OpenSSL's name of a TLS 1.2 suite. OpenSSL uses the IANA names for TLS 1.3.
pub(crate) fn openssl_name(suite: &SupportedCipherSuite) -> String {
    let name = iana_name(suite);
    if suite.version() == &TLS13 {
        return name;
    }
    let name = name.replace("TLS_", "").replace("WITH_", "").replace("AES_", "AES");
    name.replace("POLY1305_SHA256", "POLY1305").replace('_', "-")
}
