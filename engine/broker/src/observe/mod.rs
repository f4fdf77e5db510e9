//! What operators see: the log, metrics, times of stages.
//!
//! In: counts. Out: lines, pages. Never: decisions.

pub(crate) mod cluster_counts;
pub(crate) mod dead_letter_counts;
pub mod logging;
pub(crate) mod request_counts;
pub(crate) mod shadow_counts;
pub(crate) mod stages;
