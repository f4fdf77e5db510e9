//! The program `weir`: its command line, the administration of a cluster, and the tools for stopped brokers' files.
//!
//! In: arguments. Out: text and an exit code. Never: what a broker does (it starts one).
#![forbid(unsafe_code)]

mod admin;
pub mod cli;
mod recovery;
mod serve;
mod tools;

/// The abbreviated commit that this program was built from, or `unknown`.
pub const COMMIT: &str = env!("WEIR_COMMIT");
/// What `--version` prints after the name of the program.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEIR_COMMIT"), ")");
