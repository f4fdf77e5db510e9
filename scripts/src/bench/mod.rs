//! Benchmarks, profiles and published results.

pub(crate) mod backends;
pub(crate) mod comparison;
pub(crate) mod deployment;
pub(crate) mod disk_stall;
pub(crate) mod fetch_cost;
pub(crate) mod group_protocols;
pub(crate) mod idle_replicas;
pub(crate) mod loadgen_runs;
pub(crate) mod measure;
pub(crate) mod partition_count;
pub(crate) mod profile;
pub(crate) mod quotas;
pub(crate) mod rdkafka_performance;
pub(crate) mod regressions;
pub(crate) mod replication;
pub(crate) mod restart;
pub(crate) mod results;
pub(crate) mod scenarios;
pub(crate) mod scrape_cost;
pub(crate) mod shards;
pub(crate) mod sink;
pub(crate) mod small_batches;
pub(crate) mod spread;
pub(crate) mod tansu;
pub(crate) mod tansu_comparison;
pub(crate) mod weir_cluster;
