//! Plans the reassignments that balance a cluster.
//!
//! In: a [`Cluster`] with its brokers, racks, sizes and traffic. Out: a [`Plan`]. Never: I/O.
//!
//! The planner first drains brokers and sets replication factors. It then pursues these goals, in
//! order: rack spread, free space, bytes, traffic, leaders and replica counts. Each goal has a
//! penalty, and each step lowers one penalty without raising that of an earlier goal. A plan
//! therefore ends, and neither a plan nor a sequence of partial plans can return to an earlier
//! assignment.
#![forbid(unsafe_code)]

mod cluster;
mod goals;
mod leveling;
mod placement;
mod plan;
mod racks;
mod repair;
#[cfg(test)]
mod tests;
mod topics;

pub use cluster::{Broker, Cluster, Mobility, Partition, Role, Space};
pub use goals::{Batch, FULL_PERCENT, Goal, TOLERANCE_PERCENT};
pub use plan::{Change, Plan, Shortfall, Usage, imbalanced_brokers, plan, usage};
pub use racks::rack_violations;
