//! A member of a cluster: it is registered with controllers elsewhere, and does what their metadata says.
//!
//! In: records of the metadata. Out: the image of every shard; who is in sync, proposed; what clients ask of controllers,
//! handed on. Never: a decision about topics or leaders.

pub(crate) mod controllers;
pub(crate) mod directories;
pub(crate) mod forward;
pub(crate) mod forward_configs;
pub(crate) mod member;
pub(crate) mod overridden;
pub(crate) mod peers;
pub(crate) mod producer_ids;
pub(crate) mod registration;
pub(crate) mod rollback_guard;
