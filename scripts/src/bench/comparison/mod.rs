//! Compares Weir with Apache Kafka on one machine.
//!
//! In: a suite of loads. Out: a table with every round of both brokers. Never: a ratio at a rate
//! that one of the brokers did not sustain.

pub(crate) mod drivers;
pub(crate) mod fairness;
pub(crate) mod java_client;
pub(crate) mod loads;
pub(crate) mod one_core;
pub(crate) mod suites;
pub(crate) mod table;
