//! Tests of the client against the fake store, scripted servers and a directory.

mod conformance;
mod connections;
mod directory;
mod faults;
mod roles;
mod service_errors;
mod settings;
mod support;
