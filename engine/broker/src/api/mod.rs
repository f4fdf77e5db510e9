//! One file per API, in Kafka's own groups, and the one match that finds it.
//!
//! In: requests. Out: answers. Never: what several requests decide together (it asks the rooms).

pub(crate) mod authorizer;
pub(crate) mod cluster;
pub(crate) mod cluster_authorization;
pub(crate) mod configs;
pub(crate) mod context;
pub(crate) mod data;
pub(crate) mod dispatch;
pub(crate) mod groups;
pub(crate) mod mail;
pub(crate) mod security;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod topics;
pub(crate) mod transactions;
