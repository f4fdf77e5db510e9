//! A KRaft controller node: the disk, network and timers around the metadata log.
//!
//! In: requests from controllers, brokers and clients. Out: responses, and the log on disk.
//! Never: topic data, or decisions (`raft` elects the leader, and `controller` decides metadata
//! changes).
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
mod error;
mod fetches;
mod files;
mod force_recovery;
mod log;
mod node;
mod node_probe;
mod opening;
mod peers;
mod reports;
mod requests;
mod reserve;
mod second_cluster;
mod serve;
mod snapshots;
mod status;
mod voter_changes;
mod voter_registration;
mod voters;

pub use controller::Defaults;
pub use election_state::has_log_in;
pub use error::QuorumError;
pub use force_recovery::Survivor;
pub use node::{Handle, LogLine, ServedListener, Settings};
pub use opening::{Examined, examine};
pub use reports::Report;
pub use serve::{SERVED, run};
pub use status::{DeniedRequests, Refusals, Status};
