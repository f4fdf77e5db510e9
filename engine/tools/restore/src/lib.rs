//! `weir remote restore`, `check` and `repair`: the work on a bucket without a running broker.
//!
//! In: a node's configuration. Out: a report, and for a restore a data directory and a fenced
//! source cluster. Never: the deletion of a data object, or a directory that starts before it is
//! complete.
#![forbid(unsafe_code)]

mod check;
mod cut;
mod descriptions;
mod examination;
mod fencing;
mod group_offsets;
mod liveness;
mod pinning;
mod plan;
mod repair;
mod repair_partition;
mod report;
mod run;
mod share_groups;
mod source;
mod survey;
mod target;

pub use check::{CheckOptions, check};
pub use repair::{RepairOptions, repair};
pub use report::{
    CheckReport, Finding, Loss, RepairReport, RepairStep, RestoreReport, RestoredPartition,
    Severity,
};
pub use run::{Consent, RestoreMode, RestoreOptions, restore};
