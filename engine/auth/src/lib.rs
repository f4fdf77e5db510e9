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
    /// The client's IP address.
    pub host: String,
}

/// The principal of an unauthenticated client.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
