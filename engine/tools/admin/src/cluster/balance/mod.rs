//! The `weir cluster balance` command: it observes the cluster, has the `balancer` crate plan, and
//! shows or runs the plan. `watch` does the same continuously.

mod absences;
mod directory_moves;
mod exclusions;
mod execution;
mod flags;
mod heartbeat;
mod lease;
mod limits;
mod moves;
pub(super) mod observation;
mod once;
mod partition_move;
mod planner_input;
mod report;
mod shortfalls;
mod status;
mod throttles;
mod topic_settings;
pub(crate) mod watch;

pub(crate) use flags::{Balance, Factor};
pub(super) use once::{plan_for_brokers, run};
