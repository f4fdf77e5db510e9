//! Tests of the TLS settings through in-memory handshakes, and random tests of the parsers.

mod fixtures;
mod formats;
mod parsers;
mod paths;
mod revocation;
mod services;
mod settings;
mod verification;
