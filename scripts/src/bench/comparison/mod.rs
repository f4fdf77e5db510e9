//! Compares Weir with Apache Kafka on one machine.
//!
//! In: a suite of loads. Out: every round of both brokers, as tables and charts. Never: a ratio at a
//! rate that one broker did not sustain, or a ratio of saturated or unrepeatable latencies.

pub(crate) mod charts;
pub(crate) mod drivers;
pub(crate) mod fairness;
pub(crate) mod headline;
pub(crate) mod highest_rate;
pub(crate) mod java_client;
pub(crate) mod loads;
pub(crate) mod rows;
pub(crate) mod run;
pub(crate) mod suites;
pub(crate) mod tables;
pub(crate) mod tuning;
