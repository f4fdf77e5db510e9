//! Benchmarks, profiles and published results.

pub(crate) mod backends;
pub(crate) mod disk_stall;
pub(crate) mod fetch_cost;
pub(crate) mod group_protocols;
pub(crate) mod idle_replicas;
pub(crate) mod kafka_cluster;
pub(crate) mod measure;
pub(crate) mod other_brokers;
pub(crate) mod partition_count;
pub(crate) mod profile;
pub(crate) mod rdkafka_performance;
pub(crate) mod regressions;
pub(crate) mod replication;
pub(crate) mod restart;
pub(crate) mod results;
pub(crate) mod scenarios;
pub(crate) mod shards;
pub(crate) mod small_batches;
pub(crate) mod tansu;
pub(crate) mod weir_cluster;
