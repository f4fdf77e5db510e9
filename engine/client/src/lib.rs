//! The client's side: connections to brokers, and who to ask for what.
//!
//! In: an address. Out: typed answers. Never: retries that nobody asked for.
#![forbid(unsafe_code)]

mod cluster;
mod connection;
mod http;
mod names;
mod reach;
mod sasl;
mod settings;
mod snapshots;
mod tokens;

pub use cluster::{
    Cluster, Node, TopicView, committed_offsets, create, delete, describe, end_offsets,
    find_coordinator, leaders_of, open_any, start_offsets,
};
pub use connection::{Connection, receive_frame};
pub use http::http_get;
pub use names::addresses_of;
pub use reach::{is_refused, listens, within};
pub use settings::{CommandConfig, Security, Settings};
pub use snapshots::{Fetcher, fetch_snapshot};
pub use transport::Stream;
