//! Authentication (SASL) and authorization (ACLs).
//!
//! In: SASL messages, credentials, ACLs. Out: a principal, or an authorization decision.
//! Never: sockets, disk, clock, requests.
#![forbid(unsafe_code)]

pub mod acl;
pub mod acls;
pub mod authorizer;
mod host;
pub mod jaas;
pub mod oauth;
pub mod sasl_server;
pub mod scram;

/// The principal and host of a client, in the form that ACLs match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// `User:NAME`.
    pub principal: String,
    /// The address that it comes from.
    pub host: String,
}

/// Whom nobody has asked who they are.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
