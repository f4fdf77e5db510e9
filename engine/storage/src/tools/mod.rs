//! Offline inspection and repair of log directories.
//!
//! In: a path. Out: a report, repaired files. Never: a running broker.

mod gap;
pub mod inspect;
mod plan;
pub mod repair;
mod rewrite;
