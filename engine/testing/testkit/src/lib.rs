//! The only code with which tests and `cargo xtask` start processes or choose ports.
//!
//! In: programs and arguments. Out: processes with a known environment, and ports. Never: a
//! variable of the developer's that could point a program at a cluster, a store or a proxy.
#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods)]

mod command;
pub mod environment;
mod ports;
pub mod reference_page;
pub mod seccomp;
pub mod seeds;

pub use command::Command;
pub use ports::{free_address, free_port};
