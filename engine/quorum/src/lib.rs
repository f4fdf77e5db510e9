//! A controller: one node of the quorum that has a cluster's metadata log.
//!
//! In: requests of other controllers, of brokers and of clients. Out: their answers, the log on the disk. Never: records of
//! topics; a decision of its own (it asks `consensus` who leads, and `controller` what is to be).
#![forbid(unsafe_code)]

mod batches;
mod bootstrap;
mod configs;
mod connections;
mod corruption;
mod describe;
mod discovery;
mod disk;
mod election_state;
mod fetches;
mod files;
mod force_recovery;
mod log;
mod node;
mod opening;
mod peers;
mod requests;
mod serve;
mod snapshots;
mod voter_changes;
mod voter_registration;
mod voters;

pub use controller::Defaults;
pub use election_state::has_log_in;
pub use force_recovery::Survivor;
pub use node::{Handle, Settings, Tell};
pub use serve::run;
