//! The credentials, signatures and errors of AWS, which the object store and the clients of Amazon
//! MSK share.
//!
//! In: the `AWS_*` variables, profiles, and the parts of a request. Out: access keys and signatures.
//! Never: a secret in an error message.
#![forbid(unsafe_code)]

mod default_chain;
pub mod endpoint;
mod host;
pub mod retry;
mod role;
mod service_error;
pub mod signing;
pub mod source;
pub mod xml;

pub use default_chain::find_access_key;
pub use host::{IssueError, Issued};
pub use service_error::ServiceError;
