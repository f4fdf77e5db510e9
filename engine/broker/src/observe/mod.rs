//! Metrics and the audit log. This is the lowest module, so that every other module can report to
//! it.

pub(crate) mod api_counts;
pub(crate) mod audit;
pub(crate) mod cluster_counts;
pub(crate) mod dead_letter_counts;
pub mod metrics;
pub(crate) mod partition_log;
pub(crate) mod request_counts;
pub(crate) mod scaling_counts;
pub(crate) mod scrub_status;
pub(crate) mod security_counts;
pub(crate) mod shadow_counts;
pub(crate) mod stages;
pub(crate) mod topic_traffic;
