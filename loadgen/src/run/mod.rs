//! The execution and monitoring of one run, from topic creation to its result.

mod backlog;
pub(crate) mod broker_stages;
mod cluster;
mod cold_reads;
pub(crate) mod embedded;
pub(crate) mod environment;
pub(crate) mod evaluation;
pub(crate) mod execute;
pub(crate) mod kafka_perf;
pub(crate) mod lag;
mod limits;
pub(crate) mod liveness;
mod measurements;
pub(crate) mod metrics_server;
pub(crate) mod monitor;
pub(crate) mod outages;
pub(crate) mod proxy;
pub(crate) mod record;
mod registry;
pub(crate) mod replicas;
mod screen;
pub(crate) mod target;
pub(crate) mod topics;
mod validity;
mod verification;
pub(crate) mod warmup;
