//! The broker's configuration.

#[allow(clippy::module_inception)]
mod config;
mod listener_security;
mod roles;
mod settings;

pub use config::*;
