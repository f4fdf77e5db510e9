//! The `weir` program: its command line, `serve`, `doctor` and the offline tools.
//!
//! In: arguments. Out: text and an exit code. Never: broker logic.
#![forbid(unsafe_code)]

pub mod cli;
mod doctor;
pub mod man;
mod node_label;
mod readiness;
mod recovery;
mod remote;
mod serve;
mod tools;

/// The abbreviated commit that this program was built from, or `unknown`.
pub const COMMIT: &str = env!("WEIR_COMMIT");
/// What `--version` prints after the name of the program.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEIR_COMMIT"), ")");
