//! `weir remote restore` and `weir remote check`: the work on a bucket without a running broker.
//!
//! In: a node's configuration. Out: a report, and for a restore a data directory and a fenced source
//! cluster. Never: the deletion of an object, or a directory that starts before it is complete.

mod check;
mod fencing;
mod group_offsets;
mod plan;
mod report;
mod run;
mod source;
mod survey;
mod target;

pub use check::{CheckOptions, check};
pub use report::{CheckReport, Finding, Loss, RestoreReport, RestoredPartition, Severity};
pub use run::{RestoreOptions, restore};
