//! The top layer: startup, listeners, connections and shutdown.

mod acceptor;
mod binding;
mod close_reason;
mod cluster_conversion;
mod cluster_id;
mod connection;
mod controller_metrics;
mod embedded_controller;
mod handovers;
mod host_limits;
mod host_plan;
mod large_request;
mod lifecycle;
pub(crate) mod log_cleaner;
mod logins;
mod lost_tail;
mod monitor;
mod oauth_refresh;
mod pipeline;
mod reload;
mod revocation;
mod run;
mod scaling;
mod scaling_policy;
mod sizing;
mod startup_checks;
mod steering;
mod throttling;

pub use host_limits::HostResources;
pub use host_plan::HostPlan;
pub use run::{LocalFuture, Ready, run, serve};
pub use scaling::Utilization;
pub use startup_checks::check_role;
