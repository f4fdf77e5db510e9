//! Plaintext and TLS connections, and the authentication of their peers.
//!
//! In: sockets, Kafka's `ssl.*` and `sasl.*` properties. Out: streams and principals. Never: the
//! meaning of requests after authentication.
#![forbid(unsafe_code)]

pub mod authenticator;
mod cipher_suites;
mod clients;
mod encrypted;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod identity;
mod jvm_options;
pub mod listener_security;
mod mapping_rules;
pub mod names;
mod peer_certificate;
mod protocol;
pub mod rehearsal;
mod reload;
mod remedies;
mod ssl_settings;
mod stores;
mod stream;
mod suite_names;
#[cfg(test)]
mod tests;
pub mod tls;
mod tls_files;
pub mod token_validator;
mod trust;

pub use clients::{BrokerTls, REGISTRY_PREFIX, Service, ServiceTls};
pub use error::AdmissionError;
pub use peer_certificate::PeerCertificate;
pub use protocol::Protocol;
pub use remedies::{TRUSTSTORE_REMEDY, describe_error, is_untrusted, tls_error_of};
pub use stream::{PackedStream, Stream};
pub use tls_files::{TlsFiles, report_warnings_to, warn};
pub use trust::rejected_peer::CertificateName;
pub use trust::revocation::CrlStatus;
