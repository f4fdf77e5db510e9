//! The server side of SASL OAUTHBEARER (RFC 7628) with signed JSON Web Tokens.
//!
//! In: a client's message, a key set and the time. Out: a subject and an expiry, or a reason.
//! Never: an unsigned token accepted, or text of an unverified token in a reason.

mod initial_response;
mod key_set;
#[cfg(test)]
mod tests;
mod validator;

pub use initial_response::InitialResponse;
pub use key_set::{KEY_SET_BYTES_MAX, KeySet, KeySetError};
pub use validator::{Rejection, TokenRules, ValidToken, is_key_missing, unverified_expiry_ms};
