//! The Kafka API handlers, one file per API, and the dispatcher that selects them.
//!
//! A handler turns one request into one response. State that spans requests lives in lower modules.

pub(crate) mod authorizer;
pub(crate) mod cluster;
pub(crate) mod cluster_authorization;
pub(crate) mod configs;
pub(crate) mod context;
pub(crate) mod data;
pub(crate) mod dispatch;
pub(crate) mod groups;
pub(crate) mod mail;
mod request_log;
pub(crate) mod security;
pub(crate) mod shares;
mod standalone_admin;
pub(crate) mod streams;
pub(crate) mod topics;
pub(crate) mod transactions;
