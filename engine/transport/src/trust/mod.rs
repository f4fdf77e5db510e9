//! Verification of a peer's certificate chain by RFC 5280, with the choices that Java makes.
//!
//! In: a truststore and a peer's chain. Out: acceptance, or a reason with a remedy. Never:
//! signature arithmetic, which belongs to aws-lc, or a network request.

pub(crate) mod certificate;
pub(crate) mod crl;
mod crl_edition;
pub(crate) mod der;
pub(crate) mod distinguished_name;
pub(crate) mod host_name;
mod name_constraints;
pub(crate) mod path;
mod policies;
pub(crate) mod rejected_peer;
pub(crate) mod rejection;
pub(crate) mod revocation;
mod signature;
pub(crate) mod time;
pub(crate) mod truststore;
pub(crate) mod usage;
pub(crate) mod verifiers;
pub(crate) mod warnings;
mod wildcard;
