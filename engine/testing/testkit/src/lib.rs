//! The only code with which tests and `cargo xtask` start processes, choose ports and wait.
//!
//! In: programs and arguments. Out: brokers, clusters and other processes with a known
//! environment. Never: a dependency on an engine crate, or a variable of the developer's that could
//! point a program at a cluster, a store or a proxy.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod broker;
mod cluster;
mod command;
pub mod environment;
mod polling;
mod ports;
mod process;
pub mod reference_page;
mod sample_load;
pub mod seccomp;
pub mod seeds;
mod temp_dir;

pub use broker::{Broker, StartError};
pub use cluster::Cluster;
pub use command::Command;
pub use polling::{HANG_TIMEOUT, Observation, eventually, try_eventually};
pub use ports::{free_address, free_port};
pub use process::Process;
pub use sample_load::SampleLoad;
pub use temp_dir::{temp_dir, temp_dir_in};
pub use tempfile::TempDir;

/// The start of the panic message of [`unavailable`].
pub const UNAVAILABLE: &str = "this machine cannot run the test";

/// Ends a test that lacks a tool or a privilege, so that it is never reported as passed.
///
/// `cargo xtask check` recognizes the printed line, and reports the test as ignored.
///
/// # Panics
/// Always.
#[track_caller]
pub fn unavailable(reason: impl std::fmt::Display) -> ! {
    println!("skipped: {reason}");
    panic!("{UNAVAILABLE}: {reason}");
}
