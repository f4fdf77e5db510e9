//! Handlers for configuration and client quotas.

pub(crate) mod broker_loggers;
pub(crate) mod describe_client_quotas;
pub(crate) mod describe_configs;
pub(crate) mod list_config_resources;
pub(crate) mod local_checks;
