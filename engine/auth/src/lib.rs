//! Who somebody is, and what they may do: proofs of passwords (SASL), and rules (ACLs).
//!
//! In: what a client says of itself, what is known of users, rules. Out: a name, yes or no. Never: sockets, disk, clock, requests.
#![forbid(unsafe_code)]

pub mod acl;
pub mod acls;
pub mod authorizer;
mod host;
pub mod jaas;
pub mod sasl_server;
pub mod scram;

/// Who asks, as rules name them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// `User:NAME`.
    pub principal: String,
    /// The address that it comes from.
    pub host: String,
}

/// Whom nobody has asked who they are.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
