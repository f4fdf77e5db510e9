//! Handlers for API versions, features, log directories and the controller quorum.

pub(crate) mod add_raft_voter;
pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
pub(crate) mod describe_cluster;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_quorum;
pub(crate) mod remove_raft_voter;
