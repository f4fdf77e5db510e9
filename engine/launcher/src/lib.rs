//! What `weir` and loadgen share of a program: `weir serve`, usage errors, man pages, the version
//! and the entry in the process list.
//!
//! In: arguments. Out: a running broker and an exit code. Never: broker logic, or a crate of
//! `engine/tools`.
#![forbid(unsafe_code)]

pub mod man;
pub mod process_list;
mod readiness;
pub mod serve;
pub mod usage;

/// The abbreviated commit that this program was built from, or `unknown`.
pub const COMMIT: &str = env!("WEIR_COMMIT");
/// What `--version` prints after the name of the program.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEIR_COMMIT"), ")");
