//! Access to a cluster's objects in the object store, and the cache of downloaded records.
//!
//! In: partitions' ids and offsets. Out: verified heads, footers and chunks. Never: a local log.

pub(crate) mod access;
pub(crate) mod builder;
pub(crate) mod cache;
pub(crate) mod failure;
pub(crate) mod objects;
