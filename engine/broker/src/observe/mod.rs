//! What operators see: the log, metrics, times of stages.
//!
//! In: counts. Out: lines, pages. Never: decisions.

pub(crate) mod cluster_counts;
pub(crate) mod dead_letter_counts;
mod group_metrics;
pub mod logging;
pub(crate) mod metrics_server;
pub(crate) mod request_counts;
pub(crate) mod shadow_counts;
pub(crate) mod stages;
