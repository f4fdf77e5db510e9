//! Turns changes of topics and settings into the immutable metadata images that shards read.

pub(crate) mod broker_settings;
pub(crate) mod metadata_listener;

pub(crate) mod initial_users;
pub(crate) mod named;

mod catalog_delta;
pub(crate) mod catalog_records;
mod catalog_writer;
pub(crate) mod standalone_controller;
pub(crate) mod topics;
