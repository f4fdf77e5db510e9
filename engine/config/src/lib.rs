//! A node's configuration and its log.
//!
//! In: files, variables and flags. Out: a validated `Config`, and log lines. Never: a partition, a
//! connection or a running broker.
//!
//! `sources` collects entries from files, the `environment` and flags. `values` classifies and
//! validates each entry, whatever its source. `config` checks them together and builds the typed
//! `Config`.
#![forbid(unsafe_code)]

pub mod audit_log;
mod audit_sink;
mod config;
mod environment;
mod file_encoding;
mod initial_users;
mod jvm_restrictions;
mod limits;
mod listener_security;
pub mod listeners;
mod log_json;
pub mod logging;
mod oauth;
#[cfg(test)]
mod oauth_tests;
pub mod observability;
mod reconfiguration;
mod remote_storage;
mod roles;
mod settings;
mod sources;
mod standalone;
#[cfg(test)]
mod tests;
mod values;

pub use config::{Config, DeadLetterTopics, PinThreads, ShadowOf, TailShared};
pub use environment::{Environment, mounted_config_file};
pub use limits::{ExplicitFetchSizes, FetchSettings, ListenerLimits, QuotaWindows};
pub use oauth::KeySetConfig;
pub use observability::{LOG_FORMAT, parse_log_format};
pub use reconfiguration::listener_overrides;
pub use remote_storage::RemoteConfig;
pub use roles::{ClusterConfig, ControllerConfig, ExtraListener, InternalTopic};
pub use settings::{Kind, SETTINGS, Setting};
pub use sources::Sources;
pub use values::{is_known, of_listener, visible_value};
