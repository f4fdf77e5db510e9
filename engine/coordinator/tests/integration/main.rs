//! The integration tests, which share one executable to save build time.

mod classic;
mod consumers;
mod rebalance_events;
mod share;
mod streams;
mod transcripts;
