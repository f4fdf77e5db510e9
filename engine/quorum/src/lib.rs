//! A controller: one node of the quorum that has a cluster's metadata log.
//!
//! In: requests of other controllers, of brokers and of clients. Out: their answers, the log on the disk. Never: records of
//! topics; a decision of its own (it asks `consensus` who leads, and `controller` what is to be).
#![forbid(unsafe_code)]

mod batches;
mod changes;
mod configs;
mod damage;
mod describe;
mod discovery;
mod disk;
mod fetches;
mod files;
mod formation;
mod kept;
mod log;
mod node;
mod opening;
mod peers;
mod place;
mod requests;
mod serve;
mod snapshots;
mod survivor;
mod visitors;
mod voters;

pub use controller::Defaults;
pub use kept::has_log_in;
pub use node::{Handle, Settings, Tell};
pub use serve::run;
pub use survivor::Survivor;
