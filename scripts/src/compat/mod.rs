//! Tests with real clients, third-party suites and Apache Kafka.

pub(crate) mod alerts;
pub(crate) mod clients;
pub(crate) mod connect;
pub(crate) mod console;
pub(crate) mod differential;
pub(crate) mod exactly_once;
pub(crate) mod fidelity;
pub(crate) mod franz_go;
pub(crate) mod java_groups;
pub(crate) mod java_suites;
pub(crate) mod java_tools;
pub(crate) mod librdkafka_client;
pub(crate) mod mixed_cluster;
pub(crate) mod oauth;
pub(crate) mod operations;
pub(crate) mod quotas;
pub(crate) mod replicas;
pub(crate) mod secured_cluster;
pub(crate) mod security;
pub(crate) mod serializers;
pub(crate) mod shadow;
pub(crate) mod suite_sources;
pub(crate) mod suites;
pub(crate) mod tiered;
pub(crate) mod zookeeper;
