//! Benchmarks, profiles and published results.

pub(crate) mod backends;
pub(crate) mod comparison;
mod criterion;
pub(crate) mod deployment;
pub(crate) mod disks;
pub(crate) mod failover;
pub(crate) mod features;
pub(crate) mod generator;
pub(crate) mod measure;
pub(crate) mod produce_latency;
pub(crate) mod profile;
pub(crate) mod regressions;
pub(crate) mod restart;
pub(crate) mod results;
pub(crate) mod saturation;
pub(crate) mod scale;
pub(crate) mod scenarios;
pub(crate) mod spread;
pub(crate) mod tiered;
pub(crate) mod weir_cluster;
