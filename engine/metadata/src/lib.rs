//! Which topics there are, who has them, and what their settings mean: the image that every shard sees, and changes of it.
//!
//! In: topics, settings, a change; records of a cluster's metadata. Out: an image, changed topics, or a refusal. Never: disk, sockets, clock, requests.
#![forbid(unsafe_code)]

pub mod alterations;
pub mod begun;
pub mod changes;
pub mod cluster;
mod duration;
pub mod features;
pub mod group_settings;
pub mod image;
pub mod in_force;
pub mod log;
pub mod new_topics;
pub mod permitted;
mod placed;
pub mod quotas;
pub mod secured;
pub mod secured_changes;
pub mod throttled;
pub mod topic_settings;
