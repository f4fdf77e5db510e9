//! The flags of `weir cluster balance`.

use super::exclusions::Exclusions;
use crate::confirm::Confirmation;
use crate::units;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub(crate) struct Balance {
    /// Brokers to drain of all replicas, for decommissioning; cordoned brokers are always drained
    #[arg(long, value_delimiter = ',', value_name = "ID[,...]")]
    pub(super) without: Vec<i32>,
    #[command(flatten)]
    pub(super) factor: Factor,
    #[command(flatten)]
    pub(super) exclusions: Exclusions,
    /// List the running moves between brokers and between log directories, with their progress and
    /// what keeps them from finishing
    #[arg(long, conflicts_with_all = ["without", "replication_factor", "lower_internal", "exclude_topics", "execute", "throttle", "watch", "interval", "replace_after", "heartbeat_file"])]
    pub(super) status: bool,
    /// Run the reassignment and wait for it; without this flag or --watch the command is a dry run
    #[arg(long)]
    pub(super) execute: bool,
    /// Limit reassignment traffic from and to each broker to this rate, such as 50MB
    #[arg(long, value_name = "BYTES/S", value_parser = units::rate)]
    pub(super) throttle: Option<u64>,
    /// Keep the cluster balanced until stopped: fill new brokers, drain cordoned ones and replace
    /// lost ones; the default throttle is then 50MB above the traffic of the moving partitions
    #[arg(long, conflicts_with = "replication_factor")]
    pub(crate) watch: bool,
    /// With --watch, the time between two checks of a balanced cluster (default: 15s)
    #[arg(long, requires = "watch", value_name = "DURATION", value_parser = units::timeout)]
    pub(super) interval: Option<Duration>,
    /// With --watch, replace the replicas of a broker that has been fenced for this time (default:
    /// 30m)
    #[arg(long, requires = "watch", value_name = "DURATION", value_parser = units::timeout)]
    pub(super) replace_after: Option<Duration>,
    /// With --watch, rewrite this file at least every 30s while the watcher reaches the cluster and
    /// is denied no request, so that a probe can check its age
    #[arg(long, requires = "watch", value_name = "PATH")]
    pub(super) heartbeat_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
}

/// The flags that change replication factors.
#[derive(Args, Clone, Copy)]
pub(crate) struct Factor {
    /// New replication factor (default: unchanged)
    #[arg(long)]
    pub(super) replication_factor: Option<usize>,
    /// Let --replication-factor also lower that of internal topics, such as __consumer_offsets
    #[arg(long, requires = "replication_factor")]
    pub(super) lower_internal: bool,
}
