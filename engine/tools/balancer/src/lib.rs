//! Plans the reassignments that balance a cluster.
//!
//! In: a [`Cluster`] with its brokers, racks, sizes and traffic. Out: a [`Plan`]. Never: I/O.
//!
//! The planner first drains brokers and sets replication factors. It then pursues these goals, in
//! order: rack spread, free space, bytes, traffic, leaders and replica counts. Each goal has a
//! penalty, and each step lowers one penalty without raising that of an earlier goal. A plan
//! therefore ends, and neither a plan nor a sequence of partial plans can return to an earlier
//! assignment. [`History`] keeps the input steady while sizes rise and fall.
#![forbid(unsafe_code)]

mod baseline;
mod cluster;
mod directories;
mod free_space;
mod goals;
mod history;
mod leveling;
mod placement;
mod plan;
mod racks;
mod repair;
#[cfg(test)]
mod tests;
mod throttle;
mod topic_shares;
mod topics;
mod trend;

pub use cluster::{
    Broker, Cluster, Directory, Mobility, Obstacle, Partition, Retention, Role, Scope, Space,
    Throttle, Tiered,
};
pub use goals::{Batch, DirectoryMove, FULL_PERCENT, Goal, TOLERANCE_PERCENT};
pub use history::History;
pub use plan::{Change, Plan, Shortfall, Usage, imbalanced_brokers, plan, usage};
pub use racks::rack_violations;
pub use throttle::Budget;
