//! Offline inspection and repair of log directories.
//!
//! In: a path. Out: a report, repaired files. Never: a running broker.

pub mod inspect;
pub mod repair;
mod segment_check;
