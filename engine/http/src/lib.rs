//! The only HTTP/1.1 client and server of Weir and loadgen.
//!
//! In: URLs, requests and listeners. Out: responses. Never: a secret in an error, or a
//! socket or lookup that does not come from `runtime`.
//!
//! `client` keeps connections to one server and streams bodies. [`HttpRequest`] adds redirects and
//! retries for small documents. `server` serves one request on each connection.
#![forbid(unsafe_code)]

pub mod client;
mod error;
pub mod incoming;
pub mod proxy;
mod request;
pub mod server;
#[cfg(test)]
mod tests;
mod url;

pub use error::{ConnectError, Error, RequestFailure};
pub use request::{HttpRequest, http_get};
pub use transport::ServiceTls;
pub use url::{Url, basic, percent_encoded};
