//! The `weir cluster balance` command: it observes the cluster, has the `balancer` crate plan, and
//! shows or runs the plan. `watch` does the same continuously.

mod absences;
mod flags;
mod heartbeat;
pub(super) mod history;
mod lease;
mod moves;
pub(super) mod observation;
mod once;
mod partition_move;
mod report;
mod throttles;
pub(crate) mod watch;

pub(crate) use flags::{Balance, Factor};
pub(super) use once::{plan_for_brokers, run};
