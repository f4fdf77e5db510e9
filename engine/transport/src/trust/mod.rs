//! Verification of a peer's certificate, by Java's rules where they differ from the web's.
//!
//! In: a truststore and a peer's chain. Out: acceptance, or a reason with a remedy. Never: path
//! building or signature arithmetic, which belong to webpki.

pub(crate) mod certificate;
mod host_name;
mod leaf;
pub(crate) mod rejection;
pub(crate) mod truststore;
pub(crate) mod verifiers;
pub(crate) mod warnings;
