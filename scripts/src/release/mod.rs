//! Builds, audits and test-installs the distribution.

pub(crate) mod arm64;
pub(crate) mod audit;
pub(crate) mod deb;
pub(crate) mod deb_test;
pub(crate) mod dist;
pub(crate) mod image;
pub(crate) mod install_test;
pub(crate) mod licences;
