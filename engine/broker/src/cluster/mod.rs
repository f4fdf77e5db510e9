//! The broker's client side of a KRaft cluster: registration, heartbeats, request forwarding and
//! connections to other brokers.
//!
//! The controller makes all decisions about topics and leaders; this module makes none.

pub(crate) mod controllers;
pub(crate) mod directories;
pub(crate) mod forward;
pub(crate) mod forward_configs;
pub(crate) mod forwarded_errors;
mod log_reports;
pub(crate) mod member;
pub(crate) mod node_probe;
pub(crate) mod overridden;
pub(crate) mod peer_defaults;
pub(crate) mod peers;
pub(crate) mod producer_ids;
pub(crate) mod registration;
pub(crate) mod rollback_guard;
