//! A few seeds of each simulation of whole brokers; `cargo xtask sim` runs more.

mod bucket;
mod cluster;
mod quorum;
mod replicated;
mod tiered;
mod upgrade;
