//! The pinned tools that tests need, which are installed before the network is taken away.
//!
//! In: the package registries. Out: tools in `target/compat`, and Debian packages. Never: a test.

pub(crate) mod cargo_plugins;
pub(crate) mod conda;
pub(crate) mod crates;
pub(crate) mod debian;
pub(crate) mod engines;
pub(crate) mod go;
pub(crate) mod install;
pub(crate) mod kubernetes;
pub(crate) mod node;
pub(crate) mod python;
