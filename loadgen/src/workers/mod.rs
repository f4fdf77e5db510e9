//! Producers, consumers and record verification, on local threads and on remote agents.

pub(crate) mod accumulator;
pub(crate) mod advertised;
pub(crate) mod agent;
mod batches;
pub(crate) mod consumer;
mod consumer_protocol;
mod contents;
mod fetcher;
pub(crate) mod in_flight;
pub(crate) mod layout;
pub(crate) mod leaders;
pub(crate) mod member;
pub(crate) mod pace;
pub(crate) mod pool;
pub(crate) mod producer;
pub(crate) mod producer_loop;
pub(crate) mod progress;
pub(crate) mod reader;
pub(crate) mod reread;
pub(crate) mod sender;
mod share_consumer;
pub(crate) mod stalls;
mod taker;
pub(crate) mod thread_load;
pub(crate) mod throttle;
mod transaction;
pub(crate) mod verifier;
