//! Tests of the client and the server.

mod requests;
mod simulated;
