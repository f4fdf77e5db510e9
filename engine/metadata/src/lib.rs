//! The metadata image that all shards read: topics, assignments and configuration.
//!
//! In: topics, settings, changes, metadata records. Out: an image, changed topics, or an error.
//! Never: disk, sockets, clock, requests.
#![forbid(unsafe_code)]

pub mod alterations;
mod assignment;
pub mod authorization;
pub mod broker_settings;
pub mod changes;
pub mod client_metrics;
pub mod cluster;
pub mod deletion_rules;
mod duration;
pub mod effective_config;
pub mod features;
pub mod group_settings;
pub mod image;
pub mod image_updates;
pub mod kafka_settings;
pub mod log;
pub mod log_level;
pub mod new_topics;
pub mod partition_list;
pub mod quotas;
pub mod remote_storage_settings;
pub mod security;
pub mod security_changes;
pub mod shared_map;
pub mod standalone;
pub mod throttled;
pub mod topic_settings;
pub mod transactions;
