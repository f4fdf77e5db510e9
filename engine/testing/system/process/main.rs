//! Process-level tests: each one starts the `weir` binary and talks to it as a client would.
//!
//! They share one test binary, because every binary links the whole broker.
#![allow(clippy::disallowed_methods)]

#[path = "../common/mod.rs"]
mod common;

mod admin;
mod answers;
mod attacks;
mod audit_log;
mod backlogs;
mod bad_input;
mod balancing;
mod balancing_faults;
mod bucket_replication;
mod cluster;
mod cluster_health;
mod command_line;
mod compatibility;
mod connection_options;
mod console;
mod credential_rotation;
mod deleted_users;
mod differential;
mod doctor;
mod environment;
mod failed_directories;
mod fetch;
mod full_disk;
mod groups;
mod health_agreement;
mod host_limits;
mod http_proxy;
mod io_backend;
mod kafka_files;
mod listeners;
mod live_settings;
mod logs;
mod lost_objects;
mod memory_limit;
mod metrics;
mod monitoring;
mod oauth;
mod oauth_cluster;
mod oauth_provider;
mod open_files;
mod overload;
mod partial_failures;
mod port_reuse;
mod power_cut;
mod produce_consume;
mod quota_admin;
mod quota_command;
mod quotas;
mod records;
mod reference;
mod restore;
mod revocation_lists;
mod safety_checks;
mod scaling;
mod scrubbing;
mod secured;
mod sequences;
mod serve_usage;
mod shadow;
mod share_groups;
mod slices;
mod starts;
mod storage;
mod three_nodes;
mod tiered_broker;
mod tiered_compaction;
mod tiering;
mod tiering_operators;
mod transactions;
mod zero_copy;
